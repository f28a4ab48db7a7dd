//! The actions that a page can request.

use std::collections::BTreeSet;
use std::sync::Arc;

use agora_admin::trace::Diagram;
use agora_net::faults::{DELAY_MS_MAX, Faults, LinkFaults};
use agora_runtime::Role;
use agora_workload::shoppers::Shop;
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use tokio::sync::{Mutex, Semaphore};

use crate::backend::{Finding, Launcher, Observer, Signal};
use crate::board::Board;
use crate::events::Tone;
use crate::load::{CUSTOMERS_MAX, Load};
use crate::scenario;
use crate::scenes::{self, Scene, Stage};

const IN_FLIGHT_MAX: usize = 32;
/// With more, the group hardly commits.
const LOSS_PERCENT_MAX: u32 = 50;
const BUSY: &str = "a scenario, an audit or a recording is still running";

#[derive(Debug, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum Action {
    Kill { process: String },
    Freeze { process: String },
    Resume { process: String },
    Restart { process: String },
    Isolate { process: String },
    Reconnect { process: String },
    Partition { processes: BTreeSet<String> },
    Delay { processes: BTreeSet<String>, ms: u64 },
    Heal,
    Wipe { process: String },
    Corrupt { process: String },
    Load { customers: u16 },
    Loss { percent: u32 },
    Scenario { number: u8 },
    Audit,
}

/// A request for a picture. Without a scene, it shows whatever the cluster does.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Picture {
    scene: Option<Scene>,
}

pub struct Demo {
    pub load: Arc<Load>,
    pub shop: Shop,
}

pub struct Actions {
    observer: Arc<dyn Observer>,
    launcher: Arc<dyn Launcher>,
    demo: Option<Demo>,
    board: Arc<Board>,
    in_flight: Semaphore,
    /// Held during a scenario, an audit or a recording.
    measuring: Mutex<()>,
}

impl Actions {
    pub fn new(
        observer: Arc<dyn Observer>,
        launcher: Arc<dyn Launcher>,
        demo: Option<Demo>,
        board: Arc<Board>,
    ) -> Self {
        Actions {
            observer,
            launcher,
            demo,
            board,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            measuring: Mutex::default(),
        }
    }

    pub async fn run(&self, action: Action) -> Result<()> {
        let _permit = self.in_flight.try_acquire().ok().context("too many actions are in flight")?;
        match action {
            Action::Kill { process } => self.launcher.signal(&process, Signal::Kill).await,
            Action::Freeze { process } => self.launcher.signal(&process, Signal::Freeze).await,
            Action::Resume { process } => self.launcher.signal(&process, Signal::Resume).await,
            Action::Restart { process } => self.launcher.signal(&process, Signal::Restart).await,
            Action::Isolate { process } => self.partition([process].into()).await,
            Action::Reconnect { process } => {
                self.impair([&process], |faults| faults.reconnect(&process)).await
            }
            Action::Partition { processes } => self.partition(processes).await,
            Action::Delay { processes, ms } => self.delay(processes, ms).await,
            Action::Heal => self.impair([], |faults| *faults = Faults::default()).await,
            Action::Wipe { process } => self.wipe(&process).await,
            Action::Corrupt { process } => self.corrupt(&process).await,
            Action::Load { customers } => self.set_load(customers),
            Action::Loss { percent } => self.set_loss(percent).await,
            Action::Scenario { number } => self.scenario(number).await,
            Action::Audit => self.measure("Audit".into(), self.launcher.audit()).await,
        }
    }

    fn demo(&self) -> Result<&Demo> {
        self.demo.as_ref().context("only `agora demo --web` allows this")
    }

    /// Changes the network's faults, if these processes exist.
    async fn impair(
        &self,
        names: impl IntoIterator<Item = &String>,
        change: impl Fn(&mut Faults) + Sync,
    ) -> Result<()> {
        let config = self.observer.config();
        if let Some(unknown) = names.into_iter().find(|name| config.processes().all(|it| it.1 != *name)) {
            bail!("there is no process {unknown:?}");
        }
        self.launcher.impair(&change).await;
        Ok(())
    }

    async fn partition(&self, names: BTreeSet<String>) -> Result<()> {
        ensure!(!names.is_empty(), "choose a process first");
        self.impair(&names, |faults| faults.partition(names.clone())).await
    }

    async fn delay(&self, names: BTreeSet<String>, ms: u64) -> Result<()> {
        ensure!(!names.is_empty(), "choose a process first");
        ensure!(ms <= DELAY_MS_MAX, "the limit is {DELAY_MS_MAX} ms");
        self.impair(&names, |faults| names.iter().for_each(|name| faults.delay(name.clone(), ms))).await
    }

    async fn set_loss(&self, percent: u32) -> Result<()> {
        ensure!(percent <= LOSS_PERCENT_MAX, "the limit is {LOSS_PERCENT_MAX} %");
        let (config, lossy) =
            (self.observer.config(), LinkFaults { loss: f64::from(percent) / 100.0, ..Default::default() });
        let nodes = config.endpoints(Role::Customer).iter().filter(|_| percent > 0);
        self.impair([], |faults| faults.messages = nodes.clone().map(|it| (it.name.clone(), lossy)).collect())
            .await
    }

    fn check_disk_fault(&self, process: &str) -> Result<()> {
        self.demo()?;
        ensure!(self.launcher.life(process).is_some(), "there is no process {process:?}");
        // A node that was just cut off still claims to be ready, and would be counted for the majority.
        ensure!(self.launcher.faults().sides.is_empty(), "reconnect the isolated processes first");
        Ok(())
    }

    async fn corrupt(&self, process: &str) -> Result<()> {
        self.check_disk_fault(process)?;
        self.launcher.corrupt(process).await?;
        self.board
            .log(Tone::Fault, format!("{process} was killed, and restarts with a flipped bit on its disk."));
        self.launcher.signal(process, Signal::Restart).await
    }

    async fn wipe(&self, process: &str) -> Result<()> {
        self.check_disk_fault(process)?;
        self.launcher.wipe(process).await?;
        self.board.log(Tone::Good, format!("{process} lost its disk, and has rebuilt it from its peers."));
        Ok(())
    }

    fn set_load(&self, customers: u16) -> Result<()> {
        let load = &self.demo()?.load;
        ensure!(customers <= CUSTOMERS_MAX, "the limit is {CUSTOMERS_MAX} customers");
        self.board.update(|view| {
            load.customers.send_replace(customers);
            view.customers = Some(customers);
            view.log(Tone::Info, format!("The number of customers is now {customers}."));
        });
        Ok(())
    }

    pub async fn draw(&self, Picture { scene }: Picture) -> Result<Diagram> {
        let _guard = self.measuring.try_lock().ok().context(BUSY)?;
        let config = self.observer.config();
        let Some(scene) = scene else { return scenes::live(&config).await };
        let Demo { load, shop, .. } = self.demo()?;
        let topology = self.board.read(|view| view.topology.clone()).unwrap_or_default();
        if let Some(awaited) = scenario::awaited(&topology) {
            bail!("a scene needs every process: waiting for {awaited}");
        }
        ensure!(
            self.launcher.faults() == Faults::default(),
            "a scene needs a network without faults: heal it first"
        );
        let _paused = load.turn.write().await;
        Stage { config: &config, launcher: &*self.launcher, observer: &*self.observer, shop }
            .play(scene)
            .await
    }

    async fn scenario(&self, number: u8) -> Result<()> {
        let load = &self.demo()?.load;
        let topology = self.board.read(|view| view.topology.clone()).unwrap_or_default();
        let victims = scenario::victims(number, &topology)?;
        ensure!(*load.customers.borrow() > 0, "a scenario needs customers: raise the load first");
        self.measure(format!("Scenario {number}"), scenario::play(&victims, &*self.launcher, load)).await
    }

    async fn measure(&self, name: String, work: impl Future<Output = Result<Finding>>) -> Result<()> {
        let _guard = self.measuring.try_lock().ok().context(BUSY)?;
        self.board.update(|view| {
            view.findings.remove(&name);
            view.running = Some(name.clone());
        });
        let finding = work.await;
        self.board.update(|view| {
            view.running = None;
            if let Ok(finding) = &finding {
                let tone = if finding.passed { Tone::Good } else { Tone::Alarm };
                view.log(tone, format!("{name}: {}; {}.", finding.headline.to_lowercase(), finding.detail));
                view.findings.insert(name, finding.clone());
            }
        });
        finding.map(drop)
    }
}
