//! Causes the mishaps that need an operator, and repairs them as the runbooks say.

use std::io;
use std::path::Path;
use std::time::Duration;

use agora_admin::write_file;
use agora_checker::history::Recorder;
use agora_launcher::Cluster;
use agora_proto::alarm;
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, Description};
use agora_runtime::{ClusterConfig, Role};
use futures::future::try_join_all;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::files;
use super::verdict::{POLL_INTERVAL, expect_unhealthy};
use crate::faults::mishap::Mishap;
use crate::faults::{Fault, Happening, InjectError, Injector, Step};
use crate::subject::SubjectError;

/// Time for the clients to write between two mishaps, and after a copy was taken.
pub(super) const WORK_FOR: Duration = Duration::from_secs(1);

/// One mishap in one group.
pub(super) struct Operator<'a> {
    pub injector: &'a Injector,
    pub cluster: &'a Cluster,
    pub recorder: &'a Recorder,
    pub step: &'a Step,
    pub mishap: Mishap,
    pub role: Role,
    pub label: String,
}

impl Operator<'_> {
    /// Causes and repairs the mishap. Adds the violations to `wrong`.
    pub(crate) async fn run_with_alarm(
        &self,
        alarm: alarm::Kind,
        wrong: &mut Vec<String>,
    ) -> Result<(), InjectError> {
        let Operator { cluster, step, mishap, label, .. } = self;
        let (group, within) = (self.group(self.role), self.injector.ready_within);
        let victims = mishap.victims(&group, step.pick);
        self.cause(victims).await?;
        if let Err(what) = expect_unhealthy(cluster, *mishap, alarm, victims, step.lasts, within).await {
            wrong.push(format!("{label}: while it lasts, {what}"));
            // The history then shows what this means for the clients.
            sleep(step.lasts).await;
        }
        if mishap.hits_whole_store() {
            return self.put_back(victims).await;
        }
        for name in victims {
            if let Err(error) = cluster.replace_node(name, within).await {
                wrong.push(format!("{label}: `replace-node {name}` fails: {error}"));
                return Err(SubjectError::from(error).into());
            }
        }
        self.end(step.fault, victims).await?;
        self.change(victims, files::delete_replaced).await
    }

    /// Restarts nodes on the directories that were set aside.
    pub async fn put_back(&self, victims: &[String]) -> Result<(), InjectError> {
        self.kill(victims).await?;
        self.change(victims, files::put_back_own).await?;
        self.start(victims).await?;
        self.end(self.step.fault, victims).await
    }

    async fn cause(&self, victims: &[String]) -> Result<(), InjectError> {
        let mishap = self.mishap;
        if mishap == Mishap::OldStore {
            self.take_old_copies(victims).await?;
        }
        self.begin(self.step.fault, victims);
        match mishap {
            Mishap::DeletedDirectory => self.change(victims, files::delete).await,
            Mishap::StaleFile => self.start_stray().await,
            _ => {
                self.kill(victims).await?;
                self.change(victims, files::set_aside).await?;
                if mishap == Mishap::OldStore {
                    self.change(victims, files::put_back_copy).await?;
                }
                self.start(victims).await
            }
        }
    }

    /// Copies the directories, and waits until another store knows of later writes. Nothing can tell a younger copy of
    /// a whole store from the original.
    pub(crate) async fn take_old_copies(&self, victims: &[String]) -> Result<(), InjectError> {
        self.begin(Fault::Kill, victims);
        self.kill(victims).await?;
        self.change(victims, files::keep_copy).await?;
        self.start(victims).await?;
        self.end(Fault::Kill, victims).await?;
        sleep(WORK_FOR).await;
        if self.mishap.hits_whole_store() {
            let own =
                self.wait_for("it does not describe itself", async || self.describe(self.role).await).await?;
            let progress = |seen: &Description| Some(seen.record.as_ref()?.holder(own.store())?.progress);
            let other = if self.role == Role::Customer { Role::Product } else { Role::Customer };
            let is_ahead = async || self.describe(other).await.filter(|seen| progress(seen) > progress(&own));
            self.wait_for("no other store learns of its writes", is_ahead).await?;
        }
        Ok(())
    }

    /// Lets the first member bootstrap a group of its own. Its peers are down meanwhile, or they would take it in.
    async fn start_stray(&self) -> Result<(), InjectError> {
        let (group, config) = (self.group(self.role), self.cluster.config());
        let (stray, peers) = group.split_at(1);
        let mut stale = ClusterConfig::clone(&config);
        stale.endpoints_mut(self.role).truncate(1);
        // It is from before any change of members.
        stale.membership = Default::default();
        let write = |file| write_file(file, &config.data.join("cluster.toml")).map_err(SubjectError::from);
        self.begin(Fault::KillAll, peers);
        self.kill(&group).await?;
        self.change(stray, files::delete).await?;
        // Processes read the file only when they start.
        write(&stale)?;
        self.start(stray).await?;
        let is_alone =
            async || self.describe(self.role).await.filter(|it| it.group != 0 && it.members == stray);
        let bootstrapped = self.wait_for("it bootstraps no group of its own", is_alone).await;
        write(&config)?;
        bootstrapped?;
        self.start(peers).await?;
        self.end(Fault::KillAll, peers).await
    }

    pub fn group(&self, role: Role) -> Vec<String> {
        self.cluster.config().endpoints(role).iter().map(|node| node.name.clone()).collect()
    }

    /// What a group's first member says about itself and the shop.
    async fn describe(&self, role: Role) -> Option<Description> {
        let config = self.cluster.config();
        let endpoint = config.endpoints(role).first()?.address.endpoint().ok()?;
        let channel = config.dialer(role).ok()?.connect_lazy(&endpoint);
        Some(ShopClient::new(channel).describe(DescribeRequest::default()).await.ok()?.into_inner())
    }

    /// Waits for something without which the mishap would not happen. A timeout makes the run incomplete.
    pub async fn wait_for<T>(
        &self,
        or_else: &str,
        find: impl AsyncFn() -> Option<T>,
    ) -> Result<T, InjectError> {
        let finding = async {
            loop {
                match find().await {
                    Some(found) => return found,
                    None => sleep(POLL_INTERVAL).await,
                }
            }
        };
        let failed =
            |_| InjectError::Sabotage { process: self.label.clone(), error: io::Error::other(or_else) };
        timeout(self.injector.ready_within, finding).await.map_err(failed)
    }

    /// Changes the directories of these nodes.
    pub async fn change(
        &self,
        names: &[String],
        change: impl Fn(&Path) -> io::Result<()> + Copy + Send + 'static,
    ) -> Result<(), InjectError> {
        for name in names {
            let directory = self.cluster.config().data_of(name);
            let changed = tokio::task::spawn_blocking(move || change(&directory)).await;
            let changed = changed.unwrap_or_else(|error| Err(error.into()));
            changed.map_err(|error| InjectError::Sabotage { process: name.clone(), error })?;
        }
        Ok(())
    }

    pub async fn kill(&self, names: &[String]) -> Result<(), InjectError> {
        Ok(try_join_all(names.iter().map(|name| self.injector.kill(name))).await.map(drop)?)
    }

    pub async fn start(&self, names: &[String]) -> Result<(), InjectError> {
        Ok(try_join_all(names.iter().map(|name| self.injector.restart(name))).await.map(drop)?)
    }

    pub fn begin(&self, fault: Fault, names: &[String]) {
        for process in names.iter().cloned() {
            self.injector.timeline.add(Happening::Began { fault, process, part: self.label.clone() });
        }
    }

    /// Records the end of a fault, and waits until its victims are ready.
    pub async fn end(&self, fault: Fault, names: &[String]) -> Result<(), InjectError> {
        for process in names.iter().cloned() {
            self.injector.timeline.add(Happening::Undone { fault, process });
        }
        for name in names {
            self.injector.recover(fault, name, &CancellationToken::new()).await?;
        }
        Ok(())
    }
}
