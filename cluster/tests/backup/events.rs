//! Order events and the details of lines, across a restore and an export.

use std::time::Duration;

use agora_clients::model::{EventKind, EventStart, ItemDetails, Page};
use agora_clients::{BuyerClient, SellerClient};

use super::*;
use crate::market::{card, lamp, log_in, sign_up};

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_outlives_a_restore_unless_it_is_from_after_the_backup() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(1, 1, &root.path().join("data"));
    let mut launcher = Launcher::up(&write(&file, root.path()));
    let (seller, buyer): (SellerClient, BuyerClient) =
        (sign_up(&file.seller, "sam").await, sign_up(&file.buyer, "ada").await);
    let mut details = ItemDetails::default();
    (details.sku, details.title) = ("C-44".into(), "Coat, 44".into());
    let item = seller.register_detailed_item(&lamp("Coat", 99), &details).await.unwrap().item_id;
    let buy = async |buyer: &BuyerClient| {
        buyer.add_to_cart(item, 1).await.unwrap();
        buyer.purchase(&card()).await.unwrap().purchase_id
    };

    assert!(done(&["export", "purchases"], &file.data).contains(",amount\n"));
    let kept = buy(&buyer).await;
    let read = async |seller: &SellerClient, cursor: &str| {
        seller.events(&EventStart::After(cursor.into()), None, Duration::ZERO).await
    };
    let before = seller.events(&EventStart::Oldest, None, Duration::ZERO).await.unwrap();
    assert_eq!(
        Vec::from_iter(before.events.iter().map(|it| (it.kind, &it.purchase_id))),
        [(EventKind::Paid, &kept)]
    );
    let backup = root.path().join("shop.bak");
    done(&["backup", arg(&backup)], &file.data);
    buy(&buyer).await;
    let after = read(&seller, &before.next_cursor).await.unwrap().next_cursor;
    launcher.crash();

    let target = shop(1, 1, &root.path().join("restored"));
    let (_launcher, data) = (restore_and_start(&backup, &target), &target.data);
    let seller: SellerClient = log_in(&target.seller, "sam").await;
    let new = buy(&log_in(&target.buyer, "ada").await).await;
    let expired = read(&seller, &after).await.unwrap_err();
    assert!(
        expired.code() == Some("cursor_expired") && expired.to_string().contains("cursor=now"),
        "{expired}"
    );
    let events = read(&seller, &before.next_cursor).await.unwrap().events;
    assert_eq!(Vec::from_iter(events.iter().map(|it| &it.purchase_id)), [&new]);

    let skus = async || {
        let sales = seller.detailed_sales(None, &Page::default()).await.unwrap().sales;
        sales.iter().filter(|sale| sale.details.sku == "C-44").count()
    };
    assert_eq!(skus().await, 2);
    seller.remove_item(item).await.unwrap();
    assert_eq!(skus().await, 2);
    let csv = done(&["export", "purchases"], data);
    assert!(csv.contains(",restocked,sku,title,image_url\n"), "{csv}");
    let count = |text: &str| csv.matches(text).count();
    assert_eq!([count(&format!(",\"'{item}\",")), count(",\"C-44\",\"Coat, 44\",\"\"\n")], [2, 2], "{csv}");
    let raw = done(&["export", "purchases", "--format", "raw-csv"], data);
    assert!(csv.starts_with('\u{feff}') && raw.contains(&format!(",\"{item}\",")));
}
