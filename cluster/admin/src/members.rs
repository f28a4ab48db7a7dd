//! Membership changes without a launcher. They talk to the group and update the cluster file; the orchestrator
//! starts and stops the processes. Each can be repeated after an interruption.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agora_net::HostPort;
use agora_runtime::{ClusterConfig, Endpoint, Role};
use anyhow::{Context, bail, ensure};
use tokio::time::{Instant, sleep};

use crate::alias::Alias;
use crate::cluster_file::{NewNode, lock, new_node, with_recorded_moves, without_node, write_file};
use crate::data_directory::set_aside;
use crate::error::ClusterError;
use crate::group::{Group, VOTERS_MIN, check_changeable, find_member};
use crate::prober::{Checksums, Prober};
use crate::{discovery, out, ports, tls};

/// Time limit for a new node to be started, and again for it to catch up.
const NODE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Changes the membership of a cluster through its cluster file.
#[derive(Debug)]
pub struct Members<'a> {
    path: &'a Path,
    config: ClusterConfig,
    prober: Prober,
}

impl<'a> Members<'a> {
    /// Changes this file, which `config` was read from.
    pub fn open(path: &'a Path, config: ClusterConfig) -> anyhow::Result<Self> {
        Ok(Members { path, prober: Prober::for_cluster(&config)?, config })
    }

    /// Adds a node once it has been started, and waits until it is a voter.
    pub async fn add(
        &mut self,
        role: Role,
        name: Option<String>,
        address: Option<HostPort>,
    ) -> anyhow::Result<()> {
        check_changeable(role)?;
        let is_requested = |node: &Endpoint| match (&name, address.as_ref()) {
            (Some(name), address) => node.name == *name && address.is_none_or(|at| *at == node.address),
            (None, address) => address == Some(&node.address),
        };
        let listed = self.config.members(role).into_iter().find(|(_, node)| is_requested(node));
        let (member_id, node) = match listed {
            Some((member_id, node)) => (member_id, node.clone()),
            None => {
                self.list(role, name, address.context("give --address, or the --name of a node in the file")?)
                    .await?
            }
        };
        let Endpoint { name, address, .. } = &node;
        let status = async || self.prober.node_status(role, address).await.map(drop);
        if status().await.is_err() {
            out::note(&format!("waiting for {name}: {}", self.how_to_start(name, address)));
            wait_for(role, name, status).await?;
        }
        self.group(role).add(member_id, &node).await?;
        wait_for(role, name, async || self.prober.ready(role, address).await).await?;
        out::line(&format!("{name}: added as a voter"));
        Ok(())
    }

    /// Adds a new node to the file, without which it can't start.
    async fn list(
        &mut self,
        role: Role,
        name: Option<String>,
        address: HostPort,
    ) -> anyhow::Result<(usize, Endpoint)> {
        let known = self.group(role).known_members().await;
        ensure!(
            !known.is_empty(),
            "no {role} node of the shop answers with its members; `agora status` says why"
        );
        let listing = self.update(|config| {
            let NewNode { name, member_id, config: listed } = new_node(config, role, &known, name, &address);
            *config = listed;
            (name, member_id)
        });
        let (name, member_id) = listing.await?;
        self.certify(&name);
        Ok((member_id, Endpoint::new(name, address)))
    }

    /// Removes a node.
    pub async fn remove(&mut self, name: &str) -> anyhow::Result<()> {
        let name = self.resolve(name).await?;
        let member = find_member(&self.prober, &self.config, &name).await;
        let (role, member_id) = member.with_context(|| format!("{name} is not a member of any group"))?;
        self.group(role).remove(member_id, &name).await?;
        out::line(&format!("{name}: removed; stop its process for good, and then discard its data"));
        let written = self.update(|config| *config = without_node(config, role, &name, member_id)).await;
        // Only a warning: the file may be a read-only ConfigMap, and the change has committed.
        out::warning(written.err().map(|why| format!("take {name} out of the cluster file: {why:#}")));
        Ok(())
    }

    /// Prepares a node to restart empty, in place or at `address`.
    pub async fn replace(&mut self, name: &str, address: Option<HostPort>) -> anyhow::Result<()> {
        let name = self.resolve(name).await?;
        let status = discovery::probe_following_moves(&self.prober, &mut self.config, Checksums::Skip).await;
        let node = status.processes.iter().find(|node| node.name == name);
        let Some(node) = node.filter(|node| node.role.is_group()) else {
            bail!(ClusterError::NotADatabase { name });
        };
        let current = node.address.clone();
        if let Some(address) = &address {
            // A node that is listed but does not vote is left from an interrupted run of this command.
            let resumes = |other: &String| status.voters(node.role).is_some_and(|all| !all.contains(other));
            match self.group(node.role).check_destination(&name, address) {
                Err(ClusterError::AddressOfPeer { name, address, other }) => {
                    ensure!(resumes(&other), ClusterError::AddressOfAnother { name, address, other });
                }
                checked => checked?,
            }
            if node.role != Role::Customer {
                let count = status.group_size(node.role);
                ensure!(count >= VOTERS_MIN, ClusterError::TooFewToMove { name, count });
                let added = self.add(node.role, None, Some(address.clone())).await;
                added.with_context(|| {
                    format!("{name} is still a member; remove it once its successor votes")
                })?;
                return self.remove(&name).await;
            }
        }
        // This comes first, since nobody should be told to stop a node that holds the last copy.
        self.group(node.role).check_quorum_without(&name, &status).await?;
        ensure!(!node.up, "{name} is running: stop it first; nothing was changed");
        let is_here = ports::belongs_here(&self.config, &name, &current);
        if is_here {
            // A frozen process is silent too, but still holds its port.
            ports::check_free(ports::listeners(&self.config, &name, &current)).await?;
        }
        if let Some(address) = &address {
            self.update(|config| {
                *config = config.with_moved_node(&name, address, config.moves_of(&name) + 1)
            })
            .await?;
            self.certify(&name);
        }
        if is_here {
            set_aside(&self.config.data_of(&name), "replaced")?;
        }
        out::line(&format!("{name}: {}", self.how_to_start(&name, &address.unwrap_or(current))));
        Ok(())
    }

    async fn resolve(&self, name: &str) -> anyhow::Result<String> {
        let Some(alias) = Alias::parse(name) else { return Ok(name.to_owned()) };
        Ok(discovery::discover(self.config.clone(), Checksums::Skip).await?.resolve(alias)?)
    }

    fn group(&self, role: Role) -> Group<'_> {
        let config = Arc::new(self.config.clone());
        Group { prober: &self.prober, config, role, is_stopped: Box::new(|_| false) }
    }

    /// Failure is only a warning: the node's own machine may have the certificate already.
    fn certify(&self, name: &str) {
        if let Err(agora_runtime::ClusterFileError::Invalid(why)) = tls::provide(&self.config, name, None) {
            out::warning(Some(why));
        }
    }

    fn how_to_start(&self, name: &str, address: &HostPort) -> String {
        let (host, path) = (address.host(), self.path.display());
        format!("run `agora serve {name} --config {path}` on {host}, with an empty data directory")
    }

    /// Changes the file as it is now, since another command may have rewritten it meanwhile. Rewriting loses comments,
    /// so the previous version is kept.
    async fn update<T>(&mut self, change: impl FnOnce(&mut ClusterConfig) -> T) -> anyhow::Result<T> {
        let path = self.path.canonicalize()?;
        let _lock = lock(&path).await?;
        let mut config = with_recorded_moves(ClusterConfig::read(self.path)?, &self.config);
        let outcome = change(&mut config);
        config.validate()?;
        config.refuse_exposure()?;
        let old = path.with_extension("toml.old");
        std::fs::copy(&path, &old).with_context(|| format!("can't write {}", old.display()))?;
        write_file(&config, &path)?;
        out::note(&format!("updated {}; copy it to every machine", self.path.display()));
        self.config = config;
        Ok(outcome)
    }
}

async fn wait_for(role: Role, name: &str, check: impl AsyncFn() -> Result<(), String>) -> anyhow::Result<()> {
    let deadline = Instant::now() + NODE_TIMEOUT;
    while let Err(why) = check().await {
        ensure!(Instant::now() < deadline, "{name}: {why}; continue with `add-node {role} --name {name}`");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn commands_that_have_read_the_same_file_keep_each_others_changes() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("cluster.toml");
        write_file(&ports::standard(20_000, "data".into()).unwrap(), &path).unwrap();
        let at = |port| HostPort::from(([127, 0, 0, 1], port));
        let changes: [&dyn Fn(&ClusterConfig) -> ClusterConfig; 4] = [
            &|config| new_node(config, Role::Product, &[], None, &at(1)).config,
            &|config| config.with_moved_node("customer-1", &at(2), 1),
            &|config| without_node(config, Role::Product, "product-1", 0),
            &|config| new_node(config, Role::Product, &[], None, &at(3)).config,
        ];
        for (mut command, change) in
            changes.map(|change| (Members::open(&path, ClusterConfig::read(&path).unwrap()).unwrap(), change))
        {
            let locked = |config: &mut ClusterConfig| {
                assert!(std::fs::File::open(home.path()).unwrap().try_lock().is_err());
                *config = change(config);
            };
            command.update(locked).await.unwrap();
        }
        let config = ClusterConfig::read(&path).unwrap();
        assert!(config.members(Role::Product).into_keys().eq(1..=6));
        assert_eq!(config.customer[0].address, at(2));
    }
}
