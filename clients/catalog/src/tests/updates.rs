//! Importing again, with and without `update`.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use rand::prelude::*;

use super::shops::SHOPIFY;
use super::*;
use crate::{ItemDetails, Listings, NewItem, Restock, Update, write};

pub type Listed = Vec<(ItemId, NewItem, ItemDetails)>;

/// The file's items as the marketplace would list them, as 7-1, 7-2 and so on.
pub fn listed(file: &str) -> Listed {
    let offers = valid(file, &ImportOptions::default()).offers.into_iter().zip(1..);
    let list = |(Offer { item, details, .. }, number)| {
        (ItemId { category: 7, number }, NewItem { category: 7, ..item }, details)
    };
    offers.map(list).collect()
}

fn rerun(file: &str, listed: &Listed) -> (usize, Import) {
    let (mut import, mut listings) = (read(file), Listings::default());
    listed.iter().for_each(|(id, item, details)| listings.insert(*id, item, details));
    (import.skip_listed(&listings), import)
}

/// The updates that change something.
fn update(file: &str, listed: &Listed) -> (Vec<Update>, Import) {
    let mut import = valid(file, &options(|it| it.update = true));
    let mut updates = import.take_updates(listed);
    updates.retain(|update| update.has_edits() || update.restock.is_some() || update.is_removal);
    (updates, import)
}

fn of(row: usize, id: &str) -> Update {
    Update { row, id: id.parse().unwrap(), ..Update::default() }
}

fn replacing(listed: u64, wanted: i64) -> Option<Restock> {
    Some(Restock { listed, delta: wanted - listed.cast_signed(), key: None })
}

fn export(listed: &Listed) -> String {
    write(listed.iter().map(|(id, item, details)| (*id, item, details)))
}

#[test]
fn an_interrupted_import_continues_even_where_variants_share_a_sku() {
    let mut listed = listed(SHOPIFY);
    assert_eq!(rerun(SHOPIFY, &listed).0, 4);
    listed.remove(1);
    let (skipped, rest) = rerun(SHOPIFY, &listed);
    assert_eq!((skipped, rest.problem_count(), rest.offers[0].row), (3, 0, 3));
}

#[test]
fn details_on_one_side_only_do_not_double_an_item() {
    let plain = format!("{HEADER}\nCamisole,7,,new,78,3");
    let with_skus = format!("{HEADER},sku\nCamisole,7,,new,78,1,A1\nCamisole,7,,new,78,2,A2");
    assert_eq!(rerun(&with_skus, &listed(&plain)).0, 2);
    assert_eq!(rerun(&plain, &listed(&with_skus)).0, 1);
    let (updates, rest) = update(&with_skus, &listed(&plain));
    assert_eq!(updates, [Update { sku: Some("A1".into()), restock: replacing(3, 1), ..of(2, "7-1") }]);
    assert_eq!(summary(&rest), ["Camisole|A2|78.00|2"]);
}

#[test]
fn an_edited_shop_export_needs_update() {
    let edited =
        SHOPIFY.replace("shopify,3,98.00", "shopify,5,89.00").replace("4.50", "5").replace("draft", "active");
    let listed = listed(SHOPIFY);
    assert!(problems(&mut rerun(&edited, &listed).1)[0].contains("already listed as 7-1"));
    let (updates, rest) = update(&edited, &listed);
    let expected = [
        Update { price: Some(Cents(8900)), restock: replacing(3, 5), ..of(2, "7-1") },
        Update { price: Some(Cents(500)), ..of(6, "7-4") },
    ];
    assert_eq!(updates, expected);
    assert_eq!(summary(&rest), ["Hat - S|H1|9.00|1", "Hat - M|H2|9.00|1"]);
}

#[test]
fn only_what_a_file_states_is_updated() {
    let listed = listed("Title,SKU,Description,Category,Price,Qty\nMug,M,Big,Cups,5,2\nJug,J,,Cups,9,4");
    assert_eq!(
        update("sku,stock\nM,3\nJ,", &listed).0,
        [Update { restock: replacing(2, 3), ..of(2, "7-1") }]
    );
    assert_eq!(update("name,price\nJug,8", &listed).0, [Update { price: Some(Cents(800)), ..of(2, "7-2") }]);
    assert_eq!(
        update("item_id,name\n7-2,Pot", &listed).0,
        [Update { name: Some("Pot".into()), ..of(2, "7-2") }]
    );
    let (updates, import) = update("sku,title,description,category\nM,Cup,,Pots", &listed);
    let (name, keywords) = (Some("Cup".to_owned()), Some(vec!["cup".into()]));
    assert_eq!(
        updates,
        [Update { title: name.clone(), name, keywords, description: Some("".into()), ..of(2, "7-1") }]
    );
    assert_noted(&import, "Categories left unchanged");
}

#[test]
fn an_update_does_not_guess() {
    let listed = listed(SHOPIFY);
    for (file, problem) in [
        ("sku,price\n0041,5", "several rows or items are like 7-1"),
        ("sku,price\nX,5", "matches none of your items"),
        ("item_id,price\n9-9,5", "9-9 is not an item of yours"),
        ("item_id,price\n7-1,5\n7-1,5", "7-1 is on an earlier row too"),
        ("sku,title,price\nX,Cup,5", "--default-quantity"),
    ] {
        let (_, mut import) = update(file, &listed);
        assert!(problems(&mut import)[0].contains(problem) && import.offers.is_empty(), "{file}");
    }
}

#[test]
fn an_export_has_only_the_details_in_use() {
    let csv = export(&listed(&format!("{HEADER},sku\nMug,7,,new,5,2,=A1")));
    let (start, time) = csv.split_once(" at ").unwrap();
    assert_eq!(
        start.split_once(" of ").unwrap().0,
        format!("{HEADER},item_id,sku,exported_stock\n\"Mug\",7,\"\",new,5.00,2,'7-1,\"'=A1\",2")
    );
    assert!(humantime::parse_rfc3339(time.trim_end()).is_ok());
}

/// An export of three chairs, and the listing after all but `left` were sold.
pub fn chairs(left: u64) -> (String, Listed) {
    let mut listed = listed(&format!("{HEADER}\nChair,7,,new,40,3"));
    let csv = export(&listed);
    listed[0].1.quantity = left;
    (csv, listed)
}

fn dated(csv: &str, time: &str) -> String {
    format!("{} at {time}", csv.split_once(" at ").unwrap().0)
}

#[test]
fn an_export_does_not_put_sold_units_on_sale_again() {
    let (csv, sold_out) = chairs(0);
    for csv in [dated(&csv, "2001-01-31T12:00:00Z"), csv] {
        let updates = update(&csv.replace("40.00", "35"), &sold_out).0;
        assert_eq!(updates, [Update { price: Some(Cents(3500)), ..of(2, "7-1") }]);
    }
}

#[test]
fn an_export_does_not_undo_a_later_edit() {
    let (csv, mut listed) = chairs(3);
    listed[0].1.price = Cents(6000);
    let (updates, import) = update(&csv.replace("40.00,3", "40.00,5"), &listed);
    assert_eq!((updates[0].has_edits(), updates[0].restock.as_ref().unwrap().delta), (false, 2));
    assert_noted(&import, "Edited since this export");
    let (updates, mut import) = update(&csv.replace("Chair", "Seat"), &listed);
    assert!(updates.is_empty() && problems(&mut import)[0].contains("7-1 was edited since this export"));
    let (updates, import) = update(&csv.replace("40.00", "60"), &listed);
    assert_eq!((updates.len(), import.problem_count()), (0, 0), "a second run");
}

#[test]
fn a_draft_removes_no_item_that_it_may_not_mean() {
    let listed = listed("Title,SKU,Price,Qty\nMug,M,5,2\nJug,,5,2");
    for (rows, problem) in
        [("Mug,M,x,active\nMug,M,5,draft", "7-1 stays on sale"), ("Jug,X,5,draft", "like 7-2")]
    {
        let options = options(|it| (it.update, it.skip_invalid) = (true, true));
        let mut import =
            Import::read(format!("Title,SKU,Price,Status\n{rows}").as_bytes(), &options).unwrap();
        assert_eq!(import.take_updates(&listed), []);
        assert!(problems(&mut import).concat().contains(problem), "{rows}");
    }
}

#[test]
fn a_copied_row_does_not_list_its_sku_again_under_the_same_id() {
    let file = |id| format!("item_id,Title,SKU,Price,Qty\n7-1,Mug,M,5,2\n{id},Mug,M,6,2");
    assert!(refusal(&file("7-1"), &ImportOptions::default()).contains("row 2 has this SKU too"));
    assert_eq!(read(file("7-2")).problem_count(), 0);
}

#[test]
fn an_edited_quantity_is_a_difference_under_one_key_for_each_export() {
    let (csv, listed) = chairs(1);
    let restock = |csv: &str, quantity: &str| {
        update(&csv.replace("40.00,3", &format!("40.00,{quantity}")), &listed).0.remove(0).restock.unwrap()
    };
    let (more, fewer) = (restock(&csv, "5"), restock(&csv, "1"));
    assert_eq!((more.delta, fewer.delta), (2, -2));
    assert!(more.key.is_some() && more.key == fewer.key);

    let hours_ago = |hours: u64| {
        let time = std::time::SystemTime::now() - std::time::Duration::from_secs(hours * 3600);
        restock(&dated(&csv, &humantime::format_rfc3339(time).to_string()), "5")
    };
    assert!(hours_ago(22).key.is_some_and(|key| Some(key) != more.key));
    // The marketplace may have forgotten the key of an earlier run.
    assert_eq!(Some(hours_ago(24)), replacing(1, 5));
    let why = refusal(&dated(&csv, "noon"), &options(|it| it.update = true));
    assert!(why.starts_with("row 2, column exported_stock"), "{why}");
}

#[test]
fn a_new_row_copied_from_an_export_gains_no_stock_in_a_second_run() {
    let copy = chairs(3).0.replace("Chair", "Stool").replace("3,'7-1", "8,");
    assert_eq!(update(&copy, &listed(&format!("{HEADER}\nStool,7,,new,40,8"))).0, []);
}

#[test]
fn no_corruption_of_an_export_panics_in_an_update() {
    let (mut random, (csv, listed)) = (StdRng::seed_from_u64(1), chairs(1));
    for _ in 0..500 {
        let mut bytes = csv.replace("40.00,3", "40.00,5").into_bytes();
        bytes[csv.len() - random.random_range(1..44)] = *b"0199-:.Z \xc3".choose(&mut random).unwrap();
        Import::read(&bytes, &options(|it| it.update = true)).unwrap().take_updates(&listed);
    }
}

#[test]
fn a_row_that_has_become_a_draft_takes_its_item_off_sale() {
    let removal = |row, id| Update { is_removal: true, ..of(row, id) };
    let (updates, rest) = update(&SHOPIFY.replace("active", "draft"), &listed(SHOPIFY));
    assert_eq!(updates, [removal(2, "7-1"), removal(3, "7-2"), removal(4, "7-3"), removal(6, "7-4")]);
    assert_eq!((rest.problem_count(), rest.offers.len()), (0, 0));

    let listed = listed("Title,SKU,Price,Qty\nMug,M,5,2");
    for file in [
        "item_id,status\n7-1,draft",
        "sku,price,qty,status\nM,,,draft",
        "sku,product_online,product_type,configurable_variations\nM,1,simple,\nP,2,configurable,sku=M",
    ] {
        assert_eq!(update(file, &listed).0, [removal(2, "7-1")], "{file}");
    }
    // A copy of a row that is on sale, the draft of an item that is gone, and one that never was an item.
    for file in ["sku,status\nM,draft\nM,active", "item_id,sku,status\n7-9,M,draft", "sku,status\nX,draft"] {
        let (updates, rest) = update(file, &listed);
        assert_eq!((updates.len(), rest.problem_count()), (0, 0), "{file}");
    }
}

#[test]
fn any_export_is_an_empty_update_and_an_empty_import() {
    let (mut random, alphabet) = (StdRng::seed_from_u64(1), Vec::from_iter("=+@'\";,| []7é<b>&".chars()));
    let mut text = || String::from_iter(alphabet.choose_multiple(&mut random, 4));
    for _ in 0..500 {
        let mut listed = listed(SHOPIFY);
        let (_, item, details) = &mut listed[0];
        (item.name, item.keywords, details.sku, details.title) = (text(), vec![text()], text(), text());
        (details.description, details.tags) = ([text(), text()].join("\n"), vec![text(), text()]);
        listed.iter_mut().for_each(|(_, _, details)| details.category_name = "Coats".into());
        let csv = export(&listed);
        let (updates, rest) = update(&csv, &listed);
        assert!(updates.is_empty() && rest.offers.is_empty() && rest.notes().is_empty(), "{updates:?} {csv}");
        assert_eq!(rerun(&csv, &listed).0, listed.len(), "{csv}");
    }
}

#[test]
fn rows_that_the_marketplace_would_merge_are_one_offer_and_are_named() {
    let (full, bare) = ("Mug,1,,new,5,5,Blue glaze", "Mug,1,,new,5,3,");
    for rows in [[full, bare], [bare, full]] {
        let file = format!("{HEADER},description\n{}\nMug,1,,new,5,1,Red glaze", rows.join("\n"));
        let import = valid(&file, &ImportOptions::default());
        assert_eq!(summary(&import), ["Mug||5.00|8", "Mug||5.00|1"]);
        assert_eq!(import.offers[0].details.description, "Blue glaze");
        assert_noted(&import, "differs only in empty details: row 3");
    }
}

#[test]
fn a_renamed_category_does_not_double_its_items() {
    let file = "Title,Category,Price,Qty\nMug,Cups,5,2";
    let mut listed = listed(file);
    listed[0].2.category_name = "Drinkware".into();
    for mut import in [rerun(file, &listed).1, update(file, &listed).1] {
        assert!(import.offers.is_empty() && problems(&mut import)[0].contains("7-1"));
    }
}

#[test]
fn a_sku_that_a_spreadsheet_rewrote_is_refused_by_name() {
    let file = |sku: &str| format!("SKU;Title;Price;Qty\n{sku};Mug;5;2");
    for (original, rewritten, change) in [
        ("0017", "17", "dropped its leading zeros"),
        ("4006381333931", "4.00638E+12", "rounded it"),
        ("4006389999999", "4,00639E+12", "rounded it"),
        ("12345678901234567", "12345678901234500", "rounded it"),
        ("1.10", "1.1", "reformatted it"),
        ("1700", "1,700.00", "reformatted it"),
        ("3-17", "17-Mar", "turned it into a date"),
        ("MAR1", "3/1/2040", "turned it into a date"),
    ] {
        let (before, after) = (listed(&file(original)), file(rewritten));
        let expected =
            format!("7-1 is listed with the SKU \"{original}\", and a spreadsheet seems to have {change}");
        for mut import in [
            rerun(&after, &before).1,
            update(&after, &before).1,
            update(&format!("sku;price\n{rewritten};6"), &before).1,
            update(&format!("item_id;sku\n7-1;{rewritten}"), &before).1,
        ] {
            let problems = problems(&mut import).concat();
            assert!(import.offers.is_empty() && problems.contains(&expected), "{expected} {problems}");
        }
        let mut restored = update(&file(original), &listed(&after)).1;
        assert!(problems(&mut restored)[0].contains("a spreadsheet seems"), "{original}");
    }
}

#[test]
fn skus_that_only_look_alike_are_different_items() {
    let listed = listed("SKU,Title,Price,Qty\n0017,Mug,5,2\n1-1,Jug,5,2\n12345678901234567,Pot,5,2");
    for rows in ["18,Mug", "17,Cup", "1-2,Jug", "12345678901234568,Pot", "0017,Mug,5,2\n17,Mug"] {
        let (updates, rest) = update(&format!("SKU,Title,Price,Qty\n{rows},5,2"), &listed);
        assert_eq!((updates.len(), rest.problem_count(), rest.offers.len()), (0, 0, 1), "{rows}");
    }
}

#[test]
fn an_item_listed_without_its_brand_is_skipped_and_gains_it_by_an_update() {
    let file =
        "Title,Vendor,Tags,Price,Qty\nBoard,Burton,snowboards,5,2\nBoard,Burton,,5,1\nWax,Toko,toko,3,1";
    let mut listed = listed(&file.replace("Vendor", "Other"));
    let (skipped, rest) = rerun(file, &listed);
    assert_eq!((skipped, rest.problem_count(), rest.offers.len()), (2, 0, 0));
    let branded = [Update { tags: Some(vec!["snowboards".into(), "Burton".into()]), ..of(2, "7-1") }];
    assert_eq!(update(file, &listed).0, branded);
    assert_eq!(update("Title,Brand\nBoard,Burton\nWax,", &listed).0, branded);
    listed[0].1.keywords = vec!["edited".into()];
    assert_eq!(update(file, &listed).0, branded);
}

#[test]
fn an_uncategorized_item_is_still_found_by_a_row_with_a_product_category() {
    let file = "Handle,Title,Vendor,Product Category,Type,Option1 Value,Variant Price,Variant Inventory Qty\n\
                mug,Mug,Acme,Home > Cups,,S,5,2\nmug,,,,,L,6,2\njug,Jug,Acme,Home > Cups,Jugs,,7,2";
    let categories = Vec::from_iter(listed(file).into_iter().map(|it| it.2.category_name));
    assert_eq!(categories, ["Home > Cups", "Home > Cups", "Jugs"]);
    let branded = file.replace("Product Category", "Other");
    for earlier in [branded.replace("Vendor", "Another"), branded] {
        let listed = listed(&earlier);
        assert_eq!(rerun(file, &listed).0, 3);
        let (updates, rest) = update(&file.replace("S,5", "S,4"), &listed);
        assert_eq!((updates[0].price, rest.problem_count(), rest.offers.len()), (Some(Cents(400)), 0, 0));
    }
}

#[test]
fn a_title_listed_with_a_character_reference_is_corrected_and_not_doubled() {
    let file = "Title,Price,Qty\nMug&trade;,5,2";
    let mut listed = listed(file);
    (listed[0].1.name, listed[0].2.title) = ("Mug&trade;".into(), "Mug&trade;".into());
    assert!(problems(&mut rerun(file, &listed).1)[0].contains("already listed as 7-1"));
    assert_eq!(update(file, &listed).0[0].title.as_deref(), Some("Mug™"));
}

#[test]
fn options_listed_with_a_character_reference_are_corrected_and_not_doubled() {
    let shopify =
        "Handle,Title,Option1 Value,Variant Price,Variant Inventory Qty\nm,Mug&trade;,Gore-Tex&reg;,5,1";
    let woocommerce = "Type,Name,Published,Regular price,Stock,Attribute 1 value(s)\n\
                       variation,Tee - B &amp; W,1,5,1,B &amp; W";
    for (file, before, after) in [
        (shopify, "Mug&trade; - Gore-Tex&reg;", "Mug™ - Gore-Tex®"),
        (woocommerce, "Tee - B & W - B &amp; W", "Tee - B & W"),
    ] {
        let mut listed = listed(file);
        (listed[0].1.name, listed[0].2.title) = (before.into(), before.into());
        assert!(problems(&mut rerun(file, &listed).1)[0].contains("already listed as 7-1"));
        let (updates, rest) = update(file, &listed);
        assert_eq!((updates[0].title.as_deref(), rest.offers.len()), (Some(after), 0));
    }
}

#[test]
fn an_item_listed_with_a_reference_or_under_its_product_type_needs_an_update() {
    let file = "sku,name,description,price,qty,product_type\nA,Pot,90&deg; safe,5,1,simple";
    let mut listed = listed(file);
    (listed[0].2.description, listed[0].2.category_name) = ("90&deg; safe".into(), "simple".into());
    assert!(problems(&mut rerun(file, &listed).1)[0].contains("use --update"));
    let (updates, rest) = update(file, &listed);
    assert_eq!(updates, [Update { description: Some("90° safe".into()), ..of(2, "7-1") }]);
    assert_eq!((rest.problem_count(), rest.offers.len()), (0, 0));
}
