//! The actions that a page can request.

use std::sync::Arc;

use agora_admin::trace::Diagram;
use agora_runtime::recorder::loss::PERCENT_MAX;
use agora_workload::network::{Cut, Direction, Flow, Network};
use agora_workload::shoppers::Shop;
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use tokio::sync::{Mutex, Semaphore, watch};

use crate::backend::{Finding, Launcher, Observer, Signal};
use crate::board::Board;
use crate::events::Tone;
use crate::load::{CUSTOMERS_MAX, Load};
use crate::scenario;
use crate::scenes::{self, Scene, Stage};

const IN_FLIGHT_MAX: usize = 32;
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
    pub network: Network,
    pub load: Arc<Load>,
    pub shop: Shop,
    pub loss_percent: watch::Sender<u32>,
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
            Action::Isolate { process } => self.isolate(process),
            Action::Reconnect { process } => self.reconnect(&process),
            Action::Wipe { process } => self.wipe(&process).await,
            Action::Corrupt { process } => self.corrupt(&process).await,
            Action::Load { customers } => self.set_load(customers),
            Action::Loss { percent } => self.set_loss(percent),
            Action::Scenario { number } => self.scenario(number).await,
            Action::Audit => self.measure("Audit".into(), self.launcher.audit()).await,
        }
    }

    fn demo(&self) -> Result<&Demo> {
        self.demo.as_ref().context("only `agora demo --web` allows this")
    }

    fn demo_with(&self, process: &str) -> Result<&Demo> {
        ensure!(self.launcher.life(process).is_some(), "there is no process {process:?}");
        self.demo()
    }

    fn isolate(&self, process: String) -> Result<()> {
        let network = &self.demo_with(&process)?.network;
        self.board.update(|view| {
            if view.isolated.insert(process.clone()) {
                network.inflict(isolation(&process));
            }
        });
        Ok(())
    }

    fn reconnect(&self, process: &str) -> Result<()> {
        let network = &self.demo_with(process)?.network;
        self.board.update(|view| {
            view.isolated.remove(process);
            network.heal(&isolation(process));
        });
        Ok(())
    }

    fn check_disk_fault(&self, process: &str) -> Result<()> {
        self.demo_with(process)?;
        // A node that was just cut off still claims to be ready, and would be counted for the majority.
        ensure!(self.board.read(|view| view.isolated.is_empty()), "reconnect the isolated processes first");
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

    fn set_loss(&self, percent: u32) -> Result<()> {
        let demo = self.demo()?;
        ensure!(percent <= PERCENT_MAX, "the limit is {PERCENT_MAX} %");
        self.board.update(|view| {
            demo.loss_percent.send_replace(percent);
            view.loss_percent = percent;
            let tone = if percent > 0 { Tone::Fault } else { Tone::Info };
            view.log(tone, format!("The customer nodes now lose {percent} % of their messages."));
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

fn isolation(process: &str) -> Cut {
    Cut::of(process, Direction::Both, Flow::Stalled)
}
