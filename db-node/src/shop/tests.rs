//! The rules and the real system tables, on simulated groups whose nodes crash, lag and propose late.

use std::time::Instant;

use agora_machine::internal::{IDENTITY, ORDERS, shop_command};
use agora_machine::{System, Timestamp, raise_id_floor, report_command};
use agora_process::internal::Endpoint;
use agora_proto::message;
use agora_proto::shop::change::Kind;
use agora_proto::shop::{Change, Note, State, Store};
use agora_proto::system::Report;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::hearsay::Hearsay;
use super::others::is_valid;
use super::rules::Cause::{OtherShop, Outdated, Stranger, Superseded};
use super::rules::Verdict::{Foreign, Serving, Waiting};
use super::rules::{self, Verdict};

const LEDGER: usize = 2;

#[derive(Clone)]
struct Group {
    store: Store,
    id: u64,
    /// Its members, and the nodes that its cluster file lists for each store.
    size: usize,
    system: System,
    is_empty: bool,
    refers_to: Vec<i32>,
    heard: Hearsay,
    /// What a lagging follower may still say, and what a slow one may still propose.
    past_notes: Vec<Note>,
    proposed: Vec<Change>,
}

fn names(store: Store, size: usize) -> impl Iterator<Item = String> {
    (1..=size).map(move |number| format!("{}-{number}", store.name()))
}

impl Group {
    fn apply(&mut self, entry: &[u8]) {
        let mut past = self.note();
        (past.is_current, past.node) = (false, "follower".into());
        self.past_notes.push(past);
        self.system.apply(Timestamp(1), entry, || u64::from(!self.is_empty));
    }

    fn upgrade(&mut self, max_version: u32) {
        self.apply(&report_command(Report { max_version, members: vec![0], ..Report::default() }));
    }

    /// Keeps only what the records hold.
    fn restart(&mut self) {
        let before = std::mem::take(&mut self.system);
        before.records().for_each(|record| self.system.load(&record).unwrap());
        let nodes = |store| {
            names(store, self.size).map(move |name| (store, Endpoint::new(name, ([127, 0, 0, 1], 1).into())))
        };
        self.heard =
            Hearsay::new(Store::ALL.into_iter().filter(|it| *it != self.store).flat_map(nodes).collect());
    }

    fn note(&self) -> Note {
        let cluster = self.system.cluster();
        message!(Note {
            store: self.store.into(),
            group: self.id,
            generation: cluster.id_floor,
            members: names(self.store, self.size).collect(),
            state: Some(State::clone(self.system.shop())),
            is_current: true,
            cluster_version: cluster.version,
            is_empty: self.is_empty && cluster.id_floor == 0,
            refers_to: self.refers_to.clone(),
        })
    }

    fn verdict(&self) -> Verdict {
        rules::judge(&self.note(), &self.heard).verdict
    }

    fn proposal(&self) -> Option<Change> {
        let judgement = rules::judge(&self.note(), &self.heard);
        judgement
            .change
            .or(rules::advance(&self.note(), &self.heard).filter(|_| judgement.verdict == Serving))
    }

    fn commit_all(&mut self) {
        for _ in 0..3 {
            let Some(change) = self.proposal() else { return };
            self.apply(&shop_command(&change));
        }
        panic!("it keeps proposing {:?}", self.proposal());
    }
}

/// The first three groups are those that the operator means to run. Any others must never disturb them.
struct World {
    groups: Vec<Group>,
    random: StdRng,
    now: Instant,
}

impl World {
    fn new(seed: u64, version: u32) -> World {
        let mut world =
            World { groups: Vec::new(), random: StdRng::seed_from_u64(seed), now: Instant::now() };
        world.groups = (0..3).map(|at| world.bootstrap(at, 3, version)).collect();
        world
    }

    /// A shop that has sold something.
    fn open(version: u32) -> World {
        let mut world = World::new(0, version);
        world.settle();
        world.sell();
        assert_eq!(world.settle(), [Serving; 3]);
        world
    }

    fn bootstrap(&mut self, at: usize, size: usize, version: u32) -> Group {
        let (system, refers_to, heard, past_notes, proposed) = Default::default();
        let (store, id) = (Store::ALL[at], self.random.random());
        let mut group =
            Group { store, id, size, system, is_empty: true, refers_to, heard, past_notes, proposed };
        group.upgrade(version);
        group.restart();
        group
    }

    /// A new group on the data of one, as after `recover --into`, by any clock.
    fn rebootstrap(&mut self, at: usize) -> Group {
        let mut group = Group { id: self.random.random(), proposed: Vec::new(), ..self.groups[at].clone() };
        group.apply(&raise_id_floor(self.random.random_range(0..1 << 40)));
        group.past_notes.clear();
        group
    }

    fn restore(&mut self, at: usize, shop: u64) -> Group {
        let mut group = self.rebootstrap(at);
        group.apply(&shop_command(&rules::change(
            Kind::Restore,
            &group.note(),
            Some(rules::restored_record(shop)),
        )));
        group.past_notes.clear();
        group
    }

    fn replace(&mut self, at: usize, mut group: Group) -> Group {
        group.restart();
        std::mem::replace(&mut self.groups[at], group)
    }

    fn accept_loss(&mut self, at: usize) {
        let group = &mut self.groups[at];
        let change = rules::recover(&group.note(), &group.heard, |floor| floor + 1000).unwrap();
        group.apply(&shop_command(&change));
        group.proposed.push(change);
    }

    fn sell(&mut self) {
        if self.groups[..3].iter().all(|group| group.verdict() == Serving) {
            let references = [&[Store::Product, Store::Financial][..], &[Store::Customer], &[]];
            for (group, stores) in self.groups.iter_mut().zip(references) {
                group.apply(b"write");
                (group.is_empty, group.refers_to) = (false, stores.iter().map(|it| i32::from(*it)).collect());
            }
        }
    }

    fn tell(&mut self, to: usize, note: Note) {
        assert!(is_valid(&note));
        if self.groups[to].store != note.store() {
            self.groups[to].heard.add(self.now, note);
        }
    }

    /// Everyone hears everyone, until no group has anything left to write.
    fn settle(&mut self) -> Vec<Verdict> {
        for _ in 0..6 {
            let mut is_idle = true;
            for to in 0..self.groups.len() {
                (0..self.groups.len()).for_each(|from| self.tell(to, self.groups[from].note()));
                is_idle &= self.groups[to].proposal().is_none();
                self.groups[to].commit_all();
            }
            if is_idle {
                return self.groups.iter().map(Group::verdict).collect();
            }
        }
        panic!("an idle shop keeps writing");
    }

    /// Runs random steps. None may raise an alarm in the first three groups, but for the one at `impostor`.
    fn churn(&mut self, impostor: Option<usize>) {
        for _ in 0..40 {
            let [at, to] = [(); 2].map(|()| self.random.random_range(0..self.groups.len()));
            let (group, mut note) = (&mut self.groups[at], None);
            match self.random.random_range(0..12) {
                0 => group.restart(),
                1 => group.upgrade(IDENTITY),
                2 => group.proposed.extend(group.proposal()),
                3 => group
                    .proposed
                    .choose(&mut self.random)
                    .map(shop_command)
                    .iter()
                    .for_each(|it| group.apply(it)),
                4 | 5 => group.commit_all(),
                6 => self.sell(),
                7 => note = group.past_notes.choose(&mut self.random).cloned(),
                _ => note = Some(group.note()),
            }
            note.into_iter().for_each(|note| self.tell(to, note));
            for (at, verdict) in self.groups[..3].iter().map(Group::verdict).enumerate() {
                let is_wrong =
                    if impostor == Some(at) { verdict == Serving } else { matches!(verdict, Foreign(_)) };
                assert!(!is_wrong, "group {at} is {verdict:?}");
            }
        }
    }

    fn lose_a_store(&mut self, at: usize) {
        let (mut impostor, mut cause) = (self.bootstrap(at, 3, IDENTITY), Stranger);
        if self.random.random() {
            (impostor, cause) = (self.groups[at].clone(), Outdated);
            self.sell();
            self.settle();
        }
        let real = self.replace(at, impostor);
        if cause == Outdated {
            // Writes that it takes while the others are down do not cover its tracks.
            for _ in 0..3 {
                self.groups[at].apply(b"write");
                self.groups[at].commit_all();
            }
            self.settle();
        }
        self.churn(Some(at));
        assert_eq!(self.settle()[at], Foreign(cause));
        if self.random.random() {
            self.replace(at, real);
        } else {
            self.accept_loss(at);
            assert!(self.groups[at].note().generation > real.note().generation);
            self.assert_fenced(real);
        }
    }

    fn assert_fenced(&mut self, former: Group) {
        self.groups.push(former);
        self.churn(None);
        self.settle();
        self.groups[3].restart();
        assert_eq!(self.groups[3].verdict(), Foreign(Superseded));
    }

    fn suffer_a_mishap(&mut self) {
        let at = self.random.random_range(0..3);
        match self.random.random_range(0..6) {
            0 => {
                let stray = self.bootstrap(at, 1, IDENTITY);
                self.groups.push(stray);
                self.churn(None);
                assert_eq!(self.settle()[3], Foreign(Stranger));
            }
            1 => {
                let mut machine = World::new(self.random.random(), IDENTITY);
                machine.groups = (0..3).map(|at| machine.bootstrap(at, 1, IDENTITY)).collect();
                machine.settle();
                self.groups.extend(machine.groups);
            }
            2 => {
                let recovered = self.rebootstrap(at);
                let former = self.replace(at, recovered);
                self.assert_fenced(former);
            }
            3 => {
                let shop = self.random.random();
                self.groups = (0..3).map(|at| self.restore(at, shop)).collect();
                self.groups.iter_mut().for_each(Group::restart);
            }
            _ => self.lose_a_store(at),
        }
    }
}

#[test]
fn through_any_mishaps_no_impostor_serves_and_no_sound_group_raises_an_alarm() {
    for seed in 0..50 {
        println!("seed {seed}");
        let mut world = World::new(seed, if seed % 2 == 0 { IDENTITY } else { ORDERS });
        for _ in 0..6 {
            world.churn(None);
            world.groups.truncate(3);
            world.groups.iter_mut().for_each(|group| group.upgrade(IDENTITY));
            assert_eq!(world.settle(), [Serving; 3]);
            world.suffer_a_mishap();
        }
    }
}

#[test]
fn an_upgrade_in_any_order_stops_no_store_and_leaves_the_others_readable_by_older_builds() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut world = World::open(ORDERS);
        for at in order {
            let group = &mut world.groups[at];
            assert!(group.system.records().all(|record| record.key[0] < 247));
            group.upgrade(IDENTITY);
            group.restart();
            assert_eq!((group.verdict(), world.settle()), (Serving, vec![Serving; 3]));
        }
        assert!(world.groups.iter().all(|it| it.system.shop().record.as_ref().unwrap().financial.is_some()));
    }
}

#[test]
fn a_store_that_is_emptied_before_the_shop_has_a_record_does_not_slip_in() {
    for (at, version) in (0..3).flat_map(|at| [(at, ORDERS), (at, IDENTITY)]) {
        let (mut world, mut expected) = (World::open(ORDERS), [Serving; 3]);
        let empty = world.bootstrap(at, 3, version);
        world.replace(at, empty);
        expected[at] = Foreign(Stranger);
        assert_eq!((world.groups[at].verdict(), world.settle()), (Waiting, expected.into()));
        world.groups.iter_mut().for_each(|group| group.upgrade(IDENTITY));
        world.groups.iter_mut().for_each(Group::restart);
        assert_eq!(world.settle(), expected);
        world.accept_loss(at);
        assert_eq!(world.settle(), [Serving; 3]);
    }
}

#[test]
fn a_database_with_data_from_the_first_cluster_version_is_not_new() {
    let mut world = World::open(agora_machine::FIRST_CLUSTER_VERSION);
    world.groups[1].upgrade(IDENTITY);
    let empty = world.bootstrap(0, 3, IDENTITY);
    let real = world.replace(0, empty);
    assert_eq!(world.settle()[..2], [Foreign(Stranger), Serving]);
    world.replace(0, real);
    world.groups[0].upgrade(IDENTITY);
    assert_eq!(world.settle(), [Serving; 3]);
    // Some members of such a group may not know its id.
    world.groups[1].id = 0;
    assert_eq!(world.settle(), [Serving; 3]);
}

#[test]
fn a_ledger_serves_only_once_its_rebuild_has_finished() {
    let mut world = World::open(ORDERS);
    world.groups[LEDGER] = world.bootstrap(LEDGER, 3, ORDERS);
    world.groups.iter_mut().for_each(|group| group.upgrade(IDENTITY));
    world.groups.iter_mut().for_each(Group::restart);
    let ledger = &mut world.groups[LEDGER];
    ledger.apply(&shop_command(&rules::change(Kind::Suspend, &ledger.note(), None)));
    ledger.is_empty = false;
    assert_eq!(world.settle(), [Serving, Serving, Foreign(Outdated)]);
    world.accept_loss(LEDGER);
    assert_eq!(world.settle(), [Serving; 3]);
}

#[test]
fn a_store_from_another_restore_is_the_only_one_that_stops() {
    for at in 0..3 {
        let (mut world, mut expected) = (World::open(IDENTITY), [Serving; 3]);
        let restored = world.restore(at, 7);
        world.replace(at, restored);
        expected[at] = Foreign(OtherShop);
        assert_eq!(world.settle(), expected);
    }
}

#[test]
fn two_emptied_databases_make_no_new_shop_beside_the_ledger_of_the_old_one() {
    let mut world = World::open(IDENTITY);
    (0..2).for_each(|at| world.groups[at] = world.bootstrap(at, 3, IDENTITY));
    assert_eq!(world.settle(), [Foreign(Stranger), Foreign(Stranger), Serving]);
}

#[test]
fn a_new_group_joins_empty_stores_whose_version_is_held_back() {
    for at in 0..3 {
        let mut world = World::new(0, ORDERS);
        world.groups[at] = world.bootstrap(at, 3, IDENTITY);
        world.settle();
        world.sell();
        world.groups.iter_mut().for_each(Group::restart);
        assert_eq!(world.settle(), [Serving; 3]);
    }
}
