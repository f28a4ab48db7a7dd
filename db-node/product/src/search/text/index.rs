//! The inverted index over the words of names, titles, keywords, tags and SKUs.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::OnceLock;

use agora_machine::DenseMap;

use super::bulk::invert;
use super::terms::{Field, each_term};
use super::words::Word;
use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};
use crate::search::posting::Posting;

/// No command depends on it, so it is outside the state's checksum. A clone rebuilds it on first use.
#[derive(Debug)]
pub struct TextIndex(OnceLock<Lists>);

#[derive(Debug, Default)]
pub struct Lists {
    /// By [`Field`]. Sorted, so that a prefix is a range.
    words: [BTreeMap<Word, Posting>; 2],
    /// By the number of words in the title, or else in the name.
    pub lengths: BTreeMap<usize, Posting>,
}

impl Default for TextIndex {
    fn default() -> Self {
        TextIndex(Lists::default().into())
    }
}

impl Clone for TextIndex {
    fn clone(&self) -> Self {
        TextIndex(OnceLock::new())
    }
}

impl TextIndex {
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        TextIndex(Lists::build(items, details).into())
    }

    pub fn lists(&self, items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> &Lists {
        self.0.get_or_init(|| Lists::build(items, details))
    }

    pub fn insert(&mut self, item: &Item, details: Option<&Details>) {
        let Some(Lists { words, lengths }) = self.0.get_mut() else { return };
        let length = each_term(item, details, |field, word| {
            words[field as usize].entry(word.into()).or_default().insert(item.created)
        });
        lengths.entry(length).or_default().insert(item.created);
    }

    pub fn remove(&mut self, item: &Item, details: Option<&Details>) {
        let Some(Lists { words, lengths }) = self.0.get_mut() else { return };
        let length = each_term(item, details, |field, word| {
            if words[field as usize].get_mut(word).is_some_and(|list| list.remove(item.created)) {
                words[field as usize].remove(word);
            }
        });
        lengths.entry(length).or_default().remove(item.created);
    }
}

impl Lists {
    fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        let (words, lengths) = invert(items, details);
        Lists { words, lengths }
    }

    pub fn of(&self, field: Field, forms: &[Word]) -> Vec<&Posting> {
        forms.iter().filter_map(|form| self.words[field as usize].get(form)).collect()
    }

    /// The lists of the longer words that begin with a prefix.
    pub fn completing<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a Posting> {
        self.words.iter().flat_map(move |words| {
            let later = words.range::<str, _>((Bound::Excluded(prefix), Bound::Unbounded));
            later.take_while(move |(word, _)| word.starts_with(prefix)).map(|(_, list)| list)
        })
    }
}

#[cfg(test)]
mod tests {
    use agora_machine::{StateMachine, Timestamp};
    use agora_proto::common::Idempotency;
    use agora_proto::v1::product::{Command, Condition, RegisterItem, command};
    use prost::Message;

    use super::*;
    use crate::ProductDb;

    #[test]
    fn a_build_from_several_blocks_equals_the_inserts() {
        let mut db = ProductDb::default();
        for n in 0..20_001_u64 {
            let item = RegisterItem {
                seller_id: 1,
                name: format!("lamp lamp lampshade{} no{n}{}", n % 7, " é".repeat(n as usize % 3)),
                category: n as u32 % 11,
                keywords: vec![format!("k{}", n % 100)],
                condition: Condition::New.into(),
                price_cents: 1,
                quantity: 1,
            };
            let idempotency = Some(Idempotency::new("test", &n.to_be_bytes(), &[]));
            let register =
                agora_proto::message!(Command { idempotency, body: Some(command::Body::RegisterItem(item)) });
            db.apply(Timestamp(1), &register.encode_to_vec());
        }
        let flat = |lists: &Lists| {
            let words = lists.words.iter().flatten().map(|(word, list)| (word.to_string(), list));
            let all = words.chain(lists.lengths.iter().map(|(length, list)| (length.to_string(), list)));
            Vec::from_iter(all.map(|(name, list)| (name, list.newest(u64::MAX, usize::MAX))))
        };
        let inserted = flat(db.search.text.lists(&db.items, &db.details));
        assert!(inserted.len() > 40_000);
        assert!(flat(&Lists::build(&db.items, &db.details)) == inserted);
    }
}
