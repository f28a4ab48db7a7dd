//! Decodes and dispatches commands.
//!
//! The deduplication table stores refusals with their text, so rewording one changes the state checksum.

use agora_machine::{Malformed, Timestamp};
use agora_proto::common::{Code, Refusal};
use agora_proto::customer::command::Body as Change;
use agora_proto::customer::{Command, Done, response::Body};
use agora_proto::limits::COMMAND_BYTES;
use agora_proto::orders;
use bytes::Bytes;
use prost::Message;

use crate::dedup::DedupKeys;
use crate::keys::TokenHash;
use crate::response::{Reply, respond};
use crate::state::CustomerDb;
use crate::{extension, validate};

/// A well-formed command.
pub(crate) struct Parsed {
    session: Option<TokenHash>,
    once: Option<DedupKeys>,
    work: Work,
}

/// The body of a command from `customer.proto` or from `orders.proto`. Their other fields are the same.
pub(crate) enum Work {
    Customer(Change),
    Orders(orders::command::Body),
}

pub(crate) fn parse(bytes: &[u8]) -> Result<Parsed, Malformed> {
    if bytes.len() > COMMAND_BYTES {
        return Err(Malformed(format!("a command has at most {COMMAND_BYTES} bytes, not {}", bytes.len())));
    }
    let command = Command::decode(bytes).map_err(|error| Malformed(format!("no command: {error}")))?;
    let malformed = |refusal: Refusal| Malformed(format!("{} {}", refusal.field, refusal.detail));
    let once = command.idempotency.as_ref().map(|key| DedupKeys::new(key, command.claim.as_ref()));
    let once = once.transpose().map_err(malformed)?;
    if once.is_none() && command.claim.is_some() {
        return Err(Malformed("a claim without an idempotency key".into()));
    }
    let session = Some(&command.session).filter(|session| !session.is_empty());
    let session = session.map(validate::token_hash).transpose().map_err(malformed)?;
    let work = command.body.map(Work::Customer);
    let work = work.or_else(|| orders::Command::decode(bytes).ok()?.body.map(Work::Orders));
    let work = work.ok_or_else(|| Malformed("a command without a body, or of a later version".into()))?;
    Ok(Parsed { session, once, work })
}

fn needs_edits(change: &Change) -> bool {
    matches!(
        change,
        Change::LogIn(_)
            | Change::FailLogin(_)
            | Change::ChangePassword(_)
            | Change::CloseAccount(_)
            | Change::SetDisabled(_)
            | Change::FinishWithdrawals(_)
            | Change::InitSigningKey(_)
    )
}

/// What a nearly full disk refuses, besides new purchases. Logins and running sagas go on.
fn is_new_work(change: &Change) -> bool {
    matches!(
        change,
        Change::CreateAccount(_)
            | Change::AddToCart(_)
            | Change::RemoveFromCart(_)
            | Change::SaveCart(_)
            | Change::ClearCart(_)
            | Change::ClaimKey(_)
    )
}

impl CustomerDb {
    /// Whether only an operator may send this command.
    pub fn is_operator_command(command: &[u8]) -> bool {
        match parse(command) {
            Ok(parsed) => matches!(parsed.work, Work::Customer(Change::SetDisabled(_))),
            Err(_) => extension::parse(command).is_some(),
        }
    }

    pub(crate) fn reads_history(&self, command: &[u8]) -> bool {
        let Ok(Parsed { once, work, .. }) = parse(command) else { return false };
        let Work::Customer(change) = work else { return true };
        matches!(
            change,
            Change::BeginPurchase(_)
                | Change::CompletePurchase(_)
                | Change::AbortPurchase(_)
                | Change::SettlePurchase(_)
                | Change::ClaimPurchases(_)
                | Change::Sweep(_)
        ) || once.is_some() && self.system.dedup_reads_history(&self.answers, command)
    }

    pub(crate) fn apply_command(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        let is_control = self.system.apply(now, command, || self.accounts.highest_id());
        let now = self.clock.advance(self.system.uptime(now));
        if is_control {
            return respond(Ok(Body::Done(Done {})));
        }
        let Parsed { session, once, work } = match parse(command) {
            Ok(parsed) => parsed,
            Err(Malformed(why)) => {
                return match extension::parse(command) {
                    Some(change) => self.apply_extension(now, change),
                    None => respond(Err(Refusal::new(Code::MalformedRequest, why))),
                };
            }
        };
        // Before deduplication: an older build cannot parse these, and so records nothing.
        if let Err(too_new) = self.check_version(&work) {
            return respond(Err(too_new));
        }
        if let Work::Customer(change) = &work
            && let Some(throttled) = self.throttled(now, change)
        {
            return respond(Ok(Body::Throttled(throttled)));
        }
        if let Some(Err(ended)) = session.map(|session| self.sessions.active(&session, now)) {
            return respond(Err(ended));
        }
        match once {
            Some(once) => self.execute_once(now, &once, self.header(command, &work), work),
            None => Reply::encode(self.execute(now, work)),
        }
    }

    fn check_version(&self, work: &Work) -> Result<(), Refusal> {
        match work {
            Work::Customer(change) if needs_edits(change) && !self.system.has_edits() => {
                Err(Refusal::upgrade_pending())
            }
            Work::Customer(_) => Ok(()),
            Work::Orders(_) => self.system.require_orders(),
        }
    }

    pub(crate) fn execute(&mut self, now: Timestamp, work: Work) -> Result<Reply, Refusal> {
        match work {
            Work::Customer(change) => self.execute_change(now, change).map(Reply::Customer),
            Work::Orders(command) => self.execute_order(now, command),
        }
    }

    fn execute_change(&mut self, now: Timestamp, change: Change) -> Result<Body, Refusal> {
        if is_new_work(&change) {
            self.system.check_disk_space()?;
        }
        match change {
            Change::CreateAccount(command) => self.create_account(command),
            Change::OpenSession(command) => self.open_session(now, &command),
            Change::CloseSession(command) => self.close_session(now, &command),
            Change::TouchSession(command) => self.touch_session(now, &command),
            Change::AddToCart(command) => self.add_to_cart(now, &command),
            Change::RemoveFromCart(command) => self.remove_from_cart(now, &command),
            Change::SaveCart(command) => self.save_cart(now, &command),
            Change::ClearCart(command) => self.clear_cart(now, &command),
            Change::BeginPurchase(command) => self.begin_purchase(now, &command),
            Change::CompletePurchase(command) => self.complete_purchase(now, command),
            Change::AbortPurchase(command) => self.abort_purchase(now, command),
            Change::SettlePurchase(command) => self.settle_purchase(&command),
            Change::ClaimPurchases(command) => self.claim_purchases(now, &command),
            Change::LogIn(command) => self.log_in(now, command),
            Change::FailLogin(attempt) => Err(self.fail_login(now, attempt)),
            Change::ChangePassword(command) => self.change_password(now, command),
            Change::CloseAccount(command) => self.close_account(now, command),
            Change::SetDisabled(command) => self.set_disabled(&command),
            Change::FinishWithdrawals(done) => Ok(self.finish_withdrawals(&done)),
            Change::InitSigningKey(offered) => self.init_signing_key(offered),
            Change::Sweep(_) => Ok(self.sweep(now)),
            Change::ClaimKey(_) => Ok(Body::Done(Done {})),
        }
    }
}
