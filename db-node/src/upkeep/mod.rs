//! Background care of a node's directory: the alarms about it, and the daily scrub.

mod schedule;
mod scrub;

use std::time::Duration;

use agora_group::GroupHandle;
use agora_group::internal::spawn;
use agora_process::internal::ClusterConfig;
use agora_proto::alarm::Kind as AlarmKind;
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
        upkeep.report_damage(upkeep.directory.damage());
        let tasks = join(upkeep.clone().watch(), scrub::run(upkeep.clone(), Schedule::of(config, name)));
        spawn(stop.run_until_cancelled_owned(tasks).map(drop));
        upkeep
    }

    /// Follows the end of the member. If that failed with a corrupt or deleted directory, it waits for the shutdown: a
    /// restart would only fail again or start empty, while a running process can tell what is wrong.
    pub(crate) async fn finish(self, outcome: &anyhow::Result<()>) {
        if self.check().await
            && let Err(error) = outcome
        {
            tracing::error!(%error, "this node has stopped replicating, and stays up only to report its alarm");
            self.stop.cancelled().await;
        }
    }

    /// What to tell an operator about the disk, short of an alarm. Blocks.
    pub(crate) fn warnings(&self) -> String {
        let warnings = [disk_space::warning(self.directory.path()), self.scrub_warning.borrow().clone()];
        Vec::from_iter(warnings.into_iter().flatten()).join("; ")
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
        self.report_damage(damage.clone());
        is_deleted || damage.is_some()
    }

    fn report_damage(&self, cause: Option<String>) {
        let Some(cause) = cause else { return };
        let remedy = remedy(self.kind, &self.name, self.group.members().members.len());
        self.group.alarms().set(AlarmKind::Damaged, Some(format!("its data is corrupt: {cause}. {remedy}")));
    }
}

/// The ways out of corruption, starting with the one that loses least.
fn remedy(kind: Kind, name: &str, members: usize) -> String {
    let last_resort = match kind {
        Kind::Financial => "start the ledger with no data, and run `agora recover financial`",
        Kind::Customer | Kind::Product => "restore a backup",
    };
    let first = match members {
        1 => format!(
            "It has no replica: check the disk, stop the node and run `agora recover {name} --into DIR`"
        ),
        _ => format!(
            "Check the disk, and run `agora replace-node {name}`. If the group has no majority or no sound \
             member left, stop it and run `agora recover NODE --into DIR` with its best member"
        ),
    };
    format!("{first}. If that can't read the data, {last_resort}")
}
