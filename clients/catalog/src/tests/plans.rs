//! The plan of an update, the wording of advice, and the way back from a backup.

use agora_proto::spreadsheet::escape;
use agora_proto::{Cents, Currency};
use rand::prelude::*;
use serde_json::json;

use super::updates::{Listed, chairs, listed};
use super::*;
use crate::{Interface, ItemDetails, Plan, Stock};

fn plan(file: &str, listed: &Listed, stock: Option<Stock>) -> (Plan, Import) {
    let options = options(|it| (it.update, it.skip_invalid, it.stock) = (true, true, stock));
    let mut import = Import::read(file.as_bytes(), &options).unwrap();
    (import.plan(listed), import)
}

#[test]
fn a_plan_has_old_and_new_values_in_file_order() {
    let listed = listed("Title,SKU,Price,Qty\nMug,M,5,2\nJug,J,9,4\nPot,P,7,1");
    let file = "sku,price,qty,tags,status\nJ,9,4,,draft\nM,0.05,6,blue,\nP,7,1,,";
    let (plan, _) = plan(file, &listed, Some(Stock::Set));
    let expected = json!([
        {"row": 2, "item_id": "7-2", "label": "Jug", "remove": true},
        {"row": 3, "item_id": "7-1", "label": "Mug", "remove": false,
            "old": {"price": "5.00", "tags": []}, "new": {"price": "0.05", "tags": ["blue"]},
            "stock": {"old": 2, "new": 6, "delta": 4, "idempotency_key": null}},
    ]);
    assert_eq!((json!(plan.changes), plan.unchanged), (expected, 1));
}

#[test]
fn only_a_replaced_stock_needs_a_choice_and_the_answer_spares_an_exports_edit() {
    let (export, mut listed) = chairs(1);
    let export = export.replace("40.00,3", "40.00,5");
    assert!(plan(&export, &listed, None).0.stock_question(Interface::Query).is_none());
    assert_eq!(plan(&export, &listed, Some(Stock::Keep)).0.unchanged, 1);

    listed.push(("7-2".parse().unwrap(), listed[0].1.clone(), ItemDetails::default()));
    let (mut plan, _) = plan(&format!("{export}Chair,7,,new,40,9,7-2,"), &listed, None);
    let (why, advice) = plan.stock_question(Interface::Query).unwrap();
    assert!(why.contains("1, the first in row 3"), "{why}");
    assert_eq!(advice, "Use `stock=keep`, or `stock=set`");
    plan.answer(Stock::Keep);
    assert_eq!(
        (plan.changes.len(), plan.unchanged, &json!(plan.changes)[0]["stock"]["new"]),
        (1, 1, &json!(3))
    );
}

#[test]
fn advice_names_options_as_each_interface_has_them() {
    let long = "x".repeat(70);
    for (file, parameter, label) in [
        ("a,b\n1,2".into(), "`map=FIELD=HEADER`", "with “Choose columns”"),
        ("Title,Qty\nA,1".into(), "`map=price=HEADER`", "its header under “Price column”"),
        ("sku,price\nA,1".into(), "`update=true`", "“Update items that you already sell”"),
        ("Title,Price,Qty\nA,1,".into(), "`default_quantity`", "“Default quantity”"),
        ("Title,Price,Qty\nA,1,\0".into(), "`encoding`", "“Encoding”"),
        ("Title,Price,Qty\nA,€1,1".into(), "`ignore_currency=true`", "“Ignore the file’s currency”"),
        (
            "Title,Price,Qty,Status\nA,1,1,odd".into(),
            "`map=ignore=Status`",
            "“Status” under “Columns to ignore”",
        ),
        (
            "Title,Price,Qty,Promo price\nA,2,1,1.50".into(),
            "`map=sale_price=Promo price`",
            "“Sale price column”",
        ),
        (
            "Title,Price,Qty,Sale price,Sale ends\nA,2,1,1,2999-01-01".into(),
            "`ending_sales`",
            "“Sales that will end”",
        ),
        ("Title,Price,Qty,Shelf\nA,2,1,a\nA,2,1,b".into(), "`map=option=HEADER`", "“Variant option column”"),
        (format!("Title,Price,Qty,SKU\nA,1,1,{long}"), "`map=sku=`", "a hyphen under “SKU column”"),
        (format!("{HEADER}\n{long},1,,new,1,1"), "`truncate=true`", "“Cut names to 32 characters”"),
    ] {
        for (interface, expected) in [(Interface::Query, parameter), (Interface::Form, label)] {
            let options = options(|it| (it.interface, it.shop) = (interface, Some(Currency::default())));
            let said = match Import::read(file.as_bytes(), &options) {
                Ok(mut import) => [problems(&mut import), import.notes()].concat().concat(),
                Err(why) => why,
            };
            assert!(said.contains(expected) && !said.contains("--"), "{expected}: {said}");
        }
    }
}

/// The items as `agora export items --format csv` writes them.
fn backup(listed: &Listed) -> String {
    let quoted = |text: &str| format!("\"{}\"", escape(text).replace('"', "\"\""));
    let rows = listed.iter().map(|(id, item, details)| {
        let ItemDetails { sku, title, description, tags, image_url, category_name } = details;
        let [id, name, keywords, condition, sku, title, description, tags, image_url, category_name] = [
            id.to_string().as_str(), &item.name, &json!(item.keywords).to_string(), item.condition.as_str(),
            sku, title, description, &json!(tags).to_string(), image_url, category_name,
        ]
        .map(quoted);
        format!(
            "{id},4,{name},{},{keywords},{condition},{},{},3,1,{sku},{title},{description},{tags},{image_url},\
             {category_name}\n",
            item.category, item.price, item.quantity
        )
    });
    "\u{feff}item_id,seller_id,name,category,keywords,condition,price,quantity,thumbs_up,thumbs_down,sku,title,\
     description,tags,image_url,category_name\n"
        .to_owned()
        + &String::from_iter(rows)
}

/// Applies the backup of `saved` to `now`, and asserts that all but the stock comes back.
#[track_caller]
fn assert_restored(saved: &Listed, now: &Listed) {
    let file = backup(saved);
    let (plan, mut import) = plan(&file, now, Some(Stock::Keep));
    assert_eq!((problems(&mut import), import.offers.len()), (vec![], 0), "{file}");
    let fields = |(_, item, details): &(_, crate::NewItem, ItemDetails)| {
        let ItemDetails { sku, title, description, tags, image_url, .. } = details;
        json!({"name": item.name, "keywords": item.keywords, "condition": item.condition, "price": item.price.to_string(),
            "sku": sku, "title": title, "description": description, "tags": tags, "image_url": image_url})
    };
    let mut restored = fields(&now[0]);
    for change in &plan.changes {
        assert!(change.update.restock.is_none());
        change.edits.iter().for_each(|(field, _, new)| restored[field] = new.clone());
    }
    assert_eq!(restored, fields(&saved[0]), "{file}");
    assert!(self::plan(&file, saved, None).0.changes.is_empty(), "{file}");
}

#[test]
fn a_backups_export_restores_every_text_byte_for_byte() {
    let bare = listed(&format!("{HEADER}\nMug,7,,new,5,2"));
    let pieces = [
        "=", "+", "-", " - ", "'", "\"", ";", ",", "|", " ", "\u{a0}", "007", "é", "A", "a", "<b>", "&amp;",
        "[",
    ];
    let breaks = [&pieces[..], &["\n", "\r\n", "\r", "\t"]].concat();
    let mut random = StdRng::seed_from_u64(1);
    let mut text = |pieces: &[&str], most: usize| loop {
        let text =
            String::from_iter((0..random.random_range(1..6)).map(|_| *pieces.choose(&mut random).unwrap()));
        if text.chars().count() <= most && (most > 255 || !text.trim().is_empty()) {
            return text;
        }
    };
    let mut previous = bare.clone();
    for round in 1..1_000 {
        let mut saved = bare.clone();
        let (_, item, details) = &mut saved[0];
        (item.name, item.keywords) = (text(&pieces, 32), vec![text(&pieces, 8), text(&pieces, 8)]);
        (item.price, item.quantity) = (Cents(round * 7), round);
        (details.sku, details.title) = (text(&pieces, 64), text(&pieces, 255));
        (details.description, details.image_url) = (text(&breaks, 8_000), format!("/{}", text(&pieces, 255)));
        details.tags = vec![text(&pieces, 64), text(&pieces, 64)];
        assert_restored(&saved, &previous);
        assert_restored(&bare, &saved);
        previous = saved;
    }
}

#[test]
fn a_backups_export_restores_what_other_files_take_for_equal_or_for_a_mistake() {
    let now = listed(&format!("{HEADER},sku,description\nMug,7,big red,new,5,2,007,Blue"));
    let mut saved = now.clone();
    let (_, item, details) = &mut saved[0];
    (item.name, item.keywords) = ("Mug ".into(), vec!["Red".into(), "big".into()]);
    (details.sku, details.tags) = ("7".into(), vec!["a".into(), "A".into()]);
    details.description = "a,b,c,d\n1,2,3,4,5,6,7,8,9,10,11,12,13".into();
    assert_restored(&saved, &now);
    assert_restored(&now, &saved);

    saved[0].1.price = Cents(1250);
    let yen = options(|it| (it.update, it.shop) = (true, Currency::from_code("JPY")));
    assert_eq!(valid(backup(&saved), &yen).offers[0].item.price, Cents(1250));
}

#[test]
fn removed_items_of_a_backup_are_problems_that_block_nothing_and_other_sellers_get_one_note() {
    let mut saved = listed(&format!("{HEADER},sku\nMug,7,,new,5,2,M"));
    saved.extend(["7-2", "7-3"].map(|id| (id.parse().unwrap(), saved[0].1.clone(), saved[0].2.clone())));
    let mut now = vec![saved[1].clone()];
    now[0].1.price = Cents(5);
    let (plan, mut import) = plan(&backup(&saved), &now, Some(Stock::Keep));
    assert!(import.is_usable() && import.offers.is_empty());
    assert_eq!(problems(&mut import).iter().filter(|it| it.contains("is not an item of yours")).count(), 2);
    assert_eq!((plan.changes.len(), plan.changes[0].update.id), (1, now[0].0));

    let (plan, mut import) =
        self::plan(&backup(&saved).replace("7-3\",4,", "7-3\",5,"), &now, Some(Stock::Keep));
    assert!(import.notes().iter().any(|note| note.contains("other sellers' items")), "{:?}", import.notes());
    assert_eq!((plan.changes.len(), import.offers.len(), problems(&mut import).len()), (1, 0, 1));
}
