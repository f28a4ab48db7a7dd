//! What an update will change, with the old and the new values. Every interface shows and applies this plan.

use std::collections::HashMap;

use agora_proto::common::ItemId;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::interface::Advice;
use crate::{Interface, ItemDetails, NewItem, Update};

/// What an update does with a quantity that differs from the stock.
#[derive(Clone, Copy, PartialEq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Stock {
    /// Leave the stock as it is
    Keep,
    /// Replace it, even if units were sold since the file was written
    Set,
}

/// The changes of listed items. The new items are the import's offers.
#[derive(Default)]
pub struct Plan {
    /// In file order.
    pub changes: Vec<Change>,
    /// How many rows leave their item as it is.
    pub unchanged: usize,
    stock: Option<Stock>,
}

/// The change of one item. It serializes as an entry of `updates` in `POST /import-plan`.
pub struct Change {
    /// What to apply.
    pub update: Update,
    /// The item's title before the change, or else its name.
    pub label: String,
    /// Each edited field, with its old and its new value as in `PATCH /items`.
    pub edits: Vec<(&'static str, Value, Value)>,
}

impl Plan {
    /// A plan without changes.
    pub fn skipping(unchanged: usize) -> Self {
        Plan { unchanged, ..Plan::default() }
    }

    pub(crate) fn new(
        updates: Vec<Update>,
        listed: &[(ItemId, NewItem, ItemDetails)],
        stock: Option<Stock>,
    ) -> Self {
        let listed: HashMap<_, _> = listed.iter().map(|(id, item, details)| (*id, (item, details))).collect();
        let change = |mut update: Update| {
            update.restock.take_if(|_| stock == Some(Stock::Keep));
            listed.get(&update.id).map(|(item, details)| Change::new(update, item, details))
        };
        let mut plan =
            Plan { changes: updates.into_iter().filter_map(change).collect(), unchanged: 0, stock };
        plan.changes.sort_by_key(|change| change.update.row);
        plan.recount();
        plan
    }

    /// No stock is replaced without the seller's choice. This says why one is needed, and how to give it.
    pub fn stock_question(&self, interface: Interface) -> Option<(String, String)> {
        let updates = self.changes.iter().map(|change| &change.update);
        let mut replaced = updates.filter(|it| it.restock.as_ref().is_some_and(|it| it.key.is_none()));
        let row = replaced.next().filter(|_| self.stock.is_none())?.row;
        let why = format!(
            "quantities that differ from the stock: {}, the first in row {row}. The file is not a recent export, \
             so it may count units that were sold since",
            1 + replaced.count()
        );
        Some((why, format!("Use {}", interface.name(Advice::Stock))))
    }

    /// Answers [`Self::stock_question`], which is not about the edits of an export.
    pub fn answer(&mut self, stock: Stock) {
        self.stock = Some(stock);
        for change in &mut self.changes {
            change.update.restock.take_if(|it| stock == Stock::Keep && it.key.is_none());
        }
        self.recount();
    }

    /// Counts the changes that have become empty as unchanged.
    pub fn recount(&mut self) {
        let before = self.changes.len();
        self.changes.retain(|Change { update, .. }| {
            update.is_removal || update.has_edits() || update.restock.is_some()
        });
        self.unchanged += before - self.changes.len();
    }
}

impl Change {
    fn new(update: Update, item: &NewItem, details: &ItemDetails) -> Self {
        fn edit<T: Serialize>(
            field: &'static str,
            old: &T,
            new: Option<&T>,
        ) -> Option<(&'static str, Value, Value)> {
            new.map(|new| (field, json!(old), json!(new)))
        }
        let edits = [
            edit("price", &item.price.to_string(), update.price.map(|it| it.to_string()).as_ref()),
            edit("name", &item.name, update.name.as_ref()),
            edit("keywords", &item.keywords, update.keywords.as_ref()),
            edit("condition", &item.condition, update.condition.as_ref()),
            edit("sku", &details.sku, update.sku.as_ref()),
            edit("title", &details.title, update.title.as_ref()),
            edit("description", &details.description, update.description.as_ref()),
            edit("tags", &details.tags, update.tags.as_ref()),
            edit("image_url", &details.image_url, update.image_url.as_ref()),
            edit("category_name", &details.category_name, update.category_name.as_ref()),
        ];
        let label = if details.title.is_empty() { &item.name } else { &details.title }.clone();
        Change { update, label, edits: edits.into_iter().flatten().collect() }
    }
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Update { row, id, restock, is_removal, .. } = &self.update;
        let mut change =
            json!({"row": row, "item_id": id.to_string(), "label": self.label, "remove": is_removal});
        for (field, old, new) in &self.edits {
            change["new"][field] = new.clone();
            // Only a category without a name gets one, and no edit can say that it has none.
            if *field != "category_name" {
                change["old"][field] = old.clone();
            }
        }
        if let Some(it) = restock {
            change["stock"] =
                json!({"old": it.listed, "new": it.wanted(), "delta": it.delta, "idempotency_key": it.key});
        }
        change.serialize(serializer)
    }
}
