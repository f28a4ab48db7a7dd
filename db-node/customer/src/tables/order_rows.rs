//! The rows that turn a purchase into an order, and their wire forms. All are part of the disk format.

use std::fmt;

use agora_proto::common::ItemId;
use agora_proto::v1::customer::{Address, LineDetails, LineState, LineStatus, RefundStep};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Status {
    #[default]
    Paid,
    Shipped,
    Cancelled,
    Refunded,
}

impl Status {
    pub(crate) const ALL: [Status; 4] = [Status::Paid, Status::Shipped, Status::Cancelled, Status::Refunded];

    pub(crate) fn from_wire(status: i32) -> Option<Status> {
        Status::ALL.into_iter().find(|known| i32::from(known.to_wire()) == status)
    }

    pub(crate) fn to_wire(self) -> LineStatus {
        match self {
            Status::Paid => LineStatus::Paid,
            Status::Shipped => LineStatus::Shipped,
            Status::Cancelled => LineStatus::Cancelled,
            Status::Refunded => LineStatus::Refunded,
        }
    }

    /// Whether the line's money goes back.
    pub(crate) fn is_refund(self) -> bool {
        matches!(self, Status::Cancelled | Status::Refunded)
    }
}

/// A step of a refund, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    Return,
    Repay,
}

/// What happened to a line after it was paid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LineRow {
    pub status: Status,
    pub tracking: String,
    pub restock: bool,
    /// The next step of its refund.
    pub pending: Option<Step>,
}

impl LineRow {
    pub(crate) fn pending_to_wire(&self) -> i32 {
        i32::from(match self.pending {
            None => RefundStep::None,
            Some(Step::Return) => RefundStep::Return,
            Some(Step::Repay) => RefundStep::Repay,
        })
    }

    pub(crate) fn to_wire(&self) -> LineState {
        LineState {
            status: self.status.to_wire().into(),
            tracking: self.tracking.clone(),
            restock: self.restock,
            pending: self.pending_to_wire(),
        }
    }
}

/// What a line's item had when it was reserved. An empty field was not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DetailsRow {
    pub sku: String,
    pub title: String,
    pub image_url: String,
}

impl DetailsRow {
    pub(crate) fn into_wire(self, item: Option<ItemId>) -> LineDetails {
        let DetailsRow { sku, title, image_url } = self;
        LineDetails { item, sku, title, image_url }
    }
}

/// A delivery address. `Debug` redacts it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AddressRow([String; 7]);

impl fmt::Debug for AddressRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AddressRow(redacted)")
    }
}

impl From<Address> for AddressRow {
    fn from(Address { name, street, city, postal_code, region, country, contact, .. }: Address) -> Self {
        AddressRow([name, street, city, postal_code, region, country, contact])
    }
}

impl From<AddressRow> for Address {
    fn from(AddressRow([name, street, city, postal_code, region, country, contact]): AddressRow) -> Self {
        Address { name, street, city, postal_code, region, country, contact }
    }
}
