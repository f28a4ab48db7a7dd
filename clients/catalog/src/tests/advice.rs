//! A seller who does what a problem advises sells at the right price.

use rand::prelude::*;

use super::*;

/// The `--map` flags that a file's problems advise.
fn advised(file: &str) -> Vec<String> {
    let why = refusal(file, &mapped(&[]));
    why.split("--map '").skip(1).filter_map(|rest| rest.split('\'').next()).map(String::from).collect()
}

#[test]
fn a_sale_price_applies_only_to_rows_that_are_marked_as_on_sale() {
    assert_eq!(sold("Title,Price,Sale Price,On Sale,Stock\nBox,125.99,90.99,No,3", &[]), ["Box||125.99|3"]);
    let file =
        |title: &str, cell: &str| format!("Title,Price,Sale Price,{title},Stock\nBox,9.50,7.50,{cell},3");
    for title in ["On Sale", "on_sale", "Is on sale?", "On sale (Y/N)", "Sale active"] {
        for (cells, price) in [("Yes,TRUE,1,1.0,x,ja", "7.50"), ("no,FALSE,0,N,nein,-,", "9.50")] {
            for cell in cells.split(',') {
                assert_eq!(sold(&file(title, cell), &[]), [format!("Box||{price}|3")], "{title}: {cell}");
            }
        }
    }
    assert!(refusal(&file("On Sale", "soon"), &mapped(&[])).ends_with("write yes or no"));
    assert_eq!(sold(&file("On Sale", "soon"), &["sale_price="]), ["Box||9.50|3"]);
    let ended = "Title,Price,Sale Price,On Sale,Sale ends,Stock\nBox,9.50,7.50,Yes,2001-01-31,3";
    assert_eq!(sold(ended, &[]), ["Box||9.50|3"]);
}

#[test]
fn what_limits_a_sale_is_read_and_never_dismissed() {
    for (title, off, on, field) in [
        ("Sale", "No", "Yes", "on_sale"),
        ("Promo active", "0", "1", "on_sale"),
        ("Use sale price", "0", "1", "on_sale"),
        ("Discounted?", "false", "true", "on_sale"),
        ("Sale status", "expired", "active", "on_sale"),
        ("Im Angebot", "nein", "ja", "on_sale"),
        ("Offer valid until", "2001-01-31", "2999-01-31", "sale_ends"),
        ("Promo from", "2999-01-31", "2001-01-31", "sale_starts"),
    ] {
        let file = format!("Title,Price,Sale Price,{title},Qty\nA,9.50,7.50,{off},3\nB,9.50,7.50,{on},3");
        let map = format!("{field}={title}");
        assert_eq!(advised(&file), [map.as_str()]);
        let import = valid(&file, &at_sale_prices(mapped(&[&map])));
        assert_eq!(summary(&import), ["A||9.50|3", "B||7.50|3"], "{title}");
    }
}

#[test]
fn advice_fits_a_sale_price_that_only_other_advice_reads() {
    for (titles, cells, sale) in
        [("Title,Price,Qty", "Box,9.50,3", "Promo price"), (HEADER, "Box,1,,new,9.50,3", "Sale price")]
    {
        let file = format!("{titles},{sale},On Sale\n{cells},7.50,No");
        let [read, dismiss] = ["sale_price", "ignore"].map(|field| format!("{field}={sale}"));
        assert_eq!(advised(&file), [&read, &dismiss, "on_sale=On Sale"]);
        assert_eq!(sold(&file, &[&read, "on_sale=On Sale"]), ["Box||9.50|3"]);
    }
}

#[test]
fn a_flag_that_may_mean_something_else_is_not_offered_as_the_sales() {
    for title in
        ["Not on sale", "No discount", "Sale ended", "Final sale", "Discount", "On Sale,Promo active"]
    {
        let cells = if title.contains(',') { "1,0" } else { "0" };
        let file = format!("Title,Qty,Price,Sale Price,{title}\nBox,3,9.50,7.50,{cells}");
        assert_eq!(advised(&file), [format!("ignore={}", title.rsplit(',').next().unwrap())]);
        assert!(refusal(&file, &mapped(&[])).contains("clear each sale price that does not apply"));
    }
}

#[test]
fn a_deduction_or_a_flag_is_never_offered_as_a_price() {
    let file = |title: &str, cell: &str| format!("Title,Qty,Price,{title}\nBox,3,9.50,{cell}");
    for title in [
        "Price reduction",
        "Price discount",
        "Discount on price",
        "% off price",
        "Sale price (%)",
        "Price before discount",
        "Wholesale sale price",
    ] {
        assert_eq!(advised(&file(title, "2.00")), [format!("ignore={title}")]);
    }
    assert_eq!(advised(&file("Price includes tax", "1")), ["ignore=Price includes tax"]);
    assert_eq!(sold(&file("Shipping price", "2.00"), &[]), ["Box||9.50|3"]);
    for title in ["Discount price", "Discounted price", "Price after discount", "Price (20% off)"] {
        for (cell, price) in [("1", "1.00"), ("0", "9.50")] {
            let read = advised(&file(title, cell)).remove(0);
            assert_eq!(sold(&file(title, cell), &[&read]), [format!("Box||{price}|3")], "{title}");
        }
    }
}

#[test]
fn a_fault_of_one_row_advises_no_flag_that_would_reprice_the_others() {
    let file = "Title,Qty,Price,Sale price\nA,1,40.00,80.00";
    assert_eq!(advised(file), ["price=Sale price"]);
    assert_eq!(advised(&format!("{file}\nB,1,40.00,30.00")), [""; 0]);
    assert_eq!(advised("Title,Qty,Sale price,Sale ends\nA,1,40.00,2001-01-31"), [""; 0]);
    let only = "Title,Qty,Sale price,On Sale\nA,1,40.00,No";
    assert_eq!(advised(only), ["on_sale=On Sale"]);
    assert!(refusal(only, &mapped(&["on_sale=On Sale"])).contains("the row has no other price"));
}

#[test]
fn a_sale_price_of_zero_or_a_placeholder_is_no_sale() {
    for cell in ["0.00", "0", "$0.00", "\"0,00\"", "0.000000", "-", "$ -", "N/A", "none"] {
        let plain = format!("Name,Price,Sale Price,Stock\nBox,12.00,{cell},3");
        let magento = format!("name,price,special_price,qty,product_online\nBox,12.00,{cell},3,1");
        assert_eq!([sold(&plain, &[]), sold(&magento, &[])], [["Box||12.00|3"]; 2], "{cell}");
    }
    for cell in ["-5", "?", "ask"] {
        refusal(&format!("Name,Price,Sale Price,Stock\nBox,12.00,{cell},3"), &mapped(&[]));
    }
}

#[test]
fn any_mix_of_sale_prices_and_flags_sells_at_the_price_that_the_row_means() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..200 {
        let (regular, lower) = (random.random_range(50..100), random.random_range(1..50));
        let sale = [String::new(), "0".into(), format!("{lower}.00")].choose(&mut random).unwrap().clone();
        let flag = *["Yes", "1", "No", "0"].choose(&mut random).unwrap();
        let title = *["On Sale", "Promo active"].choose(&mut random).unwrap();
        let mut columns =
            [("Price", &*format!("{regular}.00")), ("Sale price", &*sale), (title, flag), ("Qty", "3")]
                .map(|(title, cell)| (title, cell.to_owned()));
        columns.shuffle(&mut random);
        let (titles, cells): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        let file = format!("Title,{}\nBox,{}", titles.join(","), cells.join(","));
        let map = if read(&file).is_usable() { Vec::new() } else { advised(&file) };
        let price = if sale.len() > 1 && ["Yes", "1"].contains(&flag) { lower } else { regular };
        let import = valid(&file, &options(|it| it.map = map));
        assert_eq!(summary(&import), [format!("Box||{price}.00|3")], "{file}");
    }
}

#[test]
fn cents_are_never_read_as_whole_units() {
    for title in ["price_cents", "Price in pence", "salePriceCents"] {
        let file = format!("Title,Price,{title},Qty\nBox,29.80,2980,3");
        assert_eq!(advised(&file), [format!("ignore={title}")]);
        assert!(refusal(&file, &mapped(&[&format!("price={title}")])).contains("divide the column by 100"));
    }
    assert!(refusal("Title,Price,Qty\n,(cents),pcs\nBox,2980,3", &mapped(&[])).contains("in hundredths"));
    let with_decimals = "Title,Price in dollars and cents,Qty\nBox,29.80,3";
    assert_eq!(sold(with_decimals, &["price=Price in dollars and cents"]), ["Box||29.80|3"]);
}
