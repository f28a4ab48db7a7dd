//! Shops that have no record yet.

use agora_identity::node::Cause::{Emptied, Outdated};
use agora_identity::node::Verdict::{Foreign, Serving, Waiting};
use agora_identity::{Change, FIRST_VERSION, RECORD_VERSION, Store};

use crate::world::{Name, World};

const BEFORE: u32 = RECORD_VERSION - 1;

fn upgrade(world: &mut World, store: Store) {
    let data = world.machines[&Name(store, 0)].data.unwrap();
    world.data[data].cluster_version = RECORD_VERSION;
    world.put_all(data);
}

fn empty(world: &mut World, store: Store, cluster_version: u32) -> usize {
    let data = world.bootstrap("empty", store, 3, cluster_version);
    world.put_all(data);
    data
}

/// The verdict of a restarted store that reaches no other.
fn alone(world: &World, store: Store) -> agora_identity::node::Verdict {
    let mut world = world.clone();
    world.cut_off.insert(store);
    world.verdicts()[store as usize]
}

/// `Data::apply` also checks that no group commits a record which an older build of it could not read.
#[test]
fn an_upgrade_in_any_order_stops_no_store() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut world = World::open([3; 3], BEFORE);
        for store in order.map(|index| Store::ALL[index]) {
            upgrade(&mut world, store);
            assert_eq!((alone(&world, store), world.verdicts()), (Serving, [Serving; 3]));
            assert!(world.sell());
        }
        assert!(
            world.data.iter().all(|data| data.state.record.as_ref().unwrap().entry(Store::Ledger).is_some())
        );
    }
}

#[test]
fn a_store_that_is_emptied_before_the_shop_has_a_record_does_not_slip_in() {
    for (store, version) in
        Store::ALL.into_iter().flat_map(|store| [(store, BEFORE), (store, RECORD_VERSION)])
    {
        let (mut world, mut expected) = (World::open([3; 3], BEFORE), [Serving; 3]);
        empty(&mut world, store, version);
        expected[store as usize] = Foreign(Emptied);
        assert_eq!((alone(&world, store), world.verdicts()), (Waiting, expected));
        Store::ALL.into_iter().for_each(|store| upgrade(&mut world, store));
        assert_eq!(world.verdicts(), expected);
        world.accept_loss(store).unwrap();
        assert_eq!(world.verdicts(), [Serving; 3]);
    }
}

#[test]
fn a_database_with_data_from_the_first_cluster_version_is_not_new() {
    let mut world = World::open([3; 3], BEFORE);
    world.data.iter_mut().for_each(|data| data.cluster_version = FIRST_VERSION);
    upgrade(&mut world, Store::Product);
    empty(&mut world, Store::Customer, RECORD_VERSION);
    assert_eq!(world.verdicts()[..2], [Foreign(Emptied), Serving]);
    world.put_all(world.shop[0]);
    upgrade(&mut world, Store::Customer);
    assert_eq!(world.verdicts(), [Serving; 3]);
    // Some members of such a group may not know its id.
    world.data[1].cluster_id = None;
    assert_eq!(world.verdicts(), [Serving; 3]);
    assert!(world.sell());
}

#[test]
fn a_ledger_serves_only_once_its_rebuild_has_finished() {
    let mut world = World::open([3; 3], BEFORE);
    let ledger = empty(&mut world, Store::Ledger, BEFORE);
    Store::ALL.into_iter().for_each(|store| upgrade(&mut world, store));
    world.data[ledger].apply(&Change::Suspend);
    world.data[ledger].write();
    assert_eq!(world.verdicts(), [Serving, Serving, Foreign(Outdated)]);
    world.accept_loss(Store::Ledger).unwrap();
    assert_eq!(world.verdicts(), [Serving; 3]);
}

#[test]
fn a_new_group_joins_empty_stores_whose_version_is_held_back() {
    for store in Store::ALL {
        let mut world = World::new([3; 3], BEFORE);
        empty(&mut world, store, RECORD_VERSION);
        world.listed().into_iter().for_each(|name| world.start(name));
        world.settle();
        assert!(world.sell());
        world.listed().into_iter().for_each(|name| world.stop(name));
        world.listed().into_iter().for_each(|name| world.start(name));
        assert_eq!(world.verdicts(), [Serving; 3]);
    }
}

#[test]
fn a_leftover_with_a_record_stops_no_shop_without_one() {
    for has_cluster_id in [true, false] {
        let mut world = World::open([3; 3], BEFORE);
        world.data[1].cluster_id = world.data[1].cluster_id.filter(|_| has_cluster_id);
        let trial = world.earlier_trial("trial", [3; 3]);
        world.members(Store::Customer).for_each(|name| world.stop(name));
        world.put(Name(Store::Customer, 0), trial[0], [3; 3]);
        world.settle();
        assert_eq!(world.standing(Name(Store::Product, 0)), Some(agora_identity::Standing::Serving));
    }
}
