//! Admits and dispatches commands.
//!
//! The deduplication table stores refusals with their text, so rewording one changes the state checksum.

use agora_machine::internal::{CHECKOUT, EDITS, EVENTS, OPERATIONS, ORDERS};
use agora_machine::{FIRST_CLUSTER_VERSION, Malformed, Timestamp};
use agora_proto::common::{Code, Refusal};
use agora_proto::v1::customer::{Done, command::Body as Change, response::Body};
use bytes::Bytes;

use crate::calls::{Parsed, parse_command, respond};
use crate::state::CustomerDb;

/// Who may send a command.
#[derive(PartialEq)]
enum Sender {
    Frontend,
    Operator,
}

/// The cluster version that a command needs, and who may send it.
fn requirements(change: &Change) -> (u32, Sender) {
    use Change::*;
    match change {
        CreateAccount(_) | OpenSession(_) | CloseSession(_) | TouchSession(_) | AddToCart(_)
        | RemoveFromCart(_) | SaveCart(_) | ClearCart(_) | BeginPurchase(_) | CompletePurchase(_)
        | AbortPurchase(_) | SettlePurchase(_) | ClaimPurchases(_) | Sweep(_) | ClaimKey(_) => {
            (FIRST_CLUSTER_VERSION, Sender::Frontend)
        }
        LogIn(_) | FailLogin(_) | ChangePassword(_) | CloseAccount(_) => (EDITS, Sender::Frontend),
        FinishWithdrawals(_) | InitSigningKey(_) => (EDITS, Sender::Frontend),
        SetDisabled(_) => (EDITS, Sender::Operator),
        RotateSigningKey(_) | RecordBackup(_) => (OPERATIONS, Sender::Operator),
        BeginOrder(_) | ChangeLine(_) | AdvanceRefund(_) | ClaimRefunds(_) => (ORDERS, Sender::Frontend),
        CompleteOrder(_) => (EVENTS, Sender::Frontend),
        Checkout(_) | SetTracking(_) => (CHECKOUT, Sender::Frontend),
        ResetPassword(_) => (CHECKOUT, Sender::Operator),
        // A command that is missing above is refused at every version.
        _ => (u32::MAX, Sender::Operator),
    }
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
        parse_command(command).is_ok_and(|parsed| requirements(&parsed.change).1 == Sender::Operator)
    }

    pub(crate) fn reads_history(&self, command: &[u8]) -> bool {
        let Ok(Parsed { once, change, .. }) = parse_command(command) else { return false };
        matches!(
            change,
            Change::BeginPurchase(_)
                | Change::CompletePurchase(_)
                | Change::AbortPurchase(_)
                | Change::SettlePurchase(_)
                | Change::ClaimPurchases(_)
                | Change::Sweep(_)
                | Change::BeginOrder(_)
                | Change::ChangeLine(_)
                | Change::AdvanceRefund(_)
                | Change::ClaimRefunds(_)
                | Change::CompleteOrder(_)
                | Change::Checkout(_)
                | Change::SetTracking(_)
        ) || once.is_some() && self.system.dedup_reads_history(&self.answers, command)
    }

    pub(crate) fn apply_command(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        let is_control = self.system.apply(now, command, || self.accounts.highest_id());
        let now = self.clock.advance(self.system.uptime(now));
        if is_control {
            return self.system.response(command).unwrap_or_else(|| respond(Ok(Body::Done(Done {}))));
        }
        let Parsed { session, once, change } = match parse_command(command) {
            Ok(parsed) => parsed,
            Err(Malformed(why)) => return respond(Err(Refusal::new(Code::MalformedRequest, why))),
        };
        // Before deduplication: an older build cannot parse these, and so records nothing.
        if let Err(too_new) = self.system.require(requirements(&change).0) {
            return respond(Err(too_new));
        }
        if let Some(throttled) = self.throttled(now, &change) {
            return respond(Ok(Body::Throttled(throttled)));
        }
        if let Some(Err(ended)) = session.map(|session| self.sessions.active(&session, now)) {
            return respond(Err(ended));
        }
        match once {
            Some(once) => self.execute_once(now, &once, self.header(command, &change), change),
            None => respond(self.execute(now, change)),
        }
    }

    pub(crate) fn execute(&mut self, now: Timestamp, change: Change) -> Result<Body, Refusal> {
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
            Change::RotateSigningKey(rotation) => self.rotate_signing_key(now, rotation),
            Change::RecordBackup(_) => {
                self.last_backup_ms.insert((), self.system.date_ms(now));
                Ok(self.last_backup())
            }
            Change::BeginOrder(order) => self.begin_order(now, order),
            Change::ChangeLine(command) => self.change_line(now, command),
            Change::AdvanceRefund(command) => self.advance_refund(&command),
            Change::ClaimRefunds(command) => self.claim_refunds(now, &command),
            Change::CompleteOrder(order) => self.complete_order(now, order),
            Change::Checkout(command) => self.checkout(now, command),
            Change::SetTracking(command) => self.set_tracking(now, command),
            Change::ResetPassword(command) => self.reset_password(command),
            _ => Err(Refusal::new(Code::MalformedRequest, "a command of a later version")),
        }
    }
}
