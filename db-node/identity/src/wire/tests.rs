use std::fmt::Debug;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::{Gossip, node};

/// Ids are often 0 and enums often unknown, so many of these are malformed.
fn random_record(rng: &mut StdRng) -> Option<shop::Record> {
    let [customer, product, financial] = [(); 3].map(|()| {
        let [group, generation, progress] = [(); 3].map(|()| rng.random_range(0..3));
        let (addresses, names) = (vec!["host:1".into()], vec!["a".into(), "b".into()]);
        rng.random_bool(0.8).then_some(shop::Holder { group, generation, progress, addresses, names })
    });
    rng.random_bool(0.8).then(|| shop::Record { id: rng.random_range(0..5), customer, product, financial })
}

/// Returns whether the message is well-formed.
fn assert_lossless<T: Wire<Message: PartialEq + Debug>>(message: T::Message) -> bool {
    T::from_wire(&message).map(|plain| assert_eq!(plain.to_wire(), message)).is_some()
}

#[test]
fn a_message_is_refused_or_converts_without_loss() {
    let (mut rng, mut sound) = (StdRng::seed_from_u64(1), 0);
    for _ in 0..500 {
        let (record, store) = (random_record(&mut rng), rng.random_range(0..5));
        let [group, generation] = [(); 2].map(|()| rng.random_range(0..3));
        let [is_new, is_outdated, has_new_writes, is_current, is_empty] = rng.random();
        let (members, addresses) = (vec!["a".to_owned()], vec!["host:1".to_owned()]);
        let state = Some(shop::State { record: record.clone(), is_new, is_outdated, has_new_writes });
        let mut note =
            shop::Note { store, group, generation, state, is_current, is_empty, ..Default::default() };
        (note.members, note.addresses, note.node) = (members.clone(), addresses.clone(), "a".into());
        (note.cluster_version, note.refers_to) = (rng.random_range(2..11), vec![1, 3]);
        let is_sound = (1..4).contains(&store) && record.as_ref().is_none_or(|it| it.id != 0);
        assert_eq!(assert_lossless::<Report>(note), is_sound);
        let change = shop::Change { kind: rng.random_range(0..2), store, group, record: record.clone() };
        assert_eq!(assert_lossless::<Change>(change), is_sound && record.is_some());
        let mut description =
            shop::Description { store, group, generation, members, addresses, is_new, ..Default::default() };
        (description.standing, description.why, description.record) =
            (rng.random_range(0..4), "why".into(), record);
        assert_eq!(assert_lossless::<Description>(description), is_sound);
        sound += usize::from(is_sound);
    }
    assert!((100..400).contains(&sound));
}

#[test]
fn the_other_changes_read_back() {
    let record = Record::restored(ShopId(NonZeroU64::MAX));
    let recover = Change::Recover(Store::Ledger, record.clone());
    for change in [Change::Suspend, recover, Change::Restore(None), Change::Restore(Some(record))] {
        assert_eq!(Change::from_wire(&change.to_wire()), Some(change));
    }
}

/// Nodes of two releases may create the record at the same time.
#[test]
fn a_new_shop_gets_the_id_that_released_builds_derive() {
    let [customer, product] = [(1, 7_u64), (2, 8)].map(|(store, group)| {
        Report::from_wire(&shop::Note {
            store,
            group,
            is_current: true,
            cluster_version: 9,
            is_empty: true,
            ..Default::default()
        })
    });
    let mut gossip = Gossip::new([0; 3]);
    gossip.add(Default::default(), product.unwrap());
    let id = node::judge(&customer.unwrap(), &gossip).record.unwrap().to_wire().id;
    assert_eq!(id.to_be_bytes(), agora_proto::key_hash(&[&7_u64.to_be_bytes(), &8_u64.to_be_bytes()])[..8]);
}
