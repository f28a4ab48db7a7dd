//! Support requests: `order`, `account` and `refund`, and the log of what operators change.

use std::path::Path;

use agora_clients::model::Address;
use agora_clients::{BuyerClient, SellerClient};
use serde_json::{Value, json};

use crate::common::*;
use crate::market::{PASSWORD, card, lamp, sign_up, until_version};

fn shown(args: &[&str], data: &Path) -> Value {
    serde_json::from_str(&done(&[args, &["--json"]].concat(), data)).unwrap()
}

/// Each line from `what` on.
fn operator_log(node: &str, data: &Path) -> Vec<String> {
    let log = done(&["logs", node, "-n", "10000"], data);
    let lines = log
        .lines()
        .filter_map(|line| line.split_once("operator command who=\"no certificate at 127.0.0.1\" "));
    lines.map(|(_, rest)| rest.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_whose_seller_shipped_and_left_is_found_and_refunded_once() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(1, 1, &home.path().join("data"));
    file.financial.approval_rate = 1.0;
    let (_launcher, data) = (Launcher::up(&write(&file, home.path())), &file.data);
    until_version(&file, agora_machine::CLUSTER_VERSION);
    let [gone, stays]: [SellerClient; 2] =
        [sign_up(&file.seller, "gone").await, sign_up(&file.seller, "stays").await];
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    let mut items = Vec::new();
    for (seller, name) in [(&gone, "Lamp"), (&stays, "Shade"), (&stays, "Bulb")] {
        items.push(seller.register_item(&lamp(name, 5)).await.unwrap().item_id);
        buyer.add_to_cart(items[items.len() - 1], 2).await.unwrap();
    }
    let address = Address::new("Ada", "12 Secret Lane", "London", "N1", "GB");
    let id = buyer.place_order(&card(), Some(&address), None).await.unwrap().purchase_id;
    gone.ship(&id, items[0], Some("DHL 1")).await.unwrap();
    gone.close_account(PASSWORD).await.unwrap();

    let (seller, ada) =
        (shown(&["account", "seller", "Gone"], data), shown(&["account", "buyer", "ada"], data));
    assert_eq!((&seller["status"], &seller["sales"][0]["purchase_id"]), (&json!("closed"), &json!(id)));
    assert_eq!((&ada["status"], &ada["purchases"][0]["purchase_id"]), (&json!("open"), &json!(id)));
    assert!(done(&["account", "seller", "stays"], data).contains(&id));
    assert!(refused(&["account", "buyer", "gone"], data).contains("no account"));
    let order = done(&["order", &format!(" #{}", id.to_uppercase())], data);
    for wanted in
        ["12 Secret Lane", "Buyer   ada", "Seller  gone", "Seller  stays", "149.40 USD", "shipped", "DHL 1"]
    {
        assert!(order.contains(wanted), "{wanted}: {order}");
    }
    assert!(refused(&["order", &uuid::Uuid::nil().to_string()], data).contains("no purchase"));

    let shade = items[1].to_string();
    assert!(refused(&["refund", &id], data).contains("add --yes"));
    assert!(refused(&["refund", &id, "9-9", "--yes"], data).contains("no such item"));
    assert_eq!(shown(&["order", &id], data)["refunded"], "0.00");
    let one = ["refund", &id, &shade, "--restock", "--yes", "--timeout", "2m"];
    assert_eq!(done(&one, data), "Refunded 49.80 USD.\n");
    assert!(done(&one, data).contains("Nothing was changed"));
    done(&["kill", "financial"], data);
    assert!(done(&["refund", &id, "--yes", "--timeout", "5s"], data).contains("99.60 USD is recorded"));
    assert!(done(&["order", &id], data).contains("refunded, not paid back yet"));
    assert!(done(&["refund", &id, "--yes"], data).contains("but not paid back yet"));
    restart("financial", data);
    until("all is paid back", || shown(&["order", &id], data)["refunded"] == "149.40");
    let audit = shown(&["audit"], data);
    assert_eq!((&audit["balanced"], &audit["refunds"]), (&json!(true), &json!(3)));
    let stock = [buyer.item(items[1]).await.unwrap().quantity, buyer.item(items[2]).await.unwrap().quantity];
    assert_eq!(stock, [5, 3]);

    done(&["disable-account", "buyer", "ada"], data);
    assert_eq!(shown(&["account", "buyer", "ada"], data)["status"], "disabled");
    refused(&["enable-account", "buyer", "a\nb"], data);
    done(&["rotate-jwt-key"], data);
    let mut reset = command_in(home.path(), "reset-password seller stays");
    assert!(reset.env("AGORA_NEW_PASSWORD", "another secret").output().unwrap().status.success());
    let [lamp, _, bulb] = items[..] else { unreachable!() };
    let expected = [
        format!(r#"what="refund --restock" whom="order {id} {shade}" outcome="done""#),
        format!(r#"what="refund" whom="order {id} {lamp} {bulb}" outcome="done""#),
        r#"what="disable-account" whom="buyer ada" outcome="done""#.into(),
        r#"what="enable-account" whom="buyer a\nb" outcome="refused""#.into(),
        r#"what="rotate-jwt-key" whom="the shop" outcome="done""#.into(),
        r#"what="reset-password" whom="seller stays" outcome="done""#.into(),
    ];
    until("the last line is written", || operator_log("customer-1", data).len() >= expected.len());
    assert_eq!(operator_log("customer-1", data), expected);
}
