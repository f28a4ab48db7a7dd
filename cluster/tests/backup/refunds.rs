//! Refunds in backups, audits, exports and a rebuilt ledger.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_admin::Takeover;
use agora_backup::{Archive, Books, Table, snapshot, snapshot_with_ledger};
use agora_clients::model::{Address, Page, Restock};
use agora_clients::{BuyerClient, ItemId, SellerClient};
use agora_machine::CLUSTER_VERSION;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::common::{TIMEOUT, restart, restart_unready, until, until_refused};
use crate::market::{card, lamp, log_in, sign_up, until_version};

const STOCK: u64 = 1_000_000;

/// Alternates between a cancellation and a refund that leaves the stock alone.
async fn buy_and_undo(buyer: &BuyerClient, seller: &SellerClient, item: ItemId, round: u64) {
    buyer.add_to_cart(item, 2).await.unwrap();
    let address = Address::new("Ada", "12 Secret Lane", "London", "N1", "GB");
    let id = buyer.place_order(&card(), Some(&address), None).await.unwrap().purchase_id;
    if round.is_multiple_of(2) {
        buyer.cancel(&id, item).await.unwrap();
    } else {
        seller.refund(&id, item, Restock::No).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_cut_balances_while_lines_are_refunded_and_a_lost_ledger_gets_its_refunds_back() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(1, 1, &root.path().join("data"));
    let mut launcher = Launcher::up(&write(&file, root.path()));
    until_version(&file, CLUSTER_VERSION);
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let item = seller.register_item(&lamp("lamp", STOCK)).await.unwrap().item_id;
    let (rounds, stop, mut buyers) = (Arc::new(AtomicU64::new(0)), CancellationToken::new(), JoinSet::new());
    for name in ["ada", "bob", "cyd", "dee"] {
        let buyer: BuyerClient = sign_up(&file.buyer, name).await;
        let (seller, rounds, stop) = (seller.clone(), Arc::clone(&rounds), stop.clone());
        buyers.spawn(async move {
            while !stop.is_cancelled() {
                buy_and_undo(&buyer, &seller, item, rounds.fetch_add(1, Ordering::Relaxed)).await;
            }
        });
    }
    until("buyers buy", || rounds.load(Ordering::Relaxed) > 12);
    for cut in 0..10 {
        let path = root.path().join(format!("{cut}.bak"));
        done(&["backup", arg(&path)], &file.data);
        assert_eq!(Books::read(&mut Archive::open(&path).unwrap()).unwrap().audit().mismatches, []);
    }
    stop.cancel();
    buyers.join_all().await;
    until("all refunds are paid", || balanced(&file.data)["in_flight"] == 0);

    // This one stays unpaid, so that the backup has a refund in flight.
    let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
    buyer.add_to_cart(item, 2).await.unwrap();
    let unpaid = buyer.purchase(&card()).await.unwrap().purchase_id;
    done(&["kill", "financial"], &file.data);
    buyer.cancel(&unpaid, item).await.unwrap();
    assert!(buyer.orders(&Page::default()).await.unwrap().orders[0].lines[0].state.refund_pending);
    restart("financial", &file.data);
    let backup = root.path().join("last.bak");
    done(&["backup", arg(&backup)], &file.data);
    launcher.crash();

    let target = shop(1, 1, &root.path().join("restored"));
    let (_launcher, data) = (restore_and_start(&backup, &target), &target.data);
    until("the refund in flight is paid", || balanced(data)["in_flight"] == 0);
    let (purchases, refunds) = (rows("purchases", data), rows("refunds", data));
    let count = rounds.load(Ordering::Relaxed) as usize + 1;
    assert_eq!((purchases.len(), refunds.len(), &balanced(data)["refunds"]), (count, count, &count.into()));
    assert!(refunds.iter().all(|row| row["amount"] == "49.80"));
    let kept = purchases.iter().filter(|row| row["status"] == "refunded" && row["restocked"] == 0).count();
    assert_eq!(
        (kept, &rows("items", data)[0]["quantity"]),
        ((count - 1) / 2, &(STOCK - 2 * kept as u64).into())
    );
    let csv = done(&["export", "purchases", "--format", "csv"], data);
    assert!(
        csv.contains("amount,status,tracking,restocked\n") && csv.contains("49.80,\"cancelled\",\"\",2\n")
    );
    assert!(!csv.contains("Secret"));
    let copied = async |table| snapshot(&target, Some(table), TIMEOUT).await.unwrap().progress()().1;
    assert!(copied(Table::Refunds).await < copied(Table::Charges).await);
    assert!(copied(Table::Accounts).await < copied(Table::Purchases).await);
    let buyer: BuyerClient = log_in(&target.buyer, "bob").await;
    assert!(buyer.orders(&Page::default()).await.unwrap().orders[0].ship_to.is_some());

    done(&["kill", "financial"], data);
    fs::remove_dir_all(target.data_of("financial")).unwrap();
    restart_unready("financial", data);
    until_refused(&["audit"], data, "recover financial");
    let config = target.clone();
    let emptied = Takeover::find(&config, agora_runtime::Role::Financial, TIMEOUT).await.unwrap().group;
    let mut cut = snapshot_with_ledger(&config, Some(emptied), TIMEOUT).await.unwrap();
    let mismatches = Books::read(&mut cut).unwrap().audit().mismatches;
    assert!(mismatches.iter().any(|it| it.to_string().contains("of 49.80 was not paid back")));
    assert!(done(&["recover", "financial"], data).contains(&format!("Rebuilt {count} refunds")));
    assert_eq!((rows("refunds", data), &balanced(data)["in_flight"]), (refunds, &0.into()));
}
