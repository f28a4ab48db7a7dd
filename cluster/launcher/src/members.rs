//! Adds and removes the nodes of a group while the cluster runs.
//!
//! The group decides its membership. The launcher only starts and stops the process, and records the
//! decision in the cluster file. A new node starts from a temporary file that lists it, and enters the
//! cluster's own file once it is a learner. A removed node leaves the file as soon as the removal commits. So
//! even if the launcher crashes, the file never lists a node that was never a member.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::membership::{check_changeable, find_member};
use agora_admin::{ClusterError, Group, NewNode, addresses, new_node, set_aside, write_file};
use agora_net::HostPort;
use agora_runtime::{ClusterConfig, DATABASE_NODES_MAX, Endpoint, Role};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, GRACE};
use crate::process::{Life, Place, Process, Spec};
use crate::ready::died_at_start;
use crate::run_directory::run_directory;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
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
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeInFlight)?;
        let until = Instant::now() + within;
        let (config, group) = (self.config(), self.group(role));
        let known = group.known_members().await;
        // The nodes may not report one that this launcher has only just added.
        let added_here: Vec<_> =
            self.processes().into_iter().filter(|it| it.spec.join_config.is_some()).collect();
        let is_waiting = |node: &Endpoint| {
            let mut added = known.iter().map(|it| &it.name).chain(added_here.iter().map(|it| &it.spec.name));
            !known.is_empty() && added.all(|name| *name != node.name)
        };
        let is_requested =
            |node: &Endpoint| address.is_none() && name.as_ref().is_none_or(|it| *it == node.name);
        let listed =
            config.members(role).into_iter().find(|(_, node)| is_requested(node) && is_waiting(node));
        if let Some((member_id, node)) = listed {
            // The file lists it already, so a launcher runs it.
            group.add(member_id, node).await?;
            if let Some(process) = self.process(&node.name) {
                self.wait_caught_up(&process, within).await?;
            }
            return Ok(node.name.clone());
        }
        let count = config.endpoints(role).len();
        if count >= DATABASE_NODES_MAX {
            return Err(ClusterError::GroupFull { role, count });
        }
        let address = address.map_or_else(|| next_address(&config, role), Ok)?;
        let NewNode { name, member_id, config: updated } = new_node(&config, role, &known, name, &address);
        updated.validate()?;
        updated.refuse_exposure()?;
        addresses::check_free([(name.as_str(), address.clone())].into_iter()).await?;
        agora_admin::certificates::provide(&updated, &name, None)?;
        let join_config = run_directory(&config.data).join(format!("{name}.joining.toml"));
        write_file(&updated, &join_config)?;
        // After an interrupted attempt, the group may need this data for a quorum.
        let may_be_member = known.is_empty() || known.iter().any(|member| member.name == name);
        let keeps_its_data = may_be_member && config.data_of(&name).exists();
        if !keeps_its_data {
            set_aside(&config.data_of(&name), "replaced")?;
        }
        let node = Endpoint::new(&name, address);
        let spec = self.spec_of_new(role, &node, &join_config)?;
        let process = Arc::new(Process::new(spec, self.inner.closed.clone()));
        self.include(&process);
        let joined = async {
            process.start().await?;
            self.wait_listening(&process).await?;
            group.add_or_undo(member_id, &node).await
        };
        if let Err(error) = joined.await {
            self.discard(&process, keeps_its_data).await;
            std::fs::remove_file(&join_config).ok();
            return Err(error);
        }
        if let Err(why) = self.write(updated.clone()) {
            // It is a running member, so later operations must see it.
            *self.inner.config.write() = Arc::new(updated);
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

    /// Removes a live or dead node from its group. A local node is then stopped, and its data
    /// directory set aside.
    ///
    /// # Errors
    /// It is not a member of a group or the group refuses, and nothing has changed; or the group does not decide
    /// in time.
    pub async fn remove_node(&self, name: &str) -> Result<Removed, ClusterError> {
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeInFlight)?;
        let config = self.config();
        // A member may be missing from every remaining cluster file.
        let find = async |name: &str| find_member(&self.inner.prober, &config, name).await;
        let (name, member) = match find(name).await {
            Some(member) => (name.to_owned(), Some(member)),
            None => {
                let name = self.known_name(name).await?;
                (name.clone(), find(&name).await)
            }
        };
        let Some((role, member_id)) = member else { return Err(ClusterError::NotADatabase { name }) };
        self.write(self.group(role).remove(member_id, &name).await?)?;
        let _start_guard = self.inner.setting_aside.lock().await;
        let left_to_do = match self.process(&name).filter(|process| process.spec.place == Place::Here) {
            Some(process) => {
                // It stays in the process table until it exits, so that a concurrent `stop` covers it.
                process.end(GRACE).await?;
                set_aside(&config.data_of(&name), "removed")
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

    /// Stops a node that could not be added.
    async fn discard(&self, process: &Process, keeps_its_data: bool) {
        let name = &process.spec.name;
        let _start_guard = self.inner.setting_aside.lock().await;
        if let Err(error) = process.end(GRACE).await {
            tracing::error!(%error, "could not stop the node");
        }
        self.exclude(name);
        if !keeps_its_data && let Err(error) = set_aside(&self.config().data_of(name), "not-added") {
            tracing::error!(%error, "could not set the node's data aside");
        }
    }

    /// One of the cluster's groups. Of its nodes, only the local ones can be known to be stopped.
    pub(crate) fn group(&self, role: Role) -> Group<'_> {
        let is_stopped = |name: &str| self.named(name).is_ok_and(|it| !matches!(it.life(), Life::Up { .. }));
        Group { prober: &self.inner.prober, config: self.config(), role, is_stopped: Box::new(is_stopped) }
    }

    fn spec_of_new(&self, role: Role, node: &Endpoint, join_config: &Path) -> Result<Spec, ClusterError> {
        let one = self.local().into_iter().next().ok_or(ClusterError::NothingLocal)?;
        Ok(Spec {
            name: node.name.clone(),
            role,
            address: node.address.clone(),
            config: self.config().data.join("cluster.toml"),
            join_config: Some(join_config.to_owned()),
            log: self.logs().join(format!("{}.log", node.name)),
            ..one.spec.clone()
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

    /// Persists a new cluster file and makes it current.
    pub(crate) fn write(&self, config: ClusterConfig) -> Result<(), ClusterError> {
        write_file(&config, &config.data.join("cluster.toml"))?;
        *self.inner.config.write() = Arc::new(config);
        // A node prefers its temporary join file while that exists, and would miss this change.
        for joined_with in self.processes().iter().filter_map(|process| process.spec.join_config.as_ref()) {
            std::fs::remove_file(joined_with).ok();
        }
        Ok(())
    }
}

/// The first free port above the group's last node on this machine, or else above its last node anywhere.
fn next_address(config: &ClusterConfig, role: Role) -> Result<HostPort, ClusterError> {
    let nodes = config.endpoints(role);
    let local = nodes.iter().map(|node| node.address.clone()).filter(addresses::is_local);
    let beside_another_process = || {
        let (.., host) = config.processes().find(|(.., address)| addresses::is_local(address))?;
        Some(host.with_port(nodes.iter().map(|node| node.address.port()).max()?))
    };
    let last =
        local.max_by_key(HostPort::port).or_else(beside_another_process).ok_or(ClusterError::NothingLocal)?;
    let taken = |address: &HostPort| config.processes().any(|(_, _, other)| other == address);
    let candidates = (1..=PORTS_TRIED).filter_map(|more| last.port().checked_add(more));
    candidates
        .map(|port| last.with_port(port))
        .find(|address| !taken(address) && addresses::try_bind(address).is_ok())
        .ok_or_else(|| ClusterError::NoPortAbove { address: last.clone(), tried: PORTS_TRIED })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_address_is_a_free_one_above_those_of_the_others() {
        // Claimed, so that no other test uses these ports.
        let (config, _claim) = agora_admin::addresses::standard_on_free_ports("data".into()).unwrap();
        let last = config.processes().map(|(_, _, address)| address.socket_addr().unwrap()).max().unwrap();
        let _held = std::net::TcpListener::bind((last.ip(), last.port() + 1));
        assert!(next_address(&config, Role::Product).unwrap().port() >= last.port() + 2);
        let mut config = config;
        config.financial.members[0].address = ([192, 0, 2, 1], last.port()).into();
        assert!(next_address(&config, Role::Financial).unwrap().is_loopback());
    }
}
