//! One key, one request, though there are two databases that don't ask each other.
//!
//! A user's keys are at home in the database that executes most of what the user asks for: a buyer's in the customer database,
//! a seller's in the product database. A request that is executed elsewhere claims its key at home, and so do logins, logouts and the
//! creation of accounts, which are remembered apart from what a user does. A key that [says what it is for](agora_proto::Purpose)
//! needs no claim, nor does that of a client session.

use agora_db_client::CallError;
use agora_proto::common::{ClaimKey, Code, Role};
use agora_proto::{customer, product};

use crate::app::{Caller, Context};
use crate::databases::{Failure, Keyed};
use crate::problem::Problem;
use crate::rest::key::{IdempotencyKey, Scope};

impl Context {
    /// Has a buyer's key serve for this request alone, if the session has not ended.
    ///
    /// # Errors
    /// `invalid_session`, `idempotency_key_reused`, or the database at home can't take it now; nothing happened.
    pub async fn claim(&self, key: &IdempotencyKey, caller: &Caller, request: &Keyed) -> Result<(), Problem> {
        let Some(claim) = self.at_home(key, caller.user.id, request) else {
            return self.user(&caller.token).await.map(drop);
        };
        let claimed = self.act(caller, claim, customer::command::Body::ClaimKey(ClaimKey {})).await;
        claimed.map(drop).map_err(|failure| match failure {
            // A claim that did take effect is there for a repeat, and changes nothing else.
            Failure::Call(CallError::OutcomeUnknown(_)) => {
                Problem::unavailable("the database can't be reached now; nothing happened")
            }
            other => other.into(),
        })
    }

    /// The same for what begins or ends a session. Nobody is to be kept from that because the database at home is full or can't be
    /// reached: then the key stays unclaimed. A buyer's is claimed by the command itself, which is to be given what this returns.
    ///
    /// # Errors
    /// `idempotency_key_reused`.
    pub async fn claim_along(
        &self,
        key: &IdempotencyKey,
        user: u64,
        request: &Keyed,
    ) -> Result<Option<Keyed>, Problem> {
        if self.role == Role::Buyer {
            return Ok(self.at_home(key, user, request));
        }
        self.claim_if_possible(key, user, request).await.map(|()| None)
    }

    /// Has the key serve for this request alone, unless the database at home is full or can't be reached.
    ///
    /// # Errors
    /// `idempotency_key_reused`.
    pub async fn claim_if_possible(
        &self,
        key: &IdempotencyKey,
        user: u64,
        request: &Keyed,
    ) -> Result<(), Problem> {
        let Some(claim) = self.at_home(key, user, request) else { return Ok(()) };
        let deadline = self.hurried().deadline;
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

    /// What the user's key is known by at home, if it needs a claim there.
    fn at_home(&self, key: &IdempotencyKey, user: u64, request: &Keyed) -> Option<Keyed> {
        let mut claim = key.idempotency(&Scope::user(self.role, user), &[]);
        claim.hashes.fingerprint = request.hashes.fingerprint.clone();
        key.may_serve_others().then_some(claim)
    }
}
