//! The rows of a purchase: its reservation, and its returned lines.

use agora_proto::limits::{CART_LINE_UNITS, CART_LINES, PRICE_MAX_CENTS, RESERVATION_KEPT};
use agora_proto::v1::product as proto;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::rows::item::ItemKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PurchaseId(pub [u8; 16]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    Held,
    Committed,
    Released,
}

/// Units of one item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub item: ItemKey,
    pub quantity: u32,
    /// Price, name and seller are frozen at the time of reservation.
    pub price_cents: u64,
    pub name: Box<str>,
    pub seller: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    pub buyer: u64,
    pub standing: Status,
    /// Empty in a tombstone, which a release leaves if nothing was reserved yet.
    pub lines: Vec<Line>,
    pub expires_ms: u64,
    /// When it was committed or released.
    pub ended_ms: u64,
    /// The approved payment. Empty unless committed.
    pub authorization_id: Box<str>,
}

impl Reservation {
    /// When the hold expires or, once ended, when the row may be deleted.
    pub fn due_ms(&self) -> u64 {
        match self.standing {
            Status::Held => self.expires_ms,
            Status::Committed | Status::Released => {
                self.ended_ms.saturating_add(RESERVATION_KEPT.as_millis() as u64)
            }
        }
    }

    pub(crate) fn has_valid_lines(&self) -> bool {
        let is_valid = |line: &Line| line.quantity <= CART_LINE_UNITS && line.price_cents <= PRICE_MAX_CENTS;
        self.lines.len() <= CART_LINES && self.lines.iter().all(is_valid)
    }

    /// Cannot overflow: 100 lines of a million units at a hundred million dollars are below 2^60 cents.
    pub fn total_cents(&self) -> u64 {
        self.lines.iter().map(|line| line.price_cents * u64::from(line.quantity)).sum()
    }

    pub fn to_proto(&self, id: PurchaseId) -> proto::Reservation {
        let state = match self.standing {
            Status::Held => proto::ReservationState::Held,
            Status::Committed => proto::ReservationState::Committed,
            Status::Released => proto::ReservationState::Released,
        };
        let lines = self.lines.iter().map(|line| proto::ReservedLine {
            item: Some(line.item.into()),
            quantity: line.quantity,
            price_cents: line.price_cents,
            name: line.name.to_string(),
            seller_id: line.seller,
        });
        proto::Reservation {
            purchase_id: Bytes::copy_from_slice(&id.0),
            state: state.into(),
            lines: lines.collect(),
            total_cents: self.total_cents(),
            expires_ms: self.expires_ms,
            authorization_id: self.authorization_id.to_string(),
        }
    }
}

/// A line of a purchase.
pub type LineKey = (PurchaseId, ItemKey);

/// The row of a cancelled or refunded line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Return {
    pub seller: u64,
    /// The units that no longer count as sold.
    pub restocked: u32,
}

impl Return {
    pub fn to_proto(self, (purchase, item): LineKey) -> proto::ReturnLine {
        proto::ReturnLine {
            purchase_id: Bytes::copy_from_slice(&purchase.0),
            item: Some(item.into()),
            seller_id: self.seller,
            restocked: self.restocked,
        }
    }
}
