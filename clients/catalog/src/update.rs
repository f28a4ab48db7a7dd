//! Plans the edits that make listed items equal to a file's rows.

use std::collections::HashMap;
use std::mem::take;
use std::time::Duration;

use agora_proto::common::ItemId;
use agora_proto::{Cents, keyword};

use crate::export::{ExportedStock, digest};
use crate::field::Field;
use crate::findings::Findings;
use crate::item::folded;
use crate::listings::Match;
use crate::product::TAGS_LEFT_OUT;
use crate::{Condition, ImportOptions, ItemDetails, Listings, NewItem, Offer, sku};

/// The marketplace keeps a key for 24 hours. The last hour is left for a long run, and for clocks that differ.
const EXPORT_AGE_MAX: Duration = Duration::from_secs(23 * 60 * 60);

/// A change of an item's stock.
#[derive(Clone, Debug, PartialEq)]
pub struct Restock {
    /// The stock now.
    pub listed: u64,
    /// The units to add, or to take away.
    pub delta: i64,
    /// For the seller's edit of an export, the idempotency key that makes it apply once. Without one, the change
    /// replaces the stock, which would put units that were sold since the file was written on sale again.
    pub key: Option<String>,
}

impl Restock {
    /// The stock afterwards, if nothing is sold meanwhile.
    pub fn wanted(&self) -> u64 {
        self.listed.saturating_add_signed(self.delta)
    }

    fn new(id: ItemId, listed: u64, wanted: u64, exported: Option<ExportedStock>) -> Option<Self> {
        // In an older export, an edit may have been applied under a key that is forgotten by now.
        let is_recent = |it: &ExportedStock| it.at.elapsed().is_ok_and(|age| age < EXPORT_AGE_MAX);
        let exported = exported.filter(|it| it.units == wanted || is_recent(it));
        let delta = wanted.cast_signed() - exported.map_or(listed, |it| it.units).cast_signed();
        // The key leaves out the delta, so that a second edit of one export is refused, and not added to the first.
        let key = exported.map(|it| format!("restock.{id}.{}", humantime::format_rfc3339_millis(it.at)));
        (delta != 0).then_some(Restock { listed, delta, key })
    }
}

/// The difference between a row and its listed item. A field that is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(missing_docs, reason = "the fields are those of `NewItem` and `ItemDetails`")]
pub struct Update {
    pub row: usize,
    pub id: ItemId,
    pub name: Option<String>,
    pub keywords: Option<Vec<String>>,
    pub condition: Option<Condition>,
    pub price: Option<Cents>,
    pub restock: Option<Restock>,
    /// The row has become a draft, so the item goes off sale.
    pub is_removal: bool,
    pub sku: Option<String>,
    pub title: Option<String>,
    pub description: Option<String>,
    pub tags: Option<Vec<String>>,
    pub image_url: Option<String>,
    pub category_name: Option<String>,
}

impl Update {
    /// Whether a field other than the stock changes.
    pub fn has_edits(&self) -> bool {
        let Update { row, id, is_removal, .. } = *self;
        *self != Update { row, id, restock: self.restock.clone(), is_removal, ..Update::default() }
    }
}

/// Leaves the offers that are to be registered.
pub fn plan(
    offers: &mut Vec<Offer>,
    drafts: &[Offer],
    listed: &[(ItemId, NewItem, ItemDetails)],
    options: &ImportOptions,
    findings: &mut Findings,
) -> Vec<Update> {
    let (mut listings, has_unread_rows) = (Listings::default(), findings.problem_count > 0);
    listed.iter().for_each(|(id, item, details)| listings.insert(*id, item, details));
    let listed: HashMap<_, _> = listed.iter().map(|(id, item, details)| (*id, (item, details))).collect();
    let (matches, mut updates) = (listings.compare(offers), Vec::new());
    let is_rewritten = |id, offer: &Offer| {
        listed.get(&id).is_some_and(|(_, details)| sku::change(&details.sku, &offer.details.sku).is_some())
    };
    let own =
        offers.iter().find(|it| it.id.is_some_and(|id| listings.contains(&id))).and_then(|it| it.seller);
    for (offer, found) in take(offers).into_iter().zip(matches.iter().copied()) {
        match (offer.id, found) {
            _ if own.zip(offer.seller).is_some_and(|(own, seller)| own != seller) => {
                findings.remark(offer.row, "Left out, since they are other sellers' items");
            }
            (Some(id), _) if found != Match::Listed(id) => {
                let why = if listings.contains(&id) {
                    "is on an earlier row too"
                } else {
                    "is not an item of yours"
                };
                findings.report(
                    offer.row,
                    Field::ItemId,
                    format!("{id} {why}; for a new item, clear this cell"),
                );
            }
            (_, Match::Rewritten(id)) => listings.fragile_skus.report(&offer, id, findings),
            // The id finds the item, but the update would corrupt its SKU.
            (Some(id), _) if !offer.is_verbatim && is_rewritten(id, &offer) => {
                listings.fragile_skus.report(&offer, id, findings)
            }
            (_, Match::Listed(id) | Match::Changed(id)) => {
                let listed = listed.get(&id);
                updates
                    .extend(listed.and_then(|(item, details)| decided(offer, id, item, details, findings)));
            }
            (_, Match::Ambiguous(id) | Match::Repeated(id)) => report_ambiguous(&offer, id, findings),
            (_, Match::New | Match::Included(_))
                if offer.item.name.is_empty() || !offer.gives(Field::Price) =>
            {
                findings.report(
                    offer.row,
                    Field::Sku,
                    "matches none of your items; a new one needs a name and a price",
                );
            }
            _ if !offer.gives(Field::Quantity) && options.default_quantity.is_none() => {
                findings.report_untracked(offer.row, options.interface);
            }
            _ => offers.push(offer),
        }
    }
    let has_other_sku = |id, draft: &Offer| {
        draft.gives(Field::Sku) && listed.get(&id).is_some_and(|(_, it)| it.sku.trim() != draft.details.sku)
    };
    // A draft may be a copy of a row that is on sale, so it gets only an item that no such row has.
    matches.iter().filter_map(|found| found.id()).for_each(|id| _ = listings.keys.remove(&id));
    for (draft, found) in drafts.iter().zip(listings.compare(drafts)) {
        match found {
            // Its own item is gone already.
            _ if draft.id.is_some() && draft.id != found.id() => {}
            Match::New | Match::Included(_) => {}
            // A removal can't be undone, so it takes more than a likeness.
            Match::Listed(id) | Match::Changed(id) if draft.id.is_none() && has_other_sku(id, draft) => {
                report_ambiguous(draft, id, findings);
            }
            Match::Listed(id) | Match::Changed(id) if has_unread_rows => {
                let detail = format!("{id} stays on sale, since an invalid row may be meant for it too");
                findings.report(draft.row, Field::Status, detail);
            }
            Match::Listed(id) | Match::Changed(id) => {
                updates.push(Update { row: draft.row, id, is_removal: true, ..Update::default() });
            }
            Match::Ambiguous(id) | Match::Repeated(id) => report_ambiguous(draft, id, findings),
            Match::Rewritten(id) => listings.fragile_skus.report(draft, id, findings),
        }
    }
    updates
}

fn report_ambiguous(offer: &Offer, id: ItemId, findings: &mut Findings) {
    let detail = format!("several rows or items are like {id}; give each its own SKU, or its item_id");
    findings.report(offer.row, Field::Sku, detail);
}

/// The difference, but nothing that would undo an edit which the row's export has not seen.
fn decided(
    offer: Offer,
    id: ItemId,
    item: &NewItem,
    details: &ItemDetails,
    findings: &mut Findings,
) -> Option<Update> {
    let outdated = offer.exported.filter(|seen| seen.digest != digest(item, details));
    let is_as_exported = outdated.is_some_and(|seen| seen.digest == digest(&offer.item, &offer.details));
    let update = compare(offer, id, item, details, findings);
    if outdated.is_none() || !update.has_edits() {
        Some(update)
    } else if is_as_exported {
        findings
            .remark(update.row, "Edited since this export, so the price and texts are left as they are now");
        Some(Update { row: update.row, id, restock: update.restock, ..Update::default() })
    } else {
        let detail =
            format!("{id} was edited since this export; export your items again, and edit the new file");
        findings.report(update.row, Field::ExportedStock, detail);
        None
    }
}

fn compare(
    offer: Offer,
    id: ItemId,
    item: &NewItem,
    details: &ItemDetails,
    findings: &mut Findings,
) -> Update {
    // Reading a file tidies its texts, which is no reason for an edit.
    let details = if offer.is_verbatim { details.clone() } else { details.clone().tidied() };
    let (given, row, is_verbatim) = (offer.given, offer.row, offer.is_verbatim);
    let is_renamed = given.contains(Field::CategoryName)
        && !keyword::are_same(&offer.details.category_name, details.category_name.trim());
    let is_moved = given.contains(Field::Category) && offer.item.category != item.category;
    let can_name = given.contains(Field::Category) && !is_moved && details.category_name.is_empty();
    if is_moved || (is_renamed && !can_name) {
        findings.remark(row, "Categories left unchanged, since an item's category and its name are fixed");
    }
    let (own_tags, brands) = offer.tags();
    // Keywords are not derived from brands, so gaining one leaves them alone.
    let is_retagged =
        given.contains(Field::Tags) && ![own_tags, &offer.details.tags].contains(&&details.tags[..]);
    let tags = if given.contains(Field::Tags) {
        offer.details.tags.clone()
    } else {
        let mut kept = ItemDetails { tags: details.tags.clone(), ..ItemDetails::default() };
        if !kept.add_tags(brands) {
            findings.remark(row, TAGS_LEFT_OUT);
        }
        kept.tags
    };
    let Offer { item: new, details: new_details, exported, .. } = offer;
    let differs = |field, is_same: bool| given.contains(field) && !is_same;
    let title = differs(Field::Title, new_details.title == details.title);
    // What is derived follows its source, and otherwise keeps the seller's edits.
    let has_title = !new_details.title.is_empty();
    let takes_name = given.contains(Field::Name) || (title && has_title);
    let takes_keywords = given.contains(Field::Keywords)
        || (!given.contains(Field::Name) && has_title && (title || is_retagged));
    let sku = differs(Field::Sku, new_details.sku == details.sku);
    let description = differs(Field::Description, new_details.description == details.description);
    let image_url = differs(Field::ImageUrl, new_details.image_url == details.image_url);
    let (is_same_name, has_same_keywords) = match is_verbatim {
        true => (new.name == item.name, new.keywords == item.keywords),
        false => (new.name.trim() == item.name.trim(), folded(&new.keywords) == folded(&item.keywords)),
    };
    Update {
        row,
        id,
        name: (takes_name && !is_same_name).then_some(new.name),
        keywords: (takes_keywords && !has_same_keywords).then_some(new.keywords),
        condition: differs(Field::Condition, new.condition == item.condition).then_some(new.condition),
        price: differs(Field::Price, new.price == item.price).then_some(new.price),
        restock: Restock::new(id, item.quantity, new.quantity, exported)
            .filter(|_| given.contains(Field::Quantity)),
        is_removal: false,
        sku: sku.then_some(new_details.sku),
        title: title.then_some(new_details.title),
        description: description.then_some(new_details.description),
        tags: (tags != details.tags).then_some(tags),
        image_url: image_url.then_some(new_details.image_url),
        category_name: (is_renamed && can_name).then_some(new_details.category_name),
    }
}
