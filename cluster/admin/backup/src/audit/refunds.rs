//! Checks each cancelled or refunded line against the other two stores:
//!
//! | pending step | return | repayment |
//! |---|---|---|
//! | return | possible | possible after the return, since the ledger is pinned last |
//! | repay | required | possible |
//! | none | required | required |

use std::collections::BTreeMap;

use agora_proto::Cents;
use agora_proto::v1::customer::{Refund, RefundStep};

use super::{Findings, Tally};
use crate::books::{Books, refund_terms};

impl Books {
    /// Also takes the restocked units off the tally.
    pub(super) fn check_refunds(&self, tally: &mut Tally) -> Findings {
        let mut found = Findings::default();
        for (id, refund) in self.refunds.scan() {
            tally.refunds += 1;
            tally.in_flight += usize::from(refund.pending() != RefundStep::None);
            let problems = [self.check_return(&id, &refund, tally), self.check_repayment(&id, &refund)];
            problems.into_iter().flatten().for_each(|problem| found.add(format!("line {id} {problem}")));
        }
        for (id, _) in self.returns.scan().filter(|(id, _)| self.refunds.get(id).is_none()) {
            found.add(format!("line {id} is neither cancelled nor refunded, but was returned"));
        }
        for (id, repaid) in self.repayments.scan().filter(|(id, _)| self.refunds.get(id).is_none()) {
            // Anyone who calls the financial service chooses the id.
            let (id, amount) = (id.escape_debug(), Cents(repaid.amount_cents));
            found.add(format!("line {id} is neither cancelled nor refunded, but {amount} was paid back"));
        }
        found
    }

    fn check_return(&self, id: &str, refund: &Refund, tally: &mut Tally) -> Option<String> {
        let line = refund.line.as_ref()?;
        let units = if refund.restock { line.quantity } else { 0 };
        if let Some(purchase) = self.purchases.get(&refund_terms(id, refund).0) {
            subtract(&mut tally.bought, purchase.buyer_id, units);
        }
        let Some(returned) = self.returns.get(id) else {
            return (refund.pending() != RefundStep::Return).then(|| "was never returned".into());
        };
        subtract(&mut tally.sold, line.seller_id, units);
        let restocked = returned.restocked;
        (restocked != units).then(|| format!("had {restocked} units restocked, not {units}"))
    }

    fn check_repayment(&self, id: &str, refund: &Refund) -> Option<String> {
        let (transaction_id, cents) = refund_terms(id, refund);
        if self.declined.get(id).is_some() {
            return Some("has a refund that the ledger declined: run `agora recover financial`".into());
        }
        let Some(repaid) = self.repayments.get(id) else {
            return (refund.pending() == RefundStep::None)
                .then(|| format!("of {} was not paid back", Cents(cents)));
        };
        if (&repaid.transaction_id, repaid.amount_cents) != (&transaction_id, cents) {
            let (amount, transaction) = (Cents(repaid.amount_cents), repaid.transaction_id.escape_debug());
            return Some(format!("of {} was paid back with {amount} of {transaction}", Cents(cents)));
        }
        self.returns.get(id).is_none().then(|| "was paid back before its return".into())
    }
}

fn subtract(sums: &mut BTreeMap<u64, u64>, account: u64, units: u32) {
    sums.entry(account).and_modify(|sum| *sum = sum.saturating_sub(units.into()));
}
