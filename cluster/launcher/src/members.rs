//! Adds and removes the nodes of a group while the cluster runs.
//!
//! The group decides its membership. The launcher only starts and stops the process, and records the
//! decision in the cluster file. A new node starts from a temporary file that lists it, and enters the
//! cluster's own file once it is a learner. A removed node leaves the file as soon as the removal commits. So
//! even if the launcher crashes, the file never lists a node that was never a member.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::membership::{PROPOSAL_TIMEOUT, check_changeable};
use agora_admin::{
    ClusterError, NewNode, addresses, membership, new_node, set_aside, without_node, write_file,
};
use agora_net::HostPort;
use agora_process::{ClusterFile, DATABASE_NODES_MAX, Endpoint, Role};
use agora_proto::database::{ChangeSeatRequest, RaftMember};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, GRACE};
use crate::process::{Life, Place, Process, Spec};
use crate::ready::died_at_start;
use crate::run_directory::run_directory;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for undoing an addition whose outcome is unknown.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);
/// How many ports above the last node's are tried.
const PORTS_TRIED: u16 = 200;

/// A node that was removed from its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// Its name.
    pub name: String,
    /// The remaining manual step, if it could not be stopped or its data not set aside.
    pub left_to_do: Option<String>,
}

impl Cluster {
    /// Starts an empty node, adds it to the group, and waits until it is a voter. Returns its name. A
    /// node that joined in an earlier attempt keeps its data.
    ///
    /// # Errors
    /// - The members of `role` can't be changed, the group is full, or the name is taken.
    /// - The process can't be started or the group refuses; the node is then discarded.
    /// - `within` elapses without progress of its snapshot; the node then keeps catching up.
    pub async fn add_node(
        &self,
        role: Role,
        name: Option<String>,
        within: Duration,
    ) -> Result<String, ClusterError> {
        self.add_node_at(role, name, None, within).await
    }

    /// `address` must be local. It defaults to the next free port.
    pub(crate) async fn add_node_at(
        &self,
        role: Role,
        name: Option<String>,
        address: Option<HostPort>,
        within: Duration,
    ) -> Result<String, ClusterError> {
        check_changeable(role)?;
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let until = Instant::now() + within;
        let file = self.file();
        let known = self.known_members(role).await;
        // The nodes may not report one that this launcher has only just added.
        let added_here: Vec<_> =
            self.processes().into_iter().filter(|it| it.spec.join_config.is_some()).collect();
        let is_waiting = |node: &Endpoint| {
            let mut added = known.iter().map(|it| &it.name).chain(added_here.iter().map(|it| &it.spec.name));
            !known.is_empty() && added.all(|name| *name != node.name)
        };
        let mut listed =
            file.members(role).into_iter().filter(|(_, node)| address.is_none() && is_waiting(node));
        if let Some((member_id, node)) =
            listed.find(|(_, node)| name.as_ref().is_none_or(|name| *name == node.name))
        {
            return self.add_listed(role, member_id, node, within).await;
        }
        let count = file.endpoints(role).len();
        if count >= DATABASE_NODES_MAX {
            return Err(ClusterError::GroupFull { role, count });
        }
        let address = address.map_or_else(|| next_address(&file, role), Ok)?;
        let NewNode { name, member_id, file: updated, .. } = new_node(&file, role, &known, name, &address)?;
        updated.validate()?;
        addresses::check_free([(name.as_str(), address.clone())].into_iter()).await?;
        agora_admin::certificates::provide(&updated, &name, None)?;
        let join_config = run_directory(&file.data).join(format!("{name}.joining.toml"));
        write_file(&updated, &join_config)?;
        // After an interrupted attempt, the group may need this data for a quorum.
        let may_be_member = known.is_empty() || known.iter().any(|member| member.name == name);
        let keeps_its_data = may_be_member && file.data_of(&name).exists();
        if !keeps_its_data {
            set_aside(&file.data_of(&name), "replaced")?;
        }
        let process = Arc::new(Process::new(
            self.spec_of_new(&file, role, &name, address, &join_config)?,
            self.inner.closed.clone(),
        ));
        self.include(&process);
        let joined = async {
            process.start().await?;
            self.wait_listening(&process).await?;
            self.propose_addition(&process, member_id).await
        };
        if let Err(error) = joined.await {
            self.discard(&process, keeps_its_data).await;
            std::fs::remove_file(&join_config).ok();
            return Err(error);
        }
        if let Err(why) = self.write(updated.clone()) {
            // It is a running member, so later operations must see it.
            *self.inner.file.write() = Arc::new(updated);
            return Err(ClusterError::NotWrittenDown { name, why: Box::new(why) });
        }
        let waited = until.saturating_duration_since(Instant::now());
        match self.wait_caught_up(&process, waited).await {
            Err(ClusterError::NotReady { missing, .. }) => {
                Err(ClusterError::StillLearning { name, waited: within, says: missing.join("; ") })
            }
            other => other.map(|()| name),
        }
    }

    /// Adds a node that the cluster file lists already, and that a launcher therefore runs.
    async fn add_listed(
        &self,
        role: Role,
        id: usize,
        node: Endpoint,
        within: Duration,
    ) -> Result<String, ClusterError> {
        self.propose(role, membership::addition(id, &node.name, &node.host_port()), PROPOSAL_TIMEOUT).await?;
        if let Some(process) = self.processes().iter().find(|process| process.spec.name == node.name) {
            self.wait_caught_up(process, within).await?;
        }
        Ok(node.name)
    }

    /// Removes a live or dead node from its group. A local node is then stopped, and its data
    /// directory set aside.
    ///
    /// # Errors
    /// It is not a member of a group or the group refuses, and nothing has changed; or the group does not decide
    /// in time.
    pub async fn remove_node(&self, name: &str) -> Result<Removed, ClusterError> {
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let file = self.file();
        // A member may be missing from every remaining cluster file.
        let find = async |name: &str| membership::find_member(&self.inner.prober, &file, name).await;
        let (name, member) = match find(name).await {
            Some(member) => (name.to_owned(), Some(member)),
            None => {
                let name = self.known_name(name).await?;
                (name.clone(), find(&name).await)
            }
        };
        let Some((role, member_id)) = member else { return Err(ClusterError::NotADatabase { name }) };
        check_changeable(role)?;
        let request = membership::removal(member_id, &name);
        self.propose(role, request, PROPOSAL_TIMEOUT).await?;
        self.write(without_node(&file, role, &name, member_id))?;
        let _start_guard = self.inner.setting_aside.lock().await;
        let process = self.processes().into_iter().find(|process| process.spec.name == name);
        let left_to_do = match process.filter(|process| process.spec.place == Place::Here) {
            Some(process) => {
                // It stays in the process table until it exits, so that a concurrent `stop` covers it.
                process.end(GRACE).await?;
                set_aside(&file.data_of(&name), "removed")
                    .err()
                    .map(|why| format!("it is stopped, but {why}"))
            }
            None => Some(
                "it is not on this machine: if it is still running, stop it on its own machine".to_owned(),
            ),
        };
        self.exclude(&name);
        Ok(Removed { name, left_to_do })
    }

    /// Proposes the addition, and tries to undo it if the outcome is unknown.
    async fn propose_addition(&self, process: &Process, member_id: usize) -> Result<(), ClusterError> {
        let Spec { name, role, address, .. } = &process.spec;
        let request = membership::addition(member_id, name, address);
        let proposed = self.propose(*role, request.clone(), PROPOSAL_TIMEOUT).await;
        // Never undo a refusal: the member id may belong to another node.
        if let Err(ClusterError::Undecided { .. }) = &proposed {
            let request = ChangeSeatRequest { remove: true, ..request };
            if let Err(error) = self.propose(*role, request, UNDO_TIMEOUT).await {
                tracing::warn!(%error, "a node that was not added may be left in the group as a learner");
            }
        }
        proposed
    }

    /// Stops a node that could not be added.
    async fn discard(&self, process: &Process, keeps_its_data: bool) {
        let name = &process.spec.name;
        let _start_guard = self.inner.setting_aside.lock().await;
        if let Err(error) = process.end(GRACE).await {
            tracing::error!(%error, "could not stop the node");
        }
        self.exclude(name);
        if !keeps_its_data && let Err(error) = set_aside(&self.file().data_of(name), "not-added") {
            tracing::error!(%error, "could not set the node's data aside");
        }
    }

    /// The members that any node of a group reports. Other launchers may have changed them.
    pub(crate) async fn known_members(&self, role: Role) -> Vec<RaftMember> {
        membership::known_members(&self.inner.prober, &self.file(), role).await
    }

    fn spec_of_new(
        &self,
        file: &ClusterFile,
        role: Role,
        name: &str,
        address: HostPort,
        join_config: &Path,
    ) -> Result<Spec, ClusterError> {
        let one = self.local().into_iter().next().ok_or(ClusterError::NothingLocal)?;
        Ok(Spec {
            name: name.to_owned(),
            role,
            address,
            program: one.spec.program.clone(),
            config: file.data.join("cluster.toml"),
            join_config: Some(join_config.to_owned()),
            log: self.logs().join(format!("{name}.log")),
            cores: one.spec.cores.clone(),
            place: Place::Here,
        })
    }

    /// Waits until a process answers, ready or not.
    async fn wait_listening(&self, process: &Process) -> Result<(), ClusterError> {
        let until = Instant::now() + LISTEN_TIMEOUT;
        loop {
            let Spec { name, role, address, .. } = &process.spec;
            let Err(why) = self.inner.prober.node_status(*role, address).await else {
                return Ok(());
            };
            if matches!(process.life(), Life::Down { .. }) {
                return Err(died_at_start(process));
            }
            if Instant::now() >= until {
                let missing = vec![format!("{name}: {why}")];
                return Err(ClusterError::NotReady { waited: LISTEN_TIMEOUT, missing });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Proposes a change through the nodes that may be running.
    async fn propose(
        &self,
        role: Role,
        request: ChangeSeatRequest,
        within: Duration,
    ) -> Result<(), ClusterError> {
        let running = || {
            let runs = |node: &Process| {
                matches!(node.life(), Life::Up { .. }) || node.spec.place == Place::Elsewhere
            };
            let nodes = self.processes().into_iter().filter(|node| node.spec.role == role && runs(node));
            nodes.map(|node| (node.spec.name.clone(), node.spec.address.clone())).collect()
        };
        membership::propose(&self.inner.prober, role, running, request, within).await
    }

    /// Persists a new cluster file and makes it current.
    pub(crate) fn write(&self, file: ClusterFile) -> Result<(), ClusterError> {
        write_file(&file, &file.data.join("cluster.toml"))?;
        *self.inner.file.write() = Arc::new(file);
        // A node prefers its temporary join file while that exists, and would miss this change.
        for joined_with in self.processes().iter().filter_map(|process| process.spec.join_config.as_ref()) {
            std::fs::remove_file(joined_with).ok();
        }
        Ok(())
    }
}

/// The first free port above the group's last node on this machine, or else above its last node anywhere.
fn next_address(file: &ClusterFile, role: Role) -> Result<HostPort, ClusterError> {
    let nodes = file.endpoints(role);
    let local = nodes.iter().map(Endpoint::host_port).filter(addresses::is_local);
    let beside_another_process = || {
        let (.., host) = file.host_ports().find(|(.., address)| addresses::is_local(address))?;
        Some(host.with_port(nodes.iter().map(|node| node.host_port().port()).max()?))
    };
    let last =
        local.max_by_key(HostPort::port).or_else(beside_another_process).ok_or(ClusterError::NothingLocal)?;
    let taken = |address: &HostPort| file.host_ports().any(|(_, _, other)| other == *address);
    let candidates = (1..=PORTS_TRIED).filter_map(|more| last.port().checked_add(more));
    candidates
        .map(|port| last.with_port(port))
        .find(|address| !taken(address) && addresses::try_bind(address).is_ok())
        .ok_or(ClusterError::NoPortAbove { address: last.intern()?, tried: PORTS_TRIED })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_address_is_a_free_one_above_those_of_the_others() {
        // Claimed, so that no other test uses these ports.
        let (file, _claim) = addresses::standard_on_free_ports("data".into()).unwrap();
        let last = file.processes().map(|(_, _, address)| address).max().unwrap();
        let _held = std::net::TcpListener::bind((last.ip(), last.port() + 1));
        assert!(next_address(&file, Role::Product).unwrap().port() >= last.port() + 2);
        let mut file = file;
        file.financial.address = ([192, 0, 2, 1], last.port()).into();
        assert!(next_address(&file, Role::Financial).unwrap().is_loopback());
    }
}
