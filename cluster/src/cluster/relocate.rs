//! Moving a database node to another address, on this machine or from one machine to another.
//!
//! A customer node keeps its name and its seat. Nobody else is told: it starts at its new address, with an empty directory and a
//! cluster file that counts one move more, and introduces itself to the others, which it finds by that file; they follow it, and so
//! do frontends and launchers by the statuses of the others (`db-node/group/src/broadcast/whereabouts.rs`). To its group it is a
//! new disk. Where it goes to another machine, that one's launcher starts it: by the same command there, or by `up` with the file
//! that this launcher has written.
//!
//! A product node that moves is a new one, in a new seat, which its group takes in before it lets the old one go (`members`).

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_net::Address;
use agora_process::{Role, can_be_found_at};
use agora_proto::database::MovedMember;

use super::Cluster;
use crate::error::ClusterError;
use crate::plan;
use crate::process::{Place, Process, Spec};

/// No group lets a node go if fewer are left.
const PRODUCT_NODES_LEFT: usize = 3;
/// Whoever does not answer so many times in a row is gone. Once may be a pause of its machine.
const ASKED_WHETHER_GONE: usize = 3;

/// What became of a node that was to be moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moved {
    /// It runs there, and its group has taken it in.
    Here {
        /// Its name.
        name: String,
        /// Where it is.
        address: SocketAddr,
    },
    /// It is to be started on another machine.
    ToBeStarted {
        /// Its name.
        name: String,
        /// Where it is to be.
        address: SocketAddr,
        /// The cluster file that says so.
        file: PathBuf,
    },
    /// Another one has come in its place.
    Anew {
        /// The name of the one that went.
        old: String,
        /// The name of the one that came.
        new: String,
        /// Where that is.
        address: SocketAddr,
        /// What a person has to see to for the one that went.
        left_to_do: Option<String>,
    },
}

impl fmt::Display for Moved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moved::Here { name, address } => write!(f, "{name}: moved to {} and rejoined", Address(*address)),
            Moved::ToBeStarted { name, address, file } => {
                let (address, file) = (Address(*address), file.display());
                write!(
                    f,
                    "{name}: stopped here and assigned to {address} in {file}. Copy this file to that \
                     machine and run `agora up --config cluster.toml --data DIRECTORY` there. Nothing \
                     else needs a restart; `agora status` shows when the node has rejoined"
                )
            }
            Moved::Anew { old, new, address, left_to_do } => {
                let address = Address(*address);
                write!(f, "{new}: added as a voter at {address}, replacing {old}, which was removed")?;
                left_to_do.iter().try_for_each(|left| write!(f, "; {left}"))
            }
        }
    }
}

impl Cluster {
    /// Moves a database node to another address. A customer node keeps its name: it is stopped if it runs here, and if the address is
    /// one of this machine, started there with an empty directory, and waited for until its group has brought it up to date and taken
    /// it in. A product node goes, and another one comes.
    ///
    /// # Errors
    /// It is no database node, the address is another's or taken, it still runs elsewhere, or its group has no majority without it:
    /// then it keeps its data. Or it can't be started there, or is not taken in in time.
    pub async fn move_node(
        &self,
        name: &str,
        address: SocketAddr,
        within: Duration,
    ) -> Result<Moved, ClusterError> {
        let name = self.known_name(name).await?;
        if !can_be_found_at(address) {
            return Err(ClusterError::NoAddress { address });
        }
        let file = self.file();
        let role = file.processes().find(|(_, other, _)| *other == name).map(|(role, ..)| role);
        if !matches!(role, Some(Role::Customer | Role::Product)) {
            return Err(ClusterError::NotADatabase { name });
        }
        match file.processes().find(|(.., other)| *other == address) {
            Some((_, other, _)) if other == name => return Err(ClusterError::AlreadyThere { name, address }),
            Some((Role::Product, other, _)) if role == Some(Role::Product) => {
                return Err(ClusterError::AddressOfPeer { name, address, other: other.to_owned() });
            }
            Some((_, other, _)) => {
                return Err(ClusterError::AddressOfAnother { name, address, other: other.to_owned() });
            }
            None => {}
        }
        match role {
            Some(Role::Product) => self.move_product_node(name, address, within).await,
            _ => self.move_customer_node(name, address, within).await,
        }
    }

    async fn move_customer_node(
        &self,
        name: String,
        address: SocketAddr,
        within: Duration,
    ) -> Result<Moved, ClusterError> {
        let _one_at_a_time = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let place = if plan::is_local(address) { Place::Here } else { Place::Elsewhere };
        if place == Place::Here {
            plan::check_free([(name.as_str(), address)].into_iter()).await?;
        }
        self.check_group_without(&name, Role::Customer).await?;
        let file = self.file();
        let moves = self.heard_moves(&name).max(file.moves_of(&name)).saturating_add(1);
        let with_it = file.with_moved_node(&name, address, moves);
        with_it.validate()?;
        let old = self.processes().into_iter().find(|process| process.spec.name == name);
        let Some(old) = old else { return Err(ClusterError::NotADatabase { name }) };
        if old.spec.place == Place::Elsewhere || self.moved_to(&name).is_some() {
            self.check_gone(&old).await?;
        }
        if place == Place::Here {
            crate::certificates::provide(&with_it, &name, Some(old.spec.address))?;
        }
        let nobody_starts_it = self.inner.setting_aside.lock().await;
        let why = if place == Place::Here { "replaced" } else { "moved" };
        self.end_and_set_aside(&old, (place == Place::Here).then_some(address), why).await?;
        // From here on it is there, also if this launcher dies: `up` goes on from the file.
        self.write(with_it)?;
        let spec = Spec { address, place, ..old.spec.clone() };
        let new = Arc::new(Process::new(spec, self.inner.closed.clone()));
        self.exchange(&new);
        drop(nobody_starts_it);
        if place == Place::Elsewhere {
            return Ok(Moved::ToBeStarted { name, address, file: file.data.join("cluster.toml") });
        }
        new.start().await?;
        self.wait_for(&[new], within).await?;
        Ok(Moved::Here { name, address })
    }

    async fn move_product_node(
        &self,
        old: String,
        address: SocketAddr,
        within: Duration,
    ) -> Result<Moved, ClusterError> {
        if !plan::is_local(address) {
            return Err(ClusterError::NotOnThisMachine { address });
        }
        let count = self.file().product.len();
        if count < PRODUCT_NODES_LEFT {
            return Err(ClusterError::TooFewToMove { name: old, count });
        }
        let new = match self.add_node_at(Role::Product, None, Some(address), within).await {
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

    /// Makes sure that nothing answers in this node's name where it was.
    async fn check_gone(&self, old: &Process) -> Result<(), ClusterError> {
        let (name, address) = (&old.spec.name, self.address_of(old));
        for _ in 0..ASKED_WHETHER_GONE {
            match self.inner.prober.node_status(old.spec.role, address).await {
                Ok(status) if status.node == *name => {
                    return Err(ClusterError::StillRuns { name: name.clone(), address });
                }
                Ok(_) => return Ok(()),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Puts a process in the place of the one of the same name.
    fn exchange(&self, new: &Arc<Process>) {
        if new.spec.place == Place::Here {
            crate::logs::keep_bounded(new.spec.log.clone(), Arc::downgrade(new));
        }
        let mut processes = self.inner.processes.write();
        for process in processes.iter_mut().filter(|process| process.spec.name == new.spec.name) {
            *process = Arc::clone(new);
        }
        drop(processes);
        self.inner.changes.send_replace(());
    }

    /// Takes note of what a customer node says of those that have moved: another launcher may have moved them.
    pub(super) fn hear(&self, moved: &[MovedMember]) {
        let file = self.file();
        let mut heard = self.inner.heard.lock();
        for MovedMember { name, address, moves } in moved {
            let is_known = file.customer.iter().any(|node| node.name == *name);
            let is_news = *moves > heard.get(name).map_or(0, |(moves, _)| *moves);
            if let (true, true, Ok(Address(address))) = (is_known, is_news, address.parse()) {
                heard.insert(name.clone(), (*moves, address));
            }
        }
    }

    fn heard_moves(&self, name: &str) -> u32 {
        self.inner.heard.lock().get(name).map_or(0, |(moves, _)| *moves)
    }

    /// Where a process has moved to since this launcher's file was written.
    pub(super) fn moved_to(&self, name: &str) -> Option<SocketAddr> {
        let (moves, address) = *self.inner.heard.lock().get(name)?;
        (moves > self.file().moves_of(name)).then_some(address)
    }

    fn address_of(&self, process: &Process) -> SocketAddr {
        self.moved_to(&process.spec.name).unwrap_or(process.spec.address)
    }

    /// The name of a process of the file, on whatever machine it is, or of who plays the part of that name, or was stopped by it.
    pub(super) async fn known_name(&self, name: &str) -> Result<String, ClusterError> {
        let file = self.file();
        match file.processes().find(|(_, other, _)| *other == name) {
            // On another machine, too: that may be gone for good.
            Some((_, name, _)) => Ok(name.to_owned()),
            None => self.resolve_stopped(name).await,
        }
    }
}
