//! Which nodes a frontend or an operator's command may call, when nodes of several groups answer.
//!
//! A node refuses calls once it knows that its group is not the shop's. A caller adds what a node can't know: that its
//! cluster file is stale, or that the shop has moved on while the other stores could not tell it.
//!
//! 1. Only serving nodes back a shop. The shop with the strongest quorums wins, and in a tie the caller stays.
//! 2. In that shop, the record names each store's group. A fenced generation is never used again.
//! 3. No other node gets calls. But one that may have the later data is called foreign only if two stores outvote it.

use std::cmp::Reverse;

use crate::group::{ClusterId, Generation, Group, Identity, SHRUNK_MEMBERS_MIN, ShopId, Store};
use crate::record::{Description, Entry, Standing};

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Answer {
    #[default]
    Silent,
    /// Another payment service in the ledger's place, which has no identity.
    External,
    Described(Box<Description>),
}

/// Whether a node may be called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Ours,
    /// It may yet turn out to be the shop's.
    Undecided(Reason),
    /// It is not the shop's, until an operator steps in.
    Foreign(Reason),
}

/// An empty node joins the group that its peers are in, so moving them aside one by one would keep that group alive.
const REJOIN: &str = "stop all such nodes, move each directory aside, and only then start them with the current cluster \
     file, on the shop's data if you have that. If all three stores were put back on purpose, restart the frontends instead";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("it does not answer")]
    Silent,
    /// The node's own words.
    #[error("{0}")]
    Told(String),
    #[error(
        "the cluster file lists nodes outside its shop, which may be the real one: start them, or remove them from the file"
    )]
    Stray,
    #[error(
        "it disagrees with other nodes about the shop, and too few stores serve to decide: start the remaining nodes"
    )]
    Tie,
    #[error("it lacks a recovery of its store; if that was undone, restart the frontends")]
    LacksRecovery,
    #[error("its data is from before its group grew")]
    FromBeforeGrowth,
    #[error("it is a node of another store: check the addresses in the cluster file")]
    OtherStore,
    #[error("it is not the shop's {0}, but that of another shop: {REJOIN}")]
    OtherShop(Store),
    #[error("it is not the shop's {0}, because the shop's data is in another group: {REJOIN}")]
    OtherGroup(Store),
    #[error(
        "it runs alone on recovered data, while the other members serve and take writes that this data lacks: stop it, \
         move its directory aside, and start it on its former one, or on none"
    )]
    RecoveredAlone,
}

/// A node that answers for the store for which it is listed.
#[derive(Clone, Copy)]
struct Voice {
    store: Store,
    identity: Identity,
    members: usize,
    /// It has had a quorum, and found nothing against its group. Only such a node speaks for the group.
    serves: bool,
    is_stray: bool,
}

impl Voice {
    /// A node keeps its standing when it loses its quorum, so a caller counts for itself.
    fn has_majority(&self, serving: &[Voice]) -> bool {
        2 * serving.iter().filter(|it| (it.store, it.identity) == (self.store, self.identity)).count()
            > self.members
    }
}

/// The shop that a caller has settled on.
#[derive(Clone, Debug, Default)]
pub struct Choice(Option<Shop>);

#[derive(Clone, Debug, Default)]
struct Shop {
    /// `None` if it has no record yet.
    id: Option<ShopId>,
    groups: [Known; 3],
}

/// The group of a store, and the most members that it was seen with.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    generation: Generation,
    cluster_id: Option<ClusterId>,
    members: usize,
}

impl Choice {
    /// The shop's id and the store's generation, as far as they are known. A later generation satisfies it too.
    pub fn at_least(&self, store: Store) -> Identity {
        let shop = self.0.clone().unwrap_or_default();
        Identity { shop: shop.id, generation: shop.groups[store as usize].generation, cluster_id: None }
    }

    /// Updates the choice, and judges each node. `nodes` are all that the cluster file lists, also the silent ones.
    pub fn judge(&mut self, nodes: &[(Store, Answer)]) -> Vec<Verdict> {
        let voices: Vec<_> = nodes.iter().map(|(store, answer)| self.voice(*store, answer, nodes)).collect();
        let mut serving: Vec<_> = voices.iter().flatten().copied().filter(|voice| voice.serves).collect();
        let current = self.0.as_ref().map(|shop| shop.id);
        // Without an id, nothing says that the groups are still those of the same shop.
        if let Some(id) = elect(&serving, current).filter(|id| Some(*id) != current || id.is_none()) {
            self.0 = Some(Shop { id, ..Shop::default() });
        }
        if let Some(shop) = &mut self.0 {
            serving.retain(|voice| voice.identity.shop == shop.id);
            shop.learn(nodes, &mut serving);
        }
        let verdict = |((store, answer), voice): (&(Store, Answer), Option<Voice>)| match (answer, voice) {
            (Answer::Described(it), _) if it.group.store != *store => Verdict::Foreign(Reason::OtherStore),
            (Answer::Described(it), _) if it.standing == Standing::Foreign => {
                Verdict::Foreign(Reason::Told(it.why.clone()))
            }
            (_, Some(voice)) => self.verdict(answer, voice, &serving),
            (_, None) => Verdict::Undecided(Reason::Silent),
        };
        nodes.iter().zip(voices).map(verdict).collect()
    }

    fn voice(&self, store: Store, answer: &Answer, nodes: &[(Store, Answer)]) -> Option<Voice> {
        // A node that has no group yet is about to join one, so it is no evidence of another.
        let is_joining = |it: &Answer| matches!(it, Answer::Described(it) if it.group.members.is_empty());
        let listed = nodes.iter().filter(|(other, answer)| *other == store && !is_joining(answer)).count();
        let (mut identity, members, serves, is_stray) = match answer {
            Answer::External => (Identity::default(), listed, true, false),
            Answer::Described(it) if it.group.store == store => (
                it.identity(),
                it.group.members.len(),
                it.standing == Standing::Serving,
                it.group.is_stray(listed + usize::from(self.knows_larger(&it.group, nodes))),
            ),
            _ => return None,
        };
        identity.shop = identity.shop.or_else(|| self.shop_that_names(store, identity.cluster_id, nodes));
        Some(Voice { store, identity, members, serves, is_stray })
    }

    /// Whether the store has had a larger group. That breaks the tie if `group` is exactly half of the listed nodes.
    fn knows_larger(&self, group: &Group, nodes: &[(Store, Answer)]) -> bool {
        let answering =
            descriptions(nodes).filter(|it| it.group.store == group.store).map(|it| it.group.members.len());
        let known = self.0.as_ref().map(|shop| shop.groups[group.store as usize].members);
        answering.chain(known).any(|members| members > group.members.len())
    }

    /// In an upgrade the groups commit the record one after another. A group without an id can only be that of an
    /// upgraded shop, and has never raised its progress.
    fn shop_that_names(
        &self,
        store: Store,
        id: Option<ClusterId>,
        nodes: &[(Store, Answer)],
    ) -> Option<ShopId> {
        let names_it = |node: &Description, entry: &Entry| match id {
            Some(_) => entry.cluster_id == id,
            None => !node.group.is_new && entry.progress == 0,
        };
        let told = descriptions(nodes).find_map(|node| {
            let record = node.record.as_ref()?;
            names_it(node, record.entry(store)?).then_some(record.shop)
        });
        told.or_else(|| {
            self.0.as_ref().filter(|it| id.is_some() && it.groups[store as usize].cluster_id == id)?.id
        })
    }

    /// `serving` are the nodes that back the chosen shop.
    fn verdict(&self, answer: &Answer, voice: Voice, serving: &[Voice]) -> Verdict {
        let is_named = self.0.as_ref().is_some_and(|it| it.groups[voice.store as usize].cluster_id.is_some());
        match (self.0.as_ref().and_then(|shop| shop.objection(answer, voice, serving)), answer) {
            (Some(verdict), _) => verdict,
            (None, _) if voice.serves && self.0.is_some() => Verdict::Ours,
            (None, _) if voice.is_stray && !is_named => Verdict::Undecided(Reason::Stray),
            (None, Answer::Described(it)) if !voice.serves => {
                Verdict::Undecided(Reason::Told(it.why.clone()))
            }
            (None, _) => Verdict::Undecided(Reason::Tie),
        }
    }
}

fn descriptions(nodes: &[(Store, Answer)]) -> impl Iterator<Item = &Description> {
    nodes.iter().filter_map(|(_, answer)| match answer {
        Answer::Described(described) => Some(&**described),
        _ => None,
    })
}

/// The shop whose groups with a serving majority have the most members, unless it is a small one with a stray group.
fn elect(serving: &[Voice], current: Option<Option<ShopId>>) -> Option<Option<ShopId>> {
    // Frontends do not ask the ledger, and all callers should come to the same result.
    let has_database = serving.iter().any(|voice| voice.store != Store::Ledger);
    let voters = || serving.iter().filter(|voice| !has_database || voice.store != Store::Ledger);
    let rank = |shop: Option<ShopId>| {
        let own = || voters().filter(|voice| voice.identity.shop == shop);
        let is_stray = own().any(|it| it.is_stray) && own().all(|it| it.members < SHRUNK_MEMBERS_MIN);
        let quorum = |store| {
            own().filter(|it| it.store == store && it.has_majority(serving)).map(|it| it.members).max()
        };
        let strength: usize = Store::ALL.into_iter().filter_map(quorum).sum();
        (current == Some(shop) || !is_stray).then_some(((strength, current == Some(shop)), shop))
    };
    // A caller stays with a silent shop, unless that had no id: it may be the one that now has one.
    let shops = voters().map(|voice| voice.identity.shop).chain(current.filter(Option::is_some));
    let mut ranked: Vec<_> = shops.filter_map(rank).collect();
    ranked.sort_unstable();
    ranked.dedup();
    let (best, shop) = ranked.pop()?;
    ranked.last().is_none_or(|(second, _)| *second < best).then_some(shop)
}

impl Shop {
    /// Moves on to each store's latest generation, even if only another store tells of it.
    fn learn(&mut self, nodes: &[(Store, Answer)], serving: &mut [Voice]) {
        for node in descriptions(nodes) {
            let Some(record) = node.record.as_ref().filter(|it| Some(it.shop) == self.id) else { continue };
            let has_quorum = node.standing != Standing::Starting;
            for store in Store::ALL.into_iter().filter(|store| has_quorum || *store != node.group.store) {
                if let Some(&Entry { generation, cluster_id, .. }) = record.entry(store) {
                    self.groups[store as usize].update(Known { generation, cluster_id, members: 0 });
                }
            }
        }
        // Where no record decides, the largest group comes first, and so wins.
        serving.sort_by_key(|voice| Reverse(voice.members));
        for &mut Voice { store, identity: Identity { generation, cluster_id, .. }, members, .. } in serving {
            self.groups[store as usize].update(Known { generation, cluster_id, members });
        }
    }

    /// What speaks against a node.
    fn objection(&self, answer: &Answer, voice: Voice, serving: &[Voice]) -> Option<Verdict> {
        let Voice { store, identity: Identity { shop, generation, cluster_id }, serves, .. } = voice;
        let known = self.groups[store as usize];
        let may_join = match serves {
            // The ledger joins a shop later than the databases.
            true => shop.is_none() && store == Store::Ledger && known.cluster_id.is_none(),
            // Either side may have yet to commit the record.
            false => shop.is_none() || self.id.is_none(),
        };
        let is_other_group = match cluster_id.zip(known.cluster_id) {
            Some((own, known)) => own != known,
            None => serves && generation < known.generation,
        };
        let is_served = |store| serving.iter().any(|it| it.store == store && it.has_majority(serving));
        let if_outvoted = |reason, is_sure: bool| match is_sure {
            true => Verdict::Foreign(reason),
            false => Verdict::Undecided(Reason::Tie),
        };
        let has_two_stores = Store::ALL.into_iter().filter(|store| is_served(*store)).count() >= 2;
        if shop != self.id && !may_join {
            Some(if_outvoted(Reason::OtherShop(store), has_two_stores || voice.is_stray))
        } else if *answer == Answer::External || may_join && serves {
            None
        } else if is_other_group && generation > known.generation {
            // A recovery takes effect with its first quorum.
            is_served(store).then(|| if_outvoted(Reason::RecoveredAlone, has_two_stores))
        } else if is_other_group {
            Some(Verdict::Foreign(Reason::OtherGroup(store)))
        } else if serves && generation < known.generation {
            // A member may be just about to apply its group's recovery.
            Some(Verdict::Undecided(Reason::LacksRecovery))
        } else {
            let has_grown = serves && voice.members == 1 && known.members >= SHRUNK_MEMBERS_MIN;
            has_grown.then_some(Verdict::Undecided(Reason::FromBeforeGrowth))
        }
    }
}

impl Known {
    fn update(&mut self, news: Known) {
        if (news.generation, news.cluster_id.is_some()) > (self.generation, self.cluster_id.is_some()) {
            *self = news;
        } else if (news.generation, news.cluster_id) == (self.generation, self.cluster_id) {
            self.members = self.members.max(news.members);
        }
    }
}
