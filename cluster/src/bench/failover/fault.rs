//! How a node fails, and how it is brought back.

use clap::ValueEnum;
use serde::Serialize;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::error::ClusterError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    /// SIGKILL: the node's sockets close at once.
    Kill,
    /// SIGSTOP: the node goes silent with its sockets open, like a machine that lost power.
    Freeze,
}

impl Fault {
    pub fn plural(self) -> &'static str {
        match self {
            Fault::Kill => "kills",
            Fault::Freeze => "freezes",
        }
    }

    /// Returns a moment just before the signal.
    pub async fn inject(self, cluster: &Cluster, victim: &str) -> Result<Instant, ClusterError> {
        match self {
            Fault::Kill => cluster.strike(victim).await,
            Fault::Freeze => {
                let now = Instant::now();
                cluster.pause(victim).await.map(|_| now)
            }
        }
    }

    pub async fn heal(self, cluster: &Cluster, victim: &str) -> Result<(), ClusterError> {
        match self {
            Fault::Kill => cluster.restart(victim).await.map(drop),
            Fault::Freeze => cluster.resume(victim).await.map(drop),
        }
    }
}
