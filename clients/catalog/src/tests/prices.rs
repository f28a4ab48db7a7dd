//! A file sells at its right price, or is refused.

use super::*;

#[test]
fn a_second_price_column_stops_the_file_until_it_is_mapped_or_dismissed() {
    let file = "Name *;Price tax excluded;Unit price;Quantity\nCoffee;5.00;20.00;3";
    let expected = "row 1, column Price tax excluded: this column may state the price; to read it, use --map \
                    'price=Price tax excluded', or to dismiss it, use --map 'ignore=Price tax excluded'";
    assert_eq!(refusal(file, &options(|it| it.skip_invalid = true)), expected);
    assert_eq!(sold(file, &["price=Price tax excluded"]), ["Coffee||5.00|3"]);
    assert_eq!(sold(file, &["ignore=Price tax excluded"]), ["Coffee||20.00|3"]);
    assert_eq!(sold(&file.replace("5.00", ""), &[]), ["Coffee||20.00|3"]);
}

#[test]
fn each_suspicious_header_is_refused_with_flags_that_work() {
    for (title, cell, advice) in [
        ("netPrice", "4", "'price="),
        ("Start price", "4", "'price="),
        ("EUR", "4", "'price="),
        ("Verkaufspreis", "4", "'price="),
        ("Member's\nprice ($)", "4", "'price=Member s price ($)'"),
        ("Promo price", "4", "'sale_price="),
        ("Discount %", "10", "is not applied"),
        ("On sale (0/1)", "1", "is not applied"),
        ("Discount from (yyyy-mm-dd)", "2001-01-31", "'sale_starts="),
        ("Offer valid until", "2999-01-31", "'sale_ends="),
        ("Währung", "EUR", "'currency="),
        ("Active (0/1)", "1", "'status="),
        ("Visibility", "both", "'status="),
        ("Discontinued", "yes", "delete those rows"),
    ] {
        let file = format!("Title,Price,Qty,\"{title}\"\nMug,5,2,{cell}");
        let why = refusal(&file, &mapped(&[]));
        assert!(why.contains(advice), "{why}");
        for map in why.split("--map '").skip(1).filter_map(|rest| rest.split('\'').next()) {
            let price = if map.contains("price=") { "4.00" } else { "5.00" };
            let import = valid(&file, &at_sale_prices(mapped(&[map])));
            assert_eq!(summary(&import), [format!("Mug||{price}|2")], "{map}");
        }
    }
}

#[test]
fn harmless_headers_stop_nothing() {
    let titles = "cost,Cost price,Wholesale price,Compare-at price,MSRP,List price,Tax status,Publisher,Offset,\
                  Published date,Special instructions,Country,Dealer";
    let file = format!("Title,Price,Qty,{titles}\nMug,5.00,2{}", ",7".repeat(13));
    assert_eq!(sold(&file, &[]), ["Mug||5.00|2"]);
}

#[test]
fn a_dismissal_must_name_a_column_once() {
    let error = |map: &[&str]| Import::read(b"Title,Price,Qty,Deal", &mapped(map)).err().unwrap();
    assert!(error(&["ignore=Dael"]).contains("no column is called \"Dael\""));
    assert!(error(&["ignore="]).contains("lacks the column's header"));
    assert!(error(&["ignore=Deal", "price=Deal"]).contains("mapped twice"));
    assert_eq!(sold("Title,Price,Qty,Deal,Deal\nMug,5,2,a,b", &["ignore=deal"]), ["Mug||5.00|2"]);
}

#[test]
fn a_plain_list_sells_only_what_its_status_allows() {
    let file =
        "name,price,qty,Status,Published\nA,5,1,Active,\nB,5,1,draft,yes\nC,5,1,,FALSE\nD,5,,Sold out,1";
    assert_eq!(sold(file, &[]), ["A||5.00|1", "D||5.00|0"]);
    assert_eq!(sold(&format!("{HEADER},status\nA,1,,new,5,1,draft"), &[]), [""; 0]);
    for cell in ["2", "in review", "✗"] {
        let file = format!("name,price,qty,Status\nA,5,1,{cell}");
        assert!(refusal(&file, &mapped(&[])).ends_with("or use --map 'ignore=Status'"), "{cell}");
        for map in ["ignore=Status", "status="] {
            assert_eq!(sold(&file, &[map]), ["A||5.00|1"]);
        }
    }
}

#[test]
fn the_dates_of_a_sale_count_in_any_layout_and_format() {
    let update = at_sale_prices(options(|it| it.update = true));
    let plain = |ends: &str| format!("SKU,Regular price,Sale price,Date sale price ends\nC-1,80,40,{ends}");
    let shop = |ends: &str| {
        format!("Type,Published,SKU,Regular price,Sale price,Date sale price ends\nsimple,1,C-1,80,40,{ends}")
    };
    for file in [plain, shop] {
        for (ends, price) in [("2020-01-31", 80), ("31/01/2060", 40), ("1/31/20 23:59", 80), ("1.2.2060", 40)]
        {
            assert_eq!(summary(&valid(file(ends), &update)), [format!("|C-1|{price}.00|0")], "{ends}");
        }
        for (ends, why) in [("01/02/2060", "an ambiguous date"), ("soon", "not a date")] {
            let expected = format!("row 2, column sale_ends: \"{ends}\": {why}; write it as YYYY-MM-DD");
            assert_eq!(refusal(&file(ends), &update), expected);
        }
    }
    let file = "name,price,qty,sale_price,sale_starts\nA,9,1,7,2999-01-01\nB,9,1,7,2001-01-01\nC,9,1,,soon";
    assert_eq!(sold(file, &[]), ["A||9.00|1", "B||7.00|1", "C||9.00|1"]);
    assert_eq!(sold(file, &["sale_price="]), ["A||9.00|1", "B||9.00|1", "C||9.00|1"]);
}

#[test]
fn a_sale_that_will_end_needs_a_choice() {
    let file = "name,qty,price,sale_price,sale_ends\nA,1,9,7,2999-01-01\nB,1,9,7,\nC,1,9,,2999-01-01";
    let why = refusal(file, &mapped(&[]));
    assert!(why.starts_with("row 2, column sale_ends") && why.ends_with("--ending-sales regular or sale"));
    assert_eq!(why.lines().count(), 1);
    for (choice, first) in [(EndingSales::Regular, "A||9.00|1"), (EndingSales::Sale, "A||7.00|1")] {
        let import = valid(file, &options(|it| it.ending_sales = Some(choice)));
        assert_eq!(summary(&import), [first, "B||7.00|1", "C||9.00|1"]);
    }
}

#[test]
fn a_sale_price_that_cannot_be_right_is_refused() {
    let update = options(|it| it.update = true);
    for (file, why) in [
        ("SKU,Sale price,Date sale price ends\nC-1,40,2020-01-31", "the row has no other price"),
        ("sku,special_price\nC-1,40", "column price: the header lacks this column"),
        ("sku,price,Sale price\nC-1,40,80", "80.00 exceeds the price of 40.00"),
    ] {
        assert!(refusal(file, &update).contains(why), "{file}");
    }
}

#[test]
fn a_currency_column_must_agree_with_itself_and_with_the_prices() {
    let file = |one: &str, two: &str| format!("name,qty,price,Currency\nA,1,{one}\nB,1,{two}");
    for (one, two, why) in [
        ("5,USD", "500,JPY", "row 3, column currency: JPY after USD; use one currency"),
        ("5,USD", "5 €,", "row 3, column price: EUR after USD; use one currency"),
        ("5,ZAR", "5,KES", "row 3, column currency: KES after ZAR; use one currency"),
        ("5,$", "5,money", "row 3, column currency: \"money\": not a currency code like USD"),
    ] {
        assert_eq!(refusal(&file(one, two), &mapped(&[])), why);
    }
    assert_noted(&valid(file("$5,CAD", "6,cad"), &mapped(&[])), "Prices are in CAD.");
    assert!(refusal("name,qty,Price (zł),Sale price (EUR)\nA,1,9,2", &mapped(&[])).contains("EUR after PLN"));
}

#[test]
fn a_cost_beside_the_price_is_no_split_price() {
    for file in ["name,price,cost,qty\nTote,32,24,5", "name,price,shelf,qty\nTote,32,24,5"] {
        assert_eq!(sold(file, &[]), ["Tote||32.00|5"]);
    }
    assert_eq!(sold("name,price,qty,Weight (g)\nTote,32,24,500", &[]), ["Tote||32.00|24"]);
    for file in ["name,price,cost,qty,notes\nTote,32,50,24,5", "name,price,qty,cost\nTote,32,50,5,"] {
        assert!(refusal(file, &mapped(&[])).contains("split this price"), "{file}");
    }
}

#[test]
fn a_split_price_is_refused_whatever_column_takes_its_quantity() {
    for (title, one, two) in [
        ("cost", "", ""),
        ("weight", "", ""),
        ("Stock location", "A1", "B2"),
        ("status", "active", ""),
        ("Sale price", "", ""),
    ] {
        let lone = format!("name,price,qty,{title}\nTV,1,299,1");
        let file = format!("{lone}\nCap,12.50,3,{one}\nBag,9.99,2,{two}");
        for file in [file.replace("1,299", "24,90"), file, lone] {
            assert!(refusal(&file, &mapped(&[])).starts_with("row 2, column price: a comma"), "{file}");
        }
    }
    let file = "name,price,cost,qty,notes\nTote,32,50,24,5\nCap,12,10,3,\nBag,40,25,2,";
    assert!(refusal(file, &mapped(&[])).starts_with("row 2, column price: a comma"));
}

#[test]
fn a_code_after_a_column_of_numbers_is_no_split_price() {
    let file = "name,price,cost,qty,barcode\nTote,32,24,5,4006381333931\nCap,12,10,3,\nBag,40,25,2,";
    assert_eq!(sold(file, &[]), ["Tote||32.00|5", "Cap||12.00|3", "Bag||40.00|2"]);
    let file = "name,price,cost,qty,sku\nTote,32,24,5,1001\nCap,12,10,3,C-1\nBag,40,25,2,B-1";
    assert_eq!(sold(file, &[]), ["Tote|1001|32.00|5", "Cap|C-1|12.00|3", "Bag|B-1|40.00|2"]);
    assert_eq!(sold("name,price,qty,status\nA,5,10,1\nB,6,20,1", &[]), ["A||5.00|10", "B||6.00|20"]);
}

#[test]
fn a_start_or_an_end_beside_a_sale_price_stops_the_file() {
    let ends =
        ["End date", "enddate", "Ends", "Until", "Expires", "Valid through", "Valid till", "To", "Date"];
    let ends = ends.map(|title| (title, "sale_ends", "2020-01-31"));
    let starts = ["Start date", "From"].map(|title| (title, "sale_starts", "2999-01-31"));
    for (title, field, date) in ends.into_iter().chain(starts) {
        let (file, map) =
            (format!("name,qty,price,Sale price,{title}\nA,1,80,40,{date}"), format!("{field}={title}"));
        assert!(refusal(&file, &mapped(&[])).contains(&map), "{title}");
        assert_eq!(sold(&file, &[&map]), ["A||80.00|1"]);
        assert_eq!(sold(&file.replace(",40,", ",,"), &[]), ["A||80.00|1"]);
        assert!(refusal(&format!("name,qty,Sale price,{title}\nA,1,40,{date}"), &mapped(&[])).contains(&map));
    }
    assert_eq!(
        sold("name,qty,price,Sale price,Ships from,Date added\nA,1,80,40,Oslo,2020", &[]),
        ["A||40.00|1"]
    );
}

#[test]
fn discounts_and_availability_stop_the_file_in_other_words_too() {
    let file = |title: &str| format!("name,price,qty,{title}\nA,5,1,no");
    for title in ["Discount (incl. tax)", "Discount excl. tax", "Sale incl. tax", "Disc %", "Markdown"] {
        assert!(refusal(&file(title), &mapped(&[])).contains("may state a discount"), "{title}");
    }
    for title in ["Is available", "In stock", "is_in_stock", "For sale (Y/N)"] {
        let map = format!("status={title}");
        assert!(refusal(&file(title), &mapped(&[])).contains(&map), "{title}");
        assert_eq!(sold(&file(title), &[&map]), [""; 0]);
    }
    assert!(refusal(&file("Sold out"), &mapped(&[])).contains("delete those rows"));
    for title in ["Disc brakes", "Body (Markdown)", "Available sizes", "Special features"] {
        assert_eq!(sold(&file(title), &[]), ["A||5.00|1"]);
    }
}

#[test]
fn a_year_that_may_be_in_either_century_is_refused() {
    let file = "product_online,name,qty,price,special_price,special_price_to_date\n1,A,1,32,24,12/31/99";
    assert!(refusal(file, &mapped(&[])).contains("an ambiguous date"));
    assert_eq!(summary(&valid(file.replace("/99", "/2099"), &at_sale_prices(mapped(&[])))), ["A||24.00|1"]);
}

#[test]
fn one_currency_may_be_written_in_several_ways() {
    let file = |cells: &str| format!("name,qty,price,Currency\nA,1,{cells}");
    for cells in ["$5,SGD", "$5,HKD", "$5,TWD", "S$5,SGD", "5 €,Euro", "$5,US Dollar", "5,euros", "¥5,Yen"]
    {
        assert_eq!(sold(&file(cells), &[]), ["A||5.00|1"], "{cells}");
    }
    for cells in ["$5,Euro", "$5,ZAR", "5,SGD\nB,1,5,HKD", "5,US Dollar\nB,1,5,Canadian Dollar"] {
        assert!(refusal(&file(cells), &mapped(&[])).contains("use one currency"), "{cells}");
    }
    for title in ["Price (per sq ft)", "Price per ft", "Price/ft"] {
        assert_eq!(sold(&format!("name,qty,{title}\nA,1,$5"), &[&format!("price={title}")]), ["A||5.00|1"]);
    }
    assert!(refusal("name,qty,Price (Ft)\nA,1,$5", &mapped(&[])).contains("USD after HUF"));
}

#[test]
fn a_variants_own_status_wins_in_a_plain_list() {
    let file = "name,size,price,qty,status\nShirt,S,5,1,sold\n,M,5,1,active\n,L,5,1,";
    assert_eq!(sold(file, &[]), ["Shirt - M||5.00|1"]);
    let draft = "name,size,price,qty,Published,Stock status\nShirt,S,5,1,no,in stock\n,M,5,1,,in stock";
    assert_eq!(sold(draft, &[]), [""; 0]);
}
