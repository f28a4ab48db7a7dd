//! A file is imported only into a shop of its currency.

use agora_proto::Currency;

use super::*;

fn in_shop(shop: &str, file: &str, options: &ImportOptions) -> Import {
    let shop = Some(Currency::from_code(shop).unwrap());
    Import::read(file.as_bytes(), &ImportOptions { shop, ..options.clone() }).unwrap()
}

fn suits(shop: &str, file: &str) -> bool {
    valid(file, &mapped(&[]));
    in_shop(shop, file, &options(|it| it.skip_invalid = true)).is_usable()
}

#[test]
fn another_currency_is_refused_with_the_setting_and_the_flag() {
    let file = "Title,Price,Currency,Stock\nTea,2980,JPY,3";
    let expected = "row 2, column currency: the prices are in JPY, but this shop sells in USD (shop.currency in its \
                    cluster file); convert them, or only if the same numbers are right in USD, use --ignore-currency";
    assert_eq!(problems(&mut in_shop("USD", file, &mapped(&[]))), [expected]);

    let forced = in_shop("USD", file, &options(|it| it.ignore_currency = true));
    assert_eq!((forced.is_usable(), summary(&forced)), (true, vec!["Tea||2980.00|3".to_owned()]));
    assert_noted(&forced, "Prices in JPY are read as USD, not converted.");
    let at_home = in_shop("JPY", file, &mapped(&[]));
    assert!(at_home.is_usable() && !at_home.notes().concat().contains("JPY"));
}

#[test]
fn prices_have_the_decimals_of_the_shops_currency() {
    let file = |price: &str| format!("Title;Price;Qty\nTea;{price};3");
    for (shop, price, read) in
        [("JPY", "2,980", "2980.00"), ("JPY", "￥2980", "2980.00"), ("KWD", "18.600", "18.60")]
    {
        assert_eq!(summary(&in_shop(shop, &file(price), &mapped(&[]))), [format!("Tea||{read}|3")]);
    }
    for (shop, price, why) in [
        ("JPY", "2980.5", "JPY has no fractions"),
        ("JPY", "$12.50", "this shop sells in JPY"),
        ("KWD", "18.605", "kept in hundredths"),
        ("USD", "¥2,980", "this shop sells in USD"),
    ] {
        assert!(problems(&mut in_shop(shop, &file(price), &mapped(&[]))).concat().contains(why), "{price}");
    }
}

#[test]
fn a_currency_counts_wherever_the_file_names_it() {
    for file in [
        "Title,Price,Qty\nTea,5 €,3",
        "Title,Price,Qty\nMug,4,1\nTea,eur 5,3",
        "Title,Price (EUR),Qty\nTea,5,3",
        "Title,Price,Qty\n,EUR,pcs\nTea,5,3",
        "Title,Price,Qty\n,(euros),pcs\nTea,5,3",
        "Title,Price,Qty,Currency\nTea,5,3,Euro",
        "Title,Price,Sale price,Qty\nTea,€5.00,4.00,3",
        "Title,Price,Sale price EUR,Qty\nTea,5.00,4.00,3",
        "name,category,keywords,condition,price,quantity\nTea,1,,new,€5,3",
    ] {
        assert_eq!(["EUR", "USD", "GBP"].map(|shop| suits(shop, file)), [true, false, false], "{file}");
    }
    assert!(suits("EUR", "Title,Price,Qty\nTea,5,3"));
}

#[test]
fn a_shared_sign_suits_each_shop_that_writes_it() {
    for (cells, shops, others) in [
        ("$5,", "USD CAD AUD TWD", "EUR JPY"),
        ("$5,CAD", "CAD", "USD AUD"),
        ("$5,\nMug,1,US$6,", "USD", "CAD"),
        ("¥5,", "JPY CNY", "USD"),
        ("5円,", "JPY", "CNY"),
        ("5 kr,", "SEK DKK NOK ISK", "EUR"),
        ("Rs. 5,", "INR PKR", "USD"),
        ("NT$5,", "TWD", "USD"),
        ("CN¥5,", "CNY", "JPY"),
        ("5,RMB", "CNY", "JPY"),
        ("5,BTC", "", "USD"),
    ] {
        let file = format!("Title,Qty,Price,Currency\nTea,1,{cells}");
        assert!(shops.split_whitespace().all(|shop| suits(shop, &file)), "{cells}");
        assert!(!others.split(' ').any(|shop| suits(shop, &file)), "{cells}");
    }
}

#[test]
fn every_iso_code_is_read_in_a_price_and_in_a_header() {
    let letters = || 'A'..='Z';
    let texts =
        letters().flat_map(|a| letters().flat_map(move |b| letters().map(move |c| format!("{a}{b}{c}"))));
    let codes = Vec::from_iter(texts.filter(|text| Currency::from_code(text).is_some()));
    assert!(codes.len() >= 180 && ["BGN", "ZAR"].iter().all(|code| codes.contains(&code.to_string())));
    for code in codes {
        let other = if code == "USD" { "EUR" } else { "USD" };
        for (title, cell) in [
            ("Price".to_owned(), format!("47.00 {code}")),
            ("Price".to_owned(), format!("{}47", code.to_lowercase())),
            (format!("Price ({code})"), "47".to_owned()),
        ] {
            let file = format!("Title,{title},Qty\nTea,{cell},3");
            assert_eq!(sold(&file, &[]), ["Tea||47.00|3"], "{file}");
            assert!(suits(&code, &file) && !suits(other, &file), "{file}");
        }
    }
}

#[test]
fn a_word_in_a_header_is_no_currency() {
    for title in [
        "Price per cup",
        "PRICE PER CUP",
        "Price (all sizes)",
        "Top price",
        "Pen price",
        "TOP PRICE",
        "PRICE (ALL TAXES INCLUDED)",
        "Price per pound",
        "Real price",
    ] {
        let import =
            valid(format!("Title,{title},Qty,CUP,SVC\nTea,5,3,B,x"), &mapped(&[&format!("price={title}")]));
        assert!(!import.notes().concat().contains("currency"), "{title}");
    }
}

#[test]
fn a_header_may_name_its_currency_in_words() {
    for (title, home) in [
        ("Price in Yen", "JPY"),
        ("Price (Canadian dollars)", "CAD"),
        ("Price (Php)", "PHP"),
        ("price_cop", "COP"),
    ] {
        let (file, map) = (format!("Title,{title},Qty\nTea,2980,3"), mapped(&[&format!("price={title}")]));
        assert_eq!(
            [home, "USD"].map(|shop| in_shop(shop, &file, &map).is_usable()),
            [true, false],
            "{title}"
        );
    }
}
