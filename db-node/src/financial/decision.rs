//! Pseudorandom approval, derived from the seed and the transaction id so that runs are reproducible.

use agora_proto::ledger::Charge;
use sha2::{Digest, Sha256};

use super::operations::AuthorizePayment;

/// The approval policy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Decisions {
    /// The share of payments that are approved, 0 to 1.
    pub approval_rate: f64,
    /// Determines which transaction ids are approved.
    pub seed: u64,
}

impl Decisions {
    /// The decision on a payment, which counts only if its transaction is new.
    pub(super) fn decide(&self, payment: &AuthorizePayment) -> Charge {
        let id = &payment.transaction_id;
        let is_approved = self.approves(id) && !payment.expired;
        let authorization_id = if is_approved { self.authorization_id(id) } else { String::new() };
        agora_ledger::requests::charge(id.clone(), payment.amount_cents, authorization_id)
    }

    fn approves(&self, transaction_id: &str) -> bool {
        // The upper 53 bits give a uniform float in [0, 1).
        let draw = (self.draw(transaction_id, b"decision") >> 11) as f64 / (1_u64 << 53) as f64;
        draw < self.approval_rate
    }

    /// The authorization id of an approved transaction.
    fn authorization_id(&self, transaction_id: &str) -> String {
        format!("auth-{:016x}", self.draw(transaction_id, b"authorization"))
    }

    fn draw(&self, transaction_id: &str, purpose: &[u8]) -> u64 {
        let mut hash = Sha256::new();
        hash.update(purpose);
        hash.update(self.seed.to_be_bytes());
        hash.update(transaction_id);
        hash.finalize().iter().take(8).fold(0, |draw, byte| draw << 8 | u64::from(*byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_card_is_declined_and_no_decision_holds_card_data() {
        let decided = |card_number: &str, expired| {
            let (transaction_id, card_name) = ("t".into(), "Ada".into());
            let payment = AuthorizePayment {
                transaction_id,
                card_name,
                card_number: card_number.into(),
                expired,
                amount_cents: 5,
            };
            (Decisions { approval_rate: 1.0, seed: 1 }.decide(&payment), payment.card_fingerprint())
        };
        let valid = decided("4111110000001111", false);
        assert!(valid.0.authorization_id.starts_with("auth-"));
        assert_eq!(decided("4111110000001111", true).0.authorization_id, "");
        assert_eq!(decided("4111119876541111", false), valid, "hidden digits");
        assert_ne!(decided("4111110000002222", false), valid);
    }

    #[test]
    fn approvals_match_the_rate_and_depend_on_the_seed() {
        let approved = |approval_rate, seed| -> Vec<bool> {
            let decisions = Decisions { approval_rate, seed };
            (0..10_000).map(|n| decisions.approves(&format!("t-{n}"))).collect()
        };
        let count = |decisions: &[bool]| decisions.iter().filter(|approved| **approved).count();
        assert_eq!(count(&approved(0.0, 1)), 0);
        assert_eq!(count(&approved(1.0, 1)), 10_000);
        let usual = approved(0.9, 1);
        assert!((8_850..=9_150).contains(&count(&usual)), "{}", count(&usual));
        assert_eq!(usual, approved(0.9, 1));
        assert_ne!(usual, approved(0.9, 2));
    }
}
