//! Deduplication: a command with an idempotency key takes effect at most once.
//!
//! Responses are stored, including refusals by business rules, so that a retry sees the same outcome.
//! Refusals for malformed input or a full table are not. Nor are those for an invalid session, since
//! anonymous callers could otherwise fill the table.
//!
//! For a purchase, only a marker is stored: a retry needs its current state, and the purchase id already
//! makes it idempotent. An aborted purchase is final and its row expires, so its whole response is stored, in
//! which `void_owed` may become stale.

use agora_machine::{Call, Lookup, System, Timestamp};
use agora_proto::common::{Code, Idempotency, Refusal, Role};
use agora_proto::limits::ANSWER_KEPT;
use agora_proto::system::Header;
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{Done, PurchaseState};
use bytes::Bytes;

use crate::calls::{Dedup, Owner, command_row};
use crate::codec::{DedupKeys, Key, respond};
use crate::limits::{DROPPED_PER_ADDED, ms};
use crate::state::CustomerDb;
use crate::validate;

/// The marker for a purchase that was begun. Real responses are never empty.
const BEGUN: &[u8] = &[];

impl CustomerDb {
    pub(crate) fn execute_once(
        &mut self,
        now: Timestamp,
        once: &DedupKeys,
        header: Header,
        change: Change,
    ) -> Bytes {
        self.answers.forget_older(now, ms(ANSWER_KEPT), DROPPED_PER_ADDED);
        let (own, claim) = (once.own.call(header), once.claim.as_ref().map(|claim| claim.call(header)));
        match self.look_up(now, &own) {
            Lookup::Answered(answer) if answer == BEGUN => respond(self.execute(now, change)),
            Lookup::Answered(answer) => answer,
            Lookup::Reused => reused(),
            Lookup::Expired => respond(Err(System::expired())),
            Lookup::Full if self.system.has_client_sessions() => respond(Err(System::over_budget())),
            Lookup::Full => table_full(),
            Lookup::New if self.is_down_to_reserve() && !has_priority(&change) => table_full(),
            Lookup::New if claim.is_some_and(|claim| self.look_up(now, &claim) == Lookup::Reused) => reused(),
            Lookup::New => {
                let outcome = self.execute(now, change);
                let is_final = outcome.as_ref().map_or_else(is_final, |_| true);
                let may_change =
                    matches!(&outcome, Ok(Body::Purchase(it)) if it.state() != PurchaseState::Aborted);
                let response = respond(outcome);
                if is_final {
                    let kept = if may_change { BEGUN } else { &response };
                    self.system.record(&mut self.answers, now, &own, kept);
                    claim.iter().for_each(|claim| self.claim(now, claim));
                }
                response
            }
        }
    }

    /// The header with the owner that the response counts against. Its complement is the user's priority quota.
    pub(crate) fn header(&self, command: &[u8], change: &Change) -> Header {
        let header = |owner| System::header(command, || self.user_of(owner).unwrap_or(0));
        match command_row(change).dedup {
            Dedup::Key(owner) => header(owner),
            Dedup::PriorityKey(owner) => {
                let header = header(owner);
                Header { owner: !header.owner, ..header }
            }
            Dedup::Inherent | Dedup::Standalone => header(Owner::Anonymous),
        }
    }

    fn user_of(&self, owner: Owner) -> Option<u64> {
        let token = match owner {
            Owner::Anonymous => return None,
            Owner::User(user) => return Some(user),
            Owner::Session(token) => token,
        };
        let user = self.sessions.rows.get(&validate::token_hash(token).ok()?)?.user;
        Some(Role::from(user.role).owner(user.id))
    }

    pub(crate) fn match_key(&self, key: &Idempotency) -> Result<Body, Refusal> {
        let Key { key, fingerprint } = Key::new(key)?;
        let matched = self.answers.matches(&key, &fingerprint).then_some(Body::Done(Done {}));
        matched.ok_or_else(|| {
            Refusal::new(Code::IdempotencyKeyReused, "the key is not on record for this request")
        })
    }

    fn look_up(&mut self, now: Timestamp, call: &Call) -> Lookup {
        self.system.look_up(&mut self.answers, now, call)
    }

    /// Cluster version 2 has no shares, and reserves the last tenth of the table instead.
    fn is_down_to_reserve(&self) -> bool {
        !self.system.has_client_sessions() && self.answers.is_nearly_full()
    }

    /// Records the key as [`Change::ClaimKey`] would, capacity permitting.
    fn claim(&mut self, now: Timestamp, call: &Call) {
        if self.look_up(now, call) == Lookup::New && !self.is_down_to_reserve() {
            self.system.record(&mut self.answers, now, call, &respond(Ok(Body::Done(Done {}))));
        }
    }
}

fn reused() -> Bytes {
    respond(Err(Refusal::new(
        Code::IdempotencyKeyReused,
        "the idempotency key belongs to another request: use a new one",
    )))
}

fn table_full() -> Bytes {
    respond(Err(Refusal::new(Code::RateLimited, "too many answers are being remembered: try again later")))
}

fn has_priority(change: &Change) -> bool {
    matches!(command_row(change).dedup, Dedup::PriorityKey(_))
}

/// Whether a refusal is the command's final outcome, and is therefore stored.
fn is_final(refusal: &Refusal) -> bool {
    !matches!(
        refusal.code(),
        Code::Unspecified
            | Code::MalformedRequest
            | Code::InvalidField
            | Code::MissingToken
            | Code::InvalidSession
            | Code::IdempotencyKeyReused
            | Code::RateLimited
            | Code::Unavailable
            | Code::OutcomeUnknown
    )
}
