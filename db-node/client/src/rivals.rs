//! Decides which nodes hold the shop's stores, when nodes of several groups answer. It does no I/O.
//!
//! A node refuses calls once it knows that its group is not the shop's. This rule covers what it can't know: a machine
//! that starts empty with a stale cluster file creates a second shop, whose stores vouch for each other.
//!
//! - All stores come from one shop: the one that the most listed nodes back.
//! - A new, small shop is not taken while most of a store's listed nodes may belong to a rival that has not answered yet.
//! - Within the shop, a store's highest generation wins, and an earlier one is never used again.

use std::collections::BTreeSet;

use agora_proto::shop::{Description, Identity, Record, Standing, Store};

/// No removal leaves a group with fewer members. So a smaller group has never been larger.
pub(crate) const SHRUNK_MEMBERS_MIN: usize = 3;

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Answer {
    /// It can't be reached.
    #[default]
    Silent,
    /// It does not know the question, so its group has no identity yet.
    Older,
    /// Its description.
    Described(Box<Description>),
}

/// A listed node.
#[derive(Clone, Debug)]
pub struct Heard {
    /// The store for which it is listed.
    pub store: Store,
    /// Its latest answer.
    pub answer: Answer,
}

/// Whether a node may be called, and if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is a member of the shop's group.
    Ours,
    /// It may turn out to be one.
    Undecided(String),
    /// It is none, until an operator steps in.
    Foreign(String),
}

/// The shop that a client has settled on. The default has settled on none.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    /// The id is 0 for a shop that has no identity yet.
    shop: Option<u64>,
    /// Indexed by [`Store`].
    holders: [Held; 4],
}

/// The group that holds a store, and the most members that it was seen with.
#[derive(Clone, Copy, Debug, Default)]
struct Held {
    generation: u64,
    group: u64,
    members: usize,
}

/// A node's statement that its group holds a store.
#[derive(Clone, Copy)]
struct Claim {
    store: Store,
    identity: Identity,
    members: usize,
    /// The group was bootstrapped empty, and can't have shed the other listed nodes by removals or in a restore.
    may_be_stray: bool,
}

impl Choice {
    /// The shop's id and the store's generation, as far as they are known. It names no group, so a later generation
    /// satisfies it too.
    pub fn at_least(&self, store: Store) -> Identity {
        Identity {
            shop: self.shop.unwrap_or(0),
            generation: self.holders[store as usize].generation,
            group: 0,
        }
    }

    /// Updates the choice, and returns the verdict on each node. `nodes` must include the silent ones.
    pub fn judge(&mut self, nodes: &[Heard]) -> Vec<Verdict> {
        let claims: Vec<_> = nodes.iter().map(|node| self.claim(node, nodes)).collect();
        let poll = Poll { nodes, claims: claims.iter().flatten().copied().collect() };
        let shop = poll.winner(self.shop).or(self.shop);
        // Without an id, nothing says that the groups are still those of the same shop.
        if shop != self.shop || shop == Some(0) {
            *self = Choice { shop, ..Choice::default() };
        }
        Store::ALL.into_iter().for_each(|store| self.follow(store, &poll));
        nodes.iter().zip(claims).map(|(node, claim)| self.verdict(node, claim)).collect()
    }

    fn claim(&self, node: &Heard, nodes: &[Heard]) -> Option<Claim> {
        let store = node.store;
        let described = match &node.answer {
            Answer::Silent => return None,
            Answer::Older => {
                let members = nodes.iter().filter(|other| other.store == store).count();
                let identity = Identity { shop: adopter(store, nodes).unwrap_or(0), ..Identity::default() };
                return Some(Claim { store, identity, members, may_be_stray: false });
            }
            Answer::Described(described) => described,
        };
        let mut identity = described.identity();
        if identity.shop == 0 && identity.group == 0 {
            identity.shop = adopter(store, nodes).unwrap_or(0);
        } else if identity.shop == 0 {
            // The stores, and the nodes of each, record a new identity one after another.
            let names_it =
                |record: &&Record| record.holder(store).is_some_and(|it| it.group == identity.group);
            let known = self.shop.filter(|_| self.holders[store as usize].group == identity.group);
            identity.shop = records(nodes).find(names_it).map(|record| record.id).or(known).unwrap_or(0);
        }
        let is_claim = match described.standing() {
            Standing::Serving => true,
            Standing::Starting => !may_lag(described),
            _ => false,
        };
        let members = described.members.len().max(1);
        let may_be_stray = described.is_new && members < SHRUNK_MEMBERS_MIN && identity.generation == 0;
        (is_claim && described.store() == store).then_some(Claim { store, identity, members, may_be_stray })
    }

    /// Moves on to the store's latest generation, even if only another store tells of it.
    fn follow(&mut self, store: Store, poll: &Poll) {
        let held = &mut self.holders[store as usize];
        let ours = records(poll.nodes).filter(|record| Some(record.id) == self.shop);
        for holder in ours.filter_map(|record| record.holder(store)) {
            if (holder.generation, holder.group != 0) > (held.generation, held.group != 0) {
                *held = Held { generation: holder.generation, group: holder.group, members: 0 };
            }
        }
        let rank = |claim: &&Claim| {
            let Identity { generation, group, .. } = claim.identity;
            (generation, poll.backing(store, &|it| it == claim.identity), group == held.group, claim.members)
        };
        let rivals = poll.claims.iter().filter(|claim| {
            let Identity { shop, generation, group } = claim.identity;
            claim.store == store && Some(shop) == self.shop && generation >= held.generation && group != 0
        });
        if let Some(best) = rivals.max_by_key(rank) {
            let Identity { generation, group, .. } = best.identity;
            let before = if (generation, group) == (held.generation, held.group) { held.members } else { 0 };
            *held = Held { generation, group, members: best.members.max(before) };
        }
    }

    fn verdict(&self, node: &Heard, claim: Option<Claim>) -> Verdict {
        let (held, store) = (self.holders[node.store as usize], node.store.name());
        let foreign = |why: &str| {
            Verdict::Foreign(format!(
                "it is not the shop's {store} store, but {why}: stop it, and start it with the current cluster file, on \
                 the shop's data or on an empty directory; but if all three stores were put back on purpose, \
                 restart the frontends instead"
            ))
        };
        let Some(Claim { identity, members, .. }) = claim else {
            let Answer::Described(it) = &node.answer else {
                return Verdict::Undecided("it does not answer".into());
            };
            return match it.standing() {
                _ if it.store() != node.store => foreign("a node of another store"),
                Standing::Foreign => Verdict::Foreign(it.why.clone()),
                _ => Verdict::Undecided(it.why.clone()),
            };
        };
        let Some(shop) = self.shop else {
            return Verdict::Undecided(
                "the cluster file lists nodes outside its shop, which may be the real one: start them, or remove \
                 them from the file"
                    .into(),
            );
        };
        match identity {
            // The ledger joins a shop later than the databases.
            Identity { shop: 0, .. } if node.store == Store::Financial && held.group == 0 => Verdict::Ours,
            _ if identity.shop != shop => foreign("that of another shop"),
            _ if node.answer == Answer::Older => Verdict::Ours,
            // A Raft group with early data has no id.
            Identity { group: 0, generation, .. } if generation >= held.generation => Verdict::Ours,
            // A member of the group may be just about to apply its recovery.
            Identity { group, generation, .. } if group == held.group && generation != held.generation => {
                Verdict::Undecided(
                    "it lacks a recovery of its store; if that was undone, restart the frontends".into(),
                )
            }
            _ if identity.group != held.group => foreign("a group that another has replaced"),
            _ if members == 1 && held.members >= SHRUNK_MEMBERS_MIN => {
                Verdict::Undecided("its data is from before its group grew".into())
            }
            _ => Verdict::Ours,
        }
    }
}

fn descriptions(nodes: &[Heard]) -> impl Iterator<Item = &Description> {
    nodes.iter().filter_map(|node| match &node.answer {
        Answer::Described(described) => Some(&**described),
        _ => None,
    })
}

fn records(nodes: &[Heard]) -> impl Iterator<Item = &Record> {
    descriptions(nodes).filter_map(|described| described.record.as_ref())
}

/// The shop that has taken an identity in a rolling upgrade, which this store may not have finished.
fn adopter(store: Store, nodes: &[Heard]) -> Option<u64> {
    let mut inherited = descriptions(nodes).filter(|it| !it.is_new).filter_map(|it| it.record.as_ref());
    inherited.find(|record| record.holder(store).is_some_and(|it| it.progress == 0)).map(|record| record.id)
}

/// Whether a node without a quorum may have yet to apply the entries that name its shop or add its peers.
fn may_lag(node: &Description) -> bool {
    node.standing() == Standing::Starting
        && (node.record.is_none() || node.members.len() < SHRUNK_MEMBERS_MIN)
}

/// The listed nodes, and the claims among their answers.
struct Poll<'a> {
    nodes: &'a [Heard],
    claims: Vec<Claim>,
}

impl Poll<'_> {
    /// The best-backed shop that is not in doubt. In a tie only the current one wins.
    fn winner(&self, current: Option<u64>) -> Option<u64> {
        // Frontends do not ask the ledger, and all clients should come to the same result.
        let has_database = self.claims.iter().any(|claim| claim.store != Store::Financial);
        let stores: &[_] =
            if has_database { &[Store::Customer, Store::Product] } else { &[Store::Financial] };
        let claims = || self.claims.iter().filter(|claim| stores.contains(&claim.store));
        let mut ranked = Vec::new();
        for shop in claims().map(|claim| claim.identity.shop).collect::<BTreeSet<_>>() {
            let own = || claims().filter(|claim| claim.identity.shop == shop);
            let is_in_doubt = own().all(|it| it.may_be_stray) && own().any(|it| self.is_outnumbered(it));
            if current == Some(shop) || !is_in_doubt {
                let backing = || stores.iter().map(|store| self.backing(*store, &|it| it.shop == shop));
                let members = own().map(|claim| claim.members).max();
                ranked.push((
                    (backing().max(), members, backing().sum::<usize>(), current == Some(shop)),
                    shop,
                ));
            }
        }
        ranked.sort_unstable();
        let (rank, shop) = ranked.pop()?;
        ranked.last().is_none_or(|(second, _)| *second < rank).then_some(shop)
    }

    /// How many of a store's listed nodes make such a claim, or are unheard and may be members of its group. Only
    /// numbers are compared, since a client may reach a node at an address of its own.
    fn backing(&self, store: Store, is_meant: &dyn Fn(Identity) -> bool) -> usize {
        let own = || self.claims.iter().filter(|claim| claim.store == store && is_meant(claim.identity));
        own().map(|claim| claim.members).max().unwrap_or(0).min(own().count() + self.unheard(store))
    }

    /// Whether most of the store's listed nodes are neither heard from nor members of this group.
    fn is_outnumbered(&self, claim: &Claim) -> bool {
        let heard = self.claims.iter().filter(|it| (it.store, it.identity) == (claim.store, claim.identity));
        let strangers = self.unheard(claim.store).saturating_sub(claim.members.saturating_sub(heard.count()));
        2 * strangers > self.nodes.iter().filter(|node| node.store == claim.store).count()
    }

    /// The store's nodes that have not told their shop yet. One without a group has none to tell.
    fn unheard(&self, store: Store) -> usize {
        let is_unheard = |answer: &Answer| match answer {
            Answer::Silent => true,
            Answer::Older => false,
            Answer::Described(it) => it.group != 0 && may_lag(it),
        };
        self.nodes.iter().filter(|node| node.store == store && is_unheard(&node.answer)).count()
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::message;
    use agora_proto::shop::Holder;
    use rand::SeedableRng;
    use rand::seq::SliceRandom;

    use super::*;

    /// The customer, product and ledger nodes as words, with one letter for each node.
    fn nodes(words: &str) -> Vec<Heard> {
        let stores = Store::ALL.into_iter().zip(words.split(' '));
        stores
            .flat_map(|(store, word)| word.chars().map(move |it| Heard { store, answer: answer(store, it) }))
            .collect()
    }

    fn answer(store: Store, letter: char) -> Answer {
        let (standing, shop, generation, group, members) = match letter {
            '-' => return Answer::Silent,
            'o' => return Answer::Older,
            // The real shop: serving, without a quorum, before it had an id, before it grew, and recovered.
            'A' => (Standing::Serving, 1, 0, 10, 3),
            'a' => (Standing::Starting, 1, 0, 10, 3),
            '0' => (Standing::Serving, 0, 0, 10, 3),
            '1' => (Standing::Serving, 1, 0, 10, 1),
            'G' => (Standing::Serving, 1, 7, 11, 3),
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
        let holder = || Some(message!(Holder { group, generation }));
        let record =
            (shop != 0).then(|| message!(Record { id: shop, customer: holder(), product: holder() }));
        let (store, standing, members) = (store.into(), standing.into(), vec![String::new(); members]);
        Answer::Described(Box::new(message!(Description {
            store,
            standing,
            group,
            generation,
            members,
            record,
            is_new: !matches!(letter, '0' | 'A' | 'a' | 'u')
        })))
    }

    /// Shows one client these answers in turn. Each verdict is `+` for ours, `?` for undecided or `x` for foreign.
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
                    let is_real = index % 3 != 0 && heard[index].answer != Answer::Silent;
                    assert_eq!(verdict == Verdict::Ours, is_real, "{words} in the order {order:?}");
                }
            }
        }
    }

    #[test]
    fn a_running_client_waits_for_its_shop() {
        assert_verdicts(&[("AAA AAA", "+++ +++"), ("S-- S--", "x?? x??"), ("1-- 1--", "??? ???")]);
    }

    #[test]
    fn stores_of_different_shops_are_not_combined() {
        assert_verdicts(&[("S S-- S", "? ??? ?"), ("S SAA S", "x x++ x")]);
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
        let steps = [
            "ooo ooo o",
            "0oo o0o o",
            "000 000 o",
            "A00 000 o",
            "AAA 0oo o",
            "000 000 0",
            "AAA AAA 0",
            "AAA AAA A",
        ];
        assert_verdicts(&steps.map(|words| (words, "+++ +++ +")));
    }

    #[test]
    fn a_client_follows_a_recovery_and_never_goes_back() {
        assert_verdicts(&[("AAA", "+++"), ("AAG", "xx+"), ("AAA", "xxx")]);
        assert_verdicts(&[("AAA G", "xxx +")]);
    }

    #[test]
    fn a_client_follows_a_restore_once_most_nodes_have() {
        assert_verdicts(&[("AAR AAR", "++x ++x"), ("ARR ARR", "x++ x++"), ("A-R A-R", "x?+ x?+")]);
    }
}
