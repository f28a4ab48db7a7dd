//! Compares a file with what the seller already lists.

use std::collections::{BTreeMap, HashMap, HashSet};

use agora_proto::common::ItemId;
use agora_proto::{key_hash, keyword};
use serde_json::json;

use crate::item::{NewItem, identity};

type Hash = [u8; 32];

/// A seller's listed items, each as a hash for exact matches and one for near matches.
#[derive(Default)]
pub struct Listings(BTreeMap<ItemId, (Hash, Hash)>);

pub enum Match {
    New,
    Listed,
    /// Probably this item, with another price or other keywords. Importing the row would double its stock.
    Changed(ItemId),
}

impl Listings {
    /// Whether this item is listed.
    pub fn contains(&self, id: &ItemId) -> bool {
        self.0.contains_key(id)
    }

    pub(crate) fn compare(&self, file: &[NewItem]) -> Vec<Match> {
        let listed: HashSet<_> = self.0.values().map(|(identity, _)| identity).collect();
        let identities: Vec<_> = file.iter().map(identity).collect();
        let in_file: HashSet<_> = identities.iter().collect();
        let unmatched = self.0.iter().filter(|(_, (identity, _))| !in_file.contains(identity));
        let unmatched: HashMap<_, _> =
            unmatched.map(|(id, (_, near_identity))| (near_identity, *id)).collect();
        let compare = |(item, identity)| match listed.contains(identity) {
            true => Match::Listed,
            false => unmatched.get(&near_identity(item)).map_or(Match::New, |id| Match::Changed(*id)),
        };
        file.iter().zip(&identities).map(compare).collect()
    }
}

impl Extend<(ItemId, NewItem)> for Listings {
    fn extend<I: IntoIterator<Item = (ItemId, NewItem)>>(&mut self, items: I) {
        self.0.extend(items.into_iter().map(|(id, item)| (id, (identity(&item), near_identity(&item)))));
    }
}

fn near_identity(item: &NewItem) -> Hash {
    key_hash(&[json!([keyword::folded(item.name.trim()), item.category, item.condition])
        .to_string()
        .as_bytes()])
}
