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
    pub async fn survey(file: &ClusterConfig, home: &Path, role: Role, scratch: &Path) -> Reach {
        let prober = Prober::for_cluster(&ClusterConfig { data: home.into(), ..file.clone() }).ok();
        let copies = Copies::find(file, prober.as_ref(), |_| true).await;
        let (shop, all) = (copies.shop_for(role), copies.0.into_iter().filter(|copy| copy.role == role));
        let (reported, local): (Vec<_>, Vec<_>) = all.partition(|copy| copy.is_reported);
        let mut unseen = Vec::from_iter(file.endpoints(role).iter().map(|node| node.name.clone()));
        unseen.retain(|name| reported.iter().chain(&local).all(|copy| copy.member != *name));
        let (mut readable, mut failed) = (Vec::new(), Vec::new());
        for copy in local {
            match agora_db_node::examine(file, role, copy.data.path.as_ref(), scratch).await {
                Ok(position) => readable.push((copy, position)),
                Err(error) => failed.push((copy, error)),
            }
        }
        let opened = readable
            .iter()
            .map(|(copy, _)| copy)
            .chain(failed.iter().filter(|it| !is_in_use(&it.1)).map(|it| &it.0));
        let is_opened = |copy: &Copy| {
            opened.clone().any(|it| (&it.member, &it.data.position) == (&copy.member, &copy.data.position))
        };
        let reported = reported.into_iter().filter(|copy| !is_opened(copy));
        let reported = reported.filter_map(|copy| Some((copy.clone(), copy.data.position?))).collect();
        Reach { role, shop, readable, failed, reported, unseen }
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
        for (copy, error) in self.failed.iter().filter(|(_, error)| !is_in_use(error)) {
            out::line(&format!("{}: unusable: {}", describe(copy), cause(error)));
        }
        if !self.unseen.is_empty() {
            let names = self.unseen.join(", ");
            out::warning(Some(format!(
                "{names}: not seen, and may have later writes; start them, or copy their directories here"
            )));
        }
    }

    /// Copies of another shop count only if there is nothing else.
    fn is_of_shop(&self, position: &Position) -> bool {
        let has_shop = |position: &Position| Some(position.shop) == self.shop;
        has_shop(position) || !self.readable.iter().chain(&self.reported).any(|(_, it)| has_shop(it))
    }

    /// The latest readable copy, of all or of those in the directory of one node.
    pub fn choose(mut self, node: Option<&Path>, accepts_loss: bool) -> anyhow::Result<Copy> {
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
        let (chosen, own) = latest(&pool, |(_, position)| position).unwrap_or(first);
        let others = self.readable.iter().chain(&self.reported).filter(|(_, it)| self.is_of_shop(it));
        let later = Vec::from_iter(others.filter(|(_, it)| !is_as_late(own, it)));
        let is_rival = |it: &&&(Copy, Position)| !is_as_late(&it.1, own);
        let (name, chosen_one) = (&chosen.member, describe(chosen));
        match later.iter().find(is_rival).or(later.first()) {
            Some(rival) if !(accepts_loss && node.is_some()) && is_rival(&rival) => Err(anyhow!(
                "the copies have diverged: {chosen_one} and {} each have writes that the other lacks. Both stay as they are. \
                 Choose one with `agora recover {name} --into DIR --accept-loss`, or the same with the other node",
                describe(&rival.0)
            )),
            Some((copy, _)) if !accepts_loss => Err(anyhow!(
                "{} is later than {chosen_one}. Stop that member, and run `agora recover {} --into DIR` on its machine. \
                 --accept-loss passes over it",
                describe(copy),
                self.role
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
