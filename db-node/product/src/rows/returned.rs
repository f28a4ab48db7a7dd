//! The row of a cancelled or refunded purchase line.

use agora_proto::message;
use agora_proto::product_extension::ReturnLine;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::rows::item::ItemKey;
use crate::rows::reservation::PurchaseId;

/// A line of a purchase.
pub type LineKey = (PurchaseId, ItemKey);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Return {
    pub seller: u64,
    /// The units that no longer count as sold.
    pub restocked: u32,
}

impl Return {
    pub fn to_proto(self, (purchase, item): LineKey) -> ReturnLine {
        message!(ReturnLine {
            purchase_id: Bytes::copy_from_slice(&purchase.0),
            item: Some(item.into()),
            seller_id: self.seller,
            restocked: self.restocked,
        })
    }
}
