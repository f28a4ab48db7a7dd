//! Erased data leaves the files.

use std::process::Command;

use agora_clients::model::Address;

use crate::common::*;
use crate::damage::Shop;
use crate::market::{PASSWORD, card};

/// Compression replaces only runs of four bytes that came before, and none of these did. So grep finds them in any file.
const ERASED: &str = "Qx7Zj9Wv3Kp5Yh2G";
const KEPT: &str = "Bm4Tf8Nc6Rd1Ls0J";

/// The files of a node that hold this text. `None` if one vanished during the search, since the text may have moved.
fn grep(shop: &Shop, name: &str, wanted: &str) -> Option<String> {
    let found = Command::new("grep").args(["-rlF", wanted]).arg(shop.file.data_of(name)).output().unwrap();
    found.stderr.is_empty().then(|| text(&found.stdout))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_accounts_address_leaves_an_idle_shop_despite_a_restart_and_an_absent_member() {
    let shop = Shop::open(3, 1).await;
    let (data, names) = (&shop.file.data, ["customer-1", "customer-2", "customer-3"]);
    let order = async |street| {
        shop.buyer.add_to_cart(shop.item, 1).await.unwrap();
        let address = Address::new("Ada", street, "London", "N1", "GB");
        shop.buyer.place_order(&card(), Some(&address), None).await.unwrap().purchase_id
    };
    let until_in_history = |name, street| {
        until("it is in a table", || grep(&shop, name, street).is_some_and(|it| it.contains("/tables/")));
    };
    let until_erased = |name| {
        until(&format!("{name} has erased it"), || grep(&shop, name, ERASED).is_some_and(|it| it.is_empty()));
        until_in_history(name, KEPT);
    };
    // An order that is still to be shipped keeps its address, which shows that the search sees into rewritten tables.
    order(KEPT).await;
    shop.buyer.cancel(&order(ERASED).await, shop.item).await.unwrap();
    names.into_iter().for_each(|name| until_in_history(name, ERASED));
    done(&["kill", "customer-3"], data);
    // The WAL keeps this copy for the absent member.
    shop.buyer.cancel(&order(ERASED).await, shop.item).await.unwrap();
    shop.buyer.close_account(PASSWORD).await.unwrap();
    done(&["kill", "customer-2"], data);
    restart("customer-2", data);
    ["customer-1", "customer-2"].into_iter().for_each(until_erased);
    restart("customer-3", data);
    until_erased("customer-3");
    until_replicas_agree("customer", 3, data);
    for name in names.into_iter().chain(["product-1", "financial"]) {
        until("a scrub is complete", || done(&["logs", name], data).contains("scrubbed the data directory"));
    }
    until("no scrub has raised an alarm", || cluster(&["health"], data).status.success());
}
