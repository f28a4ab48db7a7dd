use rand::prelude::*;
use serde_json::json;

use super::read;
use crate::*;

const HEADER: &str = "name,category,keywords,condition,price,quantity\n";

fn import(bytes: &[u8], long_names: LongNames) -> Import {
    Import::read(bytes, &ImportOptions { long_names, ..ImportOptions::default() }).unwrap()
}

fn items(bytes: &[u8]) -> Vec<NewItem> {
    let options = ImportOptions { long_names: LongNames::Truncate, ..ImportOptions::default() };
    super::valid(bytes, &options).offers.into_iter().map(|offer| offer.item).collect()
}

fn export(items: &[NewItem]) -> String {
    let details = ItemDetails::default();
    write(items.iter().map(|item| ("1-1".parse().unwrap(), item, &details)))
}

fn problem_cells(text: &str, long_names: LongNames) -> Vec<String> {
    let problems = import(text.as_bytes(), long_names).take_problems();
    problems.iter().map(|problem| format!("{} {}", problem.row, problem.column)).collect()
}

#[test]
fn every_way_to_save_a_sheet_gives_the_same_items() {
    let expected = json!([{"name": "Café mug", "category": 3, "keywords": ["red", "mug"], "condition": "used",
        "price": "1299.50", "quantity": 7}]);
    let saved = "Price list, spring;;\r\n\r\nQty; PRICE ;Name;Condition;Category;Keywords;Notes;\r\n;;;\r\n\
                 3;1.299,50 €;Café mug;Used;3;red, mug;x;\r\n4,00;€1,299.50;Café mug;USED;3;Mug red\r\n";
    for text in [saved.to_owned(), saved.replace(';', "\t").replace('\n', "")] {
        let marked = format!("\u{feff}{text}");
        for bytes in [
            encoding_rs::WINDOWS_1252.encode(&text).0.into_owned(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.into_bytes(),
        ] {
            assert_eq!(json!(items(&bytes)), expected);
        }
    }
}

#[test]
fn every_problem_has_its_row_and_column() {
    let rows = "\"two\nlines\",1,,new,1,1\n\n,x,,old,\"1,299\",1\nmug,1,,new,24,90,1\nmug,1,\"red,new,1,1\n";
    let expected = ["4 name", "4 category", "4 condition", "4 price", "5 7", "6 3"];
    assert_eq!(problem_cells(&format!("{HEADER}{rows}"), LongNames::Refuse), expected);
    assert_eq!(
        problem_cells("name,category,keywords,conditon,price,Price", LongNames::Refuse),
        ["1 condition", "1 price", "1 quantity"]
    );
}

#[test]
fn truncation_keeps_letters_whole_and_items_apart() {
    let start = "x".repeat(31);
    let one = format!("{HEADER}{start}e\u{301},1,,new,1,1\n");
    assert_eq!(problem_cells(&one, LongNames::Refuse), ["2 name"]);
    assert_eq!(items(one.as_bytes())[0].name, start);
    assert_eq!(problem_cells(&format!("{one}{start} red,1,,new,1,1"), LongNames::Truncate), ["3 name"]);
}

#[test]
fn any_text_survives_a_round_trip_and_no_corruption_panics() {
    let (mut random, alphabet) = (StdRng::seed_from_u64(1), Vec::from_iter("=+@'\";,| []7é".chars()));
    for _ in 0..500 {
        let [name, one, two] = [(); 3].map(|()| alphabet.choose_multiple(&mut random, 3).collect::<String>());
        let (keywords, price) = (vec![one.clone(), two.clone()], agora_proto::Cents(150));
        let item = NewItem {
            name: name.trim().into(),
            category: 1,
            keywords,
            condition: Condition::New,
            price,
            quantity: 0,
        };
        let mut bytes = export(&[item]).into_bytes();
        let row = csv::Reader::from_reader(&bytes[..]).into_records().next().unwrap().unwrap();
        assert!(!row.iter().any(|cell| cell.starts_with(['=', '+', '@'])), "{row:?}");
        let read = items(&bytes).remove(0);
        assert_eq!((read.name.as_str(), read.keywords), (name.trim(), vec![one, two]));
        *bytes.choose_mut(&mut random).unwrap() = random.random();
        drop(Import::read(&bytes, &ImportOptions::default()));
    }
}

#[test]
fn a_corrected_row_is_refused_but_a_further_variant_is_not() {
    let (old, new) = ("Lamp,3,a,new,24.90,10\n", "Lamp,3,a,new,22.90,10\n");
    let mut listings = Listings::default();
    listings.extend([("3-1".parse().unwrap(), items(format!("{HEADER}{old}").as_bytes()).remove(0))]);
    let mut corrected = read(format!("{HEADER}\n{new}"));
    corrected.skip_listed(&listings);
    assert!(
        corrected.take_problems()[0].to_string().starts_with("row 3, column name: already listed as 3-1")
    );
    let mut both = read(format!("{HEADER}{new}{old}"));
    assert_eq!((both.skip_listed(&listings), both.problem_count(), both.offers.len()), (1, 0, 1));
    assert_eq!(both.offers[0].item.price.0, 2290);
}

#[test]
fn currencies_do_not_mix() {
    let sheet = |title, one, two| format!("name,category,{title},quantity\nA,1,{one},1\nB,1,{two},1");
    assert_eq!(problem_cells(&sheet("price", "¥500", "€5"), LongNames::Refuse), ["3 price"]);
    assert_eq!(problem_cells(&sheet("Price (EUR)", "5 €", "$5"), LongNames::Refuse), ["3 price"]);
    assert_eq!(
        read(sheet("Price (EUR)", "5", "6")).notes(),
        ["Prices are in EUR. The shop's currency could not be checked."]
    );
    let in_dollars = ImportOptions { shop: Some(Default::default()), ..ImportOptions::default() };
    let dollars = super::valid(sheet("price", "$5", "6 usd"), &in_dollars);
    assert_eq!((dollars.problem_count(), dollars.notes().len()), (0, 0));
}

#[test]
fn split_price_is_distinguished_from_price_and_quantity() {
    for (rest, expected) in [
        (",notes\nA,3,a,new,1,299,5", &["2 price"][..]),
        (",notes\nA,3,a,new,1,299,5\nB,3,a,new,24,90,5", &["2 price", "3 price"]),
        (",sku\nA,3,a,new,1,299,5,\nB,3,a,new,2,1,77", &["2 price"]),
        (",sku\nA,3,a,new,1,299,5\nB,3,a,new,2,10,6", &[]),
        (",notes\nA,3,a,new,1,299,fragile", &[]),
        ("\nA,3,a,new,5,10,\nB,3,a,new,5,10,", &[]),
    ] {
        assert_eq!(problem_cells(&format!("{}{rest}", HEADER.trim()), LongNames::Refuse), expected, "{rest}");
    }
}

#[test]
fn a_stray_quote_swallows_no_row() {
    let rows = "\"Big lamp,1,a,new,5,1\nTV 24\",2,b,used,9,3";
    assert_eq!(problem_cells(&format!("{HEADER}{rows}"), LongNames::Truncate), ["2 1"]);
    let prose = ",notes\nLamp,1,a,new,5,1,\"red, green, blue, black,\nwhite, grey, pink\"";
    assert_eq!(items(format!("{}{prose}", HEADER.trim()).as_bytes()).len(), 1);
}

#[test]
fn guesses_and_omissions_are_reported() {
    let bytes = [b",", HEADER.as_bytes(), &b"x,Caf\xe9,1,,new,1,1\n".repeat(2)].concat();
    let catalog = read(&bytes);
    let expected = [
        "Read as Windows-1252. If \"Café\" looks wrong, save the file as CSV in UTF-8, or use --encoding.",
        "Rows merged into an equal row: 1.",
        "Columns ignored: column 1.",
    ];
    assert_eq!(catalog.notes(), expected);
    assert!(export(&items(&bytes)).starts_with('\u{feff}') && export(&[]).starts_with("name"));
}
