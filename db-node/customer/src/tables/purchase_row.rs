//! The row of a purchase, and its wire form.

use agora_machine::Timestamp;
use agora_proto::common::{self, Refusal};
use agora_proto::limits::RESERVATION_KEPT;
use agora_proto::v1::customer::{Purchase, PurchaseLine, PurchaseState};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::keys::{ItemKey, PurchaseKey, TokenHash};
use crate::limits::ms;
use crate::tables::carts::Line;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurchaseRow {
    pub buyer_id: u64,
    /// The session that began it, which may have ended since.
    pub token: TokenHash,
    pub begun_ms: u64,
    pub outcome: Outcome,
}

/// Part of the disk format: only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The lines are frozen and the saga is running.
    Started { lines: Vec<Line> },
    /// `number` is its position in the buyer's history.
    Completed { number: u64, at_ms: u64, lines: Vec<BoughtLine>, total_cents: u64, authorization_id: String },
    /// `lines` is left empty: nothing reads it, and failed purchases would be a free way to consume memory.
    Aborted { at_ms: u64, lines: Vec<Line>, reason: Reason },
}

/// A line with the details from its reservation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BoughtLine {
    pub item: ItemKey,
    pub quantity: u32,
    pub price_cents: u64,
    pub name: String,
    pub seller_id: u64,
}

/// The refusal that aborted a purchase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reason {
    pub code: i32,
    pub detail: String,
    pub field: String,
}

impl PurchaseRow {
    /// The lines, if it is completed.
    pub(crate) fn bought(&self) -> &[BoughtLine] {
        match &self.outcome {
            Outcome::Completed { lines, .. } => lines,
            Outcome::Started { .. } | Outcome::Aborted { .. } => &[],
        }
    }

    pub(crate) fn ended_ms(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Started { .. } => None,
            Outcome::Completed { at_ms, .. } | Outcome::Aborted { at_ms, .. } => Some(*at_ms),
        }
    }

    pub(crate) fn aborted_ms(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Aborted { at_ms, .. } => Some(*at_ms),
            Outcome::Started { .. } | Outcome::Completed { .. } => None,
        }
    }

    /// Whether the reservation may have been deleted, which leaves it unknown whether a payment was
    /// requested. Uses half the retention time, since the product database has its own clock.
    pub(crate) fn reservation_may_be_forgotten(&self, now: Timestamp) -> bool {
        now.0.saturating_sub(self.begun_ms) >= ms(RESERVATION_KEPT) / 2
    }

    pub(super) fn to_wire(&self, id: PurchaseKey) -> Purchase {
        let mut purchase = Purchase {
            purchase_id: Bytes::copy_from_slice(&id.0),
            buyer_id: self.buyer_id,
            at_ms: self.begun_ms,
            ..Purchase::default()
        };
        match &self.outcome {
            Outcome::Started { lines } => {
                purchase.set_state(PurchaseState::Started);
                purchase.lines = lines.iter().map(frozen_to_wire).collect();
            }
            Outcome::Completed { at_ms, lines, total_cents, authorization_id, .. } => {
                purchase.set_state(PurchaseState::Completed);
                purchase.lines = lines.iter().map(bought_to_wire).collect();
                purchase.total_cents = *total_cents;
                purchase.at_ms = *at_ms;
                purchase.authorization_id.clone_from(authorization_id);
            }
            Outcome::Aborted { reason, .. } => {
                purchase.set_state(PurchaseState::Aborted);
                let Reason { code, detail, field } = reason.clone();
                purchase.reason = Some(Refusal { code, detail, field });
            }
        }
        purchase
    }
}

fn frozen_to_wire(line: &Line) -> PurchaseLine {
    let item = Some(common::ItemId::from(line.item));
    PurchaseLine { item, quantity: line.quantity, ..PurchaseLine::default() }
}

pub(crate) fn bought_to_wire(line: &BoughtLine) -> PurchaseLine {
    PurchaseLine {
        item: Some(line.item.into()),
        quantity: line.quantity,
        price_cents: line.price_cents,
        name: line.name.clone(),
        seller_id: line.seller_id,
    }
}
