//! Both CLIs against a real cluster: every command, then failover while frontends and database nodes are
//! killed.
//!
//! There is no test harness, because the cluster starts its processes by re-executing this binary.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "end_to_end/shipping.rs"]
mod shipping;

use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};

use agora_admin::{ClusterError, Endpoints, Ports};
use agora_launcher::{Cluster, StartOptions};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Generous: the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The financial service declines one card in ten.
const CARD_TRIES: usize = 50;
const SHELL_TRIES: usize = 10;
const CARD: [&str; 8] = [
    "--card-name",
    "Ada Example",
    "--card-number",
    "4111 1111 1111 1111",
    "--expiry",
    "12/2099",
    "--security-code",
    "737",
];

fn main() -> ExitCode {
    if std::env::var_os(shipping::AS_EXAMPLE).is_some() {
        shipping::example::main().unwrap();
        return ExitCode::SUCCESS;
    }
    if let Some(code) = agora_cluster::dispatch() {
        return code;
    }
    // This program has no harness to select tests, and it belongs to the quick suite.
    if std::env::args().any(|argument| argument == "--ignored") {
        return ExitCode::SUCCESS;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let mut options = StartOptions::standard(directory.path().join("data"), Ports::Free).unwrap();
        options.ready_within = TIMEOUT;
        let cluster = options.start().await.unwrap();
        let users = Users { state: directory.path(), endpoints: cluster.endpoints() };
        println!("every command works");
        let item = sells(&users).await;
        buys(&users, &item).await;
        println!("a shop is imported, edited, searched and closed");
        let shop = Users { state: &directory.path().join("shop"), endpoints: cluster.endpoints() };
        imports(&shop).await;
        edits_and_closes(&shop, &users).await;
        println!("described goods are ordered, shipped, cancelled and refunded");
        let traders = Users { state: &directory.path().join("orders"), endpoints: cluster.endpoints() };
        let goods = describes(&traders).await;
        fulfills(&traders, &goods).await;
        println!("orders keep what was bought, and the feed has each change");
        remembers(&traders, &goods).await;
        println!("the example ships each line once, however often it is killed");
        shipping::ships_once(&cluster.endpoints(), &directory.path().join("shipped.cursor")).await;
        println!("a session outlives all frontends but one of each kind, leaders and a sequencer");
        outlives(&cluster, &users, &item).await;
        println!("without any frontend the programs say so");
        reports_unavailable(&cluster, &users).await;
        cluster.stop().await;
    });
    println!("ok");
    ExitCode::SUCCESS
}

struct Users<'a> {
    state: &'a Path,
    endpoints: Endpoints,
}

impl Users<'_> {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let (path, servers) = match program {
            "buyer" => (env!("CARGO_BIN_EXE_buyer"), &self.endpoints.buyer),
            _ => (env!("CARGO_BIN_EXE_seller"), &self.endpoints.seller),
        };
        let mut command = Command::new(path);
        command.args(args).arg("--json").env("XDG_STATE_HOME", self.state).env("AGORA_PASSWORD", "secret");
        for server in servers {
            command.args(["--server", server]);
        }
        if !args.contains(&"--timeout") {
            command.args(["--timeout", &TIMEOUT.as_secs().to_string()]);
        }
        command.kill_on_drop(true);
        command
    }

    async fn run(&self, program: &str, args: &[&str]) -> (i32, Value) {
        let output = self.command(program, args).output().await.unwrap();
        let code = output.status.code().unwrap();
        let text = if code == 0 { &output.stdout } else { &output.stderr };
        let json = serde_json::from_slice(text);
        (code, json.unwrap_or_else(|_| panic!("{program} {args:?}: {}", String::from_utf8_lossy(text))))
    }

    async fn done(&self, program: &str, args: &[&str]) -> Value {
        let (code, json) = self.run(program, args).await;
        assert_eq!(code, 0, "{program} {args:?}: {json}");
        json
    }

    async fn refused(&self, program: &str, args: &[&str]) -> String {
        let (code, json) = self.run(program, args).await;
        assert_eq!(code, 1, "{program} {args:?}: {json}");
        json["error"]["code"].as_str().unwrap().to_owned()
    }
}

async fn sells(users: &Users<'_>) -> String {
    users.done("seller", &["create-account", "bert", "--display-name", "Bert's Lamps"]).await;
    assert_eq!(users.refused("seller", &["create-account", "bert"]).await, "username_taken");
    assert_eq!(users.refused("seller", &["items"]).await, "missing_token");
    assert_eq!(users.refused("seller", &["login", "bert", "--password", "wrong"]).await, "bad_credentials");
    users.done("seller", &["login", "bert"]).await;
    let lamp = [
        "sell",
        "Desk lamp",
        "--category",
        "3",
        "-k",
        "lamp",
        "-k",
        "desk",
        "--price",
        "19.99",
        "--quantity",
        "10",
    ];
    let sold = users.done("seller", &lamp).await;
    let again = users.done("seller", &lamp).await;
    assert_eq!(
        (&again["item_id"], &again["quantity"], &again["merged"]),
        (&sold["item_id"], &20.into(), &true.into())
    );
    let item = sold["item_id"].as_str().unwrap();
    assert_eq!(users.done("seller", &["price", item, "17.50"]).await["price"], "17.50");
    assert_eq!(users.done("seller", &["units", item, "-5"]).await["quantity"], 15);
    assert_eq!(users.refused("seller", &["units", item, "-16"]).await, "insufficient_stock");
    let attic = users
        .done("seller", &["sell", "Old chair", "--category", "4", "--price", "1", "--condition", "used"])
        .await;
    users.done("seller", &["remove", attic["item_id"].as_str().unwrap()]).await;
    let items = users.done("seller", &["items", "--all"]).await;
    assert_eq!(items["items"].as_array().unwrap().len(), 1);
    assert_eq!(users.done("seller", &["rating"]).await["items_sold"], 0);
    reads_another_sellers_rating(users).await;
    item.to_owned()
}

async fn reads_another_sellers_rating(users: &Users<'_>) {
    let rival = users.done("seller", &["create-account", "rita"]).await["seller_id"].to_string();
    let rating = users.done("seller", &["rating", &rival]).await;
    assert_eq!((rating["seller_id"].to_string(), &rating["items_sold"]), (rival, &0.into()));
    assert_eq!(users.refused("seller", &["rating", "999999"]).await, "seller_not_found");
}

async fn buys(users: &Users<'_>, item: &str) {
    users.done("buyer", &["create-account", "ada"]).await;
    users.done("buyer", &["login", "ada"]).await;
    assert_eq!(users.done("buyer", &["whoami"]).await["username"], "ada");
    let found = users.done("buyer", &["search", "LAMP", "--category", "3"]).await;
    assert_eq!(found["items"][0]["item_id"], item);
    let shown = users.done("buyer", &["item", item]).await;
    assert_eq!((&shown["price"], &shown["quantity"]), (&"17.50".into(), &15.into()));
    assert_eq!(users.refused("buyer", &["item", "3-999"]).await, "item_not_found");
    assert_eq!(users.refused("buyer", &["add", item, "16"]).await, "insufficient_stock");
    assert_eq!(users.done("buyer", &["add", item, "3"]).await["total"], "52.50");
    assert_eq!(users.done("buyer", &["remove", item, "1"]).await["lines"][0]["quantity"], 2);
    assert_eq!(users.refused("buyer", &["remove", item, "3"]).await, "not_in_cart");
    users.done("buyer", &["save"]).await;
    users.done("buyer", &["logout", "--everywhere"]).await;
    users.done("buyer", &["login", "ada"]).await;
    assert_eq!(users.done("buyer", &["cart"]).await["lines"][0]["quantity"], 2, "the saved cart came back");
    let bought = pay(users).await;
    assert_eq!(bought["total"], "35.00");
    assert_eq!(users.refused("buyer", &[&["buy"][..], &CARD].concat()).await, "cart_empty");
    let purchases = users.done("buyer", &["purchases"]).await;
    assert_eq!(purchases["purchases"][0]["purchase_id"], bought["purchase_id"]);
    assert_eq!(users.done("buyer", &["feedback", item, "up"]).await["thumbs_up"], 1);
    let seller = shown["seller_id"].to_string();
    let rating = users.done("buyer", &["rating", &seller]).await;
    assert_eq!((&rating["thumbs_up"], &rating["items_sold"]), (&1.into(), &2.into()));
    // A later vote replaces the first.
    let votes = users.done("buyer", &["feedback", item, "down"]).await;
    assert_eq!((&votes["thumbs_up"], &votes["thumbs_down"]), (&0.into(), &1.into()));
    let rating = users.done("buyer", &["rating", &seller]).await;
    assert_eq!((&rating["thumbs_up"], &rating["thumbs_down"]), (&0.into(), &1.into()));
    users.done("buyer", &["add", item]).await;
    users.done("buyer", &["clear"]).await;
    assert_eq!(users.done("buyer", &["cart"]).await["lines"], Value::Array(Vec::new()));
    buys_in_a_shell(users, item).await;
    buys_only_what_was_shown(users, item).await;
}

/// It leaves the price and the stock as it finds them.
async fn buys_only_what_was_shown(users: &Users<'_>, item: &str) {
    let buy = [&["buy"][..], &CARD].concat();
    users.done("buyer", &["add", item]).await;
    users.done("seller", &["price", item, "1750"]).await;
    for _ in 0..2 {
        let refused = users.command("buyer", &buy).output().await.unwrap();
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(refused.status.code() == Some(1) && said.contains("costs 1750.00 now"), "{said}");
    }
    users.done("seller", &["price", item, "17.50"]).await;

    users.done("buyer", &["save"]).await;
    let other = Users { state: &users.state.join("other device"), endpoints: users.endpoints.clone() };
    other.done("buyer", &["login", "ada"]).await;
    pay(users).await;
    assert_eq!(other.refused("buyer", &buy).await, "saved_cart_conflict");
    let version = other.done("buyer", &["cart"]).await["saved_version"].to_string();
    assert_eq!(other.refused("buyer", &buy).await, "saved_cart_conflict", "another look changes nothing");
    other.done("buyer", &["save", "--expected-version", &version]).await;
    pay(&other).await;
    users.done("seller", &["units", item, "2"]).await;
}

/// Buys one unit. The script repeats `buy` in case of declines; after a success the rest find an empty cart.
async fn buys_in_a_shell(users: &Users<'_>, item: &str) {
    let buy = shlex::try_join([&["buy"][..], &CARD].concat()).unwrap();
    let script = format!("search lamp\nadd {item}\n{}", format!("{buy}\n").repeat(SHELL_TRIES));
    let mut command = users.command("buyer", &["shell"]);
    let mut shell =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = shell.stdin.take().unwrap();
    stdin.write_all(script.as_bytes()).await.unwrap();
    drop(stdin);
    let output = shell.wait_with_output().await.unwrap();
    let (stdout, stderr) =
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    let shown: Vec<Value> = stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [found, cart, bought] = &shown[..] else { panic!("{stdout}{stderr}") };
    assert_eq!((&found["items"][0]["item_id"], &cart["total"]), (&item.into(), &"17.50".into()));
    let purchases = users.done("buyer", &["purchases"]).await;
    assert_eq!(purchases["purchases"][0]["purchase_id"], bought["purchase_id"]);
    assert_eq!(purchases["purchases"].as_array().unwrap().len(), 2);
    assert_eq!(output.status.code(), Some(1), "later it was refused: {stderr}");
}

/// Retries until the card is accepted.
async fn pay(users: &Users<'_>) -> Value {
    pay_with(users, &[]).await
}

async fn pay_with(users: &Users<'_>, more: &[&str]) -> Value {
    for _ in 0..CARD_TRIES {
        let (code, json) = users.run("buyer", &[&["buy"][..], &CARD, more].concat()).await;
        if code == 0 {
            return json;
        }
        assert_eq!(json["error"]["code"], "payment_declined", "{json}");
    }
    panic!("declined {CARD_TRIES} times");
}

async fn outlives(cluster: &Cluster, users: &Users<'_>, item: &str) {
    for (n, node) in [(1, "product-leader"), (3, "customer-sequencer"), (2, "product-leader")] {
        cluster.kill(&format!("buyer-{n}")).await.unwrap();
        cluster.kill(&format!("seller-{n}")).await.unwrap();
        kill_role(cluster, node).await;
        users.done("buyer", &["add", item]).await;
        users.done("seller", &["units", item, "1"]).await;
    }
    assert_eq!(users.done("buyer", &["cart"]).await["lines"][0]["quantity"], 3);
    pay(users).await;
    assert_eq!(users.done("buyer", &["item", item]).await["quantity"], 15 - 2 - 1 + 3 - 3);
}

/// Retries, because a role can't be resolved to a node while nodes stall.
async fn kill_role(cluster: &Cluster, role: &str) {
    let give_up = Instant::now() + TIMEOUT;
    while let Err(error) = cluster.kill(role).await {
        let is_unknown = matches!(error, ClusterError::Unresolved { .. });
        assert!(is_unknown && Instant::now() < give_up, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn reports_unavailable(cluster: &Cluster, users: &Users<'_>) {
    cluster.kill("buyer-4").await.unwrap();
    let (code, json) = users.run("buyer", &["cart", "--timeout", "1"]).await;
    assert_eq!((code, &json["error"]["code"]), (3, &"unavailable".into()));
}

async fn imports(shop: &Users<'_>) {
    const ROWS: usize = 300;
    shop.done("seller", &["create-account", "Cleo"]).await;
    shop.done("seller", &["login", "cleo"]).await;
    let file = shop.state.join("items.csv");
    let import = ["import", file.to_str().unwrap()];
    let items = async || shop.done("seller", &["items", "--all"]).await["items"].as_array().unwrap().clone();
    let rows: String = (0..ROWS).map(|n| format!("Vase {n};9;4,50;2\n")).collect();
    std::fs::write(&file, format!("Name;Category;Price;Quantity\n{rows}Urn;9;1,299;1")).unwrap();
    assert_eq!(shop.run("seller", &import).await.1["error"]["problems"][0]["row"], ROWS + 2);
    assert!(items().await.is_empty());

    std::fs::write(&file, format!("Name;Category;Price;Quantity\n{rows}")).unwrap();
    let mut interrupted = shop.command("seller", &import).spawn().unwrap();
    while shop.done("seller", &["items"]).await["items"][0].is_null()
        && interrupted.try_wait().unwrap().is_none()
    {}
    drop(interrupted);
    shop.done("seller", &import).await;
    shop.done("seller", &["remove", "9-1"]).await;
    assert_eq!(shop.done("seller", &import).await["imported"], 1);
    shop.done("seller", &["edit", "9-3", "--name", "Urn"]).await;
    assert_eq!(shop.done("seller", &import).await["edited"][0], "9-3");
    shop.done("seller", &["price", "9-4", "5"]).await;
    assert_eq!(shop.run("seller", &import).await.1["error"]["code"], "invalid_file");
    assert_eq!(items().await.iter().map(|item| item["quantity"].clone()).collect::<Vec<_>>(), [2; ROWS]);
}

async fn edits_and_closes(shop: &Users<'_>, users: &Users<'_>) {
    let edit =
        ["edit", "9-2", "--name", "Coffee mug", "-k", "red,mug", "--condition", "Used", "-p", "$1,299.00"];
    let mug = shop.done("seller", &edit).await;
    assert_eq!((&mug["keywords"][1], &mug["price"]), (&"mug".into(), &"1299.00".into()));
    assert!(users.done("seller", &["sales"]).await["sales"][0]["buyer_name"].is_string());
    shop.done("buyer", &["create-account", "cleo"]).await;
    shop.done("buyer", &["login", "cleo"]).await;
    assert_eq!(shop.done("buyer", &["search", "--text", "coff mugs"]).await["items"][0], mug);
    assert!(shop.done("buyer", &["search", "coffee"]).await["items"][0].is_null());
    let mut plain = Command::new(env!("CARGO_BIN_EXE_buyer"));
    plain.args(["search", "coffee", "--server", &shop.endpoints.buyer[0]]).env("XDG_STATE_HOME", shop.state);
    assert!(String::from_utf8(plain.output().await.unwrap().stdout).unwrap().contains("Coffee mug"));
    shop.done("buyer", &["feedback", "9-2", "Up"]).await;
    shop.done("seller", &["change-password", "--new-password", "other"]).await;
    shop.done("seller", &["close-account", "--password", "other"]).await;
    assert_eq!(shop.refused("seller", &["login", "cleo", "--password", "other"]).await, "bad_credentials");
}

/// Lists three items of five units, which only their details and prices tell apart.
async fn describes(users: &Users<'_>) -> [String; 3] {
    for program in ["seller", "buyer"] {
        users.done(program, &["create-account", "dora"]).await;
        users.done(program, &["login", "dora"]).await;
    }
    let mut goods = Vec::new();
    for (sku, price) in [("T-1", "2"), ("T-2", "3"), ("T-3", "1")] {
        let sell = ["sell", "Teapot", "-q", "5", "-p", price, "--sku", sku, "--category-name", "Kitchen"];
        goods.push(users.done("seller", &sell).await["item_id"].as_str().unwrap().to_owned());
    }
    let edit = ["edit", &goods[0], "--title", "Cast iron teapot", "--description", "Heavy.", "--tag", "tea"];
    let edited = users.done("seller", &edit).await;
    assert_eq!((&edited["sku"], &edited["description"]), (&"T-1".into(), &"Heavy.".into()));
    assert_eq!(users.done("buyer", &["item", &goods[0]]).await, edited);
    assert_eq!(users.done("buyer", &["categories"]).await["categories"][0]["name"], "Kitchen");
    for (sort, first) in [("price", "T-3"), ("-price", "T-2")] {
        let found = users.done("buyer", &["search", "--text", "teapot", "--sort", sort]).await;
        assert_eq!(found["items"][0]["sku"], first);
    }
    goods.try_into().unwrap()
}

async fn fulfills(users: &Users<'_>, goods: &[String; 3]) {
    let [shipped, cancelled, refunded] = goods;
    for item in goods {
        assert_eq!(users.done("buyer", &["add", item, "2"]).await["lines"][0]["title"], "Cast iron teapot");
    }
    let address = ["--ship-name=Dora", "--ship-street=1 Main St", "--ship-city=Leeds", "--ship-country=UK"];
    let bought = pay_with(users, &address).await;
    let id = bought["purchase_id"].as_str().unwrap();
    assert_eq!(
        users.done("seller", &["ship", id, shipped, "--tracking", "DHL 7"]).await["status"],
        "shipped"
    );
    assert_eq!(users.refused("buyer", &["cancel", id, shipped]).await, "status_conflict");
    assert_eq!(users.refused("buyer", &["cancel", id, "3-999"]).await, "purchase_not_found");
    for _ in 0..2 {
        let cancel = ["cancel", id, cancelled, "--idempotency-key", "once"];
        assert_eq!(users.done("buyer", &cancel).await["status"], "cancelled");
    }
    let to_ship = users.done("seller", &["sales", "--status", "paid", "--all"]).await;
    let [sale] = &to_ship["sales"].as_array().unwrap()[..] else { panic!("{to_ship}") };
    assert_eq!((&sale["item_id"], &sale["ship_to"]["city"]), (&refunded.as_str().into(), &"Leeds".into()));
    let order = &users.done("buyer", &["purchases"]).await["purchases"][0];
    assert_eq!((&order["ship_to"], &order["lines"][0]["tracking"]), (&sale["ship_to"], &"DHL 7".into()));
    assert_eq!(users.done("seller", &["refund", id, refunded, "--restock"]).await["status"], "refunded");
    assert_eq!(users.done("seller", &["refund", id, shipped]).await["status"], "refunded");
    for (item, units) in goods.iter().zip([3, 5, 5]) {
        assert_eq!(users.done("buyer", &["item", item]).await["quantity"], units);
    }
}

/// Continues after [`fulfills`].
async fn remembers(users: &Users<'_>, goods: &[String; 3]) {
    users.done("seller", &["edit", &goods[0], "--title", "Plastic spoon", "--sku", "S-1"]).await;
    assert_eq!(users.done("seller", &["item", &goods[0]]).await["title"], "Plastic spoon");
    assert_eq!(users.done("seller", &["items", "--search", "plast spo"]).await["items"][0]["sku"], "S-1");
    let order = &users.done("buyer", &["purchases"]).await["purchases"][0];
    assert_eq!(
        (&order["lines"][0]["title"], &order["lines"][0]["sku"]),
        (&"Cast iron teapot".into(), &"T-1".into())
    );

    let file = users.state.join("events.cursor");
    let events = async || {
        let mut command = users.command("seller", &["events", "--cursor-file", file.to_str().unwrap()]);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let events =
            serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().map(Result::unwrap);
        events.map(|it| format!("{} {}", it["type"], it["sku"]).replace('"', "")).collect::<Vec<_>>()
    };
    let expected = [
        "sale.paid T-1",
        "sale.paid T-2",
        "sale.paid T-3",
        "sale.shipped T-1",
        "sale.cancelled T-2",
        "sale.refunded T-3",
        "sale.refunded T-1",
    ];
    assert_eq!(events().await, expected);
    users.done("buyer", &["add", &goods[0]]).await;
    assert_eq!(pay(users).await["lines"][0]["title"], "Plastic spoon");
    assert_eq!(events().await, ["sale.paid S-1"]);
}
