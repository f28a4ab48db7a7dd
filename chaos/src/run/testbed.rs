//! Sets up the cluster under test: starts a new one, or attaches to an existing one.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use agora_admin::{Endpoints, Ports};
use agora_launcher::{RunningCluster, StartOptions};
use agora_runtime::Shutdown;
use agora_workload::{Callers, Proxies};
use anyhow::Context;

use crate::arguments::RunArguments;
use crate::collect::{Balances, Collector};
use crate::faults::disks::Mounted;
use crate::faults::{Kind, Network, Plan, mishaps};
use crate::subject::Subject;

/// Time limit for an existing cluster to be ready before the run.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// A new cluster's data directory.
pub(super) enum Data {
    Given(PathBuf),
    Temporary(tempfile::TempDir),
}

impl Data {
    /// The directory must be empty, or an earlier run's data would be checked as this run's.
    pub fn new(given: Option<&Path>) -> anyhow::Result<Data> {
        let Some(path) = given else {
            let temporary = tempfile::Builder::new().prefix("agora-chaos-").tempdir();
            return Ok(Data::Temporary(temporary.context("can't create a directory")?));
        };
        std::fs::create_dir_all(path).with_context(|| format!("can't create {}", path.display()))?;
        let mut entries =
            std::fs::read_dir(path).with_context(|| format!("can't read {}", path.display()))?;
        anyhow::ensure!(
            entries.next().is_none(),
            "{} is not empty: name a new directory, or remove it",
            path.display()
        );
        Ok(Data::Given(path.to_owned()))
    }

    pub fn path(&self) -> PathBuf {
        match self {
            Data::Given(path) => path.clone(),
            Data::Temporary(directory) => directory.path().to_owned(),
        }
    }

    /// Keeps the directory for debugging.
    pub fn keep(self) -> PathBuf {
        match self {
            Data::Given(path) => path,
            Data::Temporary(directory) => directory.keep(),
        }
    }
}

/// A cluster that is ready for faults.
pub(super) struct Testbed {
    pub cluster: Subject,
    /// The proxies between its processes, if the plan needs them.
    pub network: Option<Network>,
    /// The workload's endpoints, which are proxies if the plan needs them.
    pub endpoints: Endpoints,
    pub mounted: Mounted,
    /// Makes this run's usernames unique.
    pub run: String,
    /// The totals before the run.
    pub before: Balances,
}

impl Testbed {
    /// Starts a cluster. The caller must stop it with [`Subject::leave`].
    pub async fn start(
        data: PathBuf,
        plan: &Plan,
        arguments: &RunArguments,
        shutdown: &Shutdown,
    ) -> anyhow::Result<Testbed> {
        let mut options = StartOptions::standard(&data, Ports::Free)?;
        options.replicate_ledger();
        options.ready_within = options.ready_within.max(arguments.ready_within());
        options.shutdown = shutdown.clone();
        options.config.links = plan.links;
        // No other plan corrupts data, so a repair would only hide the bug that did.
        options.config.repair.automatic = arguments.plan == Kind::Mishaps;
        if arguments.plan == Kind::Mishaps {
            mishaps::configure(&mut options.config);
        }
        if arguments.tls {
            options.enable_tls(&data.join("tls"))?;
        }
        let mounted = match arguments.plan {
            Kind::Power => {
                Mounted::create(&options.config).context("can't mount ext4 images on loop devices")?
            }
            _ => Mounted::default(),
        };
        let (mut network, mut endpoints) = (None, Endpoints::for_cluster(&options.config));
        if plan.cuts_links() {
            let callers = if arguments.plan == Kind::Gray { Callers::All } else { Callers::Processes };
            let proxies =
                Proxies::start(&options.config, callers).await.context("can't start the link proxies")?;
            endpoints = Endpoints::for_cluster(&proxies.outside);
            (network, options.views) = (Some(proxies.network), proxies.views);
        }
        let cluster = options.start().await.context("can't start the cluster")?;
        let (cluster, run) = (Subject::Own(cluster), plan.seed.to_string());
        Ok(Testbed { cluster, network, endpoints, mounted, run, before: Balances::default() })
    }

    /// Attaches to the cluster running on this data directory, which must be healthy.
    pub async fn attach(data: &Path) -> anyhow::Result<Testbed> {
        let cluster = Subject::Running(RunningCluster::find(data).await?);
        cluster.wait_ready(READY_WITHIN).await.context("the cluster is unhealthy")?;
        let collector = Collector::new(cluster.clone(), READY_WITHIN)?;
        collector.settle().await?;
        let before = collector.balances().await?;
        // An earlier run may have had the same seed, so usernames use the time.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (endpoints, mounted) = (cluster.endpoints(), Mounted::default());
        Ok(Testbed {
            cluster,
            network: None,
            endpoints,
            mounted,
            run: format!("{:x}", now.as_millis()),
            before,
        })
    }
}
