//! Replaces a database node in place: it restarts with an empty data directory and rejoins as a new member.

use std::fs::{DirBuilder, DirEntry};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agora_net::Address;
use agora_process::Role;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::{Cluster, GRACE};
use crate::error::ClusterError;
use crate::plan;
use crate::prober::Checksums;
use crate::process::{Place, Process, Spec};
use crate::status::ClusterStatus;

/// How long to wait for a quorum of the other nodes: several times the length of a membership change.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Stops a database node, sets its data directory aside, starts it with an empty one, and waits until it
    /// has caught up and rejoined. Returns its name.
    ///
    /// # Errors
    /// - Another membership change is in progress, it is not a database node, or its group has no quorum
    ///   without it; it then keeps its data.
    /// - It can't be started, or does not rejoin in time.
    pub async fn replace_node(&self, name: &str, within: Duration) -> Result<String, ClusterError> {
        // Two concurrent replacements could each count the other's node towards a quorum.
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let process = self.named(&self.resolve_stopped(name).await?)?;
        let name = process.spec.name.clone();
        let role = process.spec.role;
        if !matches!(role, Role::Customer | Role::Product) {
            return Err(ClusterError::NotADatabase { name });
        }
        self.check_quorum_without(&name, role).await?;
        if let Some(address) = self.moved_to(&name) {
            return Err(ClusterError::Elsewhere { name, address });
        }
        let start_guard = self.inner.setting_aside.lock().await;
        self.end_and_set_aside(
            &process,
            Some(self.file().listen_address(&name, process.spec.address).0),
            "replaced",
        )
        .await?;
        process.start().await?;
        drop(start_guard);
        self.wait_ready_of(&[&name], within).await?;
        Ok(name)
    }

    /// Stops a node and sets its data aside. If that fails or `needed` is taken, a node that was running is
    /// restarted.
    pub(super) async fn end_and_set_aside(
        &self,
        process: &Process,
        needed: Option<SocketAddr>,
        why: &str,
    ) -> Result<(), ClusterError> {
        let Spec { name, role, .. } = &process.spec;
        let ran = process.life().pid().is_some();
        if ran {
            process.end(GRACE).await?;
        }
        let done = async {
            if process.spec.place == Place::Here {
                // Check again after the exit: if another launcher stopped a node concurrently, at least one
                // of us sees both missing.
                self.check_quorum_without(name, *role).await?;
            }
            if let Some(address) = needed {
                plan::check_free([(name.as_str(), address)].into_iter()).await?;
            }
            set_aside(&self.file().data_of(name), why)
        };
        let done = done.await;
        if ran && done.is_err() {
            process.start().await?;
        }
        done
    }

    /// Checks that the other nodes form a quorum, so that wiping this one loses nothing. Retries, because all
    /// nodes are briefly unready during a membership change.
    pub(super) async fn check_quorum_without(&self, name: &str, role: Role) -> Result<(), ClusterError> {
        let until = Instant::now() + QUORUM_TIMEOUT;
        loop {
            let status = self.status(Checksums::Skip).await;
            let group = status.processes.iter().filter(|process| process.role == role);
            let ready = group.filter(|process| process.name != name && process.ready).count()
                + self.ready_unlisted(&status, role).await;
            let members = status.members(role).len();
            if ready > members / 2 {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(ClusterError::GroupNeedsIt { name: name.to_owned(), ready, members });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Counts the ready members that were added through another machine's file.
    async fn ready_unlisted(&self, status: &ClusterStatus, role: Role) -> usize {
        let mut unlisted = status.members(role);
        unlisted.retain(|member| status.processes.iter().all(|process| process.name != *member));
        if unlisted.is_empty() {
            return 0;
        }
        let known =
            self.known_members().await.into_iter().filter(|member| unlisted.remove(member.name.as_str()));
        let addresses: Vec<Address> = known.filter_map(|member| member.address.parse().ok()).collect();
        let probes = join_all(addresses.into_iter().map(|address| self.inner.prober.ready(role, address.0)));
        probes.await.iter().flatten().count()
    }
}

/// Renames a directory to `NAME.WHY-N`, with the lowest free N. For a symlink, it renames and recreates the
/// target, so that the node stays on its disk.
pub(crate) fn set_aside(directory: &Path, why: &str) -> Result<(), ClusterError> {
    if !directory.exists() {
        // The link dangles if an earlier attempt stopped between renaming and recreating.
        let Ok(leads_to) = directory.read_link() else { return Ok(()) };
        let target = directory.with_file_name(leads_to);
        return DirBuilder::new().mode(0o700).create(&target).map_err(ClusterError::io("create", &target));
    }
    if directory.is_symlink() {
        let target = directory.canonicalize().map_err(ClusterError::io("follow", directory))?;
        set_aside(&target, why)?;
        return DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&target)
            .map_err(ClusterError::io("create", &target));
    }
    let numbered = |number: u32| {
        let mut name = directory.as_os_str().to_owned();
        name.push(format!(".{why}-{number}"));
        PathBuf::from(name)
    };
    let free = (1..=u32::MAX).map(numbered).find(|path| !path.exists());
    let aside = free.unwrap_or_else(|| numbered(0));
    match std::fs::rename(directory, &aside) {
        // For example, the mount point of a new disk.
        Err(_) if is_blank(directory) => Ok(()),
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            Err(ClusterError::MountPoint { path: directory.to_owned() })
        }
        renamed => renamed.map_err(ClusterError::io("set aside", directory)),
    }
}

/// Whether it is as empty as a new file system.
fn is_blank(directory: &Path) -> bool {
    let is_lost_and_found =
        |entry: std::io::Result<DirEntry>| entry.is_ok_and(|entry| entry.file_name() == "lost+found");
    directory.read_dir().is_ok_and(|mut entries| entries.all(is_lost_and_found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symlinked_directory_is_recreated_at_its_target() {
        let root = tempfile::tempdir().unwrap();
        let (link, target) = (root.path().join("product-1"), root.path().join("disk/node"));
        std::fs::create_dir_all(target.join("log")).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        set_aside(&link, "replaced").unwrap();
        assert!(link.is_symlink() && link.read_dir().unwrap().next().is_none());
        assert!(root.path().join("disk/node.replaced-1/log").is_dir());
        std::fs::remove_dir(&target).unwrap();
        set_aside(&link, "replaced").unwrap();
        assert!(link.is_symlink() && target.is_dir(), "an interrupted attempt is completed");
    }

    #[test]
    fn only_a_new_disk_need_not_be_set_aside() {
        let disk = tempfile::tempdir().unwrap();
        std::fs::create_dir(disk.path().join("lost+found")).unwrap();
        assert!(is_blank(disk.path()));
        std::fs::create_dir(disk.path().join("log")).unwrap();
        assert!(!is_blank(disk.path()));
    }

    #[test]
    fn a_directory_is_set_aside_under_a_name_that_is_free() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("customer-1");
        set_aside(&directory, "replaced").unwrap();
        for number in 1..=2 {
            std::fs::create_dir(&directory).unwrap();
            set_aside(&directory, "replaced").unwrap();
            assert!(!directory.exists());
            assert!(root.path().join(format!("customer-1.replaced-{number}")).is_dir());
        }
    }
}
