//! Failover time: from killing or freezing the sequencer or the leader to the next successful write.
//!
//! Writers pause while the victim is chosen, so that it still has its role when the signal arrives. Only calls
//! that begin after the signal count. The victim rejoins before the next fault.

mod fault;
mod gate;
mod report;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_process::{Role, Shutdown};
use anyhow::{Context, bail};
use clap::ValueEnum;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::load::{self, Client, Next, Op, Wares, Ways};
use super::rtt::Rtt;
use super::site::Site;
use crate::cluster::Cluster;
use crate::names::Alias;
use crate::prober::Checksums;

pub(crate) use fault::Fault;
use gate::Gate;
pub(crate) use report::{Kill, Report};

/// Within this time writes succeed again, and a node is taken in again, or the measurement fails.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks at the cluster.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(20);
/// For so long all is well before the next one dies.
pub(super) const CALM: Duration = Duration::from_millis(300);

/// The group whose nodes are killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Group {
    /// The customer sequencer (the owner of the next slot).
    Customer,
    /// The leader of the product group.
    Product,
}

impl Group {
    pub fn as_str(self) -> &'static str {
        self.target().as_str()
    }

    pub(super) fn target(self) -> load::Target {
        match self {
            Group::Customer => load::Target::Customer,
            Group::Product => load::Target::Product,
        }
    }

    pub(super) fn who_matters(self) -> Alias {
        match self {
            Group::Customer => Alias::CustomerSequencer,
            Group::Product => Alias::ProductLeader,
        }
    }

    pub(super) fn role(self) -> Role {
        match self {
            Group::Customer => Role::Customer,
            Group::Product => Role::Product,
        }
    }
}

/// What a client's success was: when the call began and when it was answered.
type Success = (Instant, Instant);

/// What is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub group: Group,
    pub fault: Fault,
    pub rtt: Rtt,
    pub clients: usize,
}

/// Injects so many faults, alternating with a cluster of the program `against` if there is one.
pub(crate) async fn run(
    setting: Setting,
    faults: usize,
    against: Option<PathBuf>,
    shutdown: &Shutdown,
    progress: impl Fn(&str),
) -> anyhow::Result<Report> {
    let mut sites = Vec::new();
    let measured = async {
        for program in std::iter::once(None).chain(against.map(Some)) {
            let site = Site::start_with_rtt(shutdown, setting.rtt, |options| {
                options.program = program;
                options.file.keep_only(setting.group.role());
            });
            sites.push(site.await?);
        }
        let measured = measure(&sites, setting, faults, progress);
        shutdown.stop.run_until_cancelled(measured).await.context("interrupted")?
    };
    let measured = measured.await;
    join_all(sites.into_iter().map(Site::stop)).await;
    measured
}

async fn measure(
    sites: &[Site],
    setting: Setting,
    faults: usize,
    progress: impl Fn(&str),
) -> anyhow::Result<Report> {
    let Setting { group, clients, .. } = setting;
    let ways = Ways { connections: clients, only_node: None };
    let mut builds = Vec::new();
    for site in sites {
        let cluster = site.cluster().context("this benchmark must start its own cluster")?;
        let clients =
            load::prepare(site, (group.target(), Op::Write), clients, Wares::default(), &ways).await?;
        builds.push((cluster, Writers::start(clients), Report::new(setting)));
    }
    for _ in 0..faults {
        for ((cluster, writers, report), label) in builds.iter_mut().zip(["", "   (the other build)"]) {
            let kill = fail_over(cluster, setting, writers).await?;
            progress(&format!("{kill}{label}"));
            report.kills.push(kill);
        }
    }
    let mut reports = builds.into_iter().map(|(.., report)| report);
    let mut own = reports.next().context("there is no cluster")?;
    own.against = reports.next().map(Box::new);
    Ok(own)
}

/// One fault. The writers are paused before and after it.
async fn fail_over(cluster: &Cluster, setting: Setting, writers: &mut Writers) -> anyhow::Result<Kill> {
    let Setting { group, fault, .. } = setting;
    let victim = cluster.resolve(group.who_matters().as_str()).await?;
    let struck = fault.inject(cluster, &victim).await?;
    writers.go_on();
    let successes = tokio::time::timeout(PATIENCE, writers.successes_since(struck)).await;
    let successes = successes.with_context(|| format!("no write succeeded after {victim} failed"))?;
    let after = |index: usize| successes.get(index).map_or(PATIENCE, |(_, answered)| *answered - struck);
    let (next, all) = (after(0), after(successes.len().saturating_sub(1)));
    fault.heal(cluster, &victim).await?;
    let back = tokio::time::timeout(PATIENCE, until_in(cluster, group, &victim)).await;
    back.with_context(|| format!("{victim} did not rejoin"))??;
    let taken_in = struck.elapsed();
    tokio::time::sleep(CALM).await;
    writers.hold_still().await;
    // Until the last commit has reached every node, some name the previous sequencer.
    tokio::time::sleep(2 * setting.rtt.duration()).await;
    Ok(Kill { victim, next, all, taken_in })
}

/// Waits until the whole group is in step, with this node.
pub(super) async fn until_in(cluster: &Cluster, group: Group, name: &str) -> anyhow::Result<()> {
    loop {
        let status = cluster.status(Checksums::Skip).await;
        let nodes: Vec<_> = status.processes.iter().filter(|node| node.role == group.role()).collect();
        if nodes.is_empty() {
            bail!("the group has no nodes");
        }
        let is_in = nodes.iter().all(|node| {
            let sees_it = match group {
                Group::Customer => {
                    node.roster.as_ref().is_some_and(|roster| roster.iter().any(|other| other == name))
                }
                // A resumed leader names itself until it hears of its successor.
                Group::Product => node.leader.is_some() && node.leader.as_deref() == status.product_leader(),
            };
            node.ready && sees_it
        });
        if is_in {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Clients that write without a pause while the gate is open.
struct Writers {
    gate: Gate,
    successes: Arc<Mutex<Vec<Vec<Success>>>>,
    _tasks: JoinSet<()>,
}

impl Writers {
    fn start(clients: Vec<Client>) -> Self {
        let gate = Gate::closed();
        let successes = Arc::new(Mutex::new(vec![Vec::new(); clients.len()]));
        let mut tasks = JoinSet::new();
        for (index, mut client) in clients.into_iter().enumerate() {
            let (gate, successes) = (gate.clone(), Arc::clone(&successes));
            tasks.spawn(async move {
                loop {
                    let _inside = gate.pass().await;
                    let called = Instant::now();
                    match client.call(Next::Write).await {
                        Ok(()) => {
                            if let Some(own) = successes.lock().get_mut(index) {
                                own.push((called, Instant::now()));
                            }
                        }
                        Err(miss) => tokio::time::sleep(miss.pause).await,
                    }
                }
            });
        }
        Writers { gate, successes, _tasks: tasks }
    }

    /// Waits until no call is under way.
    async fn hold_still(&mut self) {
        self.gate.close().await;
        self.successes.lock().iter_mut().for_each(Vec::clear);
    }

    fn go_on(&mut self) {
        self.gate.open();
    }

    /// The first success of each client in a call that began after this moment, in the order in which they came.
    async fn successes_since(&self, moment: Instant) -> Vec<Success> {
        loop {
            let first = |own: &Vec<Success>| own.iter().find(|(called, _)| *called >= moment).copied();
            let firsts: Option<Vec<Success>> = self.successes.lock().iter().map(first).collect();
            if let Some(mut firsts) = firsts {
                firsts.sort_unstable_by_key(|(_, answered)| *answered);
                return firsts;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
