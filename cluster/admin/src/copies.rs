//! Finds the copies of a store's data, and derives the one next step for a store whose disks have failed.

use agora_identity::copies::{have_forked, latest, supersedes};
use agora_net::HostPort;
use agora_proto::alarm::Kind;
use agora_proto::repair::{DataCopy, Position};
use agora_runtime::{ClusterConfig, Role};
use futures::future::join_all;

use crate::prober::Prober;
use crate::status::{ClusterStatus, ProcessStatus, names, tier_name};

/// A directory with data of a store.
#[derive(Clone, Debug)]
pub struct Copy {
    /// The store.
    pub role: Role,
    /// The member in or beside whose directory it lies.
    pub member: String,
    /// Whether that member has told of it. Otherwise it was found on this machine.
    pub is_reported: bool,
    /// Its place and its position.
    pub data: DataCopy,
}

/// What the members that run report, and what this machine has in the cluster's data directory. A copy may be both.
#[derive(Clone, Debug, Default)]
pub struct Copies(pub Vec<Copy>);

impl Copies {
    /// Looks for the data of the stores' members among `processes`, and asks those that come with an address. Also
    /// returns those that gave no answer, each with the reason.
    pub async fn find(
        config: &ClusterConfig,
        prober: Option<&Prober>,
        processes: Vec<(Role, &str, Option<&HostPort>)>,
    ) -> (Copies, Vec<(String, String)>) {
        let found =
            processes.into_iter().filter(|(role, ..)| role.is_group()).map(async |(role, name, address)| {
                let directory = config.data_of(name);
                let local = tokio::task::spawn_blocking(move || agora_storage::copies_of(&directory));
                let reported = match prober.zip(address) {
                    Some((prober, address)) => prober.copies(role, address).await,
                    None => Ok(Vec::new()),
                };
                let silent = reported.as_ref().err().map(|why| (name.to_owned(), why.clone()));
                // A disk that hangs must not hang the diagnosis.
                let local =
                    tokio::time::timeout(crate::prober::PROBE_TIMEOUT, local).await.ok().and_then(Result::ok);
                let all = reported
                    .into_iter()
                    .flatten()
                    .map(|it| (true, it))
                    .chain(local.into_iter().flatten().map(|it| (false, it)));
                let copy = |(is_reported, data)| Copy { role, member: name.into(), is_reported, data };
                (Vec::from_iter(all.map(copy)), silent)
            });
        let (copies, silent): (Vec<_>, Vec<_>) = join_all(found).await.into_iter().unzip();
        (Copies(copies.concat()), silent.into_iter().flatten().collect())
    }

    /// The shop that most members of the other stores belong to. Members that run count for more than local directories, which
    /// may be of another cluster.
    pub fn shop_for(&self, role: Role) -> Option<u64> {
        let in_use =
            self.0.iter().filter(|copy| copy.data.is_in_use && (copy.role != role || copy.is_reported));
        let shops = in_use.filter_map(|copy| {
            Some(((copy.is_reported, copy.role != role), copy.data.position.as_ref()?.shop))
        });
        let shops = Vec::from_iter(shops.filter(|(_, shop)| *shop != 0));
        let votes = |own: &&((bool, bool), u64)| (own.0, shops.iter().filter(|other| other == own).count());
        shops.iter().max_by_key(votes).map(|(_, shop)| *shop)
    }

    /// The position of a member that runs.
    fn of(&self, node: &ProcessStatus) -> Option<&Position> {
        let own =
            self.0.iter().find(|copy| copy.member == node.name && copy.is_reported && copy.data.is_in_use);
        own?.data.position.as_ref()
    }

    /// What to do about a store, if that is more than to wait or to restart a process.
    pub(crate) fn next_step(&self, status: &ClusterStatus, role: Role) -> Option<String> {
        let shop = self.shop_for(role);
        let copies = self
            .0
            .iter()
            .filter(|copy| copy.role == role)
            .filter_map(|it| Some((it, it.data.position.as_ref()?)));
        let copies =
            Vec::from_iter(copies.filter(|(_, it)| it.shop != 0 && shop.is_none_or(|shop| shop == it.shop)));
        let members = Vec::from_iter(status.of_role(role).filter(|node| !status.is_no_member(node)));
        if members.iter().any(|node| node.has(Kind::Deleted)) {
            return None;
        }
        let recover = format!("stop its members and run `agora recover {role} --into DIR`");
        let (cause, step) = match members.iter().filter(|node| node.ready).find_map(|node| self.of(node)) {
            Some(own) => {
                // Without a fork, a copy is merely ahead of the member that was asked.
                let is_lost = |it: &Position| {
                    (it.shop, it.generation) == (own.shop, own.generation)
                        && have_forked(own, it)
                        && !supersedes(own, it)
                };
                if let Some((Copy { member, data, .. }, position)) = copies.iter().find(|(_, it)| is_lost(it))
                {
                    let how = if supersedes(position, own) { "" } else { ", and the two have diverged" };
                    let cause = format!("it lacks writes that {member} has in {}{how}", data.path);
                    return Some(format!("{}: {cause}; {recover}", tier_name(role)));
                }
                let is_obsolete =
                    |node: &ProcessStatus| node.stray && self.of(node).is_some_and(|it| it.shop == own.shop);
                let needs_help =
                    |node: &ProcessStatus| node.lasting_alarm().is_some_and(|it| it.is(Kind::Damaged));
                // One that has stopped replicating is not missed in the quorum.
                let unfit = members.iter().filter(|node| needs_help(node) || is_obsolete(node));
                let name = &unfit.min_by_key(|node| node.applied)?.name;
                (
                    format!("{name} does not repair itself"),
                    format!("check its disk and run `agora replace-node {name}`"),
                )
            }
            None if members.iter().any(|node| node.ready)
                || !self.is_stranded(status, role, &members, &copies) =>
            {
                return None;
            }
            None if latest(&copies, |(_, it)| it).is_none() => ("its copies have diverged".into(), recover),
            None => ("too few members have sound data".into(), recover),
        };
        let down = Vec::from_iter(members.into_iter().filter(|node| !node.answers()));
        let first = if down.is_empty() {
            String::new()
        } else {
            format!("start {}, and if that does not help, ", names(&down))
        };
        Some(format!("{}: {cause}; {first}{step}", tier_name(role)))
    }

    /// Whether a store that does not serve has data, but too few running members can use it.
    fn is_stranded(
        &self,
        status: &ClusterStatus,
        role: Role,
        members: &[&ProcessStatus],
        copies: &[(&Copy, &Position)],
    ) -> bool {
        let is_enough = |own: &Position| {
            let is_passed = |it: &Position| {
                own.shop != it.shop || own.generation != it.generation || have_forked(own, it)
            };
            copies.iter().all(|(_, it)| !is_passed(it) || supersedes(own, it))
        };
        let group = |node: &ProcessStatus| self.of(node).map(|it| it.group);
        let is_intact = |node: &ProcessStatus| {
            let peers = members.iter().copied().filter(|it| group(it) == group(node));
            let witness = peers.max_by_key(|it| (it.epoch, it.last)).unwrap_or(node);
            node.may_vote(witness) && !node.has(Kind::Damaged) && !node.has(Kind::Repairing)
        };
        let is_sound = |node: &ProcessStatus, own: &Position| {
            // Of a fork whose branches have the same writes, neither is sound.
            let mut rivals = members.iter().filter(|it| is_intact(it)).filter_map(|it| self.of(it));
            is_intact(node)
                && is_enough(own)
                && (own.shop != 0 || node.stray)
                && !rivals.any(|it| have_forked(own, it))
        };
        // A member of an earlier release reports nothing.
        let is_fit = |node: &ProcessStatus| self.of(node).map_or(is_intact(node), |own| is_sound(node, own));
        let (fit, unfit): (Vec<&ProcessStatus>, _) =
            members.iter().filter(|node| node.answers()).partition(|node| is_fit(node));
        // A whole group that is not the shop's has advice of its own, which must wait for the members that are down.
        let hides_a_copy = fit.iter().any(|node| node.stray) && members.iter().any(|node| !node.answers());
        !copies.is_empty() && (hides_a_copy || !unfit.is_empty() && 2 * fit.len() <= status.group_size(role))
    }
}
