//! Plans the edits that make listed items equal to a file's rows.

use std::collections::HashMap;
use std::mem::take;

use agora_proto::common::ItemId;
use agora_proto::{Cents, keyword};

use crate::field::Field;
use crate::findings::Findings;
use crate::item::folded;
use crate::listings::Match;
use crate::product::TAGS_LEFT_OUT;
use crate::{Condition, ImportOptions, ItemDetails, Listings, NewItem, Offer, sku};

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
    /// The listed stock, and the file's.
    pub quantity: Option<(u64, u64)>,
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
        *self != Update { row: self.row, id: self.id, quantity: self.quantity, ..Update::default() }
    }
}

/// Leaves the offers that are to be registered.
pub fn plan(
    offers: &mut Vec<Offer>,
    listed: &[(ItemId, NewItem, ItemDetails)],
    options: &ImportOptions,
    findings: &mut Findings,
) -> Vec<Update> {
    let mut listings = Listings::default();
    listed.iter().for_each(|(id, item, details)| listings.insert(*id, item, details));
    let listed: HashMap<_, _> = listed.iter().map(|(id, item, details)| (*id, (item, details))).collect();
    let (matches, mut updates) = (listings.compare(offers), Vec::new());
    let is_rewritten = |id, offer: &Offer| {
        listed.get(&id).is_some_and(|(_, details)| sku::change(&details.sku, &offer.details.sku).is_some())
    };
    for (offer, found) in take(offers).into_iter().zip(matches) {
        match (offer.id, found) {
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
            (Some(id), _) if is_rewritten(id, &offer) => listings.fragile_skus.report(&offer, id, findings),
            (_, Match::Listed(id) | Match::Changed(id)) => {
                updates.extend(
                    listed.get(&id).map(|(item, details)| compare(offer, id, item, details, findings)),
                );
            }
            (_, Match::Ambiguous(id) | Match::Repeated(id)) => {
                let detail =
                    format!("several rows or items are like {id}; give each its own SKU, or its item_id");
                findings.report(offer.row, Field::Sku, detail);
            }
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
                findings.report_untracked(offer.row);
            }
            _ => offers.push(offer),
        }
    }
    updates
}

fn compare(
    offer: Offer,
    id: ItemId,
    item: &NewItem,
    details: &ItemDetails,
    findings: &mut Findings,
) -> Update {
    // Reading a file tidies its texts, which is no reason for an edit.
    let (details, given, row) = (details.clone().tidied(), offer.given, offer.row);
    let is_renamed = given.contains(Field::CategoryName)
        && !keyword::are_same(&offer.details.category_name, &details.category_name);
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
    let Offer { item: new, details: new_details, .. } = offer;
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
    Update {
        row,
        id,
        name: (takes_name && new.name.trim() != item.name.trim()).then_some(new.name),
        keywords: (takes_keywords && folded(&new.keywords) != folded(&item.keywords)).then_some(new.keywords),
        condition: differs(Field::Condition, new.condition == item.condition).then_some(new.condition),
        price: differs(Field::Price, new.price == item.price).then_some(new.price),
        quantity: differs(Field::Quantity, new.quantity == item.quantity)
            .then_some((item.quantity, new.quantity)),
        sku: sku.then_some(new_details.sku),
        title: title.then_some(new_details.title),
        description: description.then_some(new_details.description),
        tags: (tags != details.tags).then_some(tags),
        image_url: image_url.then_some(new_details.image_url),
        category_name: (is_renamed && can_name).then_some(new_details.category_name),
    }
}
