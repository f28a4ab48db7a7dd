//! The released methods whose signatures have outdated types.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::sync::Arc;

use agora_cluster::{Checksums, ClusterStatus};
use agora_db_client::{Customer, Database};
use agora_process::ClusterFile;

use crate::subject::{Subject, SubjectError};
use crate::workload::Workload;

impl Subject {
    /// The cluster file.
    #[must_use]
    pub fn file(&self) -> Arc<ClusterFile> {
        Arc::new(Arc::unwrap_or_clone(self.config()).into())
    }

    /// Returns the status of every process. Fails if the launcher does not respond.
    pub async fn status(&self, checksums: Checksums) -> Result<ClusterStatus, SubjectError> {
        self.probe(checksums).await.map(Into::into)
    }
}

impl Workload {
    /// Adds an operator, who disables and enables accounts in this database.
    #[must_use]
    pub fn with_operator(self, database: &Database<Customer>) -> Self {
        self.operated_through(database.cast())
    }
}
