//! With `feedback_needs_purchase`, a vote lasts only while its buyer has a line of the item that is not cancelled.
//!
//! A vote and a cancellation each write first and then look at the purchases, so one of the two sees the other.

use std::time::Instant;

use agora_proto::common::ItemId;
use agora_proto::v1::customer::{self, HasBought};
use agora_proto::v1::product::{self, RetractFeedback};

use crate::databases::{Databases, Failure, expected};

pub async fn has_bought(
    databases: &Databases,
    deadline: Instant,
    buyer_id: u64,
    item: ItemId,
) -> Result<bool, Failure> {
    let query = customer::query::Body::HasBought(HasBought { buyer_id, item: Some(item) });
    expected!(customer::HasBought, databases.query_customer(deadline, query).await?)
}

/// Retracts the buyer's vote unless a purchase allows it. Returns whether one does.
pub async fn keep_if_bought(
    databases: &Databases,
    deadline: Instant,
    buyer_id: u64,
    item: ItemId,
) -> Result<bool, Failure> {
    let is_allowed = has_bought(databases, deadline, buyer_id, item).await?;
    if !is_allowed {
        let retract = product::command::Body::RetractFeedback(RetractFeedback { buyer_id, item: Some(item) });
        databases.change_product(deadline, None, retract).await?;
    }
    Ok(is_allowed)
}
