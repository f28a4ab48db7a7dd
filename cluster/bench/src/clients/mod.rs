//! The workloads: clients of each group and of the frontends.

mod customer;
mod database;
pub mod payments;
mod product;
pub mod rest;
mod search_reply;
mod workload;

use agora_runtime::ClusterConfig;
use anyhow::{Context, Result};

use crate::runner::driver::Client;
pub use product::preload;
pub use workload::{Keys, NAME_BYTES, NAME_BYTES_MAX, Op, Target, Workload};

/// Creates the clients of a workload, with the accounts, sessions and items that they need.
pub async fn prepare(config: &ClusterConfig, workload: &Workload) -> Result<Vec<Box<dyn Client>>> {
    let clients = match (workload.target, workload.op) {
        (Target::Customer, _) => customer::prepare(config, workload).await.map(boxed),
        (Target::Product, _) => product::prepare(config, workload).await.map(boxed),
        (Target::Rest, Op::Listing) => rest::sellers(config, workload).await.map(boxed),
        (Target::Rest, _) => rest::buyers(config, workload).await.map(boxed),
    };
    clients.context("the clients can't be prepared")
}

/// Creates clients that only log in and out.
pub async fn prepare_logins(config: &ClusterConfig, clients: usize) -> Result<Vec<Box<dyn Client>>> {
    rest::visitors(config, clients).await.map(boxed).context("the clients can't be prepared")
}

fn boxed(clients: Vec<impl Client + 'static>) -> Vec<Box<dyn Client>> {
    clients.into_iter().map(|client| Box::new(client) as _).collect()
}
