//! Binds a purchase to what the buyer saw. The checks are part of the command that freezes the cart, so nothing can
//! change in between, and a refused purchase has reserved and charged nothing.
//!
//! The saved cart's version is an optimistic lock. While a purchase of the buyer is in flight, no other one gets the
//! lock, and a purchase that got it raises the version when it completes. So at most one purchase succeeds with each
//! version, and one that is aborted leaves it to the next.

use agora_machine::Timestamp;
use agora_proto::common::{Code, Refusal};
use agora_proto::v1::customer::{CartLines, Checkout, Empty, response::Body};

use crate::state::CustomerDb;
use crate::tables::carts::{Line, Lines};
use crate::validate;

impl CustomerDb {
    pub(crate) fn checkout(&mut self, now: Timestamp, command: Checkout) -> Result<Body, Refusal> {
        let Checkout { order, expected_lines, expected_saved_version, .. } = command;
        let order = order.unwrap_or_default();
        let begin = order.purchase.clone().unwrap_or_default();
        let (token, id) =
            (validate::token_hash(&begin.token_hash)?, validate::purchase_id(&begin.purchase_id)?);
        // By the time of a retry, its own purchase may have changed both carts.
        if begin.resume_only || self.purchases.row(id).is_some() {
            return self.begin_order(now, order);
        }
        let buyer_id = self.sessions.buyer(&token, now)?;
        if expected_lines
            .map(sorted)
            .transpose()?
            .is_some_and(|lines| lines != self.carts.active_lines(&token))
        {
            return Ok(Body::CartChanged(Empty::default()));
        }
        let Some(version) = expected_saved_version else { return self.begin_order(now, order) };
        self.check_saved_version(buyer_id, version)?;
        let purchase = self.begin_order(now, order)?;
        self.carts.locks.insert(id, ());
        Ok(purchase)
    }

    fn check_saved_version(&self, buyer_id: u64, expected: u64) -> Result<(), Refusal> {
        let cause = if self.carts.saved_version(buyer_id) != expected {
            "the saved cart was bought or changed meanwhile"
        } else if self.purchases.any_in_flight_of_buyer(buyer_id) {
            "another payment of yours is in progress"
        } else {
            return Ok(());
        };
        Err(Refusal::new(Code::SavedCartConflict, format!("{cause}; nothing was bought this time")))
    }
}

fn sorted(expected: CartLines) -> Result<Lines, Refusal> {
    let lines = expected.lines.into_iter().map(|line| {
        Ok(Line { item: validate::item(line.item)?, quantity: validate::quantity(line.quantity)? })
    });
    let mut lines = lines.collect::<Result<Vec<_>, Refusal>>()?;
    lines.sort_by_key(|line| line.item);
    Ok(Lines(lines))
}
