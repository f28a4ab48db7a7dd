//! A damaged node replaces its own data. `docs/disks.md` says why that never makes things worse.
//!
//! 1. `ask`: it asks its peers for the group's grant, and those that are sound back it in the log (`backer`).
//! 2. `supervisor`: it ends its run, sets its data aside, and starts again empty.
//! 3. `finish`: it catches up like any node with a new disk, and deletes the old data once its checksum is right.

mod ask;
mod backer;
mod finish;
mod group_id;
mod peers;
mod supervisor;

use std::sync::Arc;
use std::time::Duration;

use agora_group::{GroupHandle, spawn, wall_clock_ms};
use agora_net::Dialer;
use agora_proto::alarm::Kind as AlarmKind;
use agora_proto::repair::repairs_server::RepairsServer;
use agora_storage::Repair;
use futures::FutureExt;
use futures::future::{join3, pending};
use parking_lot::Mutex;
use tokio::time::sleep;

use self::backer::Backer;
pub use self::supervisor::{Run, supervise};
use crate::args::Kind;
use crate::member;
use crate::service::Service;
use crate::shop::Guard;

/// After this many repairs in a [`DAY`], the disk is taken to be failing.
const REPAIRS_MAX: usize = 3;
const DAY: Duration = Duration::from_secs(24 * 3600);
const EXPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A node's part in its own repair, during one run.
pub(crate) struct Repairer {
    kind: Kind,
    name: String,
    /// The node's member id.
    me: usize,
    /// The repairs that its directory has a record of.
    repairs: Vec<Repair>,
    /// The id in its directory when the run began, or 0.
    stored_group_id: u64,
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
        group: GroupHandle,
        service: Service,
    ) -> anyhow::Result<Arc<Repairer>> {
        let (me, directory) = (member::id_of(kind, &run.config, name)?, run.config.data_of(name));
        let read = move || Repair::all(&directory).map(|repairs| (repairs, group_id::read(&directory)));
        let (repairs, stored_group_id) = tokio::task::spawn_blocking(read).await??;
        let (name, stop, delay) = (name.to_owned(), run.stop.clone(), Mutex::default());
        let repairer = Arc::new(Repairer {
            kind,
            name,
            me,
            repairs,
            stored_group_id,
            group,
            service,
            dialer,
            run,
            delay,
        });
        repairer.group.alarms().set_remedy(repairer.first_remedy());
        let own = Arc::clone(&repairer);
        spawn(
            stop.run_until_cancelled_owned(async move {
                join3(own.repair(), own.export(), own.store_group_id()).await
            })
            .map(drop),
        );
        Ok(repairer)
    }

    /// The service by which this node backs the repairs of others.
    pub(crate) fn backer(&self, guard: Guard) -> RepairsServer<Backer> {
        let (cluster, group, service) =
            (self.run.config.cluster.clone(), self.group.clone(), self.service.clone());
        Backer { kind: self.kind, cluster, me: self.me, group, guard, service }.server()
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

    /// The ways out that need a person, starting with the one that loses least.
    fn manual_remedy(&self) -> String {
        let name = &self.name;
        let last_resort = match self.kind {
            Kind::Financial => "start the ledger with no data, and run `agora recover financial`",
            Kind::Customer | Kind::Product => "restore a backup",
        };
        let first = match self.is_alone() {
            true => format!(
                "It has no replica: check the disk, stop the node and run `agora recover {name} --into DIR`"
            ),
            false => format!(
                "Check the disk, and run `agora replace-node {name}`. If the group has no majority or no sound \
                 member left, stop it and run `agora recover NODE --into DIR` with a sound member, or else with each in turn"
            ),
        };
        format!("{first}. If that can't read the data, {last_resort}")
    }
}

/// A repair that seems to lie ahead counts too, since the clock may have been set back.
fn is_recent(repair: &Repair) -> bool {
    Duration::from_millis(wall_clock_ms().abs_diff(repair.began_ms)) < DAY
}
