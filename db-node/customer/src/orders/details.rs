//! The SKU, title and image with which a line was bought.

use agora_machine::Timestamp;
use agora_proto::common::Refusal;
use agora_proto::limits::{IMAGE_URL_CHARS, SKU_CHARS, TITLE_CHARS};
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{
    CompleteOrder, GetPurchase, LineDetails, PurchaseDetails, PurchaseLine, PurchaseState,
};

use crate::keys::{LineKey, PurchaseKey};
use crate::purchases::purchase_not_found;
use crate::state::CustomerDb;
use crate::tables::carts::Line;
use crate::tables::order_rows::DetailsRow;
use crate::tables::purchase_row::Outcome;
use crate::validate;

impl CustomerDb {
    /// Only a purchase in flight takes details, so what a buyer has once seen of an order never changes.
    pub(crate) fn complete_order(&mut self, now: Timestamp, order: CompleteOrder) -> Result<Body, Refusal> {
        let complete = order.purchase.unwrap_or_default();
        let id = validate::purchase_id(&complete.purchase_id)?;
        let Outcome::Started { lines } = self.purchases.row(id).ok_or_else(purchase_not_found)?.outcome
        else {
            return self.complete_purchase(now, complete);
        };
        let rows = order.details.into_iter().map(|it| row(id, &lines, it)).collect::<Result<Vec<_>, _>>()?;
        let purchase =
            if order.has_more { self.purchase(id) } else { self.complete_purchase(now, complete) }?;
        rows.iter().for_each(|(line, details)| self.orders.details.insert(line, details));
        Ok(purchase)
    }

    pub(crate) fn get_purchase_details(&self, query: &GetPurchase) -> Result<Body, Refusal> {
        let purchase = self.purchases.get(validate::purchase_id(&query.purchase_id)?);
        let completed =
            purchase.filter(|it| it.state() == PurchaseState::Completed).ok_or_else(purchase_not_found)?;
        let lines = self.line_details(&completed).into_iter().flatten().collect();
        Ok(Body::PurchaseDetails(PurchaseDetails { lines }))
    }

    /// `None` if the purchase was completed without details.
    pub(crate) fn details(&self, key: LineKey, line: &PurchaseLine) -> Option<LineDetails> {
        self.orders.details.get(&key).map(|details| details.into_wire(line.item))
    }
}

/// The frozen lines are in the order that the completed ones will have.
fn row(
    purchase: PurchaseKey,
    frozen: &[Line],
    details: LineDetails,
) -> Result<(LineKey, DetailsRow), Refusal> {
    let LineDetails { item, sku, title, image_url, .. } = details;
    let item = validate::item(item)?;
    let found = frozen.iter().zip(0..=u8::MAX).find(|(line, _)| line.item == item);
    let (_, line) =
        found.ok_or_else(|| Refusal::field("details", "must be of lines that the purchase froze"))?;
    // Only the length is checked: a paid purchase must not get stuck on a text that the product database has accepted.
    for (field, text, most) in
        [("sku", &sku, SKU_CHARS), ("title", &title, TITLE_CHARS), ("image_url", &image_url, IMAGE_URL_CHARS)]
    {
        if text.chars().count() > most {
            return Err(Refusal::field(field, format!("must have at most {most} characters")));
        }
    }
    Ok((LineKey { purchase, line }, DetailsRow { sku, title, image_url }))
}
