//! Recovery from a node that has missed writes.

use agora_clients::model::Page;
use agora_clients::{BuyerClient, Cents, SellerClient};

use super::*;
use crate::common::{cluster, refused, text, until_refused, until_replicas_agree};
use crate::market::{card, lamp, sign_up, until_version};

/// Crashes the cluster, and restarts it with one database recovered from `survivor`, although its peers are later.
fn recover(mut launcher: Launcher, survivor: &str, data: &Path) -> Launcher {
    launcher.crash();
    let (source, into) = (data.join(survivor), data.with_file_name("recovered"));
    let before = tree(&source);
    let why = refused(&["recover", survivor, "--into", arg(&into)], data);
    assert!(why.contains("is later than") && why.contains("--accept-loss"), "{why}");
    let why = refused(&["recover", survivor, "--accept-loss", "--into", arg(&source.join("new"))], data);
    assert!(why.contains("must stay unchanged"), "{why}");
    done(&["recover", survivor, "--accept-loss", "--into", arg(&into)], data);
    assert!(tree(&source) == before, "the source was changed");
    for name in names(&into) {
        fs::remove_dir_all(data.join(&name)).unwrap();
        fs::rename(into.join(&name), data.join(&name)).unwrap();
    }
    Launcher::start(&["--data", arg(data)])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_new_seller_does_not_inherit_the_items_of_a_lost_one() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(5, 1, &root.path().join("data"));
    let launcher = Launcher::up(&write(&file, root.path()));
    done(&["kill", "customer-5"], &file.data);
    let lost: SellerClient = sign_up(&file.seller, "lost").await;
    let item = lost.register_item(&lamp("lamp", 1)).await.unwrap().item_id;

    let _launcher = recover(launcher, "customer-5", &file.data);
    let new: SellerClient = sign_up(&file.seller, "new").await;
    assert_eq!(new.items(&Page::default()).await.unwrap().items, []);
    assert_eq!(new.change_price(item, Cents(1)).await.unwrap_err().code(), Some("not_owner"));
    let audit = cluster(&["audit"], &file.data);
    assert_eq!(audit.status.code(), Some(1));
    assert!(text(&audit.stdout).contains("\nowner: item 1-1: seller 1 has no account\n"), "{audit:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_lost_item_id_is_not_reused_and_the_audit_names_the_lost_sale() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(1, 3, &root.path().join("data"));
    let launcher = Launcher::up(&write(&file, root.path()));
    until_replicas_agree("product", 3, &file.data);
    done(&["kill", "product-3"], &file.data);
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let lost = seller.register_item(&lamp("lost", 5)).await.unwrap().item_id;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    buyer.add_to_cart(lost, 2).await.unwrap();
    buyer.purchase(&card()).await.unwrap();

    let _launcher = recover(launcher, "product-3", &file.data);
    assert!(seller.register_item(&lamp("new", 1)).await.unwrap().item_id > lost);
    let audit = cluster(&["audit", "--json"], &file.data);
    assert_eq!(audit.status.code(), Some(1));
    assert_eq!(
        serde_json::from_slice::<Value>(&audit.stdout).unwrap()["mismatches"],
        serde_json::json!([
            {"kind": "stock", "detail": "seller 1: 2 units bought, 0 taken from stock"},
            {"kind": "stock", "detail": "in total: 2 units bought, 0 taken from stock"},
        ])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_is_recovered_from_its_latest_copy_once_that_has_stopped() {
    let root = tempfile::tempdir().unwrap();
    let (file, into) = (shop(1, 3, &root.path().join("data")), root.path().join("new"));
    let mut launcher = Launcher::up(&write(&file, root.path()));
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    seller.register_item(&lamp("first", 1)).await.unwrap();
    until_replicas_agree("product", 3, &file.data);
    done(&["kill", "product-1"], &file.data);
    seller.register_item(&lamp("second", 1)).await.unwrap();
    let recover = ["recover", "product", "--into", arg(&into)];
    until_refused(&recover, &file.data, ", running) is later than");

    launcher.crash();
    fs::remove_dir_all(file.data_of("product-2")).unwrap();
    let output = cluster(&recover, &file.data);
    let (listed, source) = (text(&output.stdout), format!("from {}", arg(&file.data_of("product-3"))));
    assert!(listed.contains("(product-1): log position") && listed.contains(&source), "{output:?}");
    assert!(text(&output.stderr).contains("product-2: not seen"), "{output:?}");
    assert_eq!(agora_storage::position_of(&into.join("product-2")).unwrap().member, Some(1));
    for swap in listed.lines().filter(|line| line.starts_with("  [ -d ")) {
        assert!(std::process::Command::new("sh").args(["-c", swap]).status().unwrap().success());
    }
    let _launcher = Launcher::start(&["--data", arg(&file.data)]);
    assert_eq!(seller.items(&Page::default()).await.unwrap().items.len(), 2);
}

#[test]
fn a_recovery_asks_before_it_passes_over_an_unreadable_copy_unless_that_had_stopped_cleanly() {
    for has_crashed in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let (file, into) = (shop(1, 3, &root.path().join("data")), root.path().join("new"));
        let mut launcher = Launcher::up(&write(&file, root.path()));
        until_version(&file, agora_machine::CLUSTER_VERSION);
        until_replicas_agree("product", 3, &file.data);
        if has_crashed {
            done(&["kill", "product-2"], &file.data);
        }
        done(&["stop"], &file.data);
        assert_eq!(launcher.ended(), Some(0));
        fs::write(file.data_of("product-2").join("identity"), "corrupt").unwrap();
        let recover = ["recover", "product", "--into", arg(&into), "--accept-loss"];
        if has_crashed {
            let why = refused(&recover[..4], &file.data);
            assert!(why.contains("(product-2) may be later") && why.contains("--accept-loss"), "{why}");
        }
        done(&recover[..4 + usize::from(has_crashed)], &file.data);
    }
}
