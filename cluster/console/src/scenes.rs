//! Records the cluster for the page of messages: as it is, or while the demo stages one event.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_admin::trace::{Diagram, Routine, Step, Trace, Tracer, What};
use agora_proto::database::status_reply::Group;
use agora_proto::trace::lose_request::What as Loss;
use agora_runtime::recorder::loss::LEASE;
use agora_runtime::{ClusterConfig, Role};
use agora_workload::shoppers::Shop;
use agora_workload::{Canary, Checkout, connect};
use anyhow::{Context, Result, bail};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::backend::{Launcher, Observer, Signal, Target};

/// Lets the followers finish earlier writes.
const SETTLE: Duration = Duration::from_millis(400);
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// The bank declines some cards, and a turn can pass before the loss is in place.
const ATTEMPTS: usize = 5;

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scene {
    Purchase,
    Election,
    Epoch,
    Loss,
}

/// A second of whatever the cluster does.
pub async fn live(config: &ClusterConfig) -> Result<Diagram> {
    let recording = Tracer::new(config, &Tracer::ALL)?.record(Routine::Hidden).await?;
    sleep(Duration::from_secs(1)).await;
    let trace = recording.finish().await;
    Ok(trace.diagram(if trace.steps.is_empty() {
        "The cluster was idle"
    } else {
        "One second of the cluster"
    }))
}

/// Keeps the customer nodes losing this share of their messages.
pub async fn keep_loss(observer: Arc<dyn Observer>, mut percent: watch::Receiver<u32>) {
    let mut last = 0;
    loop {
        let wanted = *percent.borrow_and_update();
        if std::mem::replace(&mut last, wanted) + wanted > 0
            && let Ok(tracer) = Tracer::new(&observer.config(), &[Role::Customer])
        {
            tracer.lose(None, Loss::Percent(wanted)).await;
        }
        if let Ok(Err(_)) = timeout(LEASE / 3, percent.changed()).await {
            return;
        }
    }
}

/// A healthy cluster whose customers are paused.
pub struct Stage<'a> {
    pub config: &'a ClusterConfig,
    pub launcher: &'a dyn Launcher,
    pub observer: &'a dyn Observer,
    pub shop: &'a Shop,
}

impl Stage<'_> {
    pub async fn play(&self, scene: Scene) -> Result<Diagram> {
        match scene {
            Scene::Purchase => self.purchase().await,
            Scene::Election => self.failover(Role::Product, "A Raft election").await,
            Scene::Epoch => self.failover(Role::Customer, "An epoch change").await,
            Scene::Loss => self.lost_message().await,
        }
    }

    async fn purchase(&self) -> Result<Diagram> {
        let (buyer, tracer) = (Checkout::new(self.shop).await?, Tracer::new(self.config, &Tracer::ALL)?);
        for _ in 0..ATTEMPTS {
            buyer.fill_cart().await?;
            sleep(SETTLE).await;
            let recording = tracer.record(Routine::Hidden).await?;
            if buyer.pay().await? {
                sleep(SETTLE / 4).await;
                let mut trace = recording.finish().await;
                let took = trace.focus_on_last_call().context("the frontend was not recorded")?;
                let title =
                    format!("One purchase. The buyer waited {} ms, for the orange steps.", took / 1000);
                return Ok(trace.diagram(&title));
            }
        }
        bail!("the bank has declined {ATTEMPTS} cards in a row")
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

    /// The node that orders the next write. The board may be a second old, so this asks a node.
    async fn orderer(&self, role: Role) -> Result<String> {
        let node =
            Target::all(self.config).into_iter().find(|it| it.role == role).context("there is no node")?;
        let name = match self.observer.probe(&node).await.ok().flatten().and_then(|status| status.group) {
            Some(Group::Broadcast(group)) => group.next_owner,
            Some(Group::Raft(group)) => group.leader,
            None => String::new(),
        };
        Some(name).filter(|name| !name.is_empty()).context("an election is in progress: try again")
    }

    async fn failover(&self, role: Role, title: &str) -> Result<Diagram> {
        let writer = self.writer(role).await?;
        let recording = Tracer::new(self.config, &[role])?.record(Routine::Hidden).await?;
        let (victim, killed_us) = (self.orderer(role).await?, recording.now_us());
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
        let down = first(&trace, 0, |step| matches!(step.what, What::Fault(_)))?.at_us;
        let began = first(&trace, down, |step| ["Vote", "StartEpoch"].contains(&&*step.label.kind))?.at_us;
        let committed = first(&trace, began, |step| step.label.kind == "Commit")?.at_us;
        trace.cut(down, committed);
        let took = (committed - down) / 1000;
        Ok(trace.diagram(&format!("{title}. From the kill of {victim} to the first commit: {took} ms.")))
    }

    async fn lost_message(&self) -> Result<Diagram> {
        let tracer = Tracer::new(self.config, &[Role::Customer])?;
        for _ in 0..ATTEMPTS {
            let writer = self.writer(Role::Customer).await?;
            let (recording, owner) =
                (tracer.record(Routine::Hidden).await?, self.orderer(Role::Customer).await?);
            tracer.lose(Some(&owner), Loss::NextSequence(true)).await;
            let written = write(&writer).await;
            sleep(SETTLE).await;
            tracer.lose(Some(&owner), Loss::NextSequence(false)).await;
            written?;
            let mut trace = recording.finish().await;
            if let Ok((from_us, until_us)) = recovery(&trace) {
                trace.cut(from_us, until_us);
                return Ok(trace.diagram("A lost message: the gap, the NACK and the retransmission."));
            }
        }
        bail!("no lost Sequence was recorded: try again")
    }
}

async fn write(canary: &Canary) -> Result<()> {
    canary.write(Instant::now() + WRITE_TIMEOUT).await.context("the database takes no write")
}

fn first(trace: &Trace, from_us: i64, is_wanted: impl Fn(&Step) -> bool) -> Result<&Step> {
    let found = trace.steps.iter().find(|step| step.at_us >= from_us && is_wanted(step));
    found.context("the recording lacks a step of the scene: try again")
}

/// From the first step until the node that missed a message has committed its slot.
fn recovery(trace: &Trace) -> Result<(i64, i64)> {
    let lost = first(trace, 0, Step::is_lost)?;
    let next = |from_us, kind: &str| {
        first(trace, from_us, |step| {
            step.label.kind == kind && Some(trace.name(step)) == trace.addressee(lost)
        })
    };
    let nack = next(lost.at_us, "AskEntries")?;
    Ok((first(trace, 0, |_| true)?.at_us, next(nack.at_us, "Commit")?.at_us))
}
