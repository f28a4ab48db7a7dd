//! Price lists as people make them.

use encoding_rs::*;
use serde_json::json;

use super::*;

#[test]
fn different_skus_are_different_items() {
    let file = format!("{HEADER},sku,colour\nCamisole,1,,new,78,1,A1,Navy\nCamisole,1,,new,78,2,A2,Black");
    let import = valid(file, &ImportOptions::default());
    assert_eq!(summary(&import), ["Camisole|A1|78.00|1", "Camisole|A2|78.00|2"]);
}

#[test]
fn a_sku_is_on_one_row_unless_options_or_ids_tell_its_rows_apart() {
    let file = |second| format!("Title,SKU,Size,item_id,Price,Qty\nMug,M,,7-1,5,2\n{second}");
    for second in ["Mug,M,,,6,2", "Mug,M,,,5,2", "Cup,M,,,6,1", "Mug,M,,7-1,5,2"] {
        let why = refusal(&file(second), &mapped(&[]));
        assert!(why.starts_with("row 3, column sku") && why.contains("row 2"), "{why}");
        let rest = Import::read(file(second).as_bytes(), &options(|it| it.skip_invalid = true)).unwrap();
        assert_eq!(summary(&rest), ["Mug|M|5.00|2"]);
    }
    for second in ["Mug,M,XL,,6,2", "Mug,M,,7-2,6,2"] {
        assert_eq!(sold(&file(second), &[]).len(), 2, "{second}");
    }
}

#[test]
fn rows_that_differ_only_in_an_ignored_column_are_named() {
    let file = format!("{HEADER},shelf,colour\nCamisole,1,,new,78,1,A,Navy\nCamisole,1,,new,78,2,A,Black");
    assert_noted(&read(&file), "Merged although an ignored column differs: row 3 into row 2 (colour).");
    let apart = valid(file, &options(|it| it.map = vec!["option=colour".into()]));
    assert_eq!(summary(&apart), ["Camisole - Navy||78.00|1", "Camisole - Black||78.00|2"]);
}

#[test]
fn a_classic_file_keeps_its_items_and_keys() {
    let file =
        format!("{HEADER},Stock,Status,Sale price,Size\nDesk lamp,3,lamp light,new,24.90,10,7,draft,5,XL");
    assert!(problems(&mut read(&file))[0].contains("--map 'sale_price=Sale price'"));
    let offer = valid(&file, &mapped(&["ignore=Status", "ignore=Sale price"])).offers.remove(0);
    let expected = json!({"name": "Desk lamp", "category": 3, "keywords": ["lamp", "light"], "condition": "new",
        "price": "24.90", "quantity": 10});
    assert_eq!(json!(offer), expected);
    assert_eq!(offer.idempotency_key(), "import.815db671a9eb02a57e77ddc6c50cf246");
}

#[test]
fn legacy_encodings_are_detected() {
    let western = [
        "Café",
        "Crème brûlée",
        "Smørrebrød",
        "Piñata",
        "Größe",
        "Pão",
        "Þór",
        "Caffè",
        "¿Qué?",
        "Blåbær",
        "½in nut",
        "Mug™",
        "Tom’s",
    ];
    let others = [
        (WINDOWS_1250, "Łyżka"),
        (WINDOWS_1250, "Nůž na pečivo, příborový"),
        (WINDOWS_1251, "Ложка чайная"),
        (WINDOWS_1253, "Κουτάλι σούπας"),
        (SHIFT_JIS, "ワイヤレスマウス"),
        (GBK, "智能手机保护壳"),
    ];
    for (encoding, name) in western.map(|name| (WINDOWS_1252, name)).into_iter().chain(others) {
        let import = read(encoding.encode(&format!("{HEADER}\n\"{name}\",1,,new,1,1")).0);
        assert_eq!(import.offers[0].item.name, name);
        assert_noted(&import, "--encoding");
    }
}

#[test]
fn a_guess_from_one_word_is_shown_and_the_option_settles_it() {
    let western = ["£5 mug", "m³ box", "Œuf"].map(|name| (WINDOWS_1252, name));
    for (encoding, name) in western.into_iter().chain([(WINDOWS_1250, "Książka"), (WINDOWS_1250, "Stół")])
    {
        let text = format!("{HEADER}\n{name},1,,new,1,1");
        let file = encoding.encode(&text).0;
        let guessed = read(&file);
        assert_noted(&guessed, &format!("If \"{}\" looks wrong", guessed.offers[0].item.name));
        let named = valid(&file, &options(|it| it.encoding = Some(encoding.name().into())));
        assert_eq!(named.offers[0].item.name, name);
    }
}

#[test]
fn a_given_encoding_is_not_second_guessed() {
    let file = b"Title,Price,Qty\n\xe8aj,1,1";
    let encoded = |label: &str| Import::read(file, &options(|it| it.encoding = Some(label.into())));
    assert_eq!(encoded("cp1250").unwrap().offers[0].item.name, "čaj");
    assert!(encoded("utf-8").err().unwrap().starts_with("line 2 is not UTF-8"));
    assert!(encoded("polish").err().unwrap().contains("not an encoding"));
}

#[test]
fn a_short_header_gets_the_columns_found_and_those_missing() {
    let file = "Title,Variant Price\nMug,5";
    let expected = "row 1, column quantity: the header lacks this column; found \"Title\", \"Variant Price\". Add it, \
                    or use --map quantity=HEADER or --default-quantity";
    assert_eq!(problems(&mut read(file)), [expected]);
    assert_eq!(summary(&valid(file, &options(|it| it.default_quantity = Some(2)))), ["Mug||5.00|2"]);
    assert!(!Import::read(file.as_bytes(), &options(|it| it.skip_invalid = true)).unwrap().is_usable());
    assert!(problems(&mut read("name,price,qty,conditon\nMug,5,1,used"))[0].contains("conditon"));
}

#[test]
fn other_headers_can_be_mapped() {
    let file = b"Nazwa;Cena;Price;Sztuk\nKubek;4,50;1;3";
    let mapped =
        |map: &str| Import::read(file, &options(|it| it.map = map.split(' ').map(Into::into).collect()));
    assert_eq!(summary(&mapped("name=nazwa price=Cena quantity=Sztuk").unwrap()), ["Kubek||4.50|3"]);
    for (map, error) in [
        ("name=Imie", "no column is called \"Imie\"; found \"Nazwa\", \"Cena\""),
        ("cost=Cena", "\"cost\" is not a field"),
        ("Cena", "not FIELD=HEADER"),
        ("price=Cena price=Price", "mapped twice"),
    ] {
        assert!(mapped(map).err().unwrap().contains(error), "{map}");
    }
    let unknown = Import::read(b"Nazwa;Cena\nKubek;4", &ImportOptions::default()).err().unwrap();
    assert!(unknown.contains("found \"Nazwa\", \"Cena\", but not name, price or quantity"), "{unknown}");
}

#[test]
fn numbers_are_read_as_spreadsheets_write_them() {
    let rows = "A,1,,new,2.490E+01,\"1,200\"\nB,1,,new,２４．９０,1.200\nC,1,,new,5e-02,1.2E+03\nD,1,,new,24.899999999999999,１２";
    let import = valid(format!("{HEADER}\n{rows}"), &ImportOptions::default());
    assert_eq!(summary(&import), ["A||24.90|1200", "B||24.90|1200", "C||0.05|1200", "D||24.90|12"]);
    assert!(problems(&mut read("Title,Price,Qty\nA,1,5.000\nB,1,0.000"))[0].contains("ambiguous"));
}

#[test]
fn totals_and_units_are_skipped_with_a_note() {
    for file in [
        format!("{HEADER}\n,,,,USD,pcs\nMug,1,,new,5,2\nTotal,1,,,5,2"),
        "Title,Price,Qty\n,($),(units)\nMug,5,2\nTOTAL:,5,2".into(),
    ] {
        let import = valid(file, &ImportOptions::default());
        assert_eq!(summary(&import), ["Mug||5.00|2"]);
        assert_noted(&import, "Units under the header left out: row 2.");
        assert_noted(&import, "Totals left out: row 4.");
    }
    assert_eq!(summary(&read("name,category,price,quantity\nTotal,1,5,2")), ["Total||5.00|2"]);
}

#[test]
fn a_title_loses_its_markup_and_gives_composed_keywords() {
    let item =
        read("Title,Price,Qty\n<b>Salt</b> &amp; Foc\u{327}ru\u{308}ve\u{301},5,1").offers.remove(0).item;
    assert!(item.name.starts_with("Salt & Foc"));
    assert_eq!(item.keywords, ["salt", "foçrüvé"]);
}

#[test]
fn character_references_are_read_without_other_markup() {
    let file = "Title,Description,Price,Qty\nMug&trade; <3 R&D; &notes; &#233;,\"a&deg;\nb\",5,1";
    let details = read(file).offers.remove(0).details;
    assert_eq!((&*details.title, &*details.description), ("Mug™ <3 R&D; &notes; é", "a°\nb"));
}

#[test]
fn brands_are_tags_and_keep_items_apart() {
    let file = "Title,Vendor,Brand,Tags,Price,Qty\nWax,\"Ek, Inc.\",Toko,ski,5,1\nWax,,Swix,ski,5,1";
    let offers = valid(file, &mapped(&[])).offers;
    let tags = Vec::from_iter(offers.iter().map(|offer| offer.details.tags.join("|")));
    assert_eq!(tags, ["ski|Ek, Inc.|Toko", "ski|Swix"]);
    assert_eq!(offers[0].item.keywords, ["wax", "ski"]);
}

#[test]
fn a_workbook_is_refused_with_the_way_to_save_it() {
    let why = Import::read(b"PK\x03\x04\x14\0", &mapped(&[])).err().unwrap();
    assert!(why.contains(".xlsx") && why.contains("Save As"), "{why}");
}

#[test]
fn categories_are_names_unless_most_are_numbers() {
    let named = valid(format!("{HEADER}\nMug,Kitchen,,new,5,2"), &ImportOptions::default()).offers.remove(0);
    assert_eq!((&*named.details.category_name, json!(named).get("category")), ("Kitchen", None));
    let typo = problems(&mut read(format!("{HEADER}\nMug,3,,new,5,2\nJug,x,,new,5,2")));
    assert!(typo[0].starts_with("row 3, column category"));
}

#[test]
fn skipping_keeps_only_sound_rows() {
    let skipping = |file: &str| Import::read(file.as_bytes(), &options(|it| it.skip_invalid = true)).unwrap();
    let import = skipping("Title,Price,Qty,Notes\nA,$5,1,\nB,x,1,\nC,€5,1,\nD,1,299,5\nE,6,1,");
    assert_eq!((import.is_usable(), import.problem_count()), (true, 3));
    assert_eq!(summary(&import), ["A||5.00|1", "E||6.00|1"]);
    assert!(!skipping("Title,Price,Qty\nA,5,1\n\"B,5,1\nC,5,1").is_usable());
}

#[test]
fn a_stray_quote_in_a_description_swallows_no_row() {
    let file = "Title,Description,Price,Qty\nLamp,\"Big,5,1\nTV,24\" wide,9,3";
    assert!(problems(&mut read(file))[0].contains("stray quotation mark"));
}

#[test]
fn a_brand_that_is_also_a_tag_keeps_items_apart() {
    let (toko, swix) = ("Wax,5,4,Toko,toko", "Wax,5,4,Swix,toko");
    for rows in [[toko, swix], [swix, toko]] {
        let import = read(format!("name,price,qty,Vendor,tags\n{}", rows.join("\n")));
        assert_eq!(summary(&import), ["Wax||5.00|4"; 2]);
    }
}

#[test]
fn a_word_for_stock_that_is_not_counted_takes_the_default() {
    let file = |cell: &str| format!("Title,Price,Stock\nBox,5,{cell}");
    for cell in ["Unlimited", "∞", "infinite", "No limit", "Not tracked", "N/A", "In stock", "unbegrenzt"] {
        let import = valid(file(cell), &options(|it| it.default_quantity = Some(7)));
        assert_eq!(summary(&import), ["Box||5.00|7"], "{cell}");
        assert!(read(file(cell)).needs_default_quantity(), "{cell}");
    }
    let default = options(|it| it.default_quantity = Some(7));
    assert_eq!(summary(&valid(file("Out of stock"), &default)), ["Box||5.00|0"]);
    for cell in ["none", "-1", "three"] {
        refusal(&file(cell), &default);
    }
}

#[test]
fn a_variants_name_tells_it_apart_like_a_size() {
    for title in
        ["Size", "Variation Name", "Variation", "Variant Title", "Option", "Option 1", "Option Value 1"]
    {
        let file = format!("Item Name,{title},SKU,Price,Quantity\nCoffee,250g,C1,5,3\nCoffee,1kg,C2,18,3");
        assert_eq!(sold(&file, &[]), ["Coffee - 250g|C1|5.00|3", "Coffee - 1kg|C2|18.00|3"], "{title}");
    }
}
