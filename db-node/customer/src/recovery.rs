//! Saga recovery: claiming abandoned purchases, settling voids, and reporting which purchases have ended for
//! good.

use agora_machine::Timestamp;
use agora_proto::common::{Code, Refusal};
use agora_proto::limits::{PURCHASES_AT_ONCE, PURCHASES_CLAIMED, RESERVATION_KEPT};
use agora_proto::v1::customer::{
    ClaimPurchases, ClaimedPurchases, GetOver, Over, SettlePurchase, response::Body,
};

use crate::keys::ClaimKey;
use crate::limits::ms;
use crate::purchases::purchase_not_found;
use crate::state::CustomerDb;
use crate::tables::unfinished::Pending;
use crate::validate;

impl CustomerDb {
    pub(crate) fn claim_purchases(
        &mut self,
        now: Timestamp,
        command: &ClaimPurchases,
    ) -> Result<Body, Refusal> {
        let (claim, pending, limit) = parse_claim(command)?;
        let claimed = self.purchases.unfinished.claim(claim, pending, now, limit);
        let purchases = claimed.into_iter().filter_map(|id| self.purchases.get(id)).collect();
        Ok(Body::ClaimedPurchases(ClaimedPurchases { purchases }))
    }

    pub(crate) fn settle_purchase(&mut self, command: &SettlePurchase) -> Result<Body, Refusal> {
        let id = validate::purchase_id(&command.purchase_id)?;
        let row = self.purchases.row(id).ok_or_else(purchase_not_found)?;
        let Some(aborted_ms) = row.aborted_ms() else {
            let detail = "the purchase was not aborted: its payment is not to be void";
            return Err(Refusal::new(Code::PurchaseConflict, detail));
        };
        self.purchases.settle(id, aborted_ms);
        self.purchase(id)
    }

    pub(crate) fn get_unfinished(&self) -> Body {
        Body::Unfinished(self.purchases.unfinished.to_wire(self.clock.now()))
    }

    /// The purchases that ended so long ago, in log time, that no saga can still be running for them. A
    /// purchase is recorded before it reserves stock, so an unknown one was aborted and has expired.
    pub(crate) fn get_over(&self, query: &GetOver) -> Result<Body, Refusal> {
        if query.purchase_ids.len() > PURCHASES_AT_ONCE as usize {
            return Err(Refusal::field("purchase_ids", format!("must be at most {PURCHASES_AT_ONCE}")));
        }
        let now = self.clock.now();
        let mut purchase_ids = Vec::new();
        for id in &query.purchase_ids {
            let row = self.purchases.row(validate::purchase_id(id)?);
            let is_over = |ended_ms: u64| ended_ms.saturating_add(ms(RESERVATION_KEPT)) <= now.0;
            if row.is_none_or(|row| row.ended_ms().is_some_and(is_over)) {
                purchase_ids.push(id.clone());
            }
        }
        Ok(Body::Over(Over { purchase_ids }))
    }
}

pub(crate) fn parse_claim(command: &ClaimPurchases) -> Result<(ClaimKey, Pending, usize), Refusal> {
    let claim = validate::claim_id(&command.claim_id)?;
    if !(1..=PURCHASES_CLAIMED).contains(&command.limit) {
        return Err(Refusal::field("limit", format!("must be 1 to {PURCHASES_CLAIMED}")));
    }
    Ok((claim, if command.voids { Pending::Payment } else { Pending::Databases }, command.limit as usize))
}
