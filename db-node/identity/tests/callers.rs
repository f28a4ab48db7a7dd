//! A caller's verdicts on nodes that the simulation lacks: another payment service, growing groups, and odd cluster files.

use std::num::NonZeroU64;

use agora_identity::caller::{Answer, Choice, Reason, Verdict};
use agora_identity::*;
use rand::SeedableRng;
use rand::seq::SliceRandom;

/// The customer, product and ledger nodes as words, with one letter for each node.
fn nodes(words: &str) -> Vec<(Store, Answer)> {
    let stores = Store::ALL.into_iter().zip(words.split(' '));
    stores.flat_map(|(store, word)| word.chars().map(move |it| (store, answer(store, it)))).collect()
}

fn answer(store: Store, letter: char) -> Answer {
    let (standing, shop, generation, cluster_id, members) = match letter {
        '-' => return Answer::Silent,
        'o' => return Answer::External,
        // The real shop: serving, without a quorum, before it had an id, before it grew, and recovered.
        'A' => (Standing::Serving, 1, 0, 10, 3),
        'a' => (Standing::Starting, 1, 0, 10, 3),
        '0' => (Standing::Serving, 0, 0, 10, 3),
        '1' => (Standing::Serving, 1, 0, 10, 1),
        'G' => (Standing::Serving, 1, 7, 11, 3),
        // The real shop, with groups of two.
        'B' => (Standing::Serving, 1, 0, 10, 2),
        // A lone node with data from before identities.
        'u' => (Standing::Serving, 1, 0, 10, 1),
        // It has restarted, and lags.
        'l' => (Standing::Starting, 1, 0, 10, 1),
        // A stray machine's shop, and a restored one.
        'S' => (Standing::Serving, 2, 0, 20, 1),
        'R' => (Standing::Serving, 3, 9, 30, 3),
        // Empty nodes: foreign, waiting for a shop, and joining.
        'f' => (Standing::Foreign, 1, 0, 10, 1),
        'w' => (Standing::Waiting, 0, 0, 40, 1),
        _ => (Standing::Starting, 0, 0, 0, 0),
    };
    let (cluster_id, generation) = (NonZeroU64::new(cluster_id).map(ClusterId), Generation(generation));
    let entry = Some(Entry { cluster_id, generation, ..Entry::default() });
    let record =
        NonZeroU64::new(shop).map(|id| Record { shop: ShopId(id), entries: [entry.clone(), entry, None] });
    let (members, is_new) = (vec![String::new(); members], !matches!(letter, '0' | 'A' | 'a' | 'u'));
    let group = Group { store, cluster_id, generation, members, addresses: Vec::new(), is_new };
    Answer::Described(Box::new(Description { group, standing, why: String::new(), record }))
}

/// Shows one caller these answers in turn. Each verdict is `+` for ours, `?` for undecided or `x` for foreign.
#[track_caller]
fn assert_verdicts(steps: &[(&str, &str)]) {
    let mut choice = Choice::default();
    for (words, expected) in steps {
        let signs = choice.judge(&nodes(words)).into_iter().map(|verdict| match verdict {
            Verdict::Ours => '+',
            Verdict::Undecided(_) => '?',
            Verdict::Foreign(_) => 'x',
        });
        assert_eq!(signs.collect::<String>(), expected.replace(' ', ""), "{words}");
    }
}

#[test]
fn a_stray_machine_is_never_used_in_whatever_order_the_nodes_answer() {
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    for words in ["SAA SAA", "Saa Saa", "S00 S00", "Soo Soo", "wAA fAA"].repeat(200) {
        let (all, mut heard, mut choice) = (nodes(words), nodes("--- ---"), Choice::default());
        let mut order = [0, 1, 2, 3, 4, 5];
        order.shuffle(&mut random);
        for index in order {
            heard[index] = all[index].clone();
            for (index, verdict) in choice.judge(&heard).into_iter().enumerate() {
                let is_real = index % 3 != 0 && heard[index].1 != Answer::Silent && !words.contains('a');
                assert_eq!(verdict == Verdict::Ours, is_real, "{words} in the order {order:?}");
            }
        }
    }
}

#[test]
fn a_stray_machine_does_not_beat_a_group_of_two() {
    assert_verdicts(&[("BB BB", "++ ++"), ("S- S-", "x? x?"), ("SB SB", "x+ x+")]);
    assert_verdicts(&[("SB SB", "x+ x+")]);
}

#[test]
fn a_payment_service_without_a_record_says_nothing_against_the_databases() {
    let verdicts = Choice::default().judge(&nodes("a-- a-- o"));
    let is_waiting = |it: &Verdict| matches!(it, Verdict::Undecided(Reason::Told(_) | Reason::Silent));
    assert!(verdicts[..6].iter().all(is_waiting) && verdicts[6] == Verdict::Ours, "{verdicts:?}");
}

#[test]
fn a_running_caller_waits_for_its_shop() {
    assert_verdicts(&[("AAA AAA", "+++ +++"), ("S-- S--", "x?? x??"), ("1-- 1--", "??? ???")]);
}

#[test]
fn stores_of_different_shops_are_not_combined() {
    assert_verdicts(&[("S S-- S", "? ??? ?"), ("S SAA S", "? x++ ?")]);
    assert_verdicts(&[("S Sll", "? ???")]);
    assert_verdicts(&[("AAA RRR", "??? ???")]);
}

#[test]
fn a_store_serves_without_the_others() {
    assert_verdicts(&[("--- A--", "??? +??"), ("fff A--", "xxx +??")]);
    assert_verdicts(&[("1 -", "+ ?")]);
}

#[test]
fn a_file_that_lists_removed_or_joining_nodes_stops_nothing() {
    assert_verdicts(&[("1- 1", "+? +")]);
    assert_verdicts(&[("u-- u", "+?? +")]);
    assert_verdicts(&[("------A", "??????+")]);
    assert_verdicts(&[("1jj 1 1--", "+?? + +??")]);
}

#[test]
fn every_node_serves_while_a_shop_adopts_its_identity() {
    let steps = ["000 000 o", "A00 000 o", "AAA 000 o", "000 000 0", "AAA AAA 0", "AAA AAA A"];
    assert_verdicts(&steps.map(|words| (words, "+++ +++ +")));
}

#[test]
fn a_caller_that_reaches_few_nodes_follows_the_adoption() {
    assert_verdicts(&[("0-- 0--", "+?? +??"), ("A-- 0--", "+?? +??")]);
}

#[test]
fn a_caller_follows_a_recovery_and_never_goes_back() {
    assert_verdicts(&[("AAA", "+++"), ("AAG", "xx+"), ("AAA", "xxx")]);
    assert_verdicts(&[("AAA G", "xxx +")]);
}

#[test]
fn a_caller_follows_a_restore_once_most_nodes_have() {
    assert_verdicts(&[("AAR AAR", "++x ++x"), ("ARR ARR", "x++ x++"), ("A-R A-R", "??+ ??+")]);
}

#[test]
fn a_node_without_a_quorum_backs_nothing() {
    assert_verdicts(&[("aaa aaa", "??? ???"), ("RRa --a", "++? ???"), ("RRa RRa", "++x ++x")]);
}

#[test]
fn a_group_serves_a_caller_that_names_it_or_no_later_generation() {
    let identity = |(shop, generation, cluster_id)| Identity {
        shop: NonZeroU64::new(shop).map(ShopId),
        generation: Generation(generation),
        cluster_id: NonZeroU64::new(cluster_id).map(ClusterId),
    };
    let serves = |wanted| identity((9, 5, 7)).satisfies(identity(wanted));
    assert!([(0, 0, 0), (0, 5, 7), (9, 5, 7), (9, 4, 0)].into_iter().all(serves));
    assert!(![(1, 5, 7), (0, 5, 8), (9, 4, 7), (9, 6, 0)].into_iter().any(serves));
}
