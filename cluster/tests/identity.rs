//! No store can pose as the shop's: not an empty one, an old copy, or one that was replaced. Each has a way out.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use agora_clients::{BuyerClient, Cents, ItemId, SellerClient};
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, Store};
use agora_runtime::{ClusterConfig, FreePorts, Role};
use serde_json::json;
use tempfile::TempDir;

use crate::common::*;
use crate::market::{PASSWORD, card, lamp, sign_up};

/// A running shop in which ada has bought a lamp from mina, with the key "first".
struct Shop {
    launcher: Launcher,
    home: TempDir,
    file: ClusterConfig,
    seller: SellerClient,
    buyer: BuyerClient,
    lamp: ItemId,
}

impl Shop {
    async fn open(customer_nodes: usize, product_nodes: usize) -> Shop {
        let home = tempfile::tempdir().unwrap();
        let mut file = small_cluster_of(customer_nodes, product_nodes, &home.path().join("data"));
        file.financial.approval_rate = 1.0;
        let launcher = Launcher::up(&write(&file, home.path()));
        let seller: SellerClient = sign_up(&file.seller, "mina").await;
        let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
        let lamp = seller.register_item(&lamp("lamp", 9)).await.unwrap().item_id;
        buyer.add_to_cart(lamp, 1).await.unwrap();
        buyer.with_key("first").purchase(&card()).await.unwrap();
        Shop { launcher, home, file, seller, buyer, lamp }
    }

    /// A command that must fail is repeated until it gives this reason, since a late node may be its first one.
    fn run(&self, words: &str, code: i32, wanted: &str) {
        until(&format!("{words} says {wanted:?}"), || {
            let (exit, printed) = run_in(self.home.path(), words);
            println!("{words}: {printed}");
            assert!(exit == code && (code != 0 || printed.contains(wanted)), "{words}: {exit}: {printed}");
            printed.contains(wanted)
        });
    }

    fn until_health(&self, code: i32, wanted: &[&str]) -> String {
        until_health(self.home.path(), "--data data", code, wanted)
    }

    /// Starts everything again, with one store empty.
    fn lose(&mut self, role: Role) {
        self.launcher.crash();
        for node in self.file.endpoints(role) {
            fs::remove_dir_all(self.file.data_of(&node.name)).unwrap();
        }
        self.launcher = Launcher::up(&self.home.path().join("small.toml"));
        assert_eq!(self.launcher.ready["ready"], false);
        let [store, way_out] =
            [format!("{role} database: not the shop's"), format!("recover {role} --accept-loss")];
        self.until_health(2, &[&store, &way_out, "restore"]);
        for words in ["backup shop.bak", "audit", "export items", &format!("remove-node {role}-1")] {
            self.run(words, 1, &format!("the {role} database is not the shop's"));
        }
        assert!(!self.home.path().join("shop.bak").exists());
        self.run(&format!("recover {role}"), 2, "--accept-loss");
    }

    /// Restarts a node on the directory of its name in `other`, and leaves its previous one there.
    fn swap(&self, name: &str, other: &str) {
        cluster(&["kill", name], &self.file.data);
        let (own, other) = (self.file.data_of(name), self.home.path().join(other).join(name));
        let between = self.home.path().join("between");
        for (from, to) in [(&own, &between), (&other, &own), (&between, &other)] {
            fs::rename(from, to).unwrap();
        }
        cluster(&["restart", name], &self.file.data);
    }

    fn get_lamp(&self) -> reqwest::RequestBuilder {
        let url = format!("{}/v1/items/{}", self.file.url(&self.file.buyer[0].address), self.lamp);
        reqwest::Client::new().get(url).bearer_auth(self.buyer.token().unwrap())
    }

    /// The product database's generation and progress, as this store has recorded them.
    async fn recorded_by(&self, role: Role) -> (u64, u64) {
        let described = ShopClient::new(channel(&self.file, role)).describe(DescribeRequest::default()).await;
        let record = described.unwrap().into_inner().record.unwrap();
        record.holder(Store::Product).map(|holder| (holder.generation, holder.progress)).unwrap()
    }

    async fn until_recorded_beyond(&self, mark: (u64, u64)) {
        let began = Instant::now();
        while self.recorded_by(Role::Customer).await <= mark {
            assert!(began.elapsed() < TIMEOUT, "the customer database has not recorded more than {mark:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_customer_database_serves_nobody_and_then_reuses_no_id() {
    let mut shop = Shop::open(3, 1).await;
    shop.lose(Role::Customer);
    let request = reqwest::Client::new().post(shop.file.url(&shop.file.seller[0].address) + "/v1/sellers");
    let account = json!({ "username": "eve", "password": PASSWORD, "display_name": "Eve" });
    assert_eq!(request.json(&account).send().await.unwrap().status(), 503);

    shop.run("recover customer --accept-loss", 0, "The shop goes on");
    shop.until_health(0, &[]);
    shop.run("recover customer --accept-loss", 0, "Nothing was changed");
    let seller: SellerClient = sign_up(&shop.file.seller, "mina").await;
    assert_eq!(seller.change_price(shop.lamp, Cents(1)).await.unwrap_err().code(), Some("not_owner"));
    let buyer: BuyerClient = sign_up(&shop.file.buyer, "ada").await;
    buyer.add_to_cart(shop.lamp, 1).await.unwrap();
    buyer.with_key("first").purchase(&card()).await.unwrap();
    shop.run("audit", 1, "charges: 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_the_currency_that_a_frontend_must_have() {
    let shop = Shop::open(1, 1).await;
    let (path, mut file) = (shop.file.data.join("cluster.toml"), shop.file.clone());
    let own = fs::read_to_string(&path).unwrap();
    file.shop.currency = agora_proto::Currency::from_code("EUR").unwrap();
    fs::write(&path, file.to_toml().unwrap()).unwrap();
    shop.run("kill buyer-1", 0, "");
    restart_unready("buyer-1", &shop.file.data);
    until("the status names it", || {
        status_of("buyer-1", &shop.file.data)["not_ready_because"].to_string().contains("are in USD")
    });
    fs::write(&path, own).unwrap();
    shop.run("kill buyer-1", 0, "");
    restart("buyer-1", &shop.file.data);
    shop.until_health(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_product_database_serves_nobody_and_then_reuses_no_id() {
    let mut shop = Shop::open(1, 3).await;
    shop.buyer.add_to_cart(shop.lamp, 1).await.unwrap();
    shop.lose(Role::Product);
    assert_eq!(shop.get_lamp().send().await.unwrap().status(), 503);
    // This needs only the customer database.
    let _: BuyerClient = sign_up(&shop.file.buyer, "bob").await;

    shop.run("recover product --accept-loss", 0, "The shop goes on");
    shop.until_health(0, &[]);
    assert!(shop.seller.register_item(&lamp("TV", 1)).await.unwrap().item_id > shop.lamp);
    assert_eq!(answered(shop.get_lamp()).await.status(), 404);
    shop.buyer.purchase(&card()).await.unwrap_err();
    shop.run("backup shop.bak", 0, "Backed up");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_old_copy_and_the_groups_from_before_a_recovery_or_a_restore_are_fenced() {
    let mut shop = Shop::open(1, 1).await;
    let is_fenced = async |shop: &Shop, former: &str| {
        shop.swap("product-1", former);
        shop.until_health(2, &["product database: not the shop's"]);
        assert_eq!(shop.get_lamp().send().await.unwrap().status(), 503, "{former}");
        shop.run("backup never.bak", 1, "not the shop's");
        shop.swap("product-1", former);
        shop.until_health(0, &[]);
        assert_eq!(answered(shop.get_lamp()).await.status(), 200, "{former}");
    };
    shop.run("kill product-1", 0, "");
    copy(&shop.file.data_of("product-1"), &shop.home.path().join("old"));
    restart("product-1", &shop.file.data);
    let copied = shop.recorded_by(Role::Product).await;
    shop.seller.change_price(shop.lamp, Cents(500)).await.unwrap();
    shop.until_recorded_beyond(copied).await;
    is_fenced(&shop, "old").await;

    shop.run("kill product-1", 0, "");
    shop.run("recover product-1 --into recovered", 0, "Recovered");
    shop.swap("product-1", "recovered");
    shop.until_recorded_beyond((0, u64::MAX)).await;
    is_fenced(&shop, "recovered").await;

    shop.run("backup shop.bak", 0, "Backed up");
    shop.launcher.crash();
    fs::rename(&shop.file.data, shop.home.path().join("former")).unwrap();
    shop.run("restore shop.bak --data data", 0, "Restored");
    shop.launcher = Launcher::up(&shop.home.path().join("small.toml"));
    is_fenced(&shop, "former").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_removed_ledger_member_that_starts_empty_is_not_made_a_second_ledger() {
    let shop = Shop::open(1, 1).await;
    for _ in 0..3 {
        shop.run("add-node financial", 0, "added as a voter");
    }
    remove("financial", &shop.file.data);
    // Its machine has the first cluster file, in which it is the whole ledger.
    let machine = tempfile::tempdir().unwrap();
    let data = machine.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::copy(shop.file.data.join("secret"), data.join("secret")).unwrap();
    write(&ClusterConfig { data, ..shop.file.clone() }, machine.path());
    let _stray =
        Background(command_in(machine.path(), "serve financial --config small.toml").spawn().unwrap());
    let health =
        until_health(machine.path(), "--config small.toml", 2, &["financial service: not the shop's"]);
    assert!(!health.contains("`agora recover financial`") && !health.contains("--accept-loss"), "{health}");
    for (words, wanted) in [
        ("recover financial", "the shop's own financial service still answers"),
        ("backup shop.bak", "not the shop's"),
        ("add-node financial --address 127.0.0.1:1", "no financial node of the shop"),
        ("replace-node financial", "use the current cluster file"),
    ] {
        until(wanted, || {
            let (code, printed) = run_in(machine.path(), &format!("{words} --config small.toml"));
            assert_eq!(code, 1, "{words}: {printed}");
            printed.contains(wanted)
        });
    }
    shop.buyer.add_to_cart(shop.lamp, 1).await.unwrap();
    shop.buyer.purchase(&card()).await.unwrap();
    shop.run("audit", 0, "charges: 2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn commands_pass_over_a_stray_node_and_replace_it() {
    let shop = Shop::open(1, 1).await;
    for _ in 0..2 {
        shop.run("add-node product", 0, "added as a voter");
    }
    // A frontend asks for new members once a second. Until then it knows only the node that is about to be wiped.
    for name in ["seller-1", "buyer-1"] {
        until("it knows the members", || done(&["logs", name], &shop.file.data).contains("product-3"));
    }
    for name in ["product-1", "product-2", "product-3"] {
        done(&["kill", name], &shop.file.data);
    }
    fs::remove_dir_all(shop.file.data_of("product-1")).unwrap();
    let stray =
        Background(command_in(shop.home.path(), "serve product-1 --config small.toml").spawn().unwrap());
    until_health(shop.home.path(), "--config small.toml", 2, &["product database: not the shop's"]);
    shop.run("recover product --accept-loss", 1, "lacks most nodes of the cluster file");
    drop(stray);
    std::thread::scope(|scope| {
        for name in ["product-1", "product-2", "product-3"] {
            let data = &shop.file.data;
            scope.spawn(move || cluster(&["restart", name], data));
        }
    });
    shop.until_health(1, &["product database: 2 of 3 ready; check product-1"]);
    until("it raises the alarm", || {
        status_of("product-1", &shop.file.data)["alarms"][0]["kind"] == "foreign"
    });
    shop.run("export items", 0, "lamp");
    shop.run("recover product --accept-loss", 1, "different groups");
    replace(&["product-1"], &shop.file.data);
    shop.until_health(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn health_warns_while_a_store_cannot_reach_another() {
    let shop = Shop::open(1, 1).await;
    assert!(!shop.until_health(0, &[]).contains("can't reach"));
    shop.run("kill product-1", 0, "");
    // Its own machine has a file with a wrong address.
    let (mut wrong, mut ports) = (shop.file.clone(), FreePorts::claim(1).unwrap());
    wrong.customer[0].address = ports.next().unwrap().into();
    fs::write(shop.home.path().join("wrong.toml"), wrong.to_toml().unwrap()).unwrap();
    let node =
        Background(command_in(shop.home.path(), "serve product-1 --config wrong.toml").spawn().unwrap());
    let warning = "product-1: can't reach the customer database";
    assert!(
        !until_health(shop.home.path(), "--config small.toml", 0, &[warning]).contains("reach the ledger")
    );
    drop(node);
    restart("product-1", &shop.file.data);
    assert!(!shop.until_health(0, &[]).contains("can't reach"));
}

fn copy(directory: &Path, into: &Path) {
    fs::create_dir(into).unwrap();
    assert!(Command::new("cp").arg("-a").args([directory, into]).status().unwrap().success());
}
