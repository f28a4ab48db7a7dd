//! Which copy of a store a recovery goes on from.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use agora_admin::{Copies, Copy, Prober, out};
use agora_identity::copies::{is_as_late, latest, supersedes};
use agora_proto::repair::Position;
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
    readable: Vec<(Copy, Position)>,
    /// On this machine.
    failed: Vec<(Copy, anyhow::Error)>,
    /// As the members that run report them.
    reported: Vec<(Copy, Position)>,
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
        let (mut readable, mut failed) = (Vec::new(), Vec::new());
        for copy in local {
            match agora_db_node::examine(file, role, copy.data.path.as_ref(), scratch).await {
                Ok(position) => readable.push((copy, position)),
                Err(error) => failed.push((copy, error)),
            }
        }
        let (locked, unusable): (Vec<_>, Vec<_>) = failed.iter().partition(|(_, error)| is_in_use(error));
        let opened = readable.iter().map(|(copy, _)| copy).chain(unusable.iter().map(|(copy, _)| copy));
        let is_opened = |copy: &Copy| {
            opened.clone().any(|it| (&it.member, &it.data.position) == (&copy.member, &copy.data.position))
        };
        // A member that holds its lock may be unable to answer.
        let is_mute = |copy: &&Copy| reported.iter().all(|it| it.member != copy.member);
        let mute = locked
            .iter()
            .map(|(copy, _)| copy)
            .filter(is_mute)
            .map(|it| Copy { is_reported: true, ..it.clone() });
        let running = Vec::from_iter(reported.iter().filter(|copy| !is_opened(copy)).cloned().chain(mute));
        let is_seen = |name: &String| {
            running.iter().all(|it| it.member != *name || it.data.position.is_some())
                && running.iter().chain(opened.clone()).any(|it| it.member == *name)
        };
        let unseen =
            file.endpoints(role).iter().map(|node| node.name.clone()).filter(|name| !is_seen(name)).collect();
        let reported =
            running.into_iter().filter_map(|copy| Some((copy.clone(), copy.data.position?))).collect();
        Ok(Reach { role, shop, readable, failed, reported, unseen })
    }

    /// One line for each copy, and one for the members that were not seen.
    pub fn print(&self) {
        for (copy, position) in self.readable.iter().chain(&self.reported) {
            let date_ms = position.written.saturating_add_signed(position.clock_offset_ms);
            let written = match Some(UNIX_EPOCH + Duration::from_millis(date_ms.min(DATE_MS_MAX)))
                .filter(|_| position.written > 0)
            {
                _ if !self.is_of_shop(position) => "not of this shop".into(),
                Some(date) => format!("last write by {}", humantime::format_rfc3339_millis(date)),
                None => "no write".into(),
            };
            out::line(&format!("{}: log position {}, {written}", describe(copy), position.index));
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
    fn is_of_shop(&self, position: &Position) -> bool {
        let has_shop = |position: &Position| Some(position.shop) == self.shop;
        has_shop(position) || !self.readable.iter().chain(&self.reported).any(|(_, it)| has_shop(it))
    }

    /// The latest readable copy, of all or of those in the directory of one node. `name` is what the operator asked for.
    pub fn choose(mut self, name: &str, node: Option<&Path>, accepts_loss: bool) -> anyhow::Result<Copy> {
        let is_wanted =
            |copy: &Copy| node.is_none_or(|directory| Path::new(&copy.data.path).starts_with(directory));
        let pool = self
            .readable
            .iter()
            .filter(|(copy, it)| is_wanted(copy) && (node.is_some() || self.is_of_shop(it)));
        let pool = Vec::from_iter(pool.cloned());
        let in_use = self.failed.iter().position(|(copy, error)| is_wanted(copy) && is_in_use(error));
        if let Some(at) = in_use.filter(|_| node.is_some() || pool.is_empty()) {
            return Err(self.failed.swap_remove(at).1);
        }
        let Some(first) = pool.first() else {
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
        // Of diverged copies, one that ends its branch: the named member's, if it does.
        let is_named = |(copy, _): &&(Copy, Position)| copy.member == name && copy.data.is_in_use;
        let ends_branch = |(_, own): &&(Copy, Position)| {
            pool.iter().all(|(_, it)| is_as_late(own, it) || !is_as_late(it, own))
        };
        let best = latest(&pool, |(_, position)| position).or(pool.iter().filter(ends_branch).find(is_named));
        let (chosen, own) = best.or(pool.iter().find(ends_branch)).unwrap_or(first);
        let others = self.readable.iter().chain(&self.reported).filter(|(_, it)| self.is_of_shop(it));
        let later = Vec::from_iter(others.filter(|(_, it)| !is_as_late(own, it)));
        let is_later = |it: &Position| self.is_of_shop(it) && !supersedes(own, it);
        let unusable = self
            .failed
            .iter()
            .find(|(it, error)| !is_in_use(error) && it.data.position.as_ref().is_some_and(is_later));
        let (member, store, chosen_one) = (&chosen.member, self.role, describe(chosen));
        match (later.iter().find(|(_, it)| !is_as_late(it, own)), later.first(), unusable) {
            (Some((rival, _)), ..) if !(accepts_loss && member == name) => Err(anyhow!(
                "the copies have diverged: {chosen_one} and {} each have writes that the other lacks. Both stay as they are. \
                 Choose one with `agora recover {member} --into DIR --accept-loss`, or the same with the other node",
                describe(rival)
            )),
            _ if accepts_loss => Ok(chosen.clone()),
            (_, Some((copy, _)), _) => Err(anyhow!(
                "{} is later than {chosen_one}. Stop that member, and run `agora recover {store} --into DIR` on its machine. \
                 --accept-loss passes over it",
                describe(copy),
            )),
            (.., Some((copy, error))) => Err(anyhow!(
                "{} is later than {chosen_one}, but unusable: {}. If that can't be put right, run \
                 `agora recover {name} --into DIR --accept-loss`",
                describe(copy),
                cause(error)
            )),
            _ => Ok(chosen.clone()),
        }
    }

    /// Fails if a readable copy has writes that the running members lack.
    pub fn refuse_loss(&self) -> anyhow::Result<()> {
        let running = || self.reported.iter().filter(|(copy, _)| copy.data.is_in_use);
        for (copy, position) in self.readable.iter().filter(|(_, it)| self.is_of_shop(it)) {
            ensure!(
                running().any(|(_, own)| supersedes(own, position)),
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
