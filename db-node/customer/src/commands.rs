//! Admits and dispatches commands.
//!
//! The deduplication table stores refusals with their text, so rewording one changes the state checksum.

use agora_machine::{Malformed, OnFullDisk, Timestamp};
use agora_proto::common::{Code, Refusal};
use agora_proto::v1::customer::Done;
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::response::Body;
use bytes::Bytes;

use crate::calls::command_row;
use crate::codec::{Parsed, parse_command, respond};
use crate::state::CustomerDb;

impl CustomerDb {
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
        let row = command_row(&change);
        // Before deduplication: the build that logged this may not have known the command, and recorded nothing.
        if let Err(too_new) = self.system.require(row.since) {
            return respond(Err(too_new));
        }
        self.system.note(row.effect);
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
        if command_row(&change).on_full_disk == OnFullDisk::Refused {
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
            Change::RefundLines(command) => self.refund_lines(now, &command),
        }
    }
}
