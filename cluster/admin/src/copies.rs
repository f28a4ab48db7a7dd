//! Finds the copies of a store's data, and derives the one next step for a store whose disks have failed.

use agora_lineage::{Logs, Position, Step, compare, latest, next_step};
use agora_net::HostPort;
use agora_proto::alarm::Kind;
use agora_proto::repair::DataCopy;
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
    /// Its place and its owner.
    pub data: DataCopy,
    /// Which writes it holds.
    pub position: Position,
}

impl Copy {
    /// The copy that `data` describes.
    pub fn new(role: Role, member: &str, is_reported: bool, data: DataCopy) -> Copy {
        let position = data.position.as_ref().map_or_else(Position::unknown, Into::into);
        Copy { role, member: member.into(), is_reported, data, position }
    }

    /// 0 if it has joined no shop, or if that is unknown.
    pub fn shop(&self) -> u64 {
        self.data.position.as_ref().map_or(0, |position| position.shop)
    }

    /// What may become of it, if the store goes on from `other`.
    pub fn step(&self, other: &Copy) -> Step {
        next_step(compare(&self.position, &other.position))
    }

    /// Whether it has writes that `other` will never get. On the same line, a member that runs would catch up.
    fn is_missed_by(&self, other: &Copy) -> bool {
        let comparison = compare(&self.position, &other.position);
        next_step(comparison).is_needed() && matches!(comparison.logs, Logs::Forked | Logs::Forgotten)
    }

    fn is_of_same_generation(&self, other: &Copy) -> bool {
        self.shop() == other.shop() && self.position.generation == other.position.generation
    }

    fn has_forked_from(&self, other: &Copy) -> bool {
        compare(&self.position, &other.position).logs == Logs::Forked
    }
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
                let copy = |(is_reported, data)| Copy::new(role, name, is_reported, data);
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
        let shops = in_use.map(|copy| ((copy.is_reported, copy.role != role), copy.shop()));
        let shops = Vec::from_iter(shops.filter(|(_, shop)| *shop != 0));
        let votes = |own: &&((bool, bool), u64)| (own.0, shops.iter().filter(|other| other == own).count());
        shops.iter().max_by_key(votes).map(|(_, shop)| *shop)
    }

    /// The copy that a member runs on, if it has told of one.
    fn of(&self, node: &ProcessStatus) -> Option<&Copy> {
        let is_own = |copy: &&Copy| copy.member == node.name && copy.is_reported && copy.data.is_in_use;
        self.0.iter().find(is_own).filter(|copy| copy.data.position.is_some())
    }

    /// The copies of the shop's store.
    fn of_shop(&self, role: Role) -> Vec<&Copy> {
        let shop = self.shop_for(role);
        let is_shops = |copy: &&Copy| copy.shop() != 0 && shop.is_none_or(|shop| shop == copy.shop());
        self.0.iter().filter(|copy| copy.role == role).filter(is_shops).collect()
    }

    /// The copy of a member that serves.
    fn serving(&self, status: &ClusterStatus, role: Role) -> Option<&Copy> {
        let mut members = status.of_role(role).filter(|node| node.ready && !status.is_no_member(node));
        members.find_map(|node| self.of(node))
    }

    /// The directory of this member, if it has writes that the members which serve lack.
    pub(crate) fn missed_directory(&self, status: &ClusterStatus, role: Role, member: &str) -> Option<&str> {
        let serving = self.serving(status, role)?;
        let is_missed =
            |copy: &&Copy| copy.member == member && copy.data.is_in_use && copy.is_missed_by(serving);
        self.of_shop(role).into_iter().find(is_missed).map(|copy| copy.data.path.as_str())
    }

    /// What to do about a store, if that is more than to wait or to restart a process.
    pub(crate) fn next_step(&self, status: &ClusterStatus, role: Role) -> Option<String> {
        let copies = self.of_shop(role);
        let members = Vec::from_iter(status.of_role(role).filter(|node| !status.is_no_member(node)));
        if members.iter().any(|node| node.has(Kind::Deleted)) {
            return None;
        }
        let recover = format!("stop its members and run `agora recover {role} --into DIR`");
        let (cause, step) = match self.serving(status, role) {
            Some(own) => {
                if let Some(lost) =
                    copies.iter().find(|it| it.is_of_same_generation(own) && it.is_missed_by(own))
                {
                    let how = if lost.step(own) == Step::Choose { ", and the two have diverged" } else { "" };
                    let cause =
                        format!("it lacks writes that {} has in {}{how}", lost.member, lost.data.path);
                    return Some(format!("{}: {cause}; {recover}", tier_name(role)));
                }
                let is_obsolete = |node: &ProcessStatus| {
                    node.stray && self.of(node).is_some_and(|it| it.shop() == own.shop())
                };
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
            None if have_diverged(&copies) => ("its copies have diverged".into(), recover),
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
        copies: &[&Copy],
    ) -> bool {
        let is_enough = |own: &Copy| {
            copies.iter().all(|it| match it.is_of_same_generation(own) {
                true => !it.is_missed_by(own),
                false => matches!(it.step(own), Step::GiveUp | Step::Fenced),
            })
        };
        let group = |node: &ProcessStatus| Some(self.of(node)?.data.position.as_ref()?.group);
        let is_intact = |node: &ProcessStatus| {
            let peers = members.iter().copied().filter(|it| group(it) == group(node));
            let witness = peers.max_by_key(|it| (it.epoch, it.last)).unwrap_or(node);
            node.may_vote(witness) && !node.has(Kind::Damaged) && !node.has(Kind::Repairing)
        };
        let is_sound = |node: &ProcessStatus, own: &Copy| {
            // Of a fork whose branches have the same writes, neither is sound.
            let mut rivals = members.iter().filter(|it| is_intact(it)).filter_map(|it| self.of(it));
            is_intact(node)
                && is_enough(own)
                && (own.shop() != 0 || node.stray)
                && !rivals.any(|it| it.has_forked_from(own))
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

fn have_diverged(copies: &[&Copy]) -> bool {
    let best = latest(copies, |copy| &copy.position, |_| false);
    best.is_some_and(|best| copies.iter().any(|copy| copy.step(best) == Step::Choose))
}
