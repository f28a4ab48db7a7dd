//! Moves a database node to another address, on this machine or another.
//!
//! A customer node keeps its name and member id. It starts at the new address with an empty directory and a
//! higher move count, and announces itself to its peers, which treat it as a new disk. Frontends and
//! launchers learn the address from the peers' statuses. On another machine, that machine's launcher starts
//! it: by the same command, or by `up` with the file written here.
//!
//! A member of a Raft group is replaced by a new member, which joins before the old one is removed.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::membership::VOTERS_MIN;
use agora_admin::{ClusterError, addresses};
use agora_net::HostPort;
use agora_proto::database::MovedMember;
use agora_runtime::Role;

use crate::cluster::Cluster;
use crate::process::{Place, Process, Spec};

/// Consecutive failed probes after which a node counts as down. A single one may be a stall.
const PROBES_UNTIL_DOWN: usize = 3;

/// The outcome of [`Cluster::relocate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moved {
    /// The node runs on this machine and has rejoined its group.
    Here {
        /// Its name.
        name: String,
        /// Its new address.
        address: HostPort,
    },
    /// The node must be started on another machine.
    ToBeStarted {
        /// Its name.
        name: String,
        /// Its new address.
        address: HostPort,
        /// The cluster file to start it with.
        file: PathBuf,
    },
    /// A new member has replaced the node.
    Anew {
        /// The removed node.
        old: String,
        /// The added node.
        new: String,
        /// The address of the added node.
        address: HostPort,
        /// The remaining manual step for the removed node, if any.
        left_to_do: Option<String>,
    },
}

impl fmt::Display for Moved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moved::Here { name, address } => write!(f, "{name}: moved to {address} and rejoined"),
            Moved::ToBeStarted { name, address, file } => {
                let file = file.display();
                write!(
                    f,
                    "{name}: stopped here and assigned to {address} in {file}. Copy this file to that \
                     machine and run `agora up --config cluster.toml --data DIRECTORY` there. Nothing \
                     else needs a restart; `agora status` shows when the node has rejoined"
                )
            }
            Moved::Anew { old, new, address, left_to_do } => {
                write!(f, "{new}: added as a voter at {address}, replacing {old}, which was removed")?;
                left_to_do.iter().try_for_each(|left| write!(f, "; {left}"))
            }
        }
    }
}

impl Cluster {
    /// Moves a database node to another address.
    ///
    /// A customer node keeps its name, and is stopped if it runs here. If `to` is local, it starts there
    /// with an empty directory, and the call waits until it has rejoined. A member of a Raft group is replaced by a new
    /// one.
    ///
    /// # Errors
    /// - It is not a database node, the address is taken, it still runs elsewhere, or its group has no quorum
    ///   without it; it then keeps its data.
    /// - It can't be started, or does not rejoin in time.
    pub async fn relocate(&self, name: &str, to: &HostPort, within: Duration) -> Result<Moved, ClusterError> {
        let name = self.known_name(name).await?;
        let config = self.config();
        let role = config.processes().find(|(_, other, _)| *other == name).map(|(role, ..)| role);
        let Some(role) = role.filter(|role| role.is_group()) else {
            return Err(ClusterError::NotADatabase { name });
        };
        self.group(role).check_destination(&name, to)?;
        match role {
            Role::Customer => self.move_customer_node(name, to, within).await,
            _ => self.move_raft_node(role, name, to, within).await,
        }
    }

    async fn move_customer_node(
        &self,
        name: String,
        to: &HostPort,
        within: Duration,
    ) -> Result<Moved, ClusterError> {
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeInFlight)?;
        let place = if addresses::is_local(to) { Place::Here } else { Place::Elsewhere };
        if place == Place::Here {
            addresses::check_free([(name.as_str(), to.clone())].into_iter()).await?;
        }
        self.check_quorum_without(&name, Role::Customer).await?;
        let config = self.config();
        let reported_count = self.inner.reported_moves.lock().get(&name).map_or(0, |(moves, _)| *moves);
        let moves = reported_count.max(config.moves_of(&name)).saturating_add(1);
        let address = to.clone();
        let updated = config.with_moved_node(&name, to, moves);
        updated.validate()?;
        updated.refuse_exposure()?;
        let Some(old) = self.process(&name) else { return Err(ClusterError::NotADatabase { name }) };
        if old.spec.place == Place::Elsewhere || self.moved_to(&name).is_some() {
            self.check_gone(&old).await?;
        }
        if place == Place::Here {
            agora_admin::certificates::provide(&updated, &name, Some(&old.spec.address))?;
        }
        let start_guard = self.inner.setting_aside.lock().await;
        let why = if place == Place::Here { "replaced" } else { "moved" };
        self.end_and_set_aside(&old, (place == Place::Here).then(|| to.clone()), why).await?;
        // The commit point: if the launcher crashes after it, `up` resumes from the file.
        self.write(updated)?;
        let spec = Spec { address: to.clone(), place, ..old.spec.clone() };
        let new = Arc::new(Process::new(spec, self.inner.closed.clone()));
        self.replace_process(&new);
        drop(start_guard);
        if place == Place::Elsewhere {
            return Ok(Moved::ToBeStarted { name, address, file: config.data.join("cluster.toml") });
        }
        new.start().await?;
        self.wait_caught_up(&new, within).await?;
        Ok(Moved::Here { name, address })
    }

    async fn move_raft_node(
        &self,
        role: Role,
        old: String,
        to: &HostPort,
        within: Duration,
    ) -> Result<Moved, ClusterError> {
        let address = to.clone();
        if !addresses::is_local(to) {
            return Err(ClusterError::NotOnThisMachine { address });
        }
        let count = self.config().endpoints(role).len();
        if count < VOTERS_MIN {
            return Err(ClusterError::TooFewToMove { name: old, count });
        }
        let new = match self.add_node_at(role, None, Some(to.clone()), within).await {
            Err(why @ (ClusterError::StillLearning { .. } | ClusterError::NotWrittenDown { .. })) => {
                return Err(ClusterError::MoveBegun { old, why: Box::new(why) });
            }
            added => added?,
        };
        match self.remove_node(&old).await {
            Ok(removed) => Ok(Moved::Anew { old, new, address, left_to_do: removed.left_to_do }),
            Err(why) => Err(ClusterError::HalfMoved { old, new, why: Box::new(why) }),
        }
    }

    /// Checks that the node no longer answers at its old address.
    async fn check_gone(&self, old: &Process) -> Result<(), ClusterError> {
        let name = &old.spec.name;
        let address = self.moved_to(name).unwrap_or_else(|| old.spec.address.clone());
        for _ in 0..PROBES_UNTIL_DOWN {
            match self.inner.prober.node_status(old.spec.role, &address).await {
                Ok(status) if status.node == *name => {
                    return Err(ClusterError::StillRuns { name: name.clone(), address: address.clone() });
                }
                Ok(_) => return Ok(()),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Replaces the process of the same name in the table.
    fn replace_process(&self, new: &Arc<Process>) {
        if new.spec.place == Place::Here {
            crate::logs::keep_bounded(new.spec.log.clone(), Arc::downgrade(new));
        }
        let mut processes = self.inner.processes.write();
        for process in processes.iter_mut().filter(|process| process.spec.name == new.spec.name) {
            *process = Arc::clone(new);
        }
        drop(processes);
        self.send_orders(|_| ());
        self.inner.changes.send_replace(());
    }

    /// Records the moves that a customer node reports, which another launcher may have made.
    pub(crate) fn record_moves(&self, moved: &[MovedMember]) {
        let config = self.config();
        let mut reported_moves = self.inner.reported_moves.lock();
        for MovedMember { name, address, moves } in moved {
            let is_known = config.customer.iter().any(|node| node.name == *name);
            let is_newer = *moves > reported_moves.get(name).map_or(0, |(moves, _)| *moves);
            if let (true, true, Ok(address)) = (is_known, is_newer, address.parse()) {
                reported_moves.insert(name.clone(), (*moves, address));
            }
        }
    }

    /// The node's new address, if it has moved since this launcher's file was written.
    pub(crate) fn moved_to(&self, name: &str) -> Option<HostPort> {
        let (moves, address) = self.inner.reported_moves.lock().get(name)?.clone();
        (moves > self.config().moves_of(name)).then_some(address)
    }

    /// Like `resolve_stopped`, but also accepts a remote process, whose machine may be lost.
    pub(crate) async fn known_name(&self, name: &str) -> Result<String, ClusterError> {
        if self.process(name).is_some() { Ok(name.to_owned()) } else { self.resolve_stopped(name).await }
    }
}
