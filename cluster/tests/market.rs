//! Users of a launched cluster, and its clocks.

use std::time::UNIX_EPOCH;

use agora_clients::model::{Card, Condition, NewAccount, NewItem};
use agora_clients::{Cents, Client, ClientOptions, Role};
use agora_frontends::payment::PaymentTimeouts;
use agora_runtime::{ClusterConfig, Endpoint};

use crate::common::{TIMEOUT, processes, until};

pub const PASSWORD: &str = "correct horse";

/// A call is retried until the cluster answers it, or hangs.
pub fn patient() -> ClientOptions {
    ClientOptions { deadline: TIMEOUT, ..ClientOptions::default() }
}

pub const PATIENT_PAYMENTS: PaymentTimeouts = PaymentTimeouts { connect: TIMEOUT, request: TIMEOUT };

fn client<R: Role>(frontends: &[Endpoint]) -> Client<R> {
    let urls = frontends.iter().map(|frontend| format!("http://{}", frontend.address));
    Client::new(urls.collect(), patient()).unwrap()
}

pub async fn log_in<R: Role>(frontends: &[Endpoint], name: &str) -> Client<R> {
    let client = client(frontends);
    client.login(name, PASSWORD).await.unwrap();
    client
}

pub async fn sign_up<R: Role>(frontends: &[Endpoint], name: &str) -> Client<R> {
    client::<R>(frontends).create_account(&NewAccount::new(name, PASSWORD, name)).await.unwrap();
    log_in(frontends, name).await
}

pub fn lamp(name: &str, quantity: u64) -> NewItem {
    let (name, keywords) = (name.into(), vec!["lamp".into()]);
    NewItem { name, category: 1, keywords, condition: Condition::New, price: Cents(2490), quantity }
}

pub fn card() -> Card {
    let [name, number, expiry, security_code] = ["Ada", "4111111111111111", "12/2040", "737"].map(Into::into);
    Card { name, number, expiry, security_code }
}

pub fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Sets the clocks of all database nodes ahead. Needs the feature `sabotage`.
pub fn set_clocks(file: &ClusterConfig, ahead_ms: i64) {
    let directory = file.data.join("sabotage");
    std::fs::create_dir_all(&directory).unwrap();
    for node in file.customer.iter().chain(&file.product) {
        std::fs::write(directory.join(&node.name), format!("clock_ms={ahead_ms}")).unwrap();
    }
}

/// Waits until every database node has this cluster version in force.
pub fn until_version(file: &ClusterConfig, version: u32) {
    until(&format!("cluster version {version}"), || {
        let nodes = processes(&file.data).into_iter().filter(|node| node["cluster_version"] == version);
        nodes.count() == file.customer.len() + file.product.len()
    });
}
