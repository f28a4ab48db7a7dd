//! Password checks. A frontend fetches a challenge, runs Argon2, and reports the result in a command.
//!
//! The log decides the outcome, so concurrent guesses cannot outrun the throttle, and a login cannot race a
//! password change.

use agora_machine::Timestamp;
use agora_proto::common::Refusal;
use agora_proto::credential::fold_username;
use agora_proto::key_hash;
use agora_proto::v1::customer::{
    Attempt, Challenge, Credentials, GetChallenge, LogIn, LoggedIn, Proof, Throttled,
    command::Body as Change, response::Body,
};

use crate::accounts::bad_credentials;
use crate::keys::UserKey;
use crate::state::CustomerDb;
use crate::validate;

/// Familiar sources kept for an account.
const SOURCES_MAX: usize = 4;
const NONCE_BYTES: usize = 16;

impl CustomerDb {
    pub(crate) fn get_challenge(&self, local_now: Timestamp, query: &GetChallenge) -> Result<Body, Refusal> {
        if !self.system.has_edits() {
            return Err(Refusal::upgrade_pending());
        }
        let role = validate::role(query.role)?;
        let user = match query.username.as_str() {
            "" => Some(UserKey { role, id: query.user_id }),
            username => self.accounts.resolve(role, username),
        };
        let found = user.and_then(|user| Some((user, self.accounts.rows.get(&user)?)));
        let name = fold_username(found.map_or(&query.username, |(_, row)| &row.username));
        // Checks within a session have their own buckets, so that a stranger cannot block a password change.
        let in_session = query.username.is_empty();
        // Guesses count against one password, so a new one starts afresh.
        let password = found.map_or("", |(_, row)| &row.password_hash);
        let hash = key_hash(&[&[role as u8, in_session.into()], name.as_bytes(), password.as_bytes()]);
        let attempt = Attempt {
            account: hash.first_chunk().copied().map_or(0, u64::from_be_bytes),
            source: query.source,
            familiar: user.is_some_and(|user| self.sources(user).contains(&query.source)),
        };
        if let Some(throttled) = self.security.throttle.check(self.clock.now().max(local_now), attempt) {
            return Ok(Body::Throttled(throttled));
        }
        let credentials = found
            .filter(|(_, row)| row.is_open())
            .map(|(user, row)| Credentials { user_id: user.id, password_hash: row.password_hash.clone() });
        Ok(Body::Challenge(Challenge { attempt: Some(attempt), credentials }))
    }

    /// Runs before deduplication, whose refusals would reveal whether a guess was right.
    pub(crate) fn throttled(&self, now: Timestamp, change: &Change) -> Option<Throttled> {
        let attempt = match change {
            Change::FailLogin(attempt) => *attempt,
            Change::LogIn(command) => command.proof.as_ref()?.attempt?,
            Change::ChangePassword(command) => command.proof.as_ref()?.attempt?,
            Change::CloseAccount(command) => command.proof.as_ref()?.attempt?,
            _ => return None,
        };
        self.security.throttle.check(now, attempt)
    }

    pub(crate) fn fail_login(&mut self, now: Timestamp, attempt: Attempt) -> Refusal {
        self.security.throttle.charge(now, attempt);
        bad_credentials()
    }

    pub(crate) fn verify(
        &mut self,
        now: Timestamp,
        user: UserKey,
        proof: Option<Proof>,
    ) -> Result<Attempt, Refusal> {
        let Proof { attempt, password_hash } = proof.unwrap_or_default();
        let attempt = attempt.ok_or_else(|| Refusal::field("proof", "is missing"))?;
        match self.accounts.rows.get(&user) {
            Some(row) if row.is_open() && row.password_hash == password_hash => Ok(attempt),
            _ => Err(self.fail_login(now, attempt)),
        }
    }

    pub(crate) fn log_in(&mut self, now: Timestamp, command: LogIn) -> Result<Body, Refusal> {
        let LogIn { session, proof, nonce } = command;
        if nonce.len() != NONCE_BYTES {
            return Err(Refusal::field("nonce", format!("must have {NONCE_BYTES} bytes")));
        }
        let session = session.unwrap_or_default();
        let user = UserKey { role: validate::role(session.role)?, id: session.user_id };
        let Attempt { source, .. } = self.verify(now, user, proof)?;
        self.open_session(now, &session)?;
        if !self.sources(user).contains(&source) {
            let newest = [source].iter().chain(self.sources(user)).copied().take(SOURCES_MAX).collect();
            self.security.sources.insert(user, newest);
        }
        Ok(Body::LoggedIn(LoggedIn {
            nonce,
            token_hash: session.token_hash,
            at_ms: self.system.date_ms(now),
        }))
    }

    fn sources(&self, user: UserKey) -> &[u64] {
        self.security.sources.get(&user).map_or(&[], Vec::as_slice)
    }
}
