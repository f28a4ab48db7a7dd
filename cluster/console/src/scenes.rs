//! Records the cluster for the page of messages: as it is, or while the demo stages one event.

use std::time::{Duration, Instant};

use agora_admin::trace::{Diagram, Fault, Recording, Routine, Step, Trace, Tracer, What};
use agora_db_client::Options;
use agora_proto::database::status_reply::Group;
use agora_proto::trace::Class;
use agora_proto::trace::label::Missing;
use agora_runtime::{ClusterConfig, Role};
use agora_workload::shoppers::Shop;
use agora_workload::{Canary, Checkout, Repricer, connect, connect_with};
use anyhow::{Context, Result, bail};
use serde::Deserialize;
use tokio::time::sleep;

use crate::backend::{Launcher, Observer, Signal, Target};

/// Lets the followers finish earlier writes.
const SETTLE: Duration = Duration::from_millis(400);
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// A scene is drawn only if its recording shows what its title says. The bank declines some cards, and a turn or a
/// leader's time can run out before the fault is in place.
const ATTEMPTS: usize = 5;

const SPLIT_NOTES: [&str; 2] = [
    "Both sides still reach the customer database. The frontends’ session checks there are left out.",
    "A 504 says that the outcome is unknown: an attempt that the cut held back may commit after it, in a new entry.",
];

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scene {
    Purchase,
    Election,
    Epoch,
    Loss,
    Split,
}

/// A second of whatever the cluster does.
pub async fn live(config: &ClusterConfig) -> Result<Diagram> {
    let recording = record(config, &Tracer::ALL).await?;
    sleep(Duration::from_secs(1)).await;
    let mut trace = recording.finish().await;
    trace.hide_routine();
    Ok(trace.diagram(if trace.steps.is_empty() {
        "The cluster was idle"
    } else {
        "One second of the cluster"
    }))
}

/// With the heartbeats, since one may turn out to matter.
async fn record(config: &ClusterConfig, roles: &[Role]) -> Result<Recording> {
    Tracer::new(config, roles)?.record(Routine::Shown).await
}

/// A healthy cluster whose customers are paused.
pub struct Stage<'a> {
    pub config: &'a ClusterConfig,
    pub launcher: &'a dyn Launcher,
    pub observer: &'a dyn Observer,
    pub shop: &'a Shop,
}

/// A recording with its title, unless the attempt has missed.
type Played = Option<(Trace, String)>;

impl Stage<'_> {
    pub async fn play(&self, scene: Scene) -> Result<Diagram> {
        for _ in 0..ATTEMPTS {
            let played = match scene {
                Scene::Purchase => self.purchase().await,
                Scene::Election => self.failover(Role::Product, "A Raft election", "term").await,
                Scene::Epoch => self.failover(Role::Customer, "An epoch change", "epoch").await,
                Scene::Loss => self.lost_message().await,
                Scene::Split => self.split_brain().await,
            };
            if let Some((mut trace, title)) = played? {
                trace.hide_routine();
                return Ok(trace.diagram(&title));
            }
        }
        bail!("{ATTEMPTS} recordings in a row lack a step of the scene: try again")
    }

    async fn purchase(&self) -> Result<Played> {
        let buyer = Checkout::new(self.shop).await?;
        buyer.fill_cart().await?;
        sleep(SETTLE).await;
        let recording = record(self.config, &Tracer::ALL).await?;
        if !buyer.pay().await? {
            return Ok(None);
        }
        let mut trace = recording.finish().await;
        let took_us = trace.focus_on_call("POST /v1/purchases").filter(|_| trace.warnings.is_empty());
        let title =
            |took_us| format!("One purchase. The buyer waited {} ms, for the orange steps.", took_us / 1000);
        Ok(took_us.map(|took_us: i64| (trace, title(took_us))))
    }

    /// A client of one database that has connected, and has let it settle.
    async fn writer(&self, role: Role) -> Result<Canary> {
        let canary = match role {
            Role::Customer => Canary::Customer(connect(self.config)?),
            _ => Canary::Product(connect(self.config)?),
        };
        write(&canary).await?;
        sleep(SETTLE).await;
        Ok(canary)
    }

    /// The node that orders the next write, once there is one. The board may be a second old, so this asks a node.
    async fn orderer(&self, role: Role) -> Result<Target> {
        let (nodes, until) = (Target::all(self.config), Instant::now() + WRITE_TIMEOUT);
        for node in nodes.iter().filter(|it| it.role == role).cycle().take_while(|_| Instant::now() < until) {
            let status = self.observer.probe(node).await.ok().flatten().filter(|status| status.ready);
            let name = match status.and_then(|status| status.group) {
                Some(Group::Broadcast(group)) => group.next_owner,
                Some(Group::Raft(group)) => group.leader,
                None => String::new(),
            };
            match nodes.iter().find(|it| it.name == name) {
                Some(orderer) => return Ok(orderer.clone()),
                None => sleep(SETTLE / 4).await,
            }
        }
        bail!("an election is in progress: try again")
    }

    async fn failover(&self, role: Role, title: &str, era: &str) -> Result<Played> {
        let writer = self.writer(role).await?;
        let recording = record(self.config, &[role]).await?;
        let (victim, killed_us) = (self.orderer(role).await?.name, recording.now_us());
        self.launcher.signal(&victim, Signal::Kill).await?;
        // If the turn has just passed, the first write commits before the epoch changes.
        let written = write(&writer).await;
        sleep(SETTLE / 4).await;
        let written = written.and(write(&writer).await);
        sleep(SETTLE / 4).await;
        let mut trace = recording.finish().await;
        self.launcher.signal(&victim, Signal::Restart).await?;
        written?;
        // The tracer may notice the kill later than the peers do.
        trace.date_back_fault(&victim, killed_us);
        Ok(takeover(&trace, &victim).map(|(down_us, committed_us)| {
            trace.cut(down_us, committed_us);
            let took = (committed_us - down_us) / 1000;
            (trace, format!("{title}. From the kill of {victim} to the commit of the new {era}’s first entry: {took} ms."))
        }))
    }

    /// A node loses its `Request` to the owner of the next slot, and that then loses one copy of its `Sequence`.
    async fn lost_message(&self) -> Result<Played> {
        self.writer(Role::Customer).await?;
        let recording = record(self.config, &[Role::Customer]).await?;
        let owner = self.orderer(Role::Customer).await?.name;
        let nodes = &self.config.customer;
        let sender =
            nodes.iter().position(|node| node.name != owner).context("there is only one customer node")?;
        let writer = Canary::Customer(connect_with(
            self.config,
            Options { only_node: Some(sender), ..Options::default() },
        )?);
        self.launcher
            .impair(&|faults| faults.lose_once = [owner.clone(), nodes[sender].name.clone()].into())
            .await;
        let written = write(&writer).await;
        sleep(SETTLE).await;
        self.launcher.impair(&|faults| faults.lose_once.clear()).await;
        written?;
        let mut trace = recording.finish().await;
        Ok(recovery(&mut trace).map(|title| (trace, title)))
    }

    /// The frontend checks each session with the customer database, so both sides still reach that.
    async fn split_brain(&self) -> Result<Played> {
        let frontend = &self.config.seller.first().context("there is no seller frontend")?.name;
        let seller = Repricer::new(self.shop).await?;
        // That frontend thus knows the leader.
        seller.change_price(0).await?;
        sleep(SETTLE).await;
        let recording = record(self.config, &[Role::Seller, Role::Customer, Role::Product]).await?;
        let leader = self.orderer(Role::Product).await?;
        self.launcher
            .impair(&|faults| {
                faults.partition([leader.name.clone(), frontend.clone()].into());
                faults.bystanders = self.config.customer.iter().map(|node| node.name.clone()).collect();
            })
            .await;
        let has_split =
            matches!([seller.change_price(0).await, seller.change_price(1).await], [Ok(false), Ok(true)]);
        let log = self.observer.log(&leader, None, 8).await.unwrap_or_default();
        self.launcher
            .impair(&|faults| {
                faults.reconnect(frontend);
                faults.bystanders.clear();
            })
            .await;
        let stranded =
            log.iter().find(|it| !it.committed && it.commands.iter().any(|name| name == "ChangePrice"));
        let Some(stranded) = stranded.filter(|_| has_split) else { return Ok(None) };
        let until = Instant::now() + WRITE_TIMEOUT;
        let successor = loop {
            let entry = self.observer.log(&leader, Some(stranded.index), 1).await.unwrap_or_default().pop();
            match entry.filter(|entry| entry.committed) {
                Some(entry) => break entry,
                None if Instant::now() < until => sleep(SETTLE / 8).await,
                None => bail!("{} has not caught up: try again", leader.name),
            }
        };
        sleep(SETTLE / 4).await;
        let mut trace = recording.finish().await;
        trace.leave_out(Role::Customer);
        let (name, index) = (&leader.name, stranded.index);
        let span = replacement(&trace, name, index).filter(|_| successor.term > stranded.term);
        Ok(span.map(|(from_us, until_us)| {
            trace.cut(from_us, until_us);
            let (old, new) = (stranded.term, successor.term);
            trace.warnings.extend(SPLIT_NOTES.map(Into::into));
            (trace, format!("Split brain. {name} stored entry {index} in term {old}, but never committed it. Term {new} replaced it."))
        }))
    }
}

async fn write(canary: &Canary) -> Result<()> {
    canary.write(Instant::now() + WRITE_TIMEOUT).await.context("the database takes no write")
}

fn first(trace: &Trace, from_us: i64, is_wanted: impl Fn(&Step) -> bool) -> Option<&Step> {
    trace.steps.iter().find(|step| step.at_us >= from_us && is_wanted(step))
}

fn is_commit_of(step: &Step, position: u64) -> bool {
    step.label.kind == "Commit" && step.label.entries.is_some_and(|it| it.first == position)
}

/// From a node's death until the node that began the next term or epoch commits an entry of that. An older entry proves
/// nothing: Raft commits it only together with one of the new leader's own.
fn takeover(trace: &Trace, victim: &str) -> Option<(i64, i64)> {
    let down = first(trace, 0, |step| step.what == What::Fault(Fault::Down) && trace.name(step) == victim)?;
    let is_own = |commit: &Step| {
        let began = |step: &Step| {
            ["Vote", "StartEpoch"].contains(&&*step.label.kind) && step.label.era == commit.label.era
        };
        first(trace, down.at_us, |step| began(step) && trace.name(step) == trace.name(commit)).is_some()
    };
    let committed = first(trace, down.at_us, |step| step.label.kind == "Commit" && is_own(step))?;
    Some((down.at_us, committed.at_us))
}

/// Cuts the trace from the client's call to where the node that missed the `Sequence` commits that slot. Returns the title.
fn recovery(trace: &mut Trace) -> Option<String> {
    let lost = |kind| first(trace, 0, |step| step.is_lost() && step.label.kind == kind);
    let (request, sequence) = (lost("Request")?, lost("Sequence")?);
    let [owner, victim] = [trace.addressee(request)?, trace.addressee(sequence)?].map(str::to_owned);
    let slot = sequence.label.entries?.first;
    let nack = |name: &str, missing| {
        trace.steps.iter().position(|step| step.label.missing == Some(missing) && trace.name(step) == name)
    };
    let nacks =
        [nack(&owner, Missing::Request(request.label.requested))?, nack(&victim, Missing::Entry(slot))?];
    let from_us = first(trace, 0, |step| step.label.class() == Class::Call)?.at_us;
    let until_us = first(trace, 0, |step| is_commit_of(step, slot) && trace.name(step) == victim)?.at_us;
    trace.mark_revealer(nacks[0]).filter(|kind| kind == "Heartbeat")?;
    let second = trace.mark_revealer(nacks[1])?;
    let is_whole = trace.steps[nacks[0]].at_us < until_us;
    trace.cut(from_us, until_us);
    is_whole.then(|| {
        format!("A lost message, twice. The orange Heartbeat shows {owner} its gap, and the orange {second} shows {victim} its own.")
    })
}

/// From the cut until the old leader commits what has taken the place of its entry.
fn replacement(trace: &Trace, leader: &str, index: u64) -> Option<(i64, i64)> {
    let cut = first(trace, 0, |step| step.what == What::Fault(Fault::Impaired))?;
    // A trace counts Raft's entries as the WAL does.
    let replaced =
        first(trace, cut.at_us, |step| is_commit_of(step, index + 1) && trace.name(step) == leader)?;
    Some((cut.at_us, replaced.at_us))
}
