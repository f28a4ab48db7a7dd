//! Background care of a node's directory: the alarms about it, and the daily scrub.

mod schedule;
mod scrub;

use std::time::Duration;

use agora_group::{GroupHandle, spawn};
use agora_proto::alarm::Kind as AlarmKind;
use agora_runtime::ClusterConfig;
use agora_storage::Directory;
use futures::FutureExt;
use futures::future::join;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::schedule::Schedule;
use crate::args::Kind;
use crate::disk_space;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct Upkeep {
    kind: Kind,
    name: String,
    group: GroupHandle,
    directory: Directory,
    /// Set from a failure of a scrub until one is complete.
    scrub_warning: watch::Sender<Option<String>>,
    stop: CancellationToken,
}

impl Upkeep {
    /// A marked directory has its alarm when this returns, so the node never passes for healthy.
    pub(crate) fn start(
        kind: Kind,
        name: &str,
        config: &ClusterConfig,
        group: GroupHandle,
        directory: Directory,
        stop: CancellationToken,
    ) -> Upkeep {
        let scrub_warning = watch::Sender::default();
        let upkeep = Upkeep { kind, name: name.into(), group, directory, scrub_warning, stop: stop.clone() };
        upkeep.directory.damage().inspect(|cause| report_damage(&upkeep.group, cause));
        let tasks = join(upkeep.clone().watch(), scrub::run(upkeep.clone(), Schedule::of(config, name)));
        spawn(stop.run_until_cancelled_owned(tasks).map(drop));
        upkeep
    }

    /// Follows the end of the member. If that failed with a corrupt or deleted directory, it waits for the end of the run:
    /// a restart would only fail again or start empty, while a running process can tell what is wrong and ask for a repair.
    pub(crate) async fn finish(self, outcome: &anyhow::Result<()>) {
        if self.check().await
            && let Err(error) = outcome
        {
            tracing::error!(%error, "this node has stopped replicating, and stays up because of its alarm");
            self.stop.cancelled().await;
        }
    }

    /// What to tell an operator about the disk, short of an alarm. Blocks.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> + use<> {
        let warnings = [disk_space::warning(self.directory.path()), self.scrub_warning.borrow().clone()];
        warnings.into_iter().flatten()
    }

    async fn watch(self) {
        loop {
            self.check().await;
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    /// Raises the alarms that the directory calls for, and returns whether there are any.
    async fn check(&self) -> bool {
        let (directory, damage) = (self.directory.clone(), self.directory.damage());
        let look = move || {
            if let Err(error) = directory.save_mark() {
                tracing::debug!(%error, "the mark is not durable yet");
            }
            directory.is_deleted()
        };
        let is_deleted = tokio::task::spawn_blocking(look).await.unwrap_or(false);
        if is_deleted {
            let detail = format!(
                "its directory {} was deleted or replaced, in whole or in part, and its data ends with the process: \
                 back up now with `agora backup`, and stop no node before that. Then run `agora replace-node {}` if a \
                 majority of its group still has its directories, or else restore that backup. If the directory was \
                 only moved and is back, or lacks only the file `lock`, a restart after the backup is enough",
                self.directory.path().display(),
                self.name
            );
            self.group.alarms().set(AlarmKind::Deleted, Some(detail));
        }
        damage.inspect(|cause| report_damage(&self.group, cause)).is_some() || is_deleted
    }
}

pub(crate) fn report_damage(group: &GroupHandle, cause: &str) {
    group.alarms().set(AlarmKind::Damaged, Some(format!("its data is corrupt: {cause}")));
}
