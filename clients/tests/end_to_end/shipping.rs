//! The `ship` example as a real process, which is killed again and again.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs};

use agora_admin::Endpoints;
use agora_clients::model::{Card, Condition, EventKind, EventStart, NewAccount, NewItem};
use agora_clients::{BuyerClient, Cents, Client, ClientOptions, ItemId, Role, SellerClient};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::{CARD_TRIES, TIMEOUT};

#[path = "../../examples/ship.rs"]
pub mod example;

/// Makes this binary run the example, which thus needs no build of its own.
pub const AS_EXAMPLE: &str = "AGORA_TEST_SHIP_EXAMPLE";
const USERNAME: &str = "edda";
const PASSWORD: &str = "secret";
const KILLS: usize = 12;

pub async fn ships_once(endpoints: &Endpoints, cursor_file: &Path) {
    let seed = env::var("AGORA_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
    println!("AGORA_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut shop = Shop::open(endpoints).await;
    let first = shop.order().await;
    shop.buyer.cancel(&first, shop.items[0]).await.unwrap();
    shop.expected.remove(&(first.clone(), shop.items[0]));
    // Shipped under another key, which is how the example finds a line once its own key has expired.
    shop.seller.ship(&first, shop.items[1], None).await.unwrap();

    let mut earlier = None;
    for round in 0..KILLS {
        shop.order().await;
        let mut shipper = start(endpoints, cursor_file);
        // Most kills come once it is at work, and the others while it starts.
        if rng.random_ratio(5, 6) {
            let mut byte = [0];
            timeout(TIMEOUT, shipper.stdout.as_mut().unwrap().read_exact(&mut byte)).await.unwrap().unwrap();
        }
        sleep(Duration::from_millis(rng.random_range(0..20))).await;
        kill(shipper).await;
        match (round % 6, &earlier) {
            (2, _) => earlier = fs::read(cursor_file).ok(),
            (4, Some(cursor)) => fs::write(cursor_file, cursor).unwrap(),
            _ => {}
        }
    }
    // This run goes on from where the killed ones got, so a line that one of them skipped stays unshipped.
    shop.order().await;
    let shipper = start(endpoints, cursor_file);
    shop.until_handled(cursor_file).await;
    kill(shipper).await;
    assert_eq!(shop.shipments().await.0, shop.expected);

    // The next one starts from the oldest event again.
    fs::remove_file(cursor_file).unwrap();
    let shipper = start(endpoints, cursor_file);
    shop.until_handled(cursor_file).await;
    shop.seller.logout_everywhere().await.unwrap();
    shop.seller.login(USERNAME, PASSWORD).await.unwrap();
    shop.order().await;
    shop.until_handled(cursor_file).await;
    kill(shipper).await;
    assert_eq!(shop.shipments().await.0, shop.expected);
}

fn start(endpoints: &Endpoints, cursor_file: &Path) -> Child {
    let mut command = Command::new(env::current_exe().unwrap());
    command.arg(USERNAME).arg(cursor_file).env(AS_EXAMPLE, "1").env("AGORA_PASSWORD", PASSWORD);
    command.env("AGORA_SELLER_SERVERS", endpoints.seller.join(","));
    command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

async fn kill(mut shipper: Child) {
    shipper.start_kill().unwrap();
    let status = shipper.wait().await.unwrap();
    assert_eq!(status.signal(), Some(9), "it ended by itself: {status}");
}

/// The number of `sale.shipped` events, by purchase and item.
type Shipments = BTreeMap<(String, ItemId), usize>;

struct Shop {
    seller: SellerClient,
    buyer: BuyerClient,
    items: Vec<ItemId>,
    expected: Shipments,
}

impl Shop {
    async fn open(endpoints: &Endpoints) -> Shop {
        let seller: SellerClient = sign_up(&endpoints.seller).await;
        let mut items = Vec::new();
        for name in ["Cup", "Saucer", "Spoon"] {
            let (condition, price) = (Condition::New, Cents(100));
            let item =
                NewItem { name: name.into(), category: 20, keywords: vec![], condition, price, quantity: 99 };
            items.push(seller.register_item(&item).await.unwrap().item_id);
        }
        Shop { seller, buyer: sign_up(&endpoints.buyer).await, items, expected: Shipments::new() }
    }

    /// Buys one of each item, and returns the purchase's id.
    async fn order(&mut self) -> String {
        for item in &self.items {
            self.buyer.add_to_cart(*item, 1).await.unwrap();
        }
        let [name, number, expiry, security_code] =
            ["Edda", "4111111111111111", "12/2099", "737"].map(String::from);
        let card = Card { name, number, expiry, security_code };
        for _ in 0..CARD_TRIES {
            match self.buyer.purchase(&card).await {
                Ok(bought) => {
                    let id = bought.purchase_id;
                    self.expected.extend(self.items.iter().map(|item| ((id.clone(), *item), 1)));
                    return id;
                }
                Err(error) => assert_eq!(error.code(), Some("payment_declined"), "{error}"),
            }
        }
        panic!("declined {CARD_TRIES} times");
    }

    /// Reads the whole feed. Also returns the id of its last event.
    async fn shipments(&self) -> (Shipments, String) {
        let (mut shipments, mut last, mut start) = (Shipments::new(), String::new(), EventStart::Oldest);
        loop {
            let page = self.seller.events(&start, Some(100), Duration::ZERO).await.unwrap();
            if page.events.is_empty() {
                return (shipments, last);
            }
            for event in page.events {
                if event.kind == EventKind::Shipped {
                    *shipments.entry((event.purchase_id, event.item_id)).or_default() += 1;
                }
                last = event.id;
            }
            start = EventStart::After(page.next_cursor);
        }
    }

    /// Waits until the example's cursor is at the end of the feed.
    async fn until_handled(&self, cursor_file: &Path) {
        let handled = async {
            while fs::read_to_string(cursor_file).ok() != Some(self.shipments().await.1) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(TIMEOUT, handled).await.expect("the example handles every event");
    }
}

async fn sign_up<R: Role>(servers: &[String]) -> Client<R> {
    let options = ClientOptions { deadline: TIMEOUT, ..ClientOptions::default() };
    let client = Client::new(servers.to_vec(), options).unwrap();
    client.create_account(&NewAccount::new(USERNAME, PASSWORD, USERNAME)).await.unwrap();
    client.login(USERNAME, PASSWORD).await.unwrap();
    client
}
