//! Starts, stops and bootstraps the members of a group, so that the caller names its protocol only once.

use agora_group_raft as raft;
use agora_group_replica::handle::GroupHandle;
use agora_group_replica::machine::MachineKind;
use agora_group_replica::membership::{MemberOptions, Peers};
use agora_group_replica::peer::PeerService;
use agora_group_replica::recovery::{RecoveryError, Seed};
use agora_group_sequencer::{self as sequencer, BroadcastSettings};
use agora_storage::Directory;
use futures::future::BoxFuture;

/// The protocol that replicates a group. Its futures are boxed, or each crate that awaits one would compile it again.
#[derive(Clone, Debug)]
pub enum Replication {
    /// Rotating-sequencer atomic broadcast.
    Broadcast(BroadcastSettings),
    /// Raft.
    Raft,
}

/// Why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Broadcast(#[from] sequencer::StartError),
    #[error(transparent)]
    Raft(#[from] raft::StartError),
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
}

impl Replication {
    /// Loads a member's data and joins its group. The caller must serve the returned service at the member's address.
    #[inline(never)]
    pub fn start(
        self,
        kind: MachineKind,
        options: MemberOptions,
    ) -> BoxFuture<'static, Result<(GroupHandle, PeerService, Running), StartError>> {
        Box::pin(async move {
            Ok(match self {
                Replication::Broadcast(settings) => {
                    let start = move || sequencer::start(kind, options, settings);
                    let (group, service, running) = tokio::task::spawn_blocking(start).await??;
                    (group, service, Running::Broadcast(running))
                }
                Replication::Raft => {
                    let (group, service, running) = raft::start(kind, options).await?;
                    (group, service, Running::Raft(Box::new(running)))
                }
            })
        })
    }

    /// Bootstraps a group from `seed`. `directories` are empty, and in member id order. Blocks.
    #[inline(never)]
    pub fn bootstrap<'a>(
        self,
        seed: &'a Seed,
        members: &'a Peers,
        directories: &'a [Directory],
    ) -> BoxFuture<'a, Result<(), RecoveryError>> {
        match self {
            Replication::Broadcast(_) => {
                Box::pin(async move { sequencer::bootstrap(seed, &ids(members), directories) })
            }
            Replication::Raft => Box::pin(raft::bootstrap(seed, members, directories)),
        }
    }

    /// The same from a survivor's data. Returns the position of that data.
    #[inline(never)]
    pub fn recover<'a>(
        self,
        kind: MachineKind,
        survivor: &'a Directory,
        members: &'a Peers,
        directories: &'a [Directory],
    ) -> BoxFuture<'a, Result<agora_proto::repair::Position, RecoveryError>> {
        match self {
            Replication::Broadcast(_) => {
                Box::pin(async move { sequencer::recover(kind, survivor, &ids(members), directories) })
            }
            Replication::Raft => Box::pin(raft::recover(kind, survivor, members, directories)),
        }
    }
}

fn ids(members: &Peers) -> Vec<usize> {
    members.keys().copied().collect()
}

/// A running member of any group.
pub enum Running {
    /// Under atomic broadcast.
    Broadcast(sequencer::Running),
    /// Under Raft.
    Raft(Box<raft::Running>),
}

impl Running {
    /// Resolves with the reason when the member fails fatally.
    pub async fn failed(&self) -> String {
        match self {
            Running::Broadcast(running) => running.failed().await,
            Running::Raft(running) => running.failed().await,
        }
    }

    /// Takes the membership changes of a Raft group. It keeps the WAL open, so it is no part of the [`GroupHandle`],
    /// which background tasks still hold after a stop.
    pub fn roster(&self) -> Option<raft::Roster> {
        match self {
            Running::Broadcast(_) => None,
            Running::Raft(running) => Some(running.roster()),
        }
    }

    /// Does nothing unless this member is a Raft leader.
    pub async fn transfer_leadership(&self) {
        if let Running::Raft(running) = self {
            running.transfer_leadership().await;
        }
    }

    /// Shuts down gracefully, syncing the state.
    pub async fn stop(self) {
        match self {
            Running::Broadcast(running) => running.stop().await,
            Running::Raft(running) => {
                if let Err(error) = running.stop().await {
                    tracing::error!(%error, "the state was not synced; the next start replays the log");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use agora_product::ProductDb;
    use agora_storage::Identity;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn a_stop_closes_the_wal_although_a_handle_remains() {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let directory = Directory::open(root.path(), &identity).unwrap();
        let (log, members) = (directory.log(), [(0, ("n".into(), ([127, 0, 0, 1], 0).into()))].into());
        let options = MemberOptions {
            cluster: "c".into(),
            me: 0,
            members,
            directory,
            calls_max: 8,
            peers: Default::default(),
        };
        let (group, service, running) =
            Replication::Raft.start(MachineKind::of::<ProductDb>(), options).await.unwrap();
        let closed = async {
            while group.execute_no_op().await.is_err() {
                sleep(Duration::from_millis(10)).await;
            }
            // The last commit index has no later write to travel with, so only closing the WAL saves it.
            let before = log.meta("committed");
            running.stop().await;
            drop(service);
            while log.meta("committed") == before {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), closed).await.unwrap();
        drop(group);
    }
}
