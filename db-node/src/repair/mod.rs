//! A damaged node replaces its own data. `docs/disks.md` says why that never makes things worse.
//!
//! 1. `ask`: it asks its peers for the group's grant, and those that are sound back it in the log (`backer`).
//! 2. `supervisor`: it ends its run, sets its data aside, and starts again empty.
//! 3. `finish`: it catches up like any node with a new disk, and deletes the old data once the new is known to contain it.

mod alarms;
mod ask;
mod backer;
mod finish;
mod peers;
mod supervisor;

use std::sync::Arc;
use std::time::Duration;

use agora_group::{GroupHandle, spawn, wall_clock_ms};
use agora_net::Dialer;
use agora_proto::alarm::Kind as AlarmKind;
use agora_proto::repair::Position;
use agora_storage::{Repair, position_of};
use futures::FutureExt;
use futures::future::{join, pending};
use parking_lot::Mutex;
use tokio::time::sleep;

pub use self::supervisor::{Run, supervise};
use crate::args::Kind;
use crate::member;
use crate::service::Service;
use crate::shop::Guard;

/// After this many repairs in a [`DAY`], the disk is taken to be failing.
const REPAIRS_MAX: usize = 3;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// It depends on what the other members hold, which only an operator's command sees.
const ASK_HEALTH: &str = "`agora health` gives the next step";
const EXPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A node's part in its own repair, during one run.
pub(crate) struct Repairer {
    kind: Kind,
    name: String,
    /// The node's member id.
    me: usize,
    /// The repairs that its directory has a record of.
    repairs: Vec<Repair>,
    /// Of its directory when the run began.
    stored: Option<Position>,
    guard: Guard,
    group: GroupHandle,
    service: Service,
    dialer: Dialer,
    run: Run,
    /// Why the old data is not deleted yet, although the node votes again.
    delay: Mutex<Option<String>>,
}

impl Repairer {
    /// Works in the background until the run ends.
    pub(crate) async fn start(
        kind: Kind,
        name: &str,
        run: Run,
        dialer: Dialer,
        guard: Guard,
        group: GroupHandle,
        service: Service,
    ) -> anyhow::Result<Arc<Repairer>> {
        let (me, directory) = (member::id_of(kind, &run.config, name)?, run.config.data_of(name));
        let read = move || Repair::all(&directory).map(|repairs| (repairs, position_of(&directory)));
        let (repairs, stored) = tokio::task::spawn_blocking(read).await??;
        let (name, stop, delay) = (name.to_owned(), run.stop.clone(), Mutex::default());
        let repairer =
            Arc::new(Repairer { kind, name, me, repairs, stored, guard, group, service, dialer, run, delay });
        repairer.group.alarms().set_remedy(repairer.first_remedy());
        let own = Arc::clone(&repairer);
        spawn(
            stop.run_until_cancelled_owned(async move { join(own.repair(), own.export()).await }).map(drop),
        );
        Ok(repairer)
    }

    /// Of the data that it runs on, with up to this many branches, or of the data that it has failed to load.
    fn position(&self, branches: usize) -> Option<Position> {
        match self.group.protocol_status().protocol {
            Some(_) => Some(self.group.trail().report(branches)),
            None => self.stored.clone(),
        }
    }

    async fn repair(&self) {
        tokio::select! {
            // Damage comes first, since the old data must then stay.
            biased;
            () = self.group.alarms().until_raised(AlarmKind::Damaged) => {}
            () = self.finish().then(|()| pending()) => {}
        }
        self.group.alarms().set(AlarmKind::Repairing, None);
        self.ask_until_granted().await;
    }

    async fn export(&self) {
        loop {
            metrics::gauge!("agora_recent_repairs").set(self.recent_repairs() as f64);
            sleep(EXPORT_INTERVAL).await;
        }
    }

    pub(crate) fn recent_repairs(&self) -> usize {
        self.repairs.iter().filter(|repair| is_recent(repair)).count()
    }

    /// What to tell an operator about the last day's repairs.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let times = match self.recent_repairs() {
            0 => None,
            _ if self.group.alarms().is_raised(AlarmKind::Repairing) => None,
            1 => Some("once".to_owned()),
            count => Some(format!("{count} times")),
        };
        let repaired = times.map(|times| {
            format!("it has repaired itself {times} in the last day: see its log for the cause, and check its disk")
        });
        repaired.into_iter().chain(self.delay.lock().clone())
    }

    /// Whether its group has no other member. The cluster file decides until the node has loaded a member list.
    fn is_alone(&self) -> bool {
        match self.group.members().members.len() {
            0 => self.run.config.members(self.kind.role()).len() == 1,
            members => members == 1,
        }
    }
}

/// A repair that seems to lie ahead counts too, since the clock may have been set back.
fn is_recent(repair: &Repair) -> bool {
    Duration::from_millis(wall_clock_ms().abs_diff(repair.began_ms)) < DAY
}
