//! Membership changes without a launcher. They talk to the group and update the cluster file; the orchestrator
//! starts and stops the processes. Each can be repeated after an interruption.

use std::path::Path;
use std::time::Duration;

use agora_net::HostPort;
use agora_process::{ClusterFile, Role};
use agora_proto::database::ChangeSeatRequest;
use anyhow::{Context, bail, ensure};
use tokio::time::{Instant, sleep};

use crate::alias::Alias;
use crate::cluster_file::{NewNode, new_node, without_node, write_file};
use crate::data_directory::set_aside;
use crate::error::ClusterError;
use crate::membership::{
    PROPOSAL_TIMEOUT, VOTERS_MIN, addition, check_changeable, find_member, known_members, propose, removal,
};
use crate::prober::{Checksums, Prober, RESIZABLE_SINCE};
use crate::{addresses, certificates, discovery, out};

/// Time limit for a new node to be started, and again for it to catch up.
const NODE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Changes the membership of a cluster through its cluster file.
#[derive(Debug)]
pub struct Members<'a> {
    path: &'a Path,
    file: ClusterFile,
    prober: Prober,
}

impl<'a> Members<'a> {
    /// Reads the cluster file.
    pub fn open(path: &'a Path) -> anyhow::Result<Self> {
        let file = ClusterFile::read(path)?;
        Ok(Members { path, prober: Prober::of(&file)?, file })
    }

    /// Adds a node once it has been started, and waits until it is a voter.
    pub async fn add(
        &mut self,
        role: Role,
        name: Option<String>,
        address: Option<HostPort>,
    ) -> anyhow::Result<()> {
        check_changeable(role)?;
        let is_requested = |node: &agora_process::Endpoint| match (&name, address.as_ref()) {
            (Some(name), address) => node.name == *name && address.is_none_or(|at| *at == node.host_port()),
            (None, address) => address == Some(&node.host_port()),
        };
        let listed = self.file.members(role).into_iter().find(|(_, node)| is_requested(node));
        let (member_id, name, address) = match listed {
            Some((member_id, node)) => (member_id, node.name.clone(), node.host_port()),
            None => {
                self.list(role, name, address.context("give --address, or the --name of a node in the file")?)
                    .await?
            }
        };
        let status = async || self.prober.node_status(role, &address).await.map(drop);
        if status().await.is_err() {
            out::note(&format!("waiting for {name}: {}", self.how_to_start(&name, &address)));
            wait_for(role, &name, status).await?;
        }
        self.propose(role, addition(member_id, &name, &address)).await?;
        wait_for(role, &name, async || self.prober.ready(role, &address).await).await?;
        out::line(&format!("{name}: added as a voter"));
        Ok(())
    }

    /// Adds a new node to the file, without which it can't start.
    async fn list(
        &mut self,
        role: Role,
        name: Option<String>,
        address: HostPort,
    ) -> anyhow::Result<(usize, String, HostPort)> {
        if role == Role::Customer {
            self.check_resizable().await?;
        }
        let known = known_members(&self.prober, &self.file, role).await;
        ensure!(!known.is_empty(), "no {role} node answers with its members; `agora status` says why");
        let NewNode { name, member_id, file } = new_node(&self.file, role, &known, name, &address)?;
        self.write(file)?;
        self.certify(&name);
        Ok((member_id, name, address))
    }

    /// The group would refuse too, but by then the file has keys that an older release rejects.
    async fn check_resizable(&self) -> anyhow::Result<()> {
        let status = discovery::discover(self.file.clone(), Checksums::Skip).await?;
        match status.furthest(Role::Customer).and_then(|node| node.cluster_version) {
            Some(version) if version < RESIZABLE_SINCE => bail!(
                "adding a customer node needs cluster version {RESIZABLE_SINCE}, but version {version} is in force; \
                 `agora status` says why"
            ),
            _ => Ok(()),
        }
    }

    /// Removes a node.
    pub async fn remove(&mut self, name: &str) -> anyhow::Result<()> {
        let name = self.resolve(name).await?;
        let member = find_member(&self.prober, &self.file, &name).await;
        let (role, member_id) = member.with_context(|| format!("{name} is not a member of any group"))?;
        check_changeable(role)?;
        self.propose(role, removal(member_id, &name)).await?;
        out::line(&format!("{name}: removed; stop its process for good, and then discard its data"));
        let left = without_node(&self.file, role, &name, member_id);
        // Only a warning: the file may be a read-only ConfigMap, and the change has committed.
        out::warning(
            self.write(left).err().map(|why| format!("take {name} out of the cluster file: {why:#}")),
        );
        Ok(())
    }

    /// Prepares a node to restart empty, in place or at `address`.
    pub async fn replace(&mut self, name: &str, address: Option<HostPort>) -> anyhow::Result<()> {
        let name = self.resolve(name).await?;
        let status = discovery::probe_following_moves(&self.prober, &mut self.file, Checksums::Skip).await;
        let node = status.processes.iter().find(|node| node.name == name);
        let Some(node) = node.filter(|node| node.role.is_group()) else {
            bail!(ClusterError::NotADatabase { name });
        };
        let current = node.host_port();
        if let Some(address) = &address {
            ensure!(*address != current, ClusterError::AlreadyThere { name, address: node.address });
            let is_raft = node.role != Role::Customer;
            let peers = self.file.endpoints(node.role);
            if let Some(other) = peers.iter().find(|other| other.host_port() == *address) {
                // A node that is listed but does not vote is left from an interrupted run of this command.
                let voters = status.furthest(node.role).and_then(|node| node.voters.as_ref());
                let resumes = is_raft && voters.is_some_and(|all| !all.contains(&other.name));
                ensure!(
                    resumes,
                    ClusterError::AddressOfAnother {
                        name,
                        address: other.address,
                        other: other.name.clone()
                    }
                );
            }
            if is_raft {
                let count = status.group_size(node.role);
                ensure!(count >= VOTERS_MIN, ClusterError::TooFewToMove { name, count });
                let added = self.add(node.role, None, Some(address.clone())).await;
                added.with_context(|| {
                    format!("{name} is still a member; remove it once its successor votes")
                })?;
                return self.remove(&name).await;
            }
        }
        ensure!(!node.up, "{name} is running: stop it first; nothing was changed");
        let with_unlisted = discovery::discover(self.file.clone(), Checksums::Skip).await?;
        let ready = with_unlisted.of_role(node.role).filter(|other| other.ready).count();
        let members = status.group_size(node.role);
        ensure!(ready > members / 2, ClusterError::GroupNeedsIt { name, ready, members });
        let is_here = addresses::belongs_here(&self.file, &name, &current);
        if is_here {
            // A frozen process is silent too, but still holds its port.
            addresses::check_free(addresses::listeners(&self.file, &name, &current)).await?;
        }
        if let Some(address) = &address {
            self.write(self.file.with_moved_node(&name, address.intern()?, self.file.moves_of(&name) + 1))?;
            self.certify(&name);
        }
        if is_here {
            set_aside(&self.file.data_of(&name), "replaced")?;
        }
        out::line(&format!("{name}: {}", self.how_to_start(&name, &address.unwrap_or(current))));
        Ok(())
    }

    async fn resolve(&self, name: &str) -> anyhow::Result<String> {
        let Some(alias) = Alias::parse(name) else { return Ok(name.to_owned()) };
        Ok(alias.resolve(&discovery::discover(self.file.clone(), Checksums::Skip).await?)?)
    }

    async fn propose(&self, role: Role, request: ChangeSeatRequest) -> Result<(), ClusterError> {
        let nodes =
            || self.file.endpoints(role).iter().map(|node| (node.name.clone(), node.host_port())).collect();
        propose(&self.prober, role, nodes, request, PROPOSAL_TIMEOUT).await
    }

    /// Failure is only a warning: the node's own machine may have the certificate already.
    fn certify(&self, name: &str) {
        if let Err(agora_process::ClusterFileError::Invalid(why)) =
            certificates::provide(&self.file, name, None)
        {
            out::warning(Some(why));
        }
    }

    fn how_to_start(&self, name: &str, address: &HostPort) -> String {
        let (host, path) = (address.host(), self.path.display());
        format!("run `agora serve {name} --config {path}` on {host}, with an empty data directory")
    }

    /// Rewriting loses comments, so the previous version is kept.
    fn write(&mut self, file: ClusterFile) -> anyhow::Result<()> {
        file.validate()?;
        let path = self.path.canonicalize()?;
        let old = path.with_extension("toml.old");
        std::fs::copy(&path, &old).with_context(|| format!("can't write {}", old.display()))?;
        write_file(&file, &path)?;
        out::note(&format!("updated {}; copy it to every machine", self.path.display()));
        self.file = file;
        Ok(())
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
