//! `backup`, `restore`, `audit`, `export` and `recover`, with real processes.

mod events;
mod format;
mod hot;
mod recover;
mod refunds;
mod scheduled;
mod streams;
mod waiting;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use agora_runtime::ClusterConfig;
use serde_json::Value;

use crate::common::{Launcher, done, small_cluster_of, write};

/// A cluster on free ports that approves every payment.
fn shop(customer_nodes: usize, product_nodes: usize, data: &Path) -> ClusterConfig {
    let mut file = small_cluster_of(customer_nodes, product_nodes, data);
    file.financial.approval_rate = 1.0;
    file
}

fn arg(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn restore_and_start(backup: &Path, target: &ClusterConfig) -> Launcher {
    let config = write(target, target.data.parent().unwrap());
    done(&["restore", arg(backup), "--config", arg(&config)], &target.data);
    Launcher::start(&["--data", arg(&target.data)])
}

/// The audit of books that must balance.
fn balanced(data: &Path) -> Value {
    let output = crate::common::cluster(&["audit", "--json"], data);
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn rows(table: &str, data: &Path) -> Vec<Value> {
    let lines = done(&["export", table, "--format", "jsonl"], data);
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The modification time and content of everything at or below a path.
fn tree(path: &Path) -> BTreeMap<PathBuf, (SystemTime, Option<Vec<u8>>)> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| tree(&entry.unwrap().path()));
    let own = (path.metadata().unwrap().modified().unwrap(), fs::read(path).ok());
    below.chain([(path.to_owned(), own)]).collect()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}
