//! Calls on the lines of orders.
//!
//! [`Action`] and [`Answer`] can't gain variants, so a line is recorded as a text register under the key
//! `line:PURCHASE/ITEM`: a change as [`Action::SetKeyword`], and a read as [`Action::GetKeyword`].

use agora_clients::ItemId;
use agora_clients::model::{Address, LineState, LineStatus, Restock};
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use super::{Action, Answer, Event, Units};

const KEY_PREFIX: &str = "line:";

/// One line of a purchase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LineId {
    pub(crate) purchase_id: String,
    pub(crate) item: ItemId,
}

impl LineId {
    /// The line of this purchase and item.
    #[must_use]
    pub fn new(purchase_id: &str, item: ItemId) -> Self {
        LineId { purchase_id: purchase_id.into(), item }
    }

    /// The key of its events.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{KEY_PREFIX}{}/{}", self.purchase_id, self.item)
    }

    pub(crate) fn of(event: &Event) -> Option<Self> {
        let (purchase_id, item) = event.key.strip_prefix(KEY_PREFIX)?.split_once('/')?;
        Some(LineId::new(purchase_id, item.parse().ok()?))
    }
}

/// A request to change a line's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineChange {
    /// The buyer cancels it.
    Cancel,
    /// The seller ships it, with this tracking note.
    Ship(String),
    /// The seller refunds it. All refunds of one line must agree on restocking, since no read shows it.
    Refund(Restock),
}

impl LineChange {
    /// The request in a history.
    #[must_use]
    pub fn action(&self) -> Action {
        Action::SetKeyword(match self {
            LineChange::Cancel => "cancel".into(),
            LineChange::Ship(tracking) => format!("ship {tracking}"),
            LineChange::Refund(Restock::Yes) => "refund and restock".into(),
            LineChange::Refund(_) => "refund".into(),
        })
    }

    pub(crate) fn of(event: &Event) -> Option<(LineId, Self)> {
        let Action::SetKeyword(text) = &event.action else { return None };
        let change = match text.as_str() {
            "cancel" => LineChange::Cancel,
            "refund and restock" => LineChange::Refund(Restock::Yes),
            "refund" => LineChange::Refund(Restock::No),
            text => LineChange::Ship(text.strip_prefix("ship ")?.into()),
        };
        Some((LineId::of(event)?, change))
    }

    pub(crate) fn restocks(&self) -> bool {
        matches!(self, LineChange::Cancel | LineChange::Refund(Restock::Yes))
    }
}

/// The checked fields of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LineSeen {
    pub(crate) status: LineStatus,
    pub(crate) tracking: String,
    /// As [`address_text`] gives it.
    pub(crate) address: String,
}

impl LineSeen {
    /// A line as its buyer or seller sees it.
    #[must_use]
    pub fn new(state: &LineState, ship_to: Option<&Address>) -> Self {
        let tracking = state.tracking.clone().unwrap_or_default();
        LineSeen { status: state.status, tracking, address: address_text(ship_to) }
    }

    /// The response in a history.
    #[must_use]
    pub fn answer(&self) -> Answer {
        Answer::Keywords(vec![self.status.as_str().into(), self.tracking.clone(), self.address.clone()])
    }

    pub(crate) fn of(event: &Event) -> Option<(LineId, Self)> {
        let Answer::Keywords(fields) = &event.answer else { return None };
        let [status, tracking, address] = fields.as_slice() else { return None };
        let status = LineStatus::deserialize(StrDeserializer::<Error>::new(status)).ok()?;
        Some((LineId::of(event)?, LineSeen { status, tracking: tracking.clone(), address: address.clone() }))
    }
}

/// The address that a client must give when it buys this cart. [`Action::MakePurchase`] has no field for one, so
/// the checkers derive it too. Some carts get no address, and some no optional fields.
#[must_use]
pub fn address_for(client: u32, cart: &[Units]) -> Option<Address> {
    let mix = |sum: u64, line: &Units| {
        sum.wrapping_mul(31)
            .wrapping_add(line.item_id.number)
            .wrapping_mul(31)
            .wrapping_add(line.quantity.into())
    };
    let number = cart.iter().fold(0, mix);
    let mut address =
        Address::new(format!("Buyer {client}"), format!("Długa {number}"), "Łódź", "", "Poland");
    match number % 5 {
        0 => return None,
        1 => {}
        _ => {
            address.street.push_str("\nFloor 2");
            (address.postal_code, address.region) = ("90-001".into(), "Łódzkie".into());
            address.contact = format!("buyer{client}@example.com");
        }
    }
    Some(address)
}

/// Every field of an address, or nothing.
pub(crate) fn address_text(address: Option<&Address>) -> String {
    let Some(Address { name, street, city, postal_code, region, country, contact, .. }) = address else {
        return String::new();
    };
    [name, street, city, postal_code, region, country, contact].map(String::as_str).join("|")
}
