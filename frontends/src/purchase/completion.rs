//! Turns a committed reservation into the commands that record the purchase.

use agora_proto::limits::COMMAND_BYTES;
use agora_proto::message;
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
            message!(LineDetails { item: line.item, sku, title, image_url })
        });
        let details = details.collect();
        let Reservation { purchase_id, lines, total_cents, authorization_id, .. } = sold;
        let lines = lines.into_iter().map(purchase_line).collect();
        Completion {
            purchase: CompletePurchase { purchase_id, lines, total_cents, authorization_id },
            details,
        }
    }

    /// One command, unless a large cart's details exceed the limit on its size. The last one completes the purchase.
    /// None without details.
    pub fn orders(&self) -> Vec<CompleteOrder> {
        let room = COMMAND_BYTES.saturating_sub(self.purchase.encoded_len() + FRAMING_BYTES);
        let (mut orders, mut left) = (Vec::<CompleteOrder>::new(), 0);
        for details in &self.details {
            if left < details.encoded_len() {
                let purchase_id = self.purchase.purchase_id.clone();
                let purchase = Some(CompletePurchase { purchase_id, ..CompletePurchase::default() });
                orders.push(message!(CompleteOrder { purchase, has_more: true }));
                left = room;
            }
            left = left.saturating_sub(details.encoded_len());
            orders.last_mut().into_iter().for_each(|order| order.details.push(details.clone()));
        }
        if let Some(last) = orders.last_mut() {
            (last.purchase, last.has_more) = (Some(self.purchase.clone()), false);
        }
        orders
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
            let completion =
                Completion::new(sold, vec![message!(Details { sku, title, image_url }); CART_LINES]);
            let orders = completion.orders();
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
