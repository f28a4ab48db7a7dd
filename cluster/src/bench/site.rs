//! The cluster that is measured: one of its own that is gone afterwards, or one that runs already.

use std::path::{Path, PathBuf};
use std::time::Instant;

use agora_process::{ClusterFile, Role, Shutdown};
use anyhow::{Context, bail};
use tempfile::TempDir;

use crate::bench::rtt::Rtt;
use crate::cluster::Cluster;
use crate::control::{Request, Response, call};
use crate::network::Network;
use crate::options::StartOptions;
use crate::plan::Ports;
use crate::prober::Checksums;
use crate::status::ClusterStatus;

/// Where to measure.
#[derive(Debug)]
pub(crate) struct Site {
    pub file: ClusterFile,
    hold: Hold,
}

#[derive(Debug)]
enum Hold {
    /// This program's own.
    Own(Own),
    /// Its launcher runs on this data directory.
    Launched(PathBuf),
    /// Nothing but its file is known.
    Distant,
}

#[derive(Debug)]
struct Own {
    cluster: Cluster,
    directory: TempDir,
    network: Option<Network>,
}

impl Site {
    /// A cluster that runs, here or elsewhere, by its file.
    pub fn of_file(config: &Path) -> anyhow::Result<Self> {
        Ok(Site { file: ClusterFile::read(config)?, hold: Hold::Distant })
    }

    /// The cluster that runs on this data directory.
    pub async fn running_on(data: &Path) -> anyhow::Result<Self> {
        call(data, &Request::Status { checksums: false, at: None }).await?;
        let site = Self::of_file(&data.join("cluster.toml"))?;
        Ok(Site { hold: Hold::Launched(data.to_owned()), ..site })
    }

    /// A standard cluster on free ports, with nothing in it, and with its options changed first: its cluster file, or the build
    /// that it is started from. If it does not get ready, its logs are kept.
    pub async fn start_changed(
        shutdown: &Shutdown,
        change: impl FnOnce(&mut StartOptions),
    ) -> anyhow::Result<Self> {
        Self::start_with_rtt(shutdown, Rtt::default(), change).await
    }

    /// The same with this round-trip time between its database nodes.
    pub async fn start_with_rtt(
        shutdown: &Shutdown,
        rtt: Rtt,
        change: impl FnOnce(&mut StartOptions),
    ) -> anyhow::Result<Self> {
        let (directory, mut options) = Self::options(shutdown)?;
        change(&mut options);
        let network = rtt.emulate(&mut options).await.context("can't start the link proxies")?;
        Self::launch(directory, options, network).await
    }

    /// A cluster with one full group, and proxies on all links, including those from clients of `file`.
    pub async fn start_proxied(shutdown: &Shutdown, group: Role) -> anyhow::Result<(Self, Network)> {
        let (directory, mut options) = Self::options(shutdown)?;
        options.file.keep_only(group);
        let (network, views, file) =
            Network::with_clients(&options.file).await.context("can't start the link proxies")?;
        options.views = views;
        let site = Self::launch(directory, options, Some(network.clone())).await?;
        Ok((Site { file, ..site }, network))
    }

    fn options(shutdown: &Shutdown) -> anyhow::Result<(TempDir, StartOptions)> {
        let directory = tempfile::Builder::new().prefix("agora-bench-").tempdir();
        let directory = directory.context("can't create a temporary directory")?;
        let mut options = StartOptions::standard(directory.path(), Ports::Free)?;
        options.shutdown = shutdown.clone();
        // No purchase fails of a declined card: how often cards are declined is not what is measured.
        options.file.financial.approval_rate = 1.0;
        Ok((directory, options))
    }

    async fn launch(
        directory: TempDir,
        options: StartOptions,
        network: Option<Network>,
    ) -> anyhow::Result<Self> {
        let shutdown = options.shutdown.clone();
        match Cluster::start(options).await {
            Ok(cluster) => Ok(Site {
                file: (*cluster.file()).clone(),
                hold: Hold::Own(Own { cluster, directory, network }),
            }),
            Err(error) if shutdown.stop.is_cancelled() => Err(error.into()),
            Err(error) => {
                let logs = directory.keep().join("logs");
                Err(error)
                    .with_context(|| format!("the cluster did not start; its logs are in {}", logs.display()))
            }
        }
    }

    /// The cluster itself, if it is this program's own.
    pub fn cluster(&self) -> Option<&Cluster> {
        match &self.hold {
            Hold::Own(own) => Some(&own.cluster),
            Hold::Launched(_) | Hold::Distant => None,
        }
    }

    /// What is known of each process now; nothing, if there is only a cluster file.
    pub async fn status(&self) -> anyhow::Result<Option<ClusterStatus>> {
        match &self.hold {
            Hold::Own(own) => Ok(Some(own.cluster.status(Checksums::Skip).await)),
            Hold::Launched(data) => {
                match call(data, &Request::Status { checksums: false, at: None }).await? {
                    Response::Status(status) => Ok(Some(status)),
                    Response::Done(_) | Response::Told(_) | Response::Error(_) | Response::Stopping => {
                        Ok(None)
                    }
                }
            }
            Hold::Distant => Ok(None),
        }
    }

    /// Ends a process at once, as a crash would, by its name or an alias, and tells its name. When it dies is told at that
    /// moment: who plays a part has to be found out first, and others may have taken over before it is gone.
    pub async fn kill(&self, name: &str, dies: impl FnOnce(Instant)) -> anyhow::Result<String> {
        match &self.hold {
            Hold::Own(own) => {
                let name = own.cluster.resolve(name).await?;
                dies(own.cluster.strike(&name).await?.into_std());
                Ok(name)
            }
            Hold::Launched(data) => {
                // The launcher answers a kill when the process is gone, and a pause at once. To all others they are the same.
                let Response::Done(name) = call(data, &Request::Pause { name: name.to_owned() }).await?
                else {
                    bail!("the launcher can't resolve {name}");
                };
                dies(Instant::now());
                call(data, &Request::Kill { name: name.clone() }).await?;
                Ok(name)
            }
            Hold::Distant => bail!("killing a process needs its launcher: use --data"),
        }
    }

    /// Stops it and clears it away, if it is this program's own.
    pub async fn stop(self) {
        if let Hold::Own(Own { cluster, directory, network }) = self.hold {
            cluster.stop().await;
            drop((directory, network));
        }
    }
}
