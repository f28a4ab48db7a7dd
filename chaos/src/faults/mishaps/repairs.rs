//! The mishaps after which nodes must repair themselves.
//!
//! The alarm `damaged` may be over before anyone asks, so the evidence of a repair is its record in the node's directory.

use std::time::Duration;

use agora_admin::Checksums;
use agora_proto::alarm::Kind;
use agora_storage::{Repair, position_of};
use tokio::time::{Instant, sleep};

use super::files;
use super::operator::Operator;
use super::verdict::{POLL_INTERVAL, expect_healthy, expect_unhealthy};
use crate::faults::InjectError;
use crate::faults::mishap::Mishap;
use crate::subject::SubjectError;

/// The longest runs of a victim between kills. Under load, they end about when it starts, catches up and compares.
const KILL_WITHIN_MS: [u32; 3] = [1, 500, 1_500];

impl Operator<'_> {
    /// Causes the mishap and waits for the repairs. Adds the violations to `wrong`.
    pub(super) async fn run_with_repairs(&self, wrong: &mut Vec<String>) -> Result<(), InjectError> {
        let Operator { cluster, step, mishap, ref label, .. } = *self;
        let (within, mut added) = (self.injector.ready_within, Vec::new());
        while mishap == Mishap::TwoOfFive && added.len() < 2 {
            added.push(cluster.add_node(self.role, None, within).await.map_err(SubjectError::from)?);
        }
        let (group, began_ns) = (self.group(self.role), self.recorder.now_ns());
        let victims = mishap.victims(&group, step.pick);
        let mut note =
            |verdict: Result<(), String>| wrong.extend(verdict.err().map(|it| format!("{label}: {it}")));
        self.change(victims, files::forget_repairs).await?;
        self.damage(victims).await?;
        if mishap == Mishap::TwoOfThree {
            note(self.expect_waiting(victims).await);
            // That makes a sound majority, with which the other victim needs no operator.
            self.put_back(&victims[..1]).await?;
        } else if mishap == Mishap::KilledRepair {
            self.kill_during_repair(victims).await?;
        }
        let repairing = &victims[usize::from(mishap == Mishap::TwoOfThree)..];
        note(self.expect_repaired(repairing).await);
        self.end(step.fault, repairing).await?;
        note(expect_healthy(cluster, repairing, within).await);
        let failed = self.recorder.error_since(began_ns).filter(|_| mishap != Mishap::TwoOfThree);
        note(failed.map_or(Ok(()), |error| Err(format!("a client's call fails: {error}"))));
        for name in &added {
            cluster.remove_node(name).await.map_err(SubjectError::from)?;
        }
        self.change(&added, files::delete_replaced).await
    }

    async fn damage(&self, victims: &[String]) -> Result<(), InjectError> {
        let Operator { step, mishap, .. } = *self;
        let (pick, is_old) = (step.pick, mishap.has_old_copy(step.pick));
        let (old, corrupt) = victims.split_at(usize::from(is_old));
        if is_old {
            self.take_old_copies(old).await?;
        }
        self.begin(step.fault, victims);
        if mishap == Mishap::FlippedBits {
            let directory = self.cluster.config().data_of(&victims[0]);
            let has_history = async || files::history_tables(&directory).pop();
            self.wait_for("its history is in no file", has_history).await?;
            return self.change(victims, move |directory| files::flip_bits(directory, pick)).await;
        }
        self.kill(victims).await?;
        if mishap == Mishap::TwoOfThree {
            self.change(&victims[..1], files::keep_own).await?;
        }
        self.change(old, |directory| files::delete(directory).and_then(|()| files::put_back_copy(directory)))
            .await?;
        self.change(corrupt, move |directory| files::flip_identity(directory, pick)).await?;
        self.start(victims).await
    }

    async fn kill_during_repair(&self, victims: &[String]) -> Result<(), InjectError> {
        self.wait_for("its repair does not begin", async || self.repairs(&victims[0]).pop()).await?;
        for within_ms in KILL_WITHIN_MS {
            sleep(Duration::from_millis((self.step.pick % within_ms).into())).await;
            self.kill(victims).await?;
            self.start(victims).await?;
        }
        Ok(())
    }

    /// Without a sound majority, the victims must ask for an operator and keep their data.
    async fn expect_waiting(&self, victims: &[String]) -> Result<(), String> {
        let (began, within) = (Instant::now(), self.injector.ready_within);
        let keep_their_data = || match victims.iter().find(|name| !self.repairs(name).is_empty()) {
            Some(name) => Err(format!("{name} sets its data aside, although no majority is sound")),
            None => Ok(()),
        };
        loop {
            let status = self.cluster.status(Checksums::Skip).await;
            keep_their_data()?;
            let mut nodes = status.processes.iter().filter(|node| victims.contains(&node.name));
            match nodes.find(|node| node.lasting_alarm().is_none()) {
                None => break,
                Some(node) if began.elapsed() >= within => {
                    return Err(format!("{} asks for no operator", node.name));
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
        expect_unhealthy(self.cluster, self.mishap, Kind::Damaged, victims, self.step.lasts, within).await?;
        keep_their_data()
    }

    /// The victims must take turns, and each must repair itself once, without a restart, and keep its old data.
    async fn expect_repaired(&self, victims: &[String]) -> Result<(), String> {
        let (began, mut first_pids) = (Instant::now(), None);
        let position = |name: &str| position_of(&self.cluster.config().data_of(name));
        let has_voted = |name: &String| position(name).is_some_and(|position| position.member.is_some());
        loop {
            // A probe is not atomic, so two alarms overlap for certain only if both repairs began before it.
            let repairs = Vec::from_iter(victims.iter().map(|name| self.repairs(name)));
            let status = self.cluster.status(Checksums::Skip).await;
            let nodes = || status.processes.iter().filter(|node| victims.contains(&node.name));
            let (pids, names) = (Vec::from_iter(nodes().map(|node| node.pid)), victims.join(" and "));
            if *first_pids.get_or_insert_with(|| pids.clone()) != pids {
                return Err(format!("the repair of {names} ends a process"));
            } else if !repairs.iter().any(Vec::is_empty)
                && nodes().filter(|it| it.has(Kind::Repairing)).count() > 1
            {
                return Err(format!("{names} repair themselves at once"));
            } else if repairs.iter().all(|all| matches!(&all[..], [only] if only.has_old_data()))
                && victims.iter().all(has_voted)
            {
                return Ok(());
            } else if began.elapsed() >= self.injector.ready_within * victims.len() as u32 {
                return Err(format!("{names} must each complete one repair, but began {repairs:?}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn repairs(&self, name: &str) -> Vec<Repair> {
        Repair::all(&self.cluster.config().data_of(name)).unwrap_or_default()
    }
}
