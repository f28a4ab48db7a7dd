//! Running totals over all units, which let an audit verify that none was lost or sold twice.

use agora_proto::v1::product as proto;
use serde::{Deserialize, Serialize};

/// A transfer of an item's units between states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Movement {
    /// Into the market, on sale.
    List,
    /// Out of the market, from what is on sale.
    Unlist,
    /// From on sale to reserved.
    Hold,
    /// From reserved back on sale; if the item was removed meanwhile, out of the market.
    Unhold,
    /// From reserved to sold.
    Sell,
}

/// Totals over all items that were ever registered. `listed = on_sale + reserved + sold`, always.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Books {
    /// How many items were ever registered: the last creation number.
    pub items: u64,
    pub on_sale: u64,
    pub reserved: u64,
    pub sold: u64,
    pub listed: u64,
    /// How many reservations are held.
    pub held: u64,
}

impl Books {
    /// Records a movement. Overflow would take 18 billion registrations of the maximum quantity.
    pub fn post(&mut self, movement: Movement, offered: bool, units: u64) {
        match movement {
            Movement::List => {
                self.on_sale += units;
                self.listed += units;
            }
            Movement::Unlist => {
                self.on_sale -= units;
                self.listed -= units;
            }
            Movement::Hold => {
                self.on_sale -= units;
                self.reserved += units;
            }
            Movement::Unhold => {
                self.reserved -= units;
                if offered {
                    self.on_sale += units;
                } else {
                    self.listed -= units;
                }
            }
            Movement::Sell => {
                self.reserved -= units;
                self.sold += units;
            }
        }
        debug_assert_eq!(self.listed, self.on_sale + self.reserved + self.sold);
    }

    /// Takes sold units out of the market. They need no item, which may have been deleted since.
    pub(crate) fn unsell(&mut self, units: u64) {
        self.sold -= units;
        self.listed -= units;
    }

    pub fn to_proto(self) -> proto::Totals {
        proto::Totals {
            items: self.items,
            units_on_sale: self.on_sale,
            units_reserved: self.reserved,
            units_sold: self.sold,
            units_listed: self.listed,
            reservations_held: self.held,
        }
    }
}
