//! The released forms that take or return a [`ClusterFile`].
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use agora_process::ClusterFile;
use anyhow::Result;
use tokio_util::sync::CancellationToken;

use crate::{Archive, Progress, internal};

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
