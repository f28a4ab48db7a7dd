//! Restores of a committed backup of format 1, which every later version has to read. Never regenerate it.

use std::collections::BTreeSet;

use agora_clients::{BuyerClient, SellerClient};
use sha2::{Digest, Sha256};

use super::*;
use crate::common::{refused, run_in};
use crate::market::{card, lamp, log_in, sign_up};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-1.bak");

#[tokio::test(flavor = "multi_thread")]
async fn format_1_restores_and_exports_everything() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(1, 1, &root.path().join("data"));
    let _launcher = restore_and_start(FIXTURE.as_ref(), &file);
    let tables = ["accounts", "items", "purchases", "charges"];
    let exported = tables.map(|table| done(&["export", table, "--format", "csv"], &file.data));
    let path = Path::new(FIXTURE).with_extension("txt");
    assert_eq!(exported.concat(), fs::read_to_string(path).unwrap());
    let fixtures = Path::new(FIXTURE).parent().unwrap();
    assert_eq!(
        tables.map(|table| run_in(fixtures, &format!("export {table} --from format-1.bak")).1),
        exported
    );
    assert!(run_in(fixtures, "restore format-1.bak --check").1.contains("recorded no time"));
    assert_eq!(
        rows("accounts", &file.data)[0],
        serde_json::json!({"role": "buyer", "account_id": 1, "username": "ada", "display_name": "@Ada", "items_purchased": 3})
    );

    let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
    buyer.add_to_cart("1-1".parse().unwrap(), 1).await.unwrap();
    buyer.purchase(&card()).await.unwrap();
    assert_eq!(
        done(&["audit"], &file.data),
        "accounts: 2, items: 2, purchases: 2 (and 0 in flight), charges: 2, units sold: 4\nThe books balance.\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_id_repeats_when_a_backup_or_a_backup_of_its_restore_is_restored_twice() {
    let root = tempfile::tempdir().unwrap();
    let (first, second) = (PathBuf::from(FIXTURE), root.path().join("1.bak"));
    // The ids that the original cluster would have assigned next.
    let (mut sellers, mut items) = (BTreeSet::from([2]), BTreeSet::from([3]));
    for (round, backup) in [&first, &first, &second, &second].into_iter().enumerate() {
        let file = shop(1, 1, &root.path().join(round.to_string()));
        let mut launcher = restore_and_start(backup, &file);
        done(&["backup", arg(&file.data.with_extension("bak"))], &file.data);
        let seller: SellerClient = sign_up(&file.seller, "new").await;
        assert!(sellers.insert(seller.rating().await.unwrap().seller_id), "round {round}");
        assert!(
            items.insert(seller.register_item(&lamp("new", 1)).await.unwrap().item_id.number),
            "round {round}"
        );
        launcher.crash();
    }
    assert!(sellers.iter().chain(&items).all(|id| *id < 1 << 53));
}

#[test]
fn a_corrupt_file_is_refused_and_nothing_is_left() {
    let (root, good) = (tempfile::tempdir().unwrap(), fs::read(FIXTURE).unwrap());
    let flipped = |at: usize| [&good[..at], &[good[at] ^ 2], &good[at + 1..]].concat();
    // Found only after the other two stores have been written.
    let product_bytes = u64::from_be_bytes(good[good.len() - 40..][..8].try_into().unwrap()) as usize;
    let mut resealed = flipped(good.len() - 64 - product_bytes)[..good.len() - 32].to_vec();
    resealed.extend(Sha256::digest(&resealed));
    let (bad, empty) = (root.path().join("bad"), root.path().join("empty"));
    fs::create_dir(&empty).unwrap();
    for (bytes, expected) in [
        (Vec::new(), "truncated"),
        (flipped(0), "not an Agora backup"),
        (flipped(11), "backup format 3"),
        (flipped(good.len() / 2), "checksum mismatch"),
        (good[..good.len() - 1].to_vec(), "checksum mismatch"),
        (resealed, "can't load the product database"),
    ] {
        fs::write(&bad, bytes).unwrap();
        assert!(refused(&["restore", arg(&bad), "--check"], &empty).contains(expected));
        for target in [&root.path().join("new/nested"), &empty] {
            let why = refused(&["restore", arg(&bad)], target);
            assert!(why.contains(expected), "{why}");
            assert_eq!([names(root.path()), names(&empty)].concat(), ["bad", "empty"]);
        }
    }
}

#[test]
fn a_target_that_holds_data_is_refused_and_unchanged() {
    let root = tempfile::tempdir().unwrap();
    done(&["restore", FIXTURE], root.path());
    let before = tree(root.path());
    assert!(refused(&["restore", FIXTURE], root.path()).contains("is not empty"));
    assert!(tree(root.path()) == before);
}

#[test]
fn the_remains_of_a_killed_restore_are_not_started() {
    let root = tempfile::tempdir().unwrap();
    let config = write(&shop(1, 1, root.path()), root.path());
    fs::create_dir(root.path().join(".restoring")).unwrap();
    assert!(
        refused(&["up", "--config", arg(&config)], root.path()).contains("restore into it has not finished")
    );
    for name in ["customer-1", "product-1", "financial"] {
        let (code, why) = run_in(root.path(), &format!("serve {name} --config small.toml"));
        assert!(code == 1 && why.contains("restore into it has not finished"), "{why}");
        assert!(!root.path().join(name).exists());
    }
}
