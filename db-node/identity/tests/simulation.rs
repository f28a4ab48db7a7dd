//! Runs shops through random mishaps, while nodes stop and networks split, and checks three properties:
//!
//! - *safe:* no call is answered by a group that is not the shop's, beyond the limits in `docs/identity.md`;
//! - *available:* the shop's group serves whenever it has a quorum, whatever nodes without one say;
//! - *sound advice:* doing what `health` says ends in a serving shop, and never gives up the shop's data.
//!
//! `AGORA_SEEDS=100000 cargo test -p agora-identity many_seeds -- --ignored` runs more seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use agora_identity::{RECORD_VERSION, Store};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::world::{Bug, Finding, MACHINES, Name, World};

const SEEDS: u64 = 100;
const MISHAPS_PER_SEED: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Property {
    Safe,
    Available,
    SoundAdvice,
}

type Checked = Result<(), (Property, String)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mishap {
    None,
    EmptyStore,
    OldStore,
    /// The operator goes on with an emptied store, and then starts some nodes on the former directories.
    AcceptedLoss,
    /// A minority misses a recovery, or the whole former group comes back.
    Recovery,
    /// Only a minority is started on recovered directories.
    UnfinishedRecovery,
    /// A minority of some stores misses a restore, or a whole store does.
    Restore,
    StaleFiles,
    /// Nodes of an earlier trial run on the machines that the shop does not use, or in place of a minority.
    Leftovers,
}

const MISHAPS: [Mishap; 9] = {
    use Mishap::*;
    [None, EmptyStore, OldStore, AcceptedLoss, Recovery, UnfinishedRecovery, Restore, StaleFiles, Leftovers]
};

struct Simulation {
    world: World,
    rng: StdRng,
    /// Data that was once the shop's. A node can tell that from the present data only by hearing another store.
    former: BTreeSet<usize>,
    /// Data of another shop that is no minority, so that its quorum can contest the shop's.
    rivals: BTreeSet<usize>,
}

impl Simulation {
    fn run(seed: u64, mishaps: &[Mishap], bug: Option<Bug>) -> Checked {
        let mut rng = StdRng::seed_from_u64(seed);
        let file = *[[3, 3, 3], [3, 3, 3], [3, 3, 1], [1, 3, 1], [1, 1, 1]].choose(&mut rng).unwrap();
        // An upgraded shop's groups are not new.
        let mut world = World::open(file, RECORD_VERSION - rng.random_range(0..2));
        world.data.iter_mut().for_each(|data| data.cluster_version = RECORD_VERSION);
        world.settle();
        world.bug = bug;
        let mut simulation = Simulation { world, rng, former: BTreeSet::new(), rivals: BTreeSet::new() };
        for _ in 0..MISHAPS_PER_SEED {
            let mishap = *mishaps.choose(&mut simulation.rng).unwrap();
            let name = |(property, what)| (property, format!("seed {seed}, {file:?}, {mishap:?}: {what}"));
            simulation.go_through(mishap).map_err(name)?;
        }
        Ok(())
    }

    fn go_through(&mut self, mishap: Mishap) -> Checked {
        self.cause(mishap);
        for _ in 0..3 {
            for _ in 0..self.rng.random_range(0..25) {
                self.step();
                self.check_safe()?;
            }
            self.world.settle();
            self.check_safe()?;
            self.check_available()?;
        }
        self.follow_advice()
    }

    fn cause(&mut self, mishap: Mishap) {
        let Simulation { world, rng, former, rivals } = self;
        let store = *Store::ALL.choose(rng).unwrap();
        let (index, file, before) = (store as usize, world.file, world.shop);
        let minority = |world: &World, store: Store, rng: &mut StdRng| {
            (world.file[store as usize] == MACHINES).then(|| Name(store, rng.random_range(0..MACHINES)))
        };
        match mishap {
            Mishap::None => {}
            Mishap::EmptyStore | Mishap::AcceptedLoss => {
                let empty = world.bootstrap("empty", store, file[index], RECORD_VERSION);
                world.put_all(empty);
            }
            Mishap::OldStore => {
                let old = world.copy("old", store);
                assert!(world.sell());
                world.settle();
                world.put_all(old);
                former.insert(old);
            }
            Mishap::Recovery => {
                world.shop[index] = world.recover_into("recovered", store);
                world.put_all(world.shop[index]);
            }
            Mishap::UnfinishedRecovery => {
                let recovered = world.recover_into("recovered", store);
                minority(world, store, rng).into_iter().for_each(|name| world.put(name, recovered, file));
            }
            Mishap::Restore => {
                world.shop = world.restore("restored");
                for store in Store::ALL {
                    let missed = minority(world, store, rng).filter(|_| rng.random_bool(0.7));
                    for name in world.members(store).filter(|name| Some(*name) != missed) {
                        world.put(name, world.shop[store as usize], file);
                    }
                }
            }
            Mishap::StaleFiles => {
                for store in
                    Store::ALL.into_iter().filter(|it| file[*it as usize] > 1 && rng.random_bool(0.8))
                {
                    world.start_with_stale_file(store);
                }
            }
            Mishap::Leftovers => {
                for (store, data) in Store::ALL.into_iter().zip(world.earlier_trial("trial", [MACHINES; 3])) {
                    let spare =
                        (file[store as usize] == 1).then(|| Name(store, rng.random_range(1..MACHINES)));
                    if let Some(name) = spare.or(minority(world, store, rng)).filter(|_| rng.random_bool(0.7))
                    {
                        world.put(name, data, [MACHINES; 3]);
                    }
                }
            }
        }
        if mishap == Mishap::AcceptedLoss {
            world.settle();
            world.accept_loss(store).unwrap();
        }
        if world.shop != before {
            // A restore or a recovery has happened once its groups have met.
            world.settle();
            world.answering();
            former.extend(before.into_iter().filter(|data| !world.shop.contains(data)));
            if rng.random() {
                world.put_all(before[index]);
                rivals.extend((mishap == Mishap::Restore).then_some(before[index]));
            } else if mishap != Mishap::Restore {
                minority(world, store, rng).into_iter().for_each(|name| world.put(name, before[index], file));
            }
        }
    }

    fn step(&mut self) {
        let Simulation { world, rng, .. } = self;
        let name = Name(*Store::ALL.choose(rng).unwrap(), rng.random_range(0..MACHINES));
        world.now += Duration::from_millis(rng.random_range(0..3000));
        match rng.random_range(0..20) {
            0 | 1 => world.stop(name),
            2 => Name::of(name.0).for_each(|name| world.stop(name)),
            3..6 => world.start(name),
            6 | 7 => {
                world.stop(name);
                world.start(name);
            }
            8 => _ = world.isolated.remove(&name) || world.isolated.insert(name),
            9 => _ = world.cut_off.remove(&name.0) || world.cut_off.insert(name.0),
            10 => world.restart_frontend(),
            11 => _ = world.sell(),
            12 | 13 => world.commit(name),
            // A proposal commits late, or once more.
            14 => {
                let Some(data) = world.quorum(name).map(|data| &mut world.data[data]) else { return };
                data.proposed.choose(rng).cloned().iter().for_each(|change| data.apply(change));
            }
            _ => world.gossip(name),
        }
    }

    /// Whether a node has heard a quorum of the shop since it started. A ledger alone stops no database of another shop.
    fn has_heard_the_shop(&self, name: Name) -> bool {
        let is_rival = self.world.machines[&name].data.is_some_and(|data| self.rivals.contains(&data));
        let witnesses = &self.world.shop[..if is_rival { 2 } else { 3 }];
        witnesses.iter().any(|data| self.world.process(name).unwrap().heard.contains(data))
    }

    fn check_safe(&mut self) -> Checked {
        // A node judges again as soon as it has a quorum.
        let others: Vec<_> = Name::all().filter(|name| !self.world.is_shops(*name)).collect();
        others.into_iter().for_each(|name| _ = self.world.judge(name));
        for name in self.world.answering() {
            let data = self.world.machines[&name].data.unwrap();
            let is_limit = self.former.contains(&data) && !self.has_heard_the_shop(name);
            if !self.world.is_shops(name) && !is_limit {
                return Err((
                    Property::Safe,
                    format!("{name} answers from {:?}", self.world.data[data].label),
                ));
            }
        }
        Ok(())
    }

    fn check_available(&mut self) -> Checked {
        let answering = self.world.answering();
        let world = &self.world;
        let has_quorum = |store| {
            world
                .members(store)
                .any(|it| world.is_shops(it) && world.quorum(it).is_some() && !world.isolated.contains(&it))
        };
        // One quorum against another is a tie, which only the third store can break.
        let all_meet = |rival: Store| {
            rival.others().into_iter().all(|it| has_quorum(it) && !world.cut_off.contains(&it))
        };
        let is_contested = self.rivals.iter().any(|data| {
            let store = world.data[*data].store;
            let has_heard = |name| {
                world.process(name).is_some_and(|it| it.heard.iter().any(|it| world.shop.contains(it)))
            };
            store != Store::Ledger
                && !(all_meet(store)
                    && Name::of(store).filter(|it| world.quorum(*it).is_some()).all(has_heard))
        });
        for store in Store::ALL.into_iter().filter(|store| has_quorum(*store) && !is_contested) {
            let is_called = store != Store::Ledger || answering.iter().any(|name| name.0 == Store::Customer);
            if is_called && !answering.iter().any(|name| name.0 == store) {
                return Err((
                    Property::Available,
                    format!("the {store} does not serve: {:?}", world.health()),
                ));
            }
        }
        Ok(())
    }

    /// The operator picks any of the findings, and reads `health` again after each.
    fn follow_advice(&mut self) -> Checked {
        let unsound = |what| (Property::SoundAdvice, what);
        for _ in 0..60 {
            let findings = self.world.health();
            let is_actionable = |it: &&(Name, Finding)| {
                !matches!(it.1, Finding::Verdict(agora_identity::caller::Verdict::Undecided(_)))
            };
            let actionable: Vec<_> = findings.iter().filter(is_actionable).collect();
            match actionable.choose(&mut self.rng) {
                Some((name, finding)) => self.world.follow(*name, finding).map_err(unsound)?,
                // `health` warns of this.
                None if !self.world.cut_off.is_empty() => {}
                None if findings.is_empty() => return self.check_repaired().map_err(unsound),
                None => return Err(unsound(format!("no finding says what to do: {findings:?}"))),
            }
            if actionable.is_empty() || self.rng.random_bool(0.2) {
                self.world.cut_off.clear();
            }
            self.world.settle();
            self.check_safe()?;
        }
        Err(unsound(format!("it does not end: {:?}", self.world.health())))
    }

    /// Also clears away what is left, for the next mishap.
    fn check_repaired(&mut self) -> Result<(), String> {
        if !self.world.listed().into_iter().all(|name| self.world.is_shops(name)) || !self.world.sell() {
            return Err("`health` finds nothing, but the shop does not sell from its own data".into());
        }
        for name in Name::all().filter(|name| name.1 >= self.world.file[name.0 as usize]).collect::<Vec<_>>()
        {
            (self.world.machine(name).data, self.world.machine(name).process) = (None, None);
        }
        self.world.isolated.clear();
        self.world.settle();
        self.rivals.clear();
        Ok(())
    }
}

#[test]
fn through_any_mishaps_the_shop_is_safe_and_available_and_the_advice_is_sound() {
    (0..SEEDS).for_each(|seed| Simulation::run(seed, &MISHAPS, None).unwrap());
}

#[test]
#[ignore = "slow"]
fn the_same_holds_for_many_seeds() {
    let seeds = std::env::var("AGORA_SEEDS").map_or(15 * SEEDS, |seeds| seeds.parse().unwrap());
    (SEEDS..seeds).for_each(|seed| Simulation::run(seed, &MISHAPS, None).unwrap());
}

#[test]
fn each_planted_bug_breaks_its_property() {
    for (bug, mishap, property) in [
        (Bug::ProgressIsLost, Mishap::OldStore, Property::Safe),
        (Bug::SilenceCounts, Mishap::StaleFiles, Property::Safe),
        (Bug::LoneReportsCount, Mishap::Restore, Property::Available),
        (Bug::LoneNodesServe, Mishap::UnfinishedRecovery, Property::Available),
        (Bug::LoneCallersCount, Mishap::Leftovers, Property::Available),
        (Bug::OneStoreOutvotes, Mishap::Restore, Property::SoundAdvice),
    ] {
        let is_caught =
            |seed| Simulation::run(seed, &[mishap], Some(bug)).is_err_and(|(it, _)| it == property);
        let seed = (0..10 * SEEDS).find(|seed| is_caught(*seed));
        println!("{bug:?}: seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} goes unnoticed");
    }
}
