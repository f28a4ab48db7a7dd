//! Which copy of a store a recovery goes on from.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use agora_admin::{Copies, Copy, Prober, out};
use agora_db_node::RecoveryError;
use agora_lineage::{Step, latest};
use agora_proto::repair::DataCopy;
use agora_runtime::{ClusterConfig, Role};
use agora_storage::StorageError;
use anyhow::{anyhow, bail, ensure};

/// The end of the year 9999, beyond which no date can be printed.
const DATE_MS_MAX: u64 = 253_402_300_799_000;

/// The copies of one store that are in reach.
pub(super) struct Reach {
    role: Role,
    shop: Option<u64>,
    /// On this machine, and opened to the last record.
    readable: Vec<Copy>,
    /// On this machine.
    failed: Vec<(Copy, anyhow::Error)>,
    /// As the members that run report them.
    reported: Vec<Copy>,
    unseen: Vec<String>,
}

impl Reach {
    /// Opens the local copies in `scratch`. `home` is the data directory with the cluster's secret.
    pub async fn survey(
        file: &ClusterConfig,
        home: &Path,
        role: Role,
        scratch: &Path,
    ) -> anyhow::Result<Reach> {
        let prober = Prober::for_cluster(&ClusterConfig { data: home.into(), ..file.clone() }).ok();
        let processes = file.processes().map(|(role, name, address)| (role, name, Some(address))).collect();
        let (copies, _) = Copies::find(file, prober.as_ref(), processes).await;
        let mut here = copies.0.iter().filter(|copy| !copy.is_reported);
        here.try_for_each(|copy| agora_db_node::ensure_outside(copy.data.path.as_ref(), scratch))?;
        let (shop, all) = (copies.shop_for(role), copies.0.into_iter().filter(|copy| copy.role == role));
        let (reported, local): (Vec<_>, Vec<_>) = all.partition(|copy| copy.is_reported);
        let (mut readable, mut failed, mut opened) = (Vec::new(), Vec::new(), Vec::new());
        for copy in local {
            let examined = agora_db_node::examine(file, role, copy.data.path.as_ref(), scratch).await;
            if !examined.as_ref().is_err_and(is_in_use) {
                opened.push(copy.clone());
            }
            match examined {
                Ok(position) => {
                    let data = DataCopy { position: Some(position), ..copy.data };
                    readable.push(Copy::new(role, &copy.member, false, data));
                }
                Err(error) => failed.push((copy, error)),
            }
        }
        let (locked, opened) = (failed.iter().filter(|(_, error)| is_in_use(error)), opened.iter());
        let is_opened = |copy: &Copy| {
            opened.clone().any(|it| (&it.member, &it.data.position) == (&copy.member, &copy.data.position))
        };
        // A member that holds its lock may be unable to answer.
        let is_mute = |copy: &&Copy| reported.iter().all(|it| it.member != copy.member);
        let mute =
            locked.map(|(copy, _)| copy).filter(is_mute).map(|it| Copy { is_reported: true, ..it.clone() });
        let running = Vec::from_iter(reported.iter().filter(|copy| !is_opened(copy)).cloned().chain(mute));
        let is_seen = |name: &String| {
            running.iter().all(|it| it.member != *name || it.data.position.is_some())
                && running.iter().chain(opened.clone()).any(|it| it.member == *name)
        };
        let unseen =
            file.endpoints(role).iter().map(|node| node.name.clone()).filter(|name| !is_seen(name)).collect();
        let reported = running.into_iter().filter(|copy| copy.data.position.is_some()).collect();
        Ok(Reach { role, shop, readable, failed, reported, unseen })
    }

    /// One line for each copy, and one for the members that were not seen.
    pub fn print(&self) {
        for copy in self.readable.iter().chain(&self.reported) {
            let date_ms = copy.data.position.as_ref().map_or(0, |it| it.written_ms).min(DATE_MS_MAX);
            let date = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(date_ms));
            let written = match copy.position.log.last_write() {
                _ if !self.is_of_shop(copy) => "not of this shop".into(),
                None => "no write".into(),
                Some(_) if date_ms == 0 => "last write of unknown date".into(),
                Some(_) => format!("last write by {date}"),
            };
            out::line(&format!("{}: log position {}, {written}", describe(copy), copy.position.last_index()));
        }
        self.print_unusable();
        if !self.unseen.is_empty() {
            let names = self.unseen.join(", ");
            out::warning(Some(format!(
                "{names}: not seen, and may have later writes; start them, or copy their directories here"
            )));
        }
    }

    pub fn print_unusable(&self) {
        for (copy, error) in self.failed.iter().filter(|(_, error)| !is_in_use(error)) {
            out::line(&format!("{}: unusable: {}", describe(copy), cause(error)));
        }
    }

    /// Copies of another shop count only if there is nothing else.
    fn is_of_shop(&self, copy: &Copy) -> bool {
        let has_shop = |copy: &Copy| Some(copy.shop()) == self.shop;
        has_shop(copy) || !self.readable.iter().chain(&self.reported).any(has_shop)
    }

    /// The copies that can't be read, and may have writes of this shop.
    fn unusable(&self) -> impl Iterator<Item = &(Copy, anyhow::Error)> {
        self.failed.iter().filter(|(copy, error)| {
            let is_empty = matches!(error.downcast_ref(), Some(RecoveryError::Nothing(_)));
            !is_in_use(error) && !is_empty && (copy.shop() == 0 || self.is_of_shop(copy))
        })
    }

    /// The latest readable copy, of all or of those in the directory of one node. `name` is what the operator asked for.
    pub fn choose(mut self, name: &str, node: Option<&Path>, accepts_loss: bool) -> anyhow::Result<Copy> {
        let is_wanted =
            |copy: &Copy| node.is_none_or(|directory| Path::new(&copy.data.path).starts_with(directory));
        let pool =
            self.readable.iter().filter(|copy| is_wanted(copy) && (node.is_some() || self.is_of_shop(copy)));
        let pool = Vec::from_iter(pool.cloned());
        let in_use = self.failed.iter().position(|(copy, error)| is_wanted(copy) && is_in_use(error));
        if let Some(at) = in_use.filter(|_| node.is_some() || pool.is_empty()) {
            return Err(self.failed.swap_remove(at).1);
        }
        let is_named = |copy: &Copy| copy.member == name && copy.data.is_in_use;
        let Some(chosen) = latest(&pool, |copy| &copy.position, is_named) else {
            let last_resort = match self.role {
                Role::Financial => {
                    "start the ledger with its directories moved aside, and run `agora recover financial`"
                }
                _ => "restore a backup",
            };
            let error = self
                .failed
                .iter()
                .find(|(copy, _)| is_wanted(copy))
                .map(|(_, error)| format!(": {}", cause(error)));
            bail!(
                "no copy here can be read{}. If no other machine has one, {last_resort}",
                error.unwrap_or_default()
            );
        };
        self.check(chosen, name, accepts_loss).map(|()| chosen.clone())
    }

    /// Fails if to go on from `chosen` may lose writes, unless the operator accepts that.
    fn check(&self, chosen: &Copy, name: &str, accepts_loss: bool) -> anyhow::Result<()> {
        let (member, store, chosen_one) = (&chosen.member, self.role, describe(chosen));
        let others =
            Vec::from_iter(self.readable.iter().chain(&self.reported).filter(|it| self.is_of_shop(it)));
        let with_step = |step| {
            others
                .iter()
                .find(|it| (it.is_reported || it.data.path != chosen.data.path) && it.step(chosen) == step)
        };
        if let Some(rival) = with_step(Step::Choose).filter(|_| !(accepts_loss && member == name)) {
            bail!(
                "the copies have diverged: {chosen_one} and {} each have writes that the other lacks. Both stay as they are. \
                 Choose one with `agora recover {member} --into DIR --accept-loss`, or the same with the other node",
                describe(rival)
            );
        }
        if accepts_loss {
            return Ok(());
        }
        if let Some(later) = with_step(Step::GoOnFromIt) {
            bail!(
                "{} is later than {chosen_one}. Stop that member, and run `agora recover {store} --into DIR` on its machine. \
                 --accept-loss passes over it",
                describe(later),
            );
        }
        let go_on = format!("run `agora recover {name} --into DIR --accept-loss`");
        for (copy, error) in self.unusable() {
            let is = match copy.step(chosen) {
                Step::GiveUp | Step::Fenced => continue,
                Step::SetAside => "may be",
                Step::GoOnFromIt | Step::Choose => "is",
            };
            let (copy, cause) = (describe(copy), cause(error));
            bail!(
                "{copy} {is} later than {chosen_one}, but unusable: {cause}. If that can't be put right, {go_on}"
            );
        }
        match with_step(Step::SetAside) {
            Some(unknown) => Err(anyhow!(
                "{} can't be compared with {chosen_one}, and may have writes that it lacks. To go on without them, {go_on}",
                describe(unknown)
            )),
            None => Ok(()),
        }
    }

    /// Fails if a readable copy may have writes that the running members lack.
    pub fn refuse_loss(&self) -> anyhow::Result<()> {
        let running = || self.reported.iter().filter(|copy| copy.data.is_in_use);
        for copy in self.readable.iter().filter(|copy| self.is_of_shop(copy)) {
            ensure!(
                running().any(|own| matches!(copy.step(own), Step::GiveUp | Step::Fenced)),
                "{} has writes that the running members lack. Stop them, and run `agora recover {} --into DIR`. \
                 --accept-loss passes over it",
                describe(copy),
                self.role
            );
        }
        Ok(())
    }
}

fn is_in_use(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(StorageError::InUse { .. }))
}

/// Without the remedy, which is this command.
fn cause(error: &anyhow::Error) -> String {
    format!("{error:#}").replace(agora_storage::REMEDIES, "")
}

fn describe(Copy { member, is_reported, data, .. }: &Copy) -> String {
    format!("{} ({member}{})", data.path, if *is_reported { ", running" } else { "" })
}
