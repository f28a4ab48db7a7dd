//! Compares a file with what the seller already lists.
//!
//! Offers are paired with listed items by one [`Rule`] after another. An item that a stricter rule has paired is
//! not available to a looser one, so a further variant is not mistaken for a correction.

use std::collections::{BTreeMap, HashMap};

use agora_proto::common::ItemId;
use agora_proto::{key_hash, keyword};
use serde_json::{Value, json};

use crate::field::Field;
use crate::findings::Findings;
use crate::interface::{Advice, Interface};
use crate::item::{Hash, NewItem, identity};
use crate::sku::FragileSkus;
use crate::{ItemDetails, Offer, html, naming};

/// A seller's listed items, each as the hashes by which offers can match it.
#[derive(Default)]
pub struct Listings {
    pub(crate) keys: BTreeMap<ItemId, Vec<(Rule, Hash)>>,
    pub(crate) fragile_skus: FragileSkus,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Rule {
    Identical,
    SkuAndTitle,
    /// The same name or title, and SKUs that differ as if a spreadsheet had rewritten one.
    RewrittenSku,
    Sku,
    /// Like `RewrittenSku`, for a row without a name.
    RewrittenSkuAlone,
    /// The classic fields are identical, and one side has no details.
    Classic,
    /// The same name or title, and one side has no SKU. If the row has a category, that and the condition too.
    Similar,
    /// The same title, no SKU on either side, and a category by name: that may have been renamed since.
    Recategorized,
}

/// The form in which an offer is compared. Its item may have been listed by a release that read neither brands nor
/// spare categories, and an update adds only the former.
#[derive(Clone, Copy)]
enum Form {
    AsRead,
    Uncategorized,
    Unbranded,
}

const STEPS: [(Rule, Form); 11] = [
    (Rule::Identical, Form::AsRead),
    (Rule::Identical, Form::Uncategorized),
    (Rule::Identical, Form::Unbranded),
    (Rule::SkuAndTitle, Form::AsRead),
    (Rule::RewrittenSku, Form::AsRead),
    (Rule::Sku, Form::AsRead),
    (Rule::RewrittenSkuAlone, Form::AsRead),
    (Rule::Classic, Form::AsRead),
    (Rule::Similar, Form::AsRead),
    (Rule::Similar, Form::Uncategorized),
    (Rule::Recategorized, Form::AsRead),
];

#[derive(Clone, Copy, PartialEq)]
pub enum Match {
    New,
    Listed(ItemId),
    /// Listed as part of this item, which an earlier offer is paired with.
    Included(ItemId),
    /// Listed more than once.
    Repeated(ItemId),
    /// Probably this item, in another form. Importing the row would double its stock.
    Changed(ItemId),
    /// Like `Changed`, but several rows or items qualify.
    Ambiguous(ItemId),
    /// Probably this item, but a spreadsheet has rewritten one of the two SKUs.
    Rewritten(ItemId),
}

impl Match {
    /// The listed item that the offer is, or may be.
    pub fn id(self) -> Option<ItemId> {
        use Match::{Ambiguous, Changed, Included, Listed, New, Repeated, Rewritten};
        match self {
            New => None,
            Listed(id) | Included(id) | Repeated(id) | Changed(id) | Ambiguous(id) | Rewritten(id) => {
                Some(id)
            }
        }
    }
}

impl Listings {
    /// Whether this item is listed.
    pub fn contains(&self, id: &ItemId) -> bool {
        self.keys.contains_key(id)
    }

    /// Adds a listed item.
    pub fn insert(&mut self, id: ItemId, item: &NewItem, details: &ItemDetails) {
        let details = details.clone().tidied();
        let named =
            (!details.category_name.is_empty()).then(|| json!(keyword::folded(&details.category_name)));
        let (mut keys, mut kinds) = (Vec::new(), vec![Value::Null]);
        for category in [json!(item.category)].into_iter().chain(named) {
            let classic = identity(item, &category);
            keys.push((Rule::Identical, key_hash(&[&classic, &details.fingerprint()])));
            keys.push((Rule::Classic, classic));
            keys.extend(details.are_unset().then(|| (Rule::Classic, flagged(classic))));
            kinds.push(json!([category, item.condition]));
        }
        let title = Some(&details.title).filter(|title| !title.is_empty() && **title != item.name);
        // The title may have been listed with a reference such as `&trade;`, which a row's title no longer has.
        let decoded = Some(html::decoded(&details.title)).filter(|decoded| *decoded != details.title);
        // Options that were spelled with a reference only once may have been appended a second time.
        let decoded =
            decoded.map(|title| naming::without_repeated_options(&title).unwrap_or(&title).to_owned());
        let labels = Vec::from_iter([&item.name].into_iter().chain(title).chain(&decoded));
        self.fragile_skus.insert(id, &details.sku, &labels);
        for label in labels {
            for similar in kinds.iter().map(|kind| similarity(label, kind)) {
                keys.push((Rule::Similar, similar));
                keys.extend(details.sku.is_empty().then(|| (Rule::Similar, flagged(similar))));
            }
        }
        keys.extend(
            [Rule::SkuAndTitle, Rule::Sku]
                .into_iter()
                .filter_map(|rule| Some((rule, by_sku(rule, &details)?))),
        );
        let decoded = decoded.and_then(|title| by_sku(Rule::SkuAndTitle, &ItemDetails { title, ..details }));
        keys.extend(decoded.map(|key| (Rule::SkuAndTitle, key)));
        keys.shrink_to_fit();
        self.keys.insert(id, keys);
    }

    /// Drops the offers that are listed or that conflict with a listed item, and counts the former.
    pub(crate) fn skip(
        &self,
        offers: &mut Vec<Offer>,
        interface: Interface,
        findings: &mut Findings,
    ) -> usize {
        let (mut matches, mut skipped) = (self.compare(offers).into_iter(), 0);
        offers.retain(|offer| {
            match matches.next() {
                None | Some(Match::New) => return true,
                Some(Match::Listed(_) | Match::Included(_) | Match::Repeated(_)) => skipped += 1,
                Some(Match::Changed(id) | Match::Ambiguous(id)) => {
                    let detail = format!(
                        "already listed as {id}, with another price, spelling, keywords or details; edit that item, \
                         use {}, or to sell both, give each a row",
interface.name(Advice::Update));
findings.needs_update = true;
                    findings.report(offer.row, Field::Name, detail);
                }
                Some(Match::Rewritten(id)) => self.fragile_skus.report(offer, id, findings),
            }
            false
        });
        skipped
    }

    pub(crate) fn compare(&self, offers: &[Offer]) -> Vec<Match> {
        let mut free: BTreeMap<_, _> = self.keys.iter().map(|(id, keys)| (*id, keys)).collect();
        let by_id =
            |offer: &Offer| offer.id.filter(|id| free.remove(id).is_some()).map_or(Match::New, Match::Listed);
        let mut matches = Vec::from_iter(offers.iter().map(by_id));
        for (rule, form) in STEPS {
            if rule == Rule::RewrittenSku || rule == Rule::RewrittenSkuAlone {
                let find = self.fragile_skus.finder(|id| free.contains_key(id));
                for (offer, found) in offers.iter().zip(&mut matches) {
                    if *found == Match::New && offer.label().is_empty() == (rule == Rule::RewrittenSkuAlone) {
                        *found = find(offer).map_or(Match::New, Match::Rewritten);
                    }
                }
                continue;
            }
            let indexed_as = if rule == Rule::Recategorized { Rule::Similar } else { rule };
            let mut candidates: HashMap<Hash, Vec<ItemId>> = HashMap::new();
            for (id, keys) in &free {
                for (_, key) in keys.iter().filter(|(its_rule, _)| *its_rule == indexed_as) {
                    let ids = candidates.entry(*key).or_default();
                    ids.extend((ids.last() != Some(id)).then_some(*id));
                }
            }
            let unmatched =
                (0..offers.len()).filter(|at| !candidates.is_empty() && matches[*at] == Match::New);
            let found = Vec::from_iter(
                unmatched.filter_map(|at| Some((at, candidates.get(&key_in(form, rule, &offers[at])?)?))),
            );
            let mut claims: HashMap<ItemId, usize> = HashMap::new();
            found.iter().for_each(|(_, ids)| *claims.entry(ids[0]).or_default() += 1);
            for (at, ids) in found {
                let is_free = free.contains_key(&ids[0]);
                matches[at] = match rule {
                    Rule::Identical | Rule::Classic if ids.len() > 1 => Match::Repeated(ids[0]),
                    Rule::Identical | Rule::Classic if is_free => Match::Listed(ids[0]),
                    Rule::Identical | Rule::Classic => Match::Included(ids[0]),
                    Rule::Recategorized => Match::Ambiguous(ids[0]),
                    _ if is_free && ids.len() == 1 && claims[&ids[0]] == 1 => Match::Changed(ids[0]),
                    _ => Match::Ambiguous(ids[0]),
                };
                ids.iter().take_while(|_| is_free).for_each(|id| _ = free.remove(id));
            }
        }
        matches
    }
}

impl Extend<(ItemId, NewItem)> for Listings {
    fn extend<I: IntoIterator<Item = (ItemId, NewItem)>>(&mut self, items: I) {
        items.into_iter().for_each(|(id, item)| self.insert(id, &item, &ItemDetails::default()));
    }
}

fn key_in(form: Form, rule: Rule, offer: &Offer) -> Option<Hash> {
    match form {
        Form::AsRead => key(rule, offer),
        Form::Uncategorized => key(rule, &offer.uncategorized()?),
        Form::Unbranded => key(rule, &offer.unbranded()?),
    }
}

fn key(rule: Rule, offer: &Offer) -> Option<Hash> {
    let Offer { item, details, .. } = offer;
    match rule {
        Rule::Identical => Some(offer.identity()),
        Rule::SkuAndTitle | Rule::Sku => by_sku(rule, details),
        Rule::RewrittenSku | Rule::RewrittenSkuAlone => None,
        Rule::Classic => {
            let classic = identity(item, &offer.category());
            Some(if details.are_unset() { classic } else { flagged(classic) })
        }
        Rule::Similar => {
            let is_categorized = offer.gives(Field::Category) || offer.gives(Field::CategoryName);
            let kind = if is_categorized { json!([offer.category(), item.condition]) } else { Value::Null };
            let similar = similarity(offer.label(), &kind);
            Some(if details.sku.is_empty() { similar } else { flagged(similar) })
        }
        Rule::Recategorized => (offer.has_named_category && details.sku.is_empty())
            .then(|| flagged(similarity(offer.label(), &Value::Null))),
    }
}

/// The key of a listed item that lacks what the rule allows one side to lack.
fn flagged(key: Hash) -> Hash {
    key.map(|byte| !byte)
}

fn by_sku(rule: Rule, details: &ItemDetails) -> Option<Hash> {
    let title = if rule == Rule::SkuAndTitle { &details.title } else { "" };
    (!details.sku.is_empty()).then(|| key_hash(&[details.sku.as_bytes(), title.as_bytes()]))
}

fn similarity(label: &str, kind: &Value) -> Hash {
    key_hash(&[keyword::folded(label).as_bytes(), kind.to_string().as_bytes()])
}
