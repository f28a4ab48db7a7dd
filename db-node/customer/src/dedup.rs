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
use agora_proto::customer::Done;
use agora_proto::customer::command::Body as Change;
use agora_proto::customer::response::Body;
use agora_proto::limits::ANSWER_KEPT;
use agora_proto::orders::command::Body as OrderChange;
use agora_proto::system::Header;
use bytes::Bytes;

use crate::commands::Work;
use crate::limits::{DROPPED_PER_ADDED, ms};
use crate::response::{Reply, respond};
use crate::state::CustomerDb;
use crate::validate;

/// The marker for a purchase that was begun. Real responses are never empty.
const BEGUN: &[u8] = &[];

/// A validated idempotency key and request fingerprint.
struct Key {
    key: [u8; 32],
    fingerprint: [u8; 32],
}

impl Key {
    fn call(&self, header: Header) -> Call {
        Call { key: self.key, fingerprint: self.fingerprint, header }
    }

    fn new(idempotency: &Idempotency) -> Result<Self, Refusal> {
        let hash = |field: &'static str, bytes: &Bytes| {
            <[u8; 32]>::try_from(&bytes[..]).map_err(|_| Refusal::field(field, "must have 32 bytes"))
        };
        Ok(Key {
            key: hash("idempotency.key", &idempotency.key)?,
            fingerprint: hash("idempotency.fingerprint", &idempotency.fingerprint)?,
        })
    }
}

/// A command's own key, and another that it claims.
pub(crate) struct DedupKeys {
    own: Key,
    claim: Option<Key>,
}

impl DedupKeys {
    pub(crate) fn new(own: &Idempotency, claim: Option<&Idempotency>) -> Result<Self, Refusal> {
        Ok(DedupKeys { own: Key::new(own)?, claim: claim.map(Key::new).transpose()? })
    }
}

impl CustomerDb {
    pub(crate) fn execute_once(
        &mut self,
        now: Timestamp,
        once: &DedupKeys,
        header: Header,
        work: Work,
    ) -> Bytes {
        self.answers.forget_older(now, ms(ANSWER_KEPT), DROPPED_PER_ADDED);
        let (own, claim) = (once.own.call(header), once.claim.as_ref().map(|claim| claim.call(header)));
        match self.look_up(now, &own) {
            Lookup::Answered(answer) if answer == BEGUN => Reply::encode(self.execute(now, work)),
            Lookup::Answered(answer) => answer,
            Lookup::Reused => reused(),
            Lookup::Expired => respond(Err(System::expired())),
            Lookup::Full if self.system.has_client_sessions() => respond(Err(System::over_budget())),
            Lookup::Full => table_full(),
            Lookup::New if self.is_down_to_reserve() && !has_priority(&work) => table_full(),
            Lookup::New if claim.is_some_and(|claim| self.look_up(now, &claim) == Lookup::Reused) => reused(),
            Lookup::New => {
                let outcome = self.execute(now, work);
                let is_final = outcome.as_ref().map_or_else(is_final, |_| true);
                let may_change = outcome.as_ref().is_ok_and(Reply::may_change);
                let response = Reply::encode(outcome);
                if is_final {
                    let kept = if may_change { BEGUN } else { &response };
                    self.system.record(&mut self.answers, now, &own, kept);
                    claim.iter().for_each(|claim| self.claim(now, claim));
                }
                response
            }
        }
    }

    /// Logins, logouts and purchases have a separate quota, so a user who exhausts the other can still buy.
    pub(crate) fn header(&self, command: &[u8], work: &Work) -> Header {
        let header = System::header(command, || self.user_of(work).unwrap_or(0));
        if has_priority(work) { Header { owner: !header.owner, ..header } } else { header }
    }

    fn user_of(&self, work: &Work) -> Option<u64> {
        let change = match work {
            Work::Customer(change) => change,
            Work::Orders(OrderChange::BeginOrder(order)) => {
                return self.owner_of(&order.purchase.as_ref()?.token_hash);
            }
            Work::Orders(OrderChange::ChangeLine(change)) => return self.owner_of(&change.token_hash),
            Work::Orders(_) => return None,
        };
        let token = match change {
            Change::OpenSession(command) => return Some(command.role().owner(command.user_id)),
            Change::CloseSession(command) => &command.token_hash,
            Change::TouchSession(command) => &command.token_hash,
            Change::AddToCart(command) => &command.token_hash,
            Change::RemoveFromCart(command) => &command.token_hash,
            Change::SaveCart(command) => &command.token_hash,
            Change::ClearCart(command) => &command.token_hash,
            Change::BeginPurchase(command) => &command.token_hash,
            Change::ChangePassword(command) => &command.token_hash,
            Change::CloseAccount(command) => &command.token_hash,
            _ => return None,
        };
        self.owner_of(token)
    }

    fn owner_of(&self, token: &Bytes) -> Option<u64> {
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

/// Commands that must still work when cart updates, say, have filled the shared table. A purchase's later
/// steps have no key and need no entry.
fn has_priority(work: &Work) -> bool {
    let Work::Customer(change) = work else {
        return matches!(work, Work::Orders(OrderChange::BeginOrder(_)));
    };
    matches!(
        change,
        Change::OpenSession(_)
            | Change::LogIn(_)
            | Change::ChangePassword(_)
            | Change::CloseSession(_)
            | Change::BeginPurchase(_)
    )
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
