//! Turns a committed reservation into the commands that record the purchase.

use agora_proto::limits::COMMAND_BYTES;
use agora_proto::v1::customer::{CompleteOrder, CompletePurchase, LineDetails, PurchaseLine};
use agora_proto::v1::product::{Details, Reservation, ReservedLine};
use prost::Message;

/// Room in a command for the framing of its lines, and for its header.
const FRAMING_BYTES: usize = 2 << 10;

/// What a committed reservation says about its purchase.
pub struct Completion {
    pub purchase: CompletePurchase,
    /// Empty if the reservation was made before cluster version 10.
    pub details: Vec<LineDetails>,
}

impl Completion {
    pub fn new(sold: Reservation, details: Vec<Details>) -> Self {
        let details = sold.lines.iter().zip(details).map(|(line, Details { sku, title, image_url, .. })| {
            LineDetails { item: line.item, sku, title, image_url }
        });
        let details = details.collect();
        let Reservation { purchase_id, lines, total_cents, authorization_id, .. } = sold;
        let lines = lines.into_iter().map(purchase_line).collect();
        Completion {
            purchase: CompletePurchase { purchase_id, lines, total_cents, authorization_id },
            details,
        }
    }

    /// The commands with details that do not fit into the last one, as in a large cart, and that one, which completes
    /// the purchase.
    pub fn orders(&self) -> (Vec<CompleteOrder>, CompleteOrder) {
        let room = COMMAND_BYTES.saturating_sub(self.purchase.encoded_len() + FRAMING_BYTES);
        let (mut orders, mut part, mut left) = (Vec::new(), Vec::new(), room);
        for details in &self.details {
            if left < details.encoded_len() {
                let purchase_id = self.purchase.purchase_id.clone();
                let purchase = Some(CompletePurchase { purchase_id, ..CompletePurchase::default() });
                orders.push(CompleteOrder { purchase, details: std::mem::take(&mut part), has_more: true });
                left = room;
            }
            left = left.saturating_sub(details.encoded_len());
            part.push(details.clone());
        }
        let last = CompleteOrder { purchase: Some(self.purchase.clone()), details: part, has_more: false };
        (orders, last)
    }
}

fn purchase_line(line: ReservedLine) -> PurchaseLine {
    PurchaseLine {
        item: line.item,
        quantity: line.quantity,
        price_cents: line.price_cents,
        name: line.name,
        seller_id: line.seller_id,
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::common::ItemId;
    use agora_proto::limits::{CART_LINES, IMAGE_URL_CHARS, ITEM_NAME_CHARS, SKU_CHARS, TITLE_CHARS};
    use agora_proto::v1::customer::{Command, command};

    use super::*;

    #[test]
    fn the_details_of_any_cart_fit_into_commands_and_only_the_last_completes() {
        for (image_chars, is_split) in [(0, true), (IMAGE_URL_CHARS, true), (0, false)] {
            let text = |chars: usize| "🦀".repeat(if is_split { chars } else { chars.min(10) });
            let line = |number| ReservedLine {
                item: Some(ItemId { category: u32::MAX, number: u64::MAX - number }),
                name: text(ITEM_NAME_CHARS),
                ..ReservedLine::default()
            };
            let sold =
                Reservation { lines: (0..CART_LINES as u64).map(line).collect(), ..Reservation::default() };
            let (sku, title, image_url) = (text(SKU_CHARS), text(TITLE_CHARS), text(image_chars));
            let completion = Completion::new(
                sold,
                vec![Details { sku, title, image_url, ..Default::default() }; CART_LINES],
            );
            let (mut orders, last) = completion.orders();
            orders.push(last);
            assert_eq!(orders.len() > 1, is_split);
            assert!(orders.iter().flat_map(|order| &order.details).eq(&completion.details));
            assert_eq!(orders.iter().position(|order| !order.has_more), Some(orders.len() - 1));
            for order in orders {
                assert!(
                    Command::from(command::Body::CompleteOrder(order)).encoded_len() < COMMAND_BYTES - 1_000
                );
            }
        }
    }
}
