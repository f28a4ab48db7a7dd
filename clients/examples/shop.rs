//! A seller lists a lamp, and a buyer searches for it and buys it.
//!
//! Start a cluster with `agora up`, then run `cargo run --example shop`. For other ports or hosts, set
//! `AGORA_SELLER_SERVERS` and `AGORA_BUYER_SERVERS` to comma-separated frontends. For TLS with a private CA,
//! set `AGORA_CA_CERT`.

use std::env;
use std::path::PathBuf;

use agora_clients::model::{Card, Condition, NewAccount, NewItem, Search};
use agora_clients::{BuyerClient, Cents, Client, ClientOptions, Error, Role, SellerClient};

const PASSWORD: &str = "example-password";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Gives each run its own accounts and search keyword.
    let tag = format!("{:08x}", rand::random::<u32>());

    let seller: SellerClient = sign_up("AGORA_SELLER_SERVERS", 8101, &format!("bert-{tag}")).await?;
    let lamp = NewItem {
        name: "Desk lamp".into(),
        category: 3,
        keywords: vec!["lamp".into(), tag.clone()],
        condition: Condition::New,
        price: Cents(1999),
        quantity: 10,
    };
    println!("Listed item {}", seller.register_item(&lamp).await?.item_id);

    let buyer: BuyerClient = sign_up("AGORA_BUYER_SERVERS", 8201, &format!("ada-{tag}")).await?;
    let page = buyer.search(&Search::keywords([tag])).await?;
    let item = page.items.first().ok_or("the search found nothing")?;
    println!("Found {} at {}", item.name, item.price);

    buyer.add_to_cart(item.item_id, 2).await?;
    let card = Card {
        name: "Ada Example".into(),
        number: "4111111111111111".into(),
        expiry: "12/2099".into(),
        security_code: "737".into(),
    };
    // The client retries network and server failures itself. Refusals are the caller's to handle: by default,
    // the simulated financial service declines one payment in ten.
    for _ in 0..10 {
        match buyer.purchase(&card).await {
            Ok(purchase) => {
                println!("Bought 2 for {}", purchase.total);
                return Ok(());
            }
            Err(error) if error.code() == Some("payment_declined") => println!("Payment declined"),
            Err(error) => return Err(error.into()),
        }
    }
    Err("every payment was declined".into())
}

/// Creates an account and logs in, at the frontends in `variable` or else at four local ports.
async fn sign_up<R: Role>(variable: &str, first_port: u16, username: &str) -> Result<Client<R>, Error> {
    let servers = match env::var(variable) {
        Ok(list) => list.split(',').map(|server| server.trim().to_owned()).collect(),
        Err(_) => (first_port..first_port + 4).map(|port| format!("127.0.0.1:{port}")).collect(),
    };
    let ca_cert = env::var_os("AGORA_CA_CERT").map(PathBuf::from);
    let client = Client::with_ca_cert(servers, ClientOptions::default(), ca_cert.as_deref())?;
    client.create_account(&NewAccount::new(username, PASSWORD, username)).await?;
    client.login(username, PASSWORD).await?;
    Ok(client)
}
