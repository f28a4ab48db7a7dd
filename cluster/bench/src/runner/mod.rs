//! What every benchmark runs on: clusters that are always cleaned up, interruption, and the client loop.

pub mod driver;
pub mod recorder;
mod rtt;
mod site;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use agora_admin::{INTERRUPTED, Ports, interrupted, listen, out};
use agora_launcher::{Cluster, StartOptions};
use agora_runtime::{ClusterConfig, Role, Shutdown};
use agora_workload::network::Network;
use agora_workload::{Callers, IS_OPTIMIZED, Proxies};
use anyhow::{Context, Result};
use futures::future::{LocalBoxFuture, join_all};
use tempfile::TempDir;

pub use rtt::Rtt;
pub use site::{Site, position};

const UNOPTIMIZED: &str = "this build is unoptimized, so its figures are far worse than those of a release build. \
    To measure, run `cargo build --release` and use target/release/agora";

#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted;

/// Owns the temporary clusters of one command, with their directories and link proxies.
pub struct Runner {
    pub shutdown: Shutdown,
    clusters: RefCell<Vec<(Cluster, TempDir, Option<Network>)>>,
}

impl Runner {
    /// Runs a benchmark, and then stops its clusters, however it ended.
    pub fn run(
        benchmark: impl AsyncFnOnce(&Runner) -> Result<ExitCode> + 'static,
    ) -> LocalBoxFuture<'static, Result<ExitCode>> {
        Box::pin(async {
            out::warning((!IS_OPTIMIZED).then(|| UNOPTIMIZED.to_owned()));
            let runner = Runner { shutdown: listen()?, clusters: RefCell::default() };
            let result = benchmark(&runner).await;
            runner.stop_clusters().await;
            match result {
                Err(error) if error.is::<Interrupted>() => Ok(interrupted()),
                Ok(_) if runner.is_interrupted() => Ok(INTERRUPTED.into()),
                result => result,
            }
        })
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.shutdown.stop.is_cancelled()
    }

    /// Abandons `work` at the first signal.
    pub(crate) async fn interruptible<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = self.shutdown.stop.run_until_cancelled(work).await;
        result.filter(|_| !self.is_interrupted()).ok_or(Interrupted)?
    }

    /// Starts an empty standard cluster on free ports.
    pub async fn start(&self, rtt: Rtt, configure: &dyn Fn(&mut StartOptions)) -> Result<Cluster> {
        let (directory, mut options) = self.options()?;
        configure(&mut options);
        let network = rtt.emulate(&mut options).await.context("can't start the link proxies")?;
        self.launch(directory, options, network).await
    }

    /// Starts one full group with a proxy on every link. Clients of the returned configuration go through proxies too.
    pub(crate) async fn start_proxied(&self, group: Role) -> Result<(Cluster, Network, ClusterConfig)> {
        let (directory, mut options) = self.options()?;
        options.config.keep_only(group);
        let proxies = Proxies::start(&options.config, Callers::All).await;
        let Proxies { network, views, outside } = proxies.context("can't start the link proxies")?;
        options.views = views;
        Ok((self.launch(directory, options, Some(network.clone())).await?, network, outside))
    }

    /// Stops the clusters started so far and deletes their data.
    pub(crate) async fn stop_clusters(&self) {
        let clusters = self.clusters.take();
        join_all(clusters.iter().map(|(cluster, ..)| cluster.stop())).await;
    }

    fn options(&self) -> Result<(TempDir, StartOptions)> {
        let directory = tempfile::Builder::new().prefix("agora-bench-").tempdir();
        let directory = directory.context("can't create a temporary directory")?;
        let mut options = StartOptions::standard(directory.path(), Ports::Free)?;
        options.shutdown = self.shutdown.clone();
        // The start is not what is measured, and may take long on a busy machine.
        options.ready_within *= 4;
        // A declined card would count as an error.
        options.config.financial.approval_rate = 1.0;
        Ok((directory, options))
    }

    async fn launch(
        &self,
        directory: TempDir,
        options: StartOptions,
        network: Option<Network>,
    ) -> Result<Cluster> {
        match options.start().await {
            Ok(cluster) => {
                self.clusters.borrow_mut().push((cluster.clone(), directory, network));
                Ok(cluster)
            }
            Err(_) if self.is_interrupted() => Err(Interrupted.into()),
            Err(error) => {
                let logs = directory.keep().join("logs");
                Err(error).context(format!("the cluster did not start; its logs are in {}", logs.display()))
            }
        }
    }
}

/// The absolute path of `--against`. A bare name would be looked up in `PATH`.
pub fn other_program(against: Option<&Path>) -> Result<Option<PathBuf>> {
    let Some(path) = against else { return Ok(None) };
    anyhow::ensure!(path.is_file(), "{} is not a program", path.display());
    Ok(Some(std::path::absolute(path)?))
}
