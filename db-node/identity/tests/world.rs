//! Three machines for each store, a frontend, and an operator who reads `health`.
//!
//! Consensus is left out: a group is one copy of its data, and a node has a quorum if most of that group's members run
//! on that copy and reach each other. All decisions are those of the real rule.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use agora_identity::advice::{self, Advice, Remedy};
use agora_identity::caller::{self, Answer, Choice};
use agora_identity::node::{self, Verdict};
use agora_identity::*;

pub const MACHINES: usize = 3;

/// A machine, and the node that runs on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(pub Store, pub usize);

impl Name {
    pub fn all() -> impl Iterator<Item = Name> {
        Store::ALL.into_iter().flat_map(Name::of)
    }

    pub fn of(store: Store) -> impl Iterator<Item = Name> {
        (0..MACHINES).map(move |index| Name(store, index))
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.0.name(), self.1 + 1)
    }
}

/// A mistake in how a party uses the rule. Each must break one of the properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Nodes do not pass on the progress of other stores.
    ProgressIsLost,
    /// A frontend takes its cluster file to list only the nodes that answer.
    SilenceCounts,
    /// Reports do not say whether a quorum stands behind them.
    LoneReportsCount,
    /// Callers take a node that is starting for one that serves.
    LoneNodesServe,
    /// Any node of another group may claim a node, with or without a quorum.
    LoneCallersCount,
    /// `health` calls a node foreign although only one store speaks against it.
    OneStoreOutvotes,
}

/// The directories of one group. A copy of them is another `Data` with the same cluster id.
#[derive(Clone, Debug)]
pub struct Data {
    /// What the stories call it.
    pub label: String,
    pub store: Store,
    pub cluster_id: Option<ClusterId>,
    pub generation: Generation,
    /// The members are the first so many machines.
    pub size: usize,
    pub state: State,
    pub cluster_version: u32,
    pub is_empty: bool,
    /// Changes that were proposed, and may still be committed late or again.
    pub proposed: Vec<Change>,
}

impl Data {
    pub fn report(&self, name: Name, has_quorum: bool) -> Report {
        let State { record, is_new, is_outdated, has_new_writes } = self.state.clone();
        let members: Vec<_> = Name::of(self.store).take(self.size).map(|name| name.to_string()).collect();
        let Data { store, cluster_id, generation, cluster_version, .. } = *self;
        let refers_to = match store {
            Store::Customer if !self.is_empty => vec![Store::Product, Store::Ledger],
            Store::Product if !self.is_empty => vec![Store::Customer],
            _ => Vec::new(),
        };
        Report {
            node: name.to_string(),
            group: Group { store, cluster_id, generation, addresses: members.clone(), members, is_new },
            has_quorum,
            record,
            is_outdated,
            has_new_writes,
            cluster_version,
            is_empty: self.is_empty && generation == Generation::default(),
            refers_to,
        }
    }

    pub fn apply(&mut self, change: &Change) {
        assert!(self.cluster_version >= RECORD_VERSION, "an older build could not read {change:?}");
        self.state.apply(&mut self.generation, change);
    }

    pub fn write(&mut self) {
        self.state.has_new_writes |= self.state.record.is_some();
        self.is_empty = false;
    }
}

/// What a running node has in memory.
#[derive(Clone, Debug)]
pub struct Process {
    pub gossip: Gossip,
    /// What it has applied. That lags while it has no quorum.
    pub applied: Report,
    /// Its latest verdict, and the record behind it.
    pub judged: Option<(Verdict, Option<Record>)>,
    pub advice: Option<Advice>,
    /// The serving nodes of other groups that have called it.
    pub callers: BTreeSet<Name>,
    /// The data of every quorum that it has heard. Only the checks look at this.
    pub heard: BTreeSet<usize>,
    has_tried_others: bool,
}

#[derive(Clone, Debug)]
pub struct Machine {
    /// An index into [`World::data`].
    pub data: Option<usize>,
    /// How many nodes its cluster file lists for each store.
    pub file: [usize; 3],
    pub process: Option<Process>,
}

/// What `health` tells the operator about a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Finding {
    Stopped,
    /// Its peers have seen a later stamp of its directory. That is the transport's work, not the rule's.
    OldDirectory,
    Advised(Advice),
    Claimed,
    Verdict(caller::Verdict),
}

#[derive(Clone, Debug, Default)]
pub struct World {
    pub data: Vec<Data>,
    pub machines: BTreeMap<Name, Machine>,
    /// The current cluster file, which the frontend and the operator have.
    pub file: [usize; 3],
    /// The data with the latest acknowledged writes of each store. Only the checks and the operator's hands know it.
    pub shop: [usize; 3],
    /// Machines that reach nobody.
    pub isolated: BTreeSet<Name>,
    /// Stores that reach no other store.
    pub cut_off: BTreeSet<Store>,
    pub frontend: Choice,
    /// All data that has had a quorum.
    pub spoken: BTreeSet<usize>,
    pub now: Duration,
    pub bug: Option<Bug>,
    ids: u64,
}

impl World {
    /// Nothing runs yet.
    pub fn new(file: [usize; 3], cluster_version: u32) -> World {
        let machines = Name::all().map(|name| (name, Machine { data: None, file, process: None })).collect();
        let mut world = World { machines, file, ..World::default() };
        for store in Store::ALL {
            world.shop[store as usize] = world.bootstrap("own", store, file[store as usize], cluster_version);
            world.members(store).for_each(|name| world.machine(name).data = Some(store as usize));
        }
        world
    }

    /// Unique, and in no particular order.
    pub fn new_id(&mut self) -> NonZeroU64 {
        self.ids += 1;
        NonZeroU64::new(self.ids.wrapping_mul(0x9e37_79b9_7f4a_7c15)).unwrap()
    }

    pub fn bootstrap(&mut self, label: &str, store: Store, size: usize, cluster_version: u32) -> usize {
        let data = Data {
            label: label.into(),
            store,
            cluster_id: Some(ClusterId(self.new_id())),
            generation: Generation::default(),
            size,
            state: State { is_new: cluster_version >= RECORD_VERSION, ..State::default() },
            cluster_version,
            is_empty: true,
            proposed: Vec::new(),
        };
        self.data.push(data);
        self.data.len() - 1
    }

    pub fn members(&self, store: Store) -> impl Iterator<Item = Name> + use<> {
        Name::of(store).take(self.file[store as usize])
    }

    pub fn listed(&self) -> Vec<Name> {
        Store::ALL.into_iter().flat_map(|store| self.members(store)).collect()
    }

    pub fn machine(&mut self, name: Name) -> &mut Machine {
        self.machines.get_mut(&name).unwrap()
    }

    pub fn process(&self, name: Name) -> Option<&Process> {
        self.machines[&name].process.as_ref()
    }

    pub fn is_shops(&self, name: Name) -> bool {
        self.machines[&name].data == Some(self.shop[name.0 as usize])
    }

    pub fn start(&mut self, name: Name) {
        let Machine { data: Some(data), file, process: None } = self.machines[&name] else { return };
        self.machine(name).process = Some(Process {
            gossip: Gossip::new(file),
            applied: self.data[data].report(name, false),
            judged: None,
            advice: None,
            callers: BTreeSet::new(),
            heard: BTreeSet::new(),
            has_tried_others: false,
        });
    }

    fn is_reachable(&self, name: Name) -> bool {
        self.process(name).is_some() && !self.isolated.contains(&name)
    }

    /// The node's data, if it has a quorum.
    pub fn quorum(&self, name: Name) -> Option<usize> {
        let data = self.machines[&name].data.filter(|_| self.process(name).is_some())?;
        let is_with_it = |peer: &Name| {
            *peer == name
                || self.is_reachable(*peer)
                    && self.is_reachable(name)
                    && self.machines[peer].data == Some(data)
        };
        let size = self.data[data].size;
        (2 * Name::of(name.0).take(size).filter(is_with_it).count() > size).then_some(data)
    }

    fn report(&mut self, name: Name) -> Report {
        let Some(data) = self.quorum(name) else { return self.process(name).unwrap().applied.clone() };
        self.spoken.insert(data);
        let report = self.data[data].report(name, true);
        self.machine(name).process.as_mut().unwrap().applied = Report { has_quorum: false, ..report.clone() };
        report
    }

    fn tell(&mut self, from: Name, to: Name) {
        let (mut report, now, quorum) = (self.report(from), self.now, self.quorum(from));
        report.has_quorum |= self.bug == Some(Bug::LoneReportsCount);
        if self.bug == Some(Bug::ProgressIsLost) {
            let entries = report.record.iter_mut().flat_map(|record| record.entries[to.0 as usize].as_mut());
            entries.for_each(|entry| entry.progress = 0);
        }
        let process = self.machine(to).process.as_mut().unwrap();
        process.gossip.add(now, report);
        process.heard.extend(quorum);
    }

    /// A node dials its peers. With a quorum, it also exchanges reports with the other stores.
    pub fn gossip(&mut self, name: Name) {
        let Machine { data: Some(data), file, process: Some(_) } = self.machines[&name] else { return };
        let serves =
            self.standing(name).is_some_and(|it| it == Standing::Serving) && self.quorum(name).is_some();
        for peer in Name::of(name.0).take(self.data[data].size) {
            let is_foreign = |other: usize| self.data[other].cluster_id != self.data[data].cluster_id;
            if self.is_reachable(name)
                && self.is_reachable(peer)
                && self.machines[&peer].data.is_some_and(is_foreign)
            {
                let counts = serves || self.bug == Some(Bug::LoneCallersCount);
                self.machine(peer).process.as_mut().unwrap().callers.extend(counts.then_some(name));
            }
        }
        if self.quorum(name).is_none() {
            return;
        }
        for store in name.0.others() {
            let is_open =
                self.is_reachable(name) && !self.cut_off.contains(&name.0) && !self.cut_off.contains(&store);
            for other in Name::of(store).take(file[store as usize]) {
                if is_open && self.is_reachable(other) {
                    self.tell(name, other);
                    self.tell(other, name);
                    self.judge(other);
                    if self.report(other).confirms(&self.report(name)) {
                        break;
                    }
                }
            }
        }
        self.machine(name).process.as_mut().unwrap().has_tried_others = true;
        self.judge(name);
    }

    /// Returns the change that the node proposes. Its group need not commit that at once.
    pub fn judge(&mut self, name: Name) -> Option<Change> {
        let data = self.quorum(name).filter(|_| self.process(name).unwrap().has_tried_others)?;
        let (own, gossip) = (self.report(name), &self.process(name)?.gossip);
        let node::Judgement { verdict, record, change } = node::judge(&own, gossip);
        let change = change.or_else(|| node::advance(&own, gossip).filter(|_| verdict == Verdict::Serving));
        let advice = match verdict {
            Verdict::Foreign(cause) => {
                let peers = Name::of(name.0).filter(|it| self.is_reachable(*it) && self.is_reachable(name));
                let peers: Vec<_> =
                    peers.filter_map(|it| Some((it.to_string(), self.describe(it)?))).collect();
                let found = advice::find_shops_group(&own.group, record.as_ref(), &peers);
                Some(Advice::new(name.0, cause, found))
            }
            _ => None,
        };
        let process = self.machine(name).process.as_mut()?;
        (process.judged, process.advice) = (Some((verdict, record)), advice);
        self.data[data].proposed.extend(change.clone());
        change
    }

    pub fn commit(&mut self, name: Name) {
        for _ in 0..4 {
            let Some((change, data)) = self.judge(name).zip(self.quorum(name)) else { return };
            self.data[data].apply(&change);
        }
        panic!("{name} keeps proposing {:?}", self.judge(name));
    }

    /// Lets all nodes that reach each other gossip for longer than any report is kept.
    pub fn settle(&mut self) {
        for _ in 0..5 {
            self.now += Duration::from_secs(5);
            for name in Name::all() {
                self.gossip(name);
                self.commit(name);
            }
        }
        assert!(Name::all().all(|name| self.judge(name).is_none()), "an idle shop keeps writing");
    }

    fn is_claimed(&self, name: Name) -> bool {
        self.process(name).is_some_and(|Process { applied: Report { group, .. }, callers, .. }| {
            let outsiders = callers.iter().filter(|caller| caller.1 >= group.members.len()).count();
            node::is_claimed(group.generation, group.members.len(), outsiders)
        })
    }

    fn is_old_directory(&self, name: Name) -> bool {
        let cluster_id = |name: Name| self.machines[&name].data.map(|data| self.data[data].cluster_id);
        let has_later_data =
            |peer| self.is_shops(peer) && self.is_reachable(peer) && cluster_id(peer) == cluster_id(name);
        !self.is_shops(name) && Name::of(name.0).any(has_later_data)
    }

    pub fn standing(&self, name: Name) -> Option<Standing> {
        let judged = self.process(name)?.judged.as_ref().map_or(Standing::Starting, |(it, _)| it.standing());
        Some(if self.is_claimed(name) { Standing::Foreign } else { judged })
    }

    pub fn describe(&self, name: Name) -> Option<Description> {
        let Process { applied, judged, advice, .. } = self.process(name)?;
        let record = judged.as_ref().map_or(&applied.record, |(_, record)| record).clone();
        let standing = self.standing(name)?;
        let why = match (advice, standing) {
            _ if self.is_claimed(name) => advice::CLAIMED.into(),
            (Some(advice), _) => advice.to_string(),
            (None, Standing::Waiting) => advice::waiting(name.0),
            (None, _) => advice::STARTING.into(),
        };
        Some(Description { group: applied.group.clone(), standing, why, record })
    }

    fn answer(&self, name: Name) -> (Store, Answer) {
        let Some(mut own) = self.describe(name).filter(|_| self.is_reachable(name)) else {
            return (name.0, Answer::Silent);
        };
        if self.bug == Some(Bug::LoneNodesServe) && own.standing == Standing::Starting {
            own.standing = Standing::Serving;
        }
        (name.0, Answer::Described(Box::new(own)))
    }

    /// The nodes that would answer a call of the frontend now. It judges the databases, and asks the ledger for the
    /// identity that they name.
    pub fn answering(&mut self) -> Vec<Name> {
        let (ledger, mut databases): (Vec<_>, Vec<_>) =
            self.listed().into_iter().partition(|it| it.0 == Store::Ledger);
        databases.retain(|name| self.bug != Some(Bug::SilenceCounts) || self.is_reachable(*name));
        let answers: Vec<_> = databases.iter().map(|name| self.answer(*name)).collect();
        let verdicts = databases.into_iter().zip(self.frontend.judge(&answers));
        let mut called: Vec<_> =
            verdicts.filter(|(_, it)| *it == caller::Verdict::Ours).map(|(name, _)| name).collect();
        // A payment follows a call of the customer database.
        if called.iter().any(|name| name.0 == Store::Customer) {
            called.extend(ledger);
        }
        let admits = |name: &Name| {
            let own = self.describe(*name).filter(|it| it.standing == Standing::Serving);
            own.is_some_and(|own| own.identity().satisfies(self.frontend.at_least(name.0)))
        };
        called
            .into_iter()
            .filter(|it| self.is_reachable(*it) && self.quorum(*it).is_some())
            .filter(admits)
            .collect()
    }

    /// An operator's command starts with no choice.
    pub fn health(&self) -> Vec<(Name, Finding)> {
        let answers: Vec<_> = self.listed().into_iter().map(|name| self.answer(name)).collect();
        let finding = |(name, verdict): (Name, caller::Verdict)| {
            let advice = self.process(name).and_then(|process| process.advice.clone());
            Some((
                name,
                match (verdict, advice) {
                    _ if !self.is_reachable(name) => Finding::Stopped,
                    _ if self.is_claimed(name) => Finding::Claimed,
                    _ if self.is_old_directory(name) => Finding::OldDirectory,
                    (_, Some(advice)) => Finding::Advised(advice),
                    (caller::Verdict::Ours, None) => return None,
                    (caller::Verdict::Undecided(caller::Reason::Tie), None)
                        if self.bug == Some(Bug::OneStoreOutvotes) =>
                    {
                        Finding::Verdict(caller::Verdict::Foreign(caller::Reason::OtherShop(name.0)))
                    }
                    (verdict, None) => Finding::Verdict(verdict),
                },
            ))
        };
        self.listed().into_iter().zip(Choice::default().judge(&answers)).filter_map(finding).collect()
    }

    /// Does what a finding says. Fails if that gives up the shop's data, or takes other data for it.
    pub fn follow(&mut self, name: Name, finding: &Finding) -> Result<(), String> {
        let mut reset = vec![name];
        match finding {
            Finding::Stopped => {
                self.isolated.remove(&name);
                self.start(name);
                return Ok(());
            }
            Finding::Verdict(caller::Verdict::Undecided(_)) => return Ok(()),
            // The advice leaves it to the operator to tell which of the two is right.
            Finding::Claimed if self.is_shops(name) => {
                reset.extend(self.process(name).unwrap().callers.clone());
            }
            Finding::Advised(Advice { remedy: Remedy::Ask(store), .. }) => {
                reset = self
                    .members(*store)
                    .filter(|it| !self.is_reachable(*it) || !self.is_shops(*it))
                    .collect();
                if reset.is_empty() {
                    self.stop(name);
                    self.start(name);
                }
            }
            _ if self.is_shops(name) => return Err(format!("{name} has the shop's data, but: {finding:?}")),
            Finding::Advised(Advice { remedy: Remedy::Rejoin(at), .. })
                if !Name::all().any(|it| it.to_string() == *at && self.is_shops(it)) =>
            {
                return Err(format!("{at} lacks the shop's data, but: {finding:?}"));
            }
            _ => {}
        }
        for name in reset {
            let data = (name.1 < self.file[name.0 as usize]).then_some(self.shop[name.0 as usize]);
            self.machines.insert(name, Machine { data, file: self.file, process: None });
            self.isolated.remove(&name);
            self.start(name);
        }
        Ok(())
    }
}
