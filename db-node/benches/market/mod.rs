//! A product group of five real nodes on this machine, with many items.

use std::time::{Duration, Instant};

use agora_db_client::{Database, Product};
use agora_proto::database::StatusReply;
use agora_proto::database::status_reply::Group;
use agora_proto::v1::product::Command;
use agora_runtime::Role;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use crate::items::{CATEGORIES, change, check, keyed, register};
use crate::nodes::{Nodes, TIMEOUT, deadline};

const MEMBERS: usize = 5;
const IN_FLIGHT_MAX: usize = 256;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub struct Market {
    pub nodes: Nodes,
    pub names: Vec<String>,
    pub database: Database<Product>,
}

impl Market {
    /// Starts the nodes and fills them according to `AGORA_ITEMS` and `AGORA_SEED`. Also returns an endless
    /// series of price changes.
    pub async fn filled() -> (Market, impl Iterator<Item = Command> + Send + 'static) {
        let (items, seed) = (items(), setting("AGORA_SEED", 1));
        let mut nodes = Nodes::new(1, MEMBERS);
        let names: Vec<_> = nodes.file.product.iter().map(|node| node.name.clone()).collect();
        names.iter().for_each(|name| nodes.start(Role::Product, name));
        let market = Market { database: nodes.product(), nodes, names };
        let (mut random, mut numbers) = (StdRng::seed_from_u64(seed), vec![0; CATEGORIES as usize]);
        let started = Instant::now();
        market.execute((0..items).map(|at| keyed(at, register(&mut random, &mut numbers)))).await;
        println!("{items} items, seed {seed}, in {:.0?}", started.elapsed());
        (market, (items..).map(move |at| keyed(at, change(&mut random, &numbers))))
    }

    /// Executes the commands concurrently.
    pub async fn execute(&self, commands: impl Iterator<Item = Command>) {
        let mut in_flight = JoinSet::new();
        for command in commands {
            if in_flight.len() >= IN_FLIGHT_MAX {
                in_flight.join_next().await.expect("a write in flight").expect("a write");
            }
            let database = self.database.clone();
            in_flight
                .spawn(async move { check(database.execute(&command, deadline()).await.expect("a write")) });
        }
        while let Some(done) = in_flight.join_next().await {
            done.expect("a write");
        }
    }

    pub async fn follower(&self) -> String {
        let status = self.status(&self.names[0], false, |status| status.ready).await;
        let Some(Group::Raft(group)) = status.group else { panic!("{status:?}") };
        self.names.iter().find(|name| **name != group.leader).expect("a follower").clone()
    }

    /// Polls a node's status until `is_wanted` accepts it.
    pub async fn status(
        &self,
        name: &str,
        checksum: bool,
        is_wanted: impl Fn(&StatusReply) -> bool,
    ) -> StatusReply {
        let started = Instant::now();
        loop {
            match self.nodes.status(name, checksum).await {
                Some(status) if is_wanted(&status) => return status,
                status => assert!(started.elapsed() < TIMEOUT, "{name} says {status:?}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The configured number of items.
pub fn items() -> u64 {
    setting("AGORA_ITEMS", 1_000_000)
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}
