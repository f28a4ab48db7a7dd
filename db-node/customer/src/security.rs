//! Account security: password changes and resets, and closed and disabled accounts.

use agora_machine::Timestamp;
use agora_proto::common::Refusal;
use agora_proto::v1::customer::{
    ChangePassword, CloseAccount, Done, GetAccount, ResetPassword, SetDisabled, Withdrawals, response::Body,
};

use crate::keys::{Role, UserKey};
use crate::state::CustomerDb;
use crate::validate;

/// Longer than a request takes, so that no item is listed after the last withdrawal.
const WITHDRAWAL_DELAY_MS: u64 = 20_000;
const WITHDRAWALS_LISTED: usize = 100;

impl CustomerDb {
    pub(crate) fn change_password(
        &mut self,
        now: Timestamp,
        command: ChangePassword,
    ) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        validate::password_hash(&command.new_password_hash)?;
        let user = self.sessions.active(&token, now)?.user;
        let attempt = self.verify(now, user, command.proof)?;
        self.accounts.rows.update(&user, |row| row.password_hash = command.new_password_hash);
        // A source that logged in with a stolen password must not stay familiar.
        self.security.sources.insert(user, vec![attempt.source]);
        self.end_sessions_of(user, Some(token));
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn close_account(&mut self, now: Timestamp, command: CloseAccount) -> Result<Body, Refusal> {
        let user = self.sessions.active(&validate::token_hash(&command.token_hash)?, now)?.user;
        self.verify(now, user, command.proof)?;
        self.accounts.rows.update(&user, |row| row.password_hash.clear());
        self.security.sources.remove(&user);
        self.end_sessions_of(user, None);
        self.schedule_erasure(user);
        if user.role == Role::Buyer {
            self.carts.saved.remove(&user.id);
        } else {
            self.security.withdrawals.insert(user.id, now.0.saturating_add(WITHDRAWAL_DELAY_MS));
        }
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn reset_password(&mut self, command: ResetPassword) -> Result<Body, Refusal> {
        validate::password_hash(&command.password_hash)?;
        let user = self.open_account(command.role, &command.username)?;
        self.accounts.rows.update(&user, |row| row.password_hash = command.password_hash);
        self.security.sources.remove(&user);
        self.end_sessions_of(user, None);
        self.get_account(GetAccount { role: command.role, user_id: user.id })
    }

    fn open_account(&self, role: i32, username: &str) -> Result<UserKey, Refusal> {
        let user = self.accounts.resolve(validate::role(role)?, username);
        user.filter(|user| self.accounts.is_open(*user))
            .ok_or_else(|| Refusal::field("username", "no open account has that role and username"))
    }

    pub(crate) fn set_disabled(&mut self, command: &SetDisabled) -> Result<Body, Refusal> {
        let user = self.open_account(command.role, &command.username)?;
        if command.disabled {
            self.security.disabled.insert(user, ());
            self.end_sessions_of(user, None);
        } else {
            self.security.disabled.remove(&user);
        }
        self.get_account(GetAccount { role: command.role, user_id: user.id })
    }

    pub(crate) fn list_withdrawals(&self, local_now: Timestamp) -> Body {
        let due = self.security.withdrawals.iter().filter(|(_, due_ms)| **due_ms <= local_now.0);
        Body::Withdrawals(Withdrawals {
            seller_ids: due.map(|(id, _)| *id).take(WITHDRAWALS_LISTED).collect(),
        })
    }

    pub(crate) fn finish_withdrawals(&mut self, done: &Withdrawals) -> Body {
        for seller in &done.seller_ids {
            self.security.withdrawals.remove(seller);
        }
        Body::Done(Done {})
    }
}
