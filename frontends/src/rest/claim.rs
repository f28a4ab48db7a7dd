//! Key claims, which detect reuse of an idempotency key across the two independent databases.
//!
//! A user's keys have a home database: customer for buyers, product for sellers. A request executed in the
//! other one also claims its key at home. So do logins, logouts and account creation, which are deduplicated
//! in separate scopes. Keys with a [purpose prefix](agora_proto::Purpose) and keys of client sessions need no
//! claim.

use agora_db_client::CallError;
use agora_proto::common::{ClaimKey, Code, Role};
use agora_proto::v1::{customer, product};

use crate::app::{Caller, Context};
use crate::databases::{Failure, Keyed};
use crate::idempotency::{IdempotencyKey, Scope};
use crate::problem::Problem;

impl Context {
    /// Claims a buyer's key for this request, and checks the session.
    ///
    /// # Errors
    /// `invalid_session`, `idempotency_key_reused`, or the home database is unavailable. Nothing happened.
    pub async fn claim(&self, key: &IdempotencyKey, caller: &Caller, request: &Keyed) -> Result<(), Problem> {
        let Some(claim) = self.home_claim(key, caller.user.id, request) else {
            return self.user(&caller.token).await.map(drop);
        };
        let claimed = self.execute_as(caller, claim, customer::command::Body::ClaimKey(ClaimKey {})).await;
        claimed.map(drop).map_err(|failure| match failure {
            // An applied claim is harmless: a retry matches it.
            Failure::Call(CallError::OutcomeUnknown(_)) => {
                Problem::unavailable("the database can't be reached now; nothing happened")
            }
            other => other.into(),
        })
    }

    /// A best-effort claim for a command that opens or ends sessions, which an unavailable home database must
    /// not block. A buyer's claim is returned, to be piggybacked on the command.
    ///
    /// # Errors
    /// `idempotency_key_reused`.
    pub(crate) async fn claim_for_session(
        &self,
        key: &IdempotencyKey,
        user: u64,
        request: &Keyed,
    ) -> Result<Option<Keyed>, Problem> {
        if self.role == Role::Buyer {
            return Ok(self.home_claim(key, user, request));
        }
        self.claim_if_possible(key, user, request).await.map(|()| None)
    }

    /// Claims the key, unless the home database is full or unreachable.
    ///
    /// # Errors
    /// `idempotency_key_reused`.
    pub(crate) async fn claim_if_possible(
        &self,
        key: &IdempotencyKey,
        user: u64,
        request: &Keyed,
    ) -> Result<(), Problem> {
        let Some(claim) = self.home_claim(key, user, request) else { return Ok(()) };
        let deadline = self.halve_deadline().deadline;
        let claimed = if self.role == Role::Buyer {
            let body = customer::command::Body::ClaimKey(ClaimKey {});
            self.databases.change_customer(deadline, Some(claim), body).await.map(drop)
        } else {
            let body = product::command::Body::ClaimKey(ClaimKey {});
            self.databases.change_product(deadline, Some(claim), body).await.map(drop)
        };
        match claimed {
            Err(Failure::Refused(refusal)) if refusal.code() == Code::IdempotencyKeyReused => {
                Err(refusal.into())
            }
            _ => Ok(()),
        }
    }

    /// The claim for the home database, if the key needs one.
    fn home_claim(&self, key: &IdempotencyKey, user: u64, request: &Keyed) -> Option<Keyed> {
        let mut claim = key.idempotency(&Scope::user(self.role, user), &[]);
        claim.hashes.fingerprint = request.hashes.fingerprint.clone();
        key.needs_claim().then_some(claim)
    }
}
