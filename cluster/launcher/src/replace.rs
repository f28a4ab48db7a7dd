//! Replaces a database node in place: it restarts with an empty data directory and rejoins as a new member.

use std::time::Duration;

use agora_admin::{ClusterError, addresses, set_aside};
use agora_net::HostPort;
use agora_runtime::Role;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, GRACE};
use crate::process::{Place, Process, Spec};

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
    /// - It can't be started, or `within` elapses without progress of its snapshot.
    pub async fn replace_node(&self, name: &str, within: Duration) -> Result<String, ClusterError> {
        // Two concurrent replacements could each count the other's node towards a quorum.
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeInFlight)?;
        let process = self.named(&self.resolve_stopped(name).await?)?;
        let name = process.spec.name.clone();
        let role = process.spec.role;
        if !role.is_group() {
            return Err(ClusterError::NotADatabase { name });
        }
        self.check_quorum_without(&name, role).await?;
        if let Some(address) = self.moved_to(&name) {
            return Err(ClusterError::Elsewhere { name, address: address.clone() });
        }
        let start_guard = self.inner.setting_aside.lock().await;
        let needed = self.config().bind_address(&name, &process.spec.address);
        self.end_and_set_aside(&process, Some(needed), "replaced").await?;
        process.start().await?;
        drop(start_guard);
        self.wait_caught_up(&process, within).await?;
        Ok(name)
    }

    /// Stops a node and sets its data aside. If that fails or `needed` is taken, a node that was running is
    /// restarted.
    pub(crate) async fn end_and_set_aside(
        &self,
        process: &Process,
        needed: Option<HostPort>,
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
                addresses::check_free([(name.as_str(), address)].into_iter()).await?;
            }
            set_aside(&self.config().data_of(name), why)
        };
        let done = done.await;
        if ran && done.is_err() {
            process.start().await?;
        }
        done
    }

    /// Checks that the other nodes form a quorum, so that wiping this one loses nothing. Retries, because all
    /// nodes are briefly unready during a membership change.
    pub(crate) async fn check_quorum_without(&self, name: &str, role: Role) -> Result<(), ClusterError> {
        let until = Instant::now() + QUORUM_TIMEOUT;
        loop {
            // Decided first, since one probe of a silent machine takes up the whole time.
            let is_last = Instant::now() >= until;
            let status = self.status_of_groups().await;
            match self.group(role).check_quorum_without(name, &status).await {
                Err(_) if !is_last => sleep(POLL_INTERVAL).await,
                checked => return checked,
            }
        }
    }
}
