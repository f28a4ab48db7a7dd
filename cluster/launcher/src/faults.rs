//! The cluster's network faults. The launcher keeps them, and each process applies them to itself.

use std::collections::BTreeSet;
use std::time::Duration;

use agora_admin::ClusterError;
use agora_net::HostPort;
use agora_net::faults::{Faults, Orders};
use futures::future::join_all;

use crate::cluster::Cluster;

/// Only a process that starts, exits or freezes just then takes this long to confirm its orders.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// The current network faults.
    pub fn faults(&self) -> Faults {
        self.inner.faults.lock().clone()
    }

    /// Changes the network faults, and waits until the processes that run apply them. The others do once they run.
    pub async fn impair(&self, change: impl FnOnce(&mut Faults)) {
        self.send_orders(change);
        let mut running = self.local();
        running.retain(|process| process.life().pid().is_some() && !process.is_frozen());
        let confirmed = join_all(running.iter().map(|process| process.lifeline.until_obeyed()));
        let _ = tokio::time::timeout(CONFIRM_TIMEOUT, confirmed).await;
    }

    /// Also needed when a process is added or moved.
    pub(crate) fn send_orders(&self, change: impl FnOnce(&mut Faults)) {
        // Held throughout, so that concurrent changes reach every process in one order.
        let mut faults = self.inner.faults.lock();
        change(&mut faults);
        let processes = self.processes();
        let names = processes.iter().map(|it| (it.spec.address.to_string(), it.spec.name.clone())).collect();
        let mut orders = Orders { me: String::new(), names, faults: faults.clone() };
        for process in &processes {
            orders.me.clone_from(&process.spec.name);
            process.lifeline.order(serde_json::to_string(&orders).unwrap_or_default());
        }
    }

    /// Resolves names and aliases. Unlike a signal, a fault may name another machine's process.
    pub(crate) async fn resolve_all(&self, names: &[String]) -> Result<BTreeSet<String>, ClusterError> {
        let mut resolved = BTreeSet::new();
        for name in names {
            resolved.insert(if self.process(name).is_some() {
                name.clone()
            } else {
                self.resolve(name).await?
            });
        }
        Ok(resolved)
    }

    /// Each fault in words, with the address of a process that it names.
    pub(crate) fn describe_faults(&self) -> Vec<(HostPort, String)> {
        let faults = self.faults();
        let each = faults.describe().into_iter().flat_map(|(names, words)| {
            names
                .into_iter()
                .filter_map(move |name| Some((self.process(name)?.spec.address.clone(), words.clone())))
        });
        each.collect()
    }
}
