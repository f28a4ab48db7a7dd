//! `seller import` against scripted servers: its calls, their keys and its report.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::support::{Seen, Server, Step};

fn mug(price: &str, quantity: u64) -> Value {
    json!({"item_id": "3-1", "seller_id": 4, "name": "Mug", "category": 3, "keywords": ["mug"], "condition": "new",
        "price": price, "quantity": quantity, "thumbs_up": 0, "thumbs_down": 0, "sku": "M", "title": "Mug"})
}

fn page(items: &[Value]) -> Step {
    Step::ok(&json!({"items": items, "next_cursor": null}).to_string())
}

/// The exit code, the JSON output or error, and the requests that were not reads.
async fn import(file: &[u8], flags: &[&str], steps: Vec<Step>) -> (i32, Value, Vec<Seen>) {
    let (server, state) = (Server::playing(steps).await, tempfile::tempdir().unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_seller"));
    command.args(["import", "-", "--json", "--server", &server.url()]).args(flags);
    command.env_clear().env("XDG_STATE_HOME", state.path()).kill_on_drop(true);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(file).await.unwrap();
    let output = child.wait_with_output().await.unwrap();
    let json = serde_json::from_slice(if output.status.success() { &output.stdout } else { &output.stderr });
    let writes = server.seen().into_iter().filter(|request| request.method != "GET").collect();
    (output.status.code().unwrap(), json.unwrap(), writes)
}

fn body(request: &Seen) -> Value {
    serde_json::from_str(&request.body).unwrap()
}

#[tokio::test]
async fn options_import_the_valid_rows_of_a_foreign_list() {
    let file = b"Nazwa;Cena\n\xa3y\xbfka;4,50\nKubek;?\n";
    let flags =
        ["--map", "title=Nazwa", "--map", "price=Cena", "--encoding", "cp1250", "--default-quantity", "7"];
    let (code, error, writes) = import(file, &flags, vec![page(&[])]).await;
    assert_eq!((code, &error["error"]["problems"][0]["row"], writes.len()), (2, &json!(3), 0));

    let steps =
        vec![page(&[]), Step::status(201, r#"{"item_id":"3-1","quantity":7}"#), page(&[mug("4.50", 7)])];
    let (code, report, writes) = import(file, &[&flags[..], &["--skip-invalid"]].concat(), steps).await;
    assert_eq!((code, &report["imported"], &report["problems"][0]["row"]), (0, &json!(1), &json!(3)));
    let expected = json!({"name": "Łyżka", "keywords": ["łyżka"], "condition": "new", "price": "4.50", "quantity": 7,
        "title": "Łyżka", "category_name": "Uncategorized"});
    assert_eq!(Vec::from_iter(writes.iter().map(body)), [expected]);
}

#[tokio::test]
async fn an_update_changes_stock_once_and_never_under_an_earlier_runs_key() {
    let file = b"sku,price,quantity\nM,6,5";
    let (units, edited) = (Step::ok(r#"{"item_id":"3-1","quantity":5}"#), mug("6.00", 2));
    let mut keys = Vec::new();
    for _ in 0..2 {
        // A further listing would show the added units as sold.
        let steps = vec![
            page(&[mug("5.00", 2)]),
            Step::ok(&edited.to_string()),
            units.clone(),
            page(&[mug("6.00", 2)]),
        ];
        let (code, report, writes) = import(file, &["--update", "--stock", "set"], steps).await;
        assert_eq!((code, &report["updated"]), (0, &json!(1)));
        assert_eq!(Vec::from_iter(writes.iter().map(body)), [json!({"price": "6.00"}), json!({"delta": 3})]);
        keys.push(writes[1].key.clone());
    }
    assert_ne!(keys[0], keys[1]);

    let (_, report, writes) = import(file, &["--update"], vec![page(&[mug("6.00", 5)])]).await;
    assert_eq!((&report["updated"], &report["skipped"], writes.len()), (&json!(0), &json!(1), 0));
    let (_, report, writes) =
        import(file, &["--update", "--dry-run", "--stock", "set"], vec![page(&[mug("5.00", 2)])]).await;
    assert_eq!((&report["updated"], writes.len()), (&json!(1), 0));
}

#[tokio::test]
async fn a_dry_run_of_an_update_lists_every_change_with_its_old_and_new_value() {
    let file = "sku,title,price,quantity,description,status\nM,Mug,0.05,5,\"Big\nred\u{202e}\",\nJ,Jug,9,4,,\nP,Pot,5,1,,draft";
    let mut pot = mug("5.00", 1);
    (pot["item_id"], pot["sku"], pot["title"]) = ("3-2".into(), "P".into(), "Pot\u{1b}".into());
    let (listing, flags) = (page(&[mug("5.00", 2), pot]), ["--update", "--dry-run", "--stock", "set"]);
    let (_, report, writes) = import(file.as_bytes(), &flags, vec![listing.clone()]).await;
    let (change, removal) = (&report["updates"][0], &report["updates"][1]);
    assert_eq!(change["old"], json!({"price": "5.00", "description": ""}));
    assert_eq!(change["new"], json!({"price": "0.05", "description": "Big\nred\u{202e}"}));
    assert_eq!((&change["stock"]["new"], &removal["remove"]), (&json!(5), &json!(true)));
    assert_eq!((&report["items"][0]["sku"], writes.len()), (&json!("J"), 0));

    let (server, state) = (Server::playing([listing]).await, tempfile::tempdir().unwrap());
    std::fs::write(state.path().join("items.csv"), file).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_seller"));
    command.args(["import", "items.csv", "--server", &server.url()]).args(flags).current_dir(state.path());
    let output = command.env_clear().env("XDG_STATE_HOME", state.path()).output().await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let expected = [
        "Row 2: change 3-1 Mug",
        "  price: 5.00 -> 0.05",
        "  description: \"\" -> \"Big\\nred\u{fffd}\"",
        "  stock: 2 -> 5",
        "Row 4: remove 3-2 Pot\u{fffd}",
        "Row 3: add Jug, price 9.00, stock 4",
    ];
    assert_eq!(Vec::from_iter(text.lines().take(6)), expected);
}

#[tokio::test]
async fn a_quantity_replaces_the_stock_only_by_choice() {
    let file = b"sku,price,quantity\nM,6,5";
    let steps = || vec![page(&[mug("5.00", 2)]), Step::ok(&mug("6.00", 2).to_string())];
    let (code, error, writes) = import(file, &["--update", "--skip-invalid"], steps()).await;
    assert_eq!((code, writes.len()), (2, 0));
    assert!(error["error"]["detail"].as_str().unwrap().contains("--stock keep"), "{error}");
    let (code, _, writes) = import(file, &["--update", "--stock", "keep"], steps()).await;
    assert_eq!((code, Vec::from_iter(writes.iter().map(body))), (0, vec![json!({"price": "6.00"})]));
}

/// An export that saw three mugs.
fn export() -> String {
    let item = serde_json::from_value::<agora_clients::model::Item>(mug("5.00", 3)).unwrap();
    agora_catalog::write([(item.item_id, &item.into(), &Default::default())])
}

fn units(quantity: u64) -> Step {
    Step::ok(&json!({"item_id": "3-1", "quantity": quantity}).to_string())
}

#[tokio::test]
async fn an_exports_difference_has_one_key_in_every_retry_and_every_run() {
    let export = export();
    let file = export.replace("5.00,3", "5.00,5");
    let steps = vec![page(&[mug("5.00", 2)]), Step::Close, units(4)];
    let (code, report, mut writes) = import(file.as_bytes(), &["--update"], steps).await;
    assert_eq!((code, &report["updated"]), (0, &json!(1)));
    let (code, report, again) =
        import(file.as_bytes(), &["--update"], vec![page(&[mug("5.00", 4)]), units(4)]).await;
    assert_eq!((code, &report["updated"], &report["skipped"]), (0, &json!(0), &json!(1)));
    writes.extend(again);
    assert_eq!(Vec::from_iter(writes.iter().map(body)), vec![json!({"delta": 2}); 3]);

    let steps = vec![page(&[mug("5.00", 4)]), Step::problem(422, "idempotency_key_reused", "no")];
    let (code, error, edited) =
        import(export.replace("5.00,3", "5.00,6").as_bytes(), &["--update"], steps).await;
    assert!(
        code == 2 && error["error"]["detail"].as_str().unwrap().contains("Export your items again"),
        "{error}"
    );
    assert!(writes.iter().all(|write| write.key == edited[0].key));
}

#[tokio::test]
async fn an_export_takes_away_no_more_than_is_left() {
    let steps = vec![page(&[mug("5.00", 2)]), Step::problem(409, "insufficient_stock", "no"), units(0)];
    let (code, _, writes) =
        import(export().replace("5.00,3", "5.00,0").as_bytes(), &["--update"], steps).await;
    assert_eq!(
        (code, Vec::from_iter(writes.iter().map(body))),
        (0, vec![json!({"delta": -3}), json!({"delta": -2})])
    );

    // With nothing left, the key is used up all the same, so a rerun takes none of the units that came since.
    let (file, short) =
        (export().replace("5.00,3", "5.00,0"), || Step::problem(409, "insufficient_stock", "no"));
    let (_, _, first) =
        import(file.as_bytes(), &["--update"], vec![page(&[mug("5.00", 0)]), short(), units(0)]).await;
    let steps = vec![page(&[mug("5.00", 5)]), short(), Step::problem(422, "idempotency_key_reused", "no")];
    let (code, report, again) = import(file.as_bytes(), &["--update"], steps).await;
    assert_eq!((code, &report["updated"], &again[1].key), (0, &json!(0), &first[1].key));
}

#[tokio::test]
async fn a_draft_goes_off_sale_and_is_named() {
    let steps = || vec![page(&[mug("5.00", 2)]), Step::status(204, "")];
    let (code, report, writes) = import(b"sku,status\nM,draft", &["--update"], steps()).await;
    assert_eq!((code, &report["removed"]), (0, &json!(["3-1"])));
    assert_eq!((&*writes[0].method, &*writes[0].path, writes.len()), ("DELETE", "/v1/items/3-1", 1));
    let (_, report, writes) = import(b"sku,status\nM,draft", &["--update", "--dry-run"], steps()).await;
    assert_eq!((&report["removed"], writes.len()), (&json!(["3-1"]), 0));
}

#[tokio::test]
async fn a_column_that_may_be_the_price_stops_the_import_until_it_is_mapped() {
    let file = b"Name *;Price tax excluded;Unit price;Quantity\nCoffee;5.00;20.00;3";
    let (code, error, writes) = import(file, &["--skip-invalid"], vec![page(&[])]).await;
    let column = &error["error"]["problems"][0]["column"];
    assert_eq!((code, column, writes.len()), (2, &json!("Price tax excluded"), 0));
    let flags = ["--dry-run", "--map", "price=Price tax excluded"];
    let (code, report, _) = import(file, &flags, vec![page(&[])]).await;
    assert_eq!((code, &report["items"][0]["price"]), (0, &json!("5.00")));
}

#[tokio::test]
async fn a_file_in_another_currency_than_the_shops_is_refused_unless_that_is_overridden() {
    let file = b"Title,Price,Currency,Stock\nTea,2980,JPY,3";
    // A frontend that names no currency sells in USD.
    for (listing, shop) in [(page(&[]), "USD"), (page(&[]).in_currency("EUR"), "EUR")] {
        for flags in [&[][..], &["--skip-invalid"], &["--update"]] {
            let (code, error, writes) = import(file, flags, vec![listing.clone()]).await;
            assert_eq!((code, &error["error"]["code"], writes.len()), (2, &json!("invalid_file"), 0));
            let detail = error["error"]["problems"][0]["detail"].as_str().unwrap();
            assert!(
                [shop, "shop.currency", "--ignore-currency"].iter().all(|it| detail.contains(it)),
                "{detail}"
            );
        }
    }
    for (flags, shop) in [(&[][..], "JPY"), (&["--ignore-currency"], "EUR")] {
        let created = Step::status(201, r#"{"item_id":"3-1","quantity":3}"#);
        let steps = vec![page(&[]).in_currency(shop), created, page(&[mug("2980.00", 3)])];
        let (code, _, writes) = import(file, flags, steps).await;
        assert_eq!((code, &body(&writes[0])["price"]), (0, &json!("2980.00")));
    }
}

#[tokio::test]
async fn a_dry_run_needs_neither_a_login_nor_a_shop() {
    let file = b"Title,Price,Category,Stock\nTea,47.00 BGN,Teas,3";
    let anonymous = Step::problem(401, "missing_token", "log in");
    assert_eq!(import(file, &["--dry-run"], vec![anonymous.clone()]).await.0, 2);
    let (code, report, _) = import(file, &["--dry-run"], vec![anonymous.in_currency("BGN")]).await;
    assert_eq!((code, &report["notes"]), (0, &json!([])));
    let (code, report, _) = import(file, &["--dry-run"], vec![Step::Close]).await;
    let note = "Prices are in BGN. The shop's currency could not be checked.";
    assert_eq!((code, &report["notes"]), (0, &json!([note])));
}

#[tokio::test]
async fn a_row_that_the_server_refuses_is_named() {
    let steps = vec![page(&[]), Step::problem(422, "invalid_field", "category 3 has another name")];
    let (code, error, _) = import(b"name,category,category_name,price,qty\nMug,3,Cups,5,1", &[], steps).await;
    let detail = error["error"]["detail"].as_str().unwrap();
    assert!(code == 2 && detail.contains("row 2") && detail.contains("another name"), "{detail}");
}

#[tokio::test]
async fn endless_files_are_refused_by_their_limits() {
    let (server, state) = (Server::playing([page(&[])]).await, tempfile::tempdir().unwrap());
    for (args, limit) in [
        (&["import", "/dev/zero"][..], "64 MiB"),
        (&["items", "--session-file", "/dev/zero"], "64 KiB"),
        (&["login", "mina"], "1 MiB"),
        (&["shell"], "1 MiB"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_seller"));
        command.stdin(std::fs::File::open("/dev/zero").unwrap());
        command.args(args).args(["--server", &server.url()]).env_clear().env("XDG_STATE_HOME", state.path());
        let output = command.output().await.unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && error.contains(limit), "{error}");
    }
}
