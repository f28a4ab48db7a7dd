//! The exports of other shops.

use serde_json::json;

use super::*;

pub const SHOPIFY: &str = "\
Handle,Title,Body (HTML),Vendor,Type,Tags,Published,Option1 Name,Option1 Value,Option2 Value,Variant SKU,\
Variant Inventory Tracker,Variant Inventory Qty,Variant Price,Image Src,Variant Image,Status
coat,Waxed Cotton Field Coat with Hood,\"<p>Warm &amp; <b>dry</b>.</p>
<ul><li>Wax</li><li>S,M,L</li></ul><style>p{}</style>\",Acme,Coats,\"Rain, Outerwear\",true,Color,Navy,S,'0041,shopify,3,\
98.00,https://img.example/coat.jpg,,active
coat,,,,,,,,Navy,M,'0041,shopify,-2,98.00,https://img.example/hem.jpg,,
coat,,,,,,,,Moss,M,,shopify,4,102.00,,https://img.example/moss.jpg,
coat,,,,,,,,,,,,,,https://img.example/back.jpg,,
soap,Soap,,Acme,,,true,Title,Default Title,,,,7,4.50,,,active
hat,Hat,,Acme,Hats,,true,Size,S,,H1,shopify,1,9.00,,,draft
hat,,,,,,,,M,,H2,shopify,1,9.00,,,
flyer,Flyer,,Acme,,,true,Title,Default Title,,,shopify,9,0.00,,,active
";

pub const WOOCOMMERCE: &str = "\
ID,Type,SKU,Name,Published,Short description,Description,Date sale price ends,In stock?,Stock,Sale price,\
Regular price,Categories,Images,Parent,Attribute 1 name,Attribute 1 value(s),Attribute 2 value(s)
11,variation,,\"Tee - Red, L\",1,,,,1,,,20,,,id:10,Color,Red,L
10,variable,tee,Tee,1,Soft.,One\\nTwo,,1,,,,\"Clothes > Tees, Sale\",\"https://img.example/a.png, https://img.example/b.png\",,\
Color,\"Red, Blue\",
12,variation,tee-b,Tee,1,,,,1,6,15,20,,,tee,Color,Blue,
13,simple,cap,Cap,1,,,2001-01-31 23:59:59,0,,5,8,Hats,,,Color,Grey,
14,grouped,set,Set,1,,,,1,,,,Hats,,,,,
15,external,link,Link,1,,,,1,,,30,Hats,,,,,
16,\"simple, virtual\",song,Song,-1,,,,1,,,1,Music,,,,,
";

#[test]
fn shopify_variants_inherit_from_their_product() {
    let import = valid(SHOPIFY, &ImportOptions::default());
    let expected = [
        "Waxed Cotton Field Coat with Hood - Navy, S|0041|98.00|3",
        "Waxed Cotton Field Coat with Hood - Navy, M|0041|98.00|0",
        "Waxed Cotton Field Coat with Hood - Moss, M||102.00|4",
        "Soap||4.50|7",
    ];
    assert_eq!(summary(&import), expected);
    let moss = json!({"name": "Waxed Cotton Field Coa - Moss, M", "condition": "new", "price": "102.00", "quantity": 4,
        "keywords": ["waxed", "cotton", "field", "coat", "hood"], "title": "Waxed Cotton Field Coat with Hood - Moss, M",
        "description": "Warm & dry.\n\n• Wax\n• S,M,L", "tags": ["Rain", "Outerwear", "Acme"], "category_name": "Coats",
        "image_url": "https://img.example/moss.jpg"});
    assert_eq!(json!(import.offers[2]), moss);
    assert_eq!(import.offers[1].details.image_url, "https://img.example/coat.jpg");
    let notes = [
        "Negative stock read as 0: row 3.",
        "Further images left out: row 5.",
        "No category, so listed under \"Uncategorized\": row 6.",
        "Drafts and unpublished products left out: rows 7, 8.",
        "Free products left out, since a price is at least 0.01: row 9.",
        "Columns ignored: Option1 Name.",
    ];
    assert_eq!(import.notes(), notes);
}

#[test]
fn shopifys_newer_headers_work_too() {
    let file = "Title,URL handle,Description,Product category,Status,SKU,Option1 value,Price,Inventory tracker,\
                Inventory quantity\nMug,mug,<p>Big</p>,Home > Cups,Active,M1,Red,9,shopify,2\n,mug,,,,M2,Blue,9,,0";
    let import = valid(file, &options(|it| it.default_quantity = Some(5)));
    assert_eq!(summary(&import), ["Mug - Red|M1|9.00|2", "Mug - Blue|M2|9.00|5"]);
    assert_eq!(import.offers[1].details.category_name, "Home > Cups");
}

#[test]
fn woocommerce_variations_find_their_parent_anywhere() {
    let import = valid(WOOCOMMERCE, &options(|it| it.default_quantity = Some(9)));
    assert_eq!(summary(&import), ["Tee - Red, L||20.00|9", "Tee - Blue|tee-b|15.00|6", "Cap|cap|8.00|0"]);
    for offer in &import.offers[..2] {
        let details = &offer.details;
        assert_eq!((&*details.description, &*details.category_name), ("Soft.\n\nOne\nTwo", "Clothes > Tees"));
        assert_eq!(
            (&*details.image_url, &details.tags[..]),
            ("https://img.example/a.png", &["Sale".into()][..])
        );
    }
    assert_noted(&import, "Sale prices used: row 4.");
    assert_noted(&import, "Grouped and external products left out: rows 6, 7.");
}

#[test]
fn flags_and_ids_may_have_a_zero_fraction() {
    let options = options(|it| it.default_quantity = Some(9));
    let file = WOOCOMMERCE.replace("\n10,", "\n10.0,").replace(",0,", ",\"0,00\",").replace(",-1,", ",-1.0,");
    let import = valid(&file, &options);
    assert_eq!(summary(&import), ["Tee - Red, L||20.00|9", "Tee - Blue|tee-b|15.00|6", "Cap|cap|8.00|0"]);
    assert_eq!(import.offers[0].details.category_name, "Clothes > Tees");
    for (sku, parent) in [("7", "7.0"), ("7.0", "7")] {
        let file =
            WOOCOMMERCE.replace(",tee,Tee", &format!(",{sku},Tee")).replace(",tee,", &format!(",{parent},"));
        assert_eq!(valid(&file, &options).offers[1].details.category_name, "Clothes > Tees");
    }

    let untracked =
        "Handle,Title,Variant Inventory Tracker,Variant Inventory Qty,Variant Price\nhat,Hat,,0.0,5\n";
    assert_eq!(summary(&valid(untracked, &options)), ["Hat||5.00|9"]);
}

#[test]
fn untracked_stock_is_not_invented() {
    let mut import = read(WOOCOMMERCE);
    assert!(import.needs_default_quantity() && !import.is_usable());
    let expected = "row 2, column quantity: no stock is given; enter it, or use --default-quantity";
    assert_eq!(problems(&mut import), [expected]);
    let rest = Import::read(WOOCOMMERCE.as_bytes(), &options(|it| it.skip_invalid = true)).unwrap();
    assert!(rest.is_usable() && rest.offers.len() == 2);
}

#[test]
fn vendure_variants_follow_their_product() {
    let file = "name , description   , assets , facets                   , optionValues , sku , price , stockOnHand\n\
                Fern , \"Green, wet\"  , a.jpg  , category:Plants|kind:Pot , \"small|red\"  , F1  , 7.50  , 10\n\
                \x20    ,               ,        ,                          , large        , F2  , 9.50  , 20\n";
    let import = valid(file, &ImportOptions::default());
    assert_eq!(summary(&import), ["Fern - small, red|F1|7.50|10", "Fern - large|F2|9.50|20"]);
    let details = json!({"sku": "F2", "title": "Fern - large", "description": "Green, wet", "tags": ["Pot"],
        "category_name": "Plants"});
    assert_eq!(json!(import.offers[1].details), details);
    assert_noted(&import, "Images left out");
}

#[test]
fn long_texts_are_cut_with_a_note_and_keep_their_options() {
    let tags = Vec::from_iter((0..60).map(|n| format!("{n}{}", "t".repeat(70)))).join("|");
    let (title, description) = ("é".repeat(300), "d".repeat(9_000));
    let file = format!("Title,Size,Description,Tags,Price,Qty\n{title},S,{description},{tags},1,1\n,M,,,1,1");
    let import = valid(file, &ImportOptions::default());
    let Offer { item, details, .. } = &import.offers[1];
    assert_eq!((&item.name, &details.title), (&("é".repeat(28) + " - M"), &("é".repeat(251) + " - M")));
    assert_eq!((details.description.len(), details.tags.len(), details.tags[0].len()), (8_000, 50, 64));
    for note in ["Titles cut", "Descriptions cut", "Tags cut", "Tags after the 50th"] {
        assert_noted(&import, note);
    }
}
