//! Returns of sold units, a step of the refund saga.
//!
//! A return is recorded for ever, since a frontend may repeat the step after any delay. The reservation may be
//! gone by then, so the caller names the seller and the units.

use agora_proto::common::Refusal;
use agora_proto::limits::{CART_LINE_UNITS, UNITS_MAX};
use agora_proto::v1::product::{Done, response::Body};

use crate::rows::books::Movement;
use crate::rows::reservation::{LineKey, Return};
use crate::state::ProductDb;

impl ProductDb {
    /// Takes units out of the sold ones, and puts as many on sale as the item has room for. Idempotent.
    pub(crate) fn return_line(&mut self, line: LineKey, asked: Return) -> Result<Body, Refusal> {
        let Return { seller, restocked } = asked;
        if restocked > CART_LINE_UNITS {
            let detail = format!("at most {CART_LINE_UNITS} units, not {restocked}");
            return Err(Refusal::field("restocked", detail));
        }
        if self.returns.get(&line).is_none() {
            // The sale may have been lost with a quorum. A refusal would keep the buyer from their money.
            let sold = self.sellers.get(&seller).map_or(0, |rating| rating.items_sold).min(self.books().sold);
            let restocked = restocked.min(sold.try_into().unwrap_or(u32::MAX));
            self.returns.insert(&line, &Return { seller, restocked });
            if restocked > 0 {
                self.restock(line, seller, restocked.into());
            }
        }
        Ok(Body::Done(Done {}))
    }

    fn restock(&mut self, (_, key): LineKey, seller: u64, units: u64) {
        self.update_rating(seller, |rating| rating.items_sold -= units);
        self.update_books(|books| books.unsell(units));
        if let Some(item) = self.offered(key).filter(|item| item.seller == seller) {
            let room = UNITS_MAX - item.quantity - item.reserved;
            self.move_units(key, Movement::List, units.min(room));
        }
    }
}
