//! The released forms that take or return a [`ClusterFile`], and the released schema of the ledger.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use agora_db_client::internal::Ledger;
use agora_db_client::{Commands, Database, Schema};
use agora_process::ClusterFile;
use agora_proto::common::Refusal;
use agora_proto::ledger::{Command, Query, Response};
use anyhow::Result;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::{Archive, Books, Progress, Rebuilt, internal};

/// Backs a running cluster up into a new file of mode 0600, and returns its size. The file appears complete or not at all.
pub async fn backup(
    cluster: &ClusterFile,
    path: &Path,
    timeout: Duration,
    progress: Progress<'_>,
) -> Result<u64> {
    internal::backup(&cluster.into(), path, timeout, progress).await
}

/// Backs a running cluster up into an open file or pipe, and returns the size. A failure leaves no valid checksum.
pub async fn backup_to_stream(
    cluster: &ClusterFile,
    stream: &File,
    timeout: Duration,
    progress: Progress<'_>,
) -> Result<u64> {
    internal::backup_to_stream(&cluster.into(), stream, timeout, progress).await
}

/// A consistent cut of a running cluster, in an unnamed temporary file. Fails if a store stays unavailable for `timeout`.
pub async fn snapshot(cluster: &ClusterFile, timeout: Duration) -> Result<Archive> {
    internal::snapshot(&cluster.into(), timeout).await
}

/// Creates `target.data`, with the cluster file and the data of all its processes. A failure leaves nothing behind.
pub async fn restore(archive: Archive, target: &ClusterFile, stop: &CancellationToken) -> Result<()> {
    internal::restore(archive, &target.into(), stop).await
}

impl Archive {
    /// The configuration of the cluster that was backed up. Fails if it is unreadable or invalid.
    pub fn config(&mut self) -> Result<ClusterFile> {
        self.cluster_config().map(Into::into)
    }
}

/// The ledger's group, for a [`Database`] client with the admin certificate.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum LedgerSchema {}

impl Schema for LedgerSchema {
    const DATABASE: &'static str = Ledger::DATABASE;
    const COMMANDS: Commands = Ledger::COMMANDS;
    type Command = Command;
    type Query = Query;
    type Response = Response;

    fn refusal(response: &Response) -> Option<&Refusal> {
        Ledger::refusal(response)
    }
}

impl Books {
    /// Adds the books' charges, voids and refunds to the running ledger, with the `witness` as the last charge. Blocks.
    pub fn rebuild_ledger(
        &self,
        ledger: &Database<LedgerSchema>,
        witness: Option<&str>,
        runtime: &Handle,
    ) -> Result<Rebuilt> {
        self.rebuild(&ledger.cast(), witness, runtime)
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::ledger::response::Body;

    use super::*;

    #[test]
    fn an_unknown_call_is_still_a_refusal() {
        let response = agora_proto::message!(Response { body: Some(Body::UnknownCall(Refusal::default())) });
        assert!(LedgerSchema::refusal(&response).is_some());
    }

    #[test]
    fn a_backup_can_run_on_another_thread() {
        fn is_send(_: impl Send) {}
        let file = agora_admin::addresses::standard(20_000, "data".into()).unwrap();
        is_send(backup(&file, Path::new("never written"), Duration::ZERO, &|_, _| {}));
        is_send(snapshot(&file, Duration::ZERO));
    }
}
