//! What the clients of both databases share.

use std::time::{Duration, Instant};

use agora_db_client::{CallError, Database, Options, Schema};
use agora_proto::common::Refusal;
use agora_runtime::ClusterConfig;
use agora_workload::connect_with;
use anyhow::Result;

use super::workload::{Keys, Workload};
use crate::runner::driver::Failure;

pub const SETUP_CONCURRENCY: usize = 64;

pub fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

/// A handle for each client, spread over the workload's connections.
pub fn connect<S: Schema>(
    config: &ClusterConfig,
    workload: &Workload,
) -> Result<impl Iterator<Item = Database<S>>> {
    let options = Options { only_node: workload.only_node, ..Options::default() };
    let connections = (0..workload.connections).map(|_| connect_with(config, options.clone()));
    let connections = connections.collect::<Result<Vec<_>, _>>()?;
    Ok(connections.into_iter().cycle().take(workload.clients))
}

/// Executes a command whose key is random.
pub async fn execute<S: Schema>(
    database: &Database<S>,
    command: &S::Command,
    keys: Keys,
) -> Result<S::Response, CallError> {
    match keys {
        Keys::Sessions => database.execute_once(command, 0, deadline()).await,
        Keys::Chosen => database.execute(command, deadline()).await,
    }
}

/// The failure for a response of the wrong type, which may be a refusal.
pub fn unexpected(refusal: Option<&Refusal>) -> Failure {
    Failure::new(refusal.map_or("unexpected response", |refusal| refusal.code().as_str_name()))
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Malformed(_) => Failure::new("malformed"),
            CallError::Overloaded { retry_after: backoff } => Failure { kind: "overloaded".into(), backoff },
            CallError::Unavailable(_) => Failure::new("unavailable"),
            CallError::OutcomeUnknown(_) => Failure::new("outcome unknown"),
        }
    }
}
