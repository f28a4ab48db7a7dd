use rand::prelude::*;

use super::*;

const HEADER: &str = "name,category,keywords,condition,price,quantity\n";

fn items(bytes: &[u8]) -> Vec<NewItem> {
    let catalog = Catalog::read(bytes, LongNames::Truncate).unwrap();
    assert!(catalog.problems.is_empty(), "{:?}", catalog.problems);
    catalog.items
}

fn places(text: &str, long_names: LongNames) -> Vec<String> {
    let problems = Catalog::read(text.as_bytes(), long_names).unwrap().problems;
    problems.iter().map(|problem| format!("{} {}", problem.row, problem.column)).collect()
}

#[test]
fn every_way_to_save_a_sheet_gives_the_same_items() {
    let expected = json!([{"name": "Café mug", "category": 3, "keywords": ["red", "mug"], "condition": "used",
        "price": "1299.50", "quantity": 7}]);
    let saved = "Price list, spring;;\r\n\r\nQty; PRICE ;Name;Condition;Category;Keywords;Notes;\r\n;;;\r\n\
                 3;1.299,50 €;Café mug;Used;3;red, mug;x;\r\n4,00;$1,299.50;Café mug;USED;3;Mug red\r\n";
    for text in [saved.to_owned(), saved.replace(';', "\t").replace('\n', "")] {
        let marked = format!("\u{feff}{text}");
        for bytes in [
            encoding_rs::WINDOWS_1252.encode(&text).0.into_owned(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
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
    assert_eq!(places(&format!("{HEADER}{rows}"), LongNames::Refuse), expected);
    assert_eq!(
        places("name,category,keywords,conditon,price,Price", LongNames::Refuse),
        ["1 condition", "1 price", "1 quantity"]
    );
}

#[test]
fn truncation_keeps_letters_whole_and_items_apart() {
    let start = "x".repeat(31);
    let one = format!("{HEADER}{start}e\u{301},1,,new,1,1\n");
    assert_eq!(places(&one, LongNames::Refuse), ["2 name"]);
    assert_eq!(items(one.as_bytes())[0].name, start);
    assert_eq!(places(&format!("{one}{start} red,1,,new,1,1"), LongNames::Truncate), ["3 name"]);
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
        let mut bytes = write(&[item]).into_bytes();
        let row = csv::Reader::from_reader(&bytes[..]).into_records().next().unwrap().unwrap();
        assert!(!row.iter().any(|cell| cell.starts_with(['=', '+', '@'])), "{row:?}");
        let read = items(&bytes).remove(0);
        assert_eq!((read.name.as_str(), read.keywords), (name.trim(), vec![one, two]));
        *bytes.choose_mut(&mut random).unwrap() = random.random();
        drop(Catalog::read(&bytes, LongNames::Refuse));
    }
}
