//! The cluster under test, for benchmarks that also accept one that is already running.

use std::sync::Arc;
use std::time::Instant;

use agora_admin::{Checksums, ProcessStatus};
use agora_launcher::{Cluster, Request, Response, RunningCluster, call};
use agora_runtime::{ClusterConfig, Endpoint};
use anyhow::{Context, Result, bail};

pub enum Site {
    Temporary(Cluster),
    /// `--data`: controlled through its launcher's socket.
    Launched(RunningCluster),
    /// `--config`: only its addresses are known.
    Remote(Arc<ClusterConfig>),
}

impl Site {
    pub fn config(&self) -> Arc<ClusterConfig> {
        match self {
            Site::Temporary(cluster) => cluster.config(),
            Site::Launched(cluster) => cluster.config(),
            Site::Remote(config) => Arc::clone(config),
        }
    }

    pub async fn processes(&self) -> Result<Vec<ProcessStatus>> {
        Ok(match self {
            Site::Temporary(cluster) => cluster.status(Checksums::Skip).await.processes,
            Site::Launched(cluster) => cluster.status(Checksums::Skip).await?.processes,
            Site::Remote(_) => Vec::new(),
        })
    }

    /// Kills a process by name or alias, and returns its name. `on_signal` runs right after the signal,
    /// because resolving an alias takes time and failover may finish before the process has exited.
    pub async fn kill(&self, name: &str, on_signal: &mut dyn FnMut(Instant)) -> Result<String> {
        match self {
            Site::Temporary(cluster) => {
                let name = cluster.resolve(name).await?;
                on_signal(cluster.strike(&name).await?.into_std());
                Ok(name)
            }
            Site::Launched(cluster) => {
                // The launcher acknowledges a pause at once, but a kill only after the exit.
                let pause = Request::Pause { name: name.to_owned() };
                let Response::Done(name) = call(&cluster.config().data, &pause).await? else {
                    bail!("the launcher can't resolve {name}");
                };
                on_signal(Instant::now());
                cluster.kill(&name).await?;
                Ok(name)
            }
            Site::Remote(_) => bail!("killing a process needs its launcher: use --data"),
        }
    }
}

/// The index of a node that the user named.
pub fn position(name: &str, nodes: &[Endpoint]) -> Result<usize> {
    nodes.iter().position(|node| node.name == name).with_context(|| {
        let known: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
        format!("unknown node \"{name}\"; expected one of {}", known.join(", "))
    })
}
