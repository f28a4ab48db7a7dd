//! Causes each mishap, and repairs it as the runbooks say.

use std::io;
use std::path::Path;
use std::time::Duration;

use agora_admin::Access;
use agora_admin::internal::write_file;
use agora_checker::check::Check;
use agora_cluster::Cluster;
use agora_process::Role;
use agora_process::internal::ClusterConfig;
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, Description};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::verdict::{POLL_INTERVAL, expect_healthy, expect_unhealthy};
use super::{Mishap, files};
use crate::faults::{Fault, Happening, InjectError, Injector, Schedule, Step};
use crate::subject::{Subject, SubjectError};

/// Time for the clients to write between two mishaps, and after a copy was taken.
const WORK_FOR: Duration = Duration::from_secs(1);

impl Injector {
    /// Like [`Injector::carry_out`], but ends at the first violation. `stop` leaves the current mishap unrepaired.
    pub(crate) async fn carry_out_mishaps(
        &self,
        schedule: &Schedule,
        enough: &CancellationToken,
        stop: &CancellationToken,
    ) -> (Result<(), InjectError>, Option<Check>) {
        let Subject::Own(cluster) = &self.cluster else { return (Ok(()), None) };
        let (began, mut done, mut wrong, mut undecided) = (Instant::now(), 0, Vec::new(), Vec::new());
        let all = async {
            let verdict = expect_healthy(cluster, self.ready_within).await;
            wrong.extend(verdict.err().map(|what| format!("before any mishap, {what}")));
            for (step, &mishap) in schedule.plan.steps.iter().zip(&schedule.mishaps) {
                let is_over = !step.patient && began.elapsed() > schedule.plan.length;
                let Some(role) = step.target.role().filter(|_| wrong.is_empty() && !is_over) else { break };
                sleep_until(began + step.at).await;
                if enough.is_cancelled() {
                    undecided
                        .extend(step.patient.then(|| "the mishaps after the operation limit".to_owned()));
                    break;
                }
                let label = format!("the {role} group, {}", mishap.name());
                Operator { injector: self, cluster, step, mishap, role, label }.run(&mut wrong).await?;
                done += 1;
                sleep(WORK_FOR).await;
            }
            Ok(())
        };
        let outcome = stop.run_until_cancelled(Box::pin(all)).await.unwrap_or(Ok(()));
        let guarantee =
            "each mishap raises its alarm; `health` is not 0 while it lasts, and is 0 after its repair";
        (outcome, Some(Check { undecided, ..Check::told("mishaps", guarantee, done, &wrong) }))
    }
}

/// One mishap in one group.
struct Operator<'a> {
    injector: &'a Injector,
    cluster: &'a Cluster,
    step: &'a Step,
    mishap: Mishap,
    role: Role,
    label: String,
}

impl Operator<'_> {
    /// Adds the violations to `wrong`.
    async fn run(&self, wrong: &mut Vec<String>) -> Result<(), InjectError> {
        let Operator { cluster, step, mishap, label, .. } = self;
        let (group, within) = (self.group(), self.injector.ready_within);
        let victims = mishap.victims(&group, step.pick);
        self.cause(victims).await?;
        if let Err(what) = expect_unhealthy(cluster, *mishap, victims, step.lasts, within).await {
            wrong.push(format!("{label}: while it lasts, {what}"));
            // The history then shows what this means for the clients.
            sleep(step.lasts).await;
        }
        if mishap.hits_whole_store() {
            self.kill(victims).await?;
            self.change(victims, files::put_back_own).await?;
            self.start(victims).await?;
            self.end(step.fault, victims).await?;
        } else {
            for name in victims {
                if let Err(error) = cluster.replace_node(name, within).await {
                    wrong.push(format!("{label}: `replace-node {name}` fails: {error}"));
                    return Err(SubjectError::from(error).into());
                }
            }
            self.end(step.fault, victims).await?;
            self.change(victims, files::delete_replaced).await?;
        }
        let verdict = expect_healthy(cluster, within).await;
        wrong.extend(verdict.err().map(|what| format!("{label}: after its repair, {what}")));
        Ok(())
    }

    async fn cause(&self, victims: &[String]) -> Result<(), InjectError> {
        let (mishap, pick) = (self.mishap, self.step.pick);
        if matches!(mishap, Mishap::OldStore | Mishap::OldDirectory) {
            self.take_old_copies(victims).await?;
        }
        self.begin(self.step.fault, victims);
        match mishap {
            Mishap::FlippedBits => {
                let directory = self.cluster.config().data_of(&victims[0]);
                let has_history = async || files::history_tables(&directory).pop();
                self.wait_for("its history is in no file", has_history).await?;
                self.change(victims, move |directory| files::flip_bits(directory, pick)).await
            }
            Mishap::DeletedDirectory => self.change(victims, files::delete).await,
            Mishap::StaleFile => self.start_stray().await,
            Mishap::EmptyStore | Mishap::OldStore | Mishap::OldDirectory => {
                self.kill(victims).await?;
                self.change(
                    victims,
                    if mishap.hits_whole_store() { files::set_aside } else { files::delete },
                )
                .await?;
                if mishap != Mishap::EmptyStore {
                    self.change(victims, files::put_back_copy).await?;
                }
                self.start(victims).await
            }
        }
    }

    /// Copies the directories, and waits until another store knows of later writes. Nothing can tell a younger copy of
    /// a whole store from the original.
    async fn take_old_copies(&self, victims: &[String]) -> Result<(), InjectError> {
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
        let (group, config) = (self.group(), self.cluster.config());
        let (stray, peers) = group.split_at(1);
        let mut stale = ClusterConfig::clone(&config);
        stale.endpoints_mut(self.role).truncate(1);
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

    fn group(&self) -> Vec<String> {
        self.cluster.config().endpoints(self.role).iter().map(|node| node.name.clone()).collect()
    }

    /// What a group's first member says about itself and the shop.
    async fn describe(&self, role: Role) -> Option<Description> {
        let config = self.cluster.config();
        let endpoint = config.endpoints(role).first()?.address.endpoint().ok()?;
        let channel = Access::for_cluster(&config).ok()?.dialer(role).connect_lazy(&endpoint);
        Some(ShopClient::new(channel).describe(DescribeRequest::default()).await.ok()?.into_inner())
    }

    /// Waits for something without which the mishap would not happen. A timeout makes the run incomplete.
    async fn wait_for<T>(&self, or_else: &str, find: impl AsyncFn() -> Option<T>) -> Result<T, InjectError> {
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
    async fn change(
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

    async fn kill(&self, names: &[String]) -> Result<(), InjectError> {
        Ok(try_join_all(names.iter().map(|name| self.injector.kill(name))).await.map(drop)?)
    }

    async fn start(&self, names: &[String]) -> Result<(), InjectError> {
        Ok(try_join_all(names.iter().map(|name| self.injector.restart(name))).await.map(drop)?)
    }

    fn begin(&self, fault: Fault, names: &[String]) {
        for process in names.iter().cloned() {
            self.injector.timeline.add(Happening::Began { fault, process, part: self.label.clone() });
        }
    }

    /// Records the end of a fault, and waits until its victims are ready.
    async fn end(&self, fault: Fault, names: &[String]) -> Result<(), InjectError> {
        for process in names.iter().cloned() {
            self.injector.timeline.add(Happening::Undone { fault, process });
        }
        for name in names {
            self.injector.recover(fault, name, &CancellationToken::new()).await?;
        }
        Ok(())
    }
}
