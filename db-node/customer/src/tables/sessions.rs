//! The session table, indexed by last touch and by user.

use agora_machine::{CorruptRecord, Record, Table, TableId, Timestamp};
use agora_proto::common::{Code, Refusal};
use agora_proto::limits::{SESSION_IDLE, SESSION_TOUCH_AFTER};
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::keys::{Role, TokenHash, UserKey};
use crate::limits::{SESSIONS_MAX, SESSIONS_PER_USER_MAX, TOUCH_DUE_AFTER, ms};

/// A session expires when its last recorded use is this old.
const EXPIRES_AFTER_MS: u64 = ms(SESSION_IDLE) + ms(SESSION_TOUCH_AFTER);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionRow {
    pub user: UserKey,
    pub touched_ms: u64,
}

impl SessionRow {
    pub(crate) fn expired(&self, now: Timestamp) -> bool {
        self.touched_ms.saturating_add(EXPIRES_AFTER_MS) <= now.0
    }

    pub(crate) fn touch_due(&self, now: Timestamp) -> bool {
        self.touched_ms.saturating_add(ms(TOUCH_DUE_AFTER)) <= now.0
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    pub(crate) rows: Table<TokenHash, SessionRow>,
    by_touch: OrdSet<(u64, TokenHash)>,
    by_user: OrdSet<(UserKey, TokenHash)>,
}

impl Sessions {
    pub(crate) fn new(id: TableId) -> Self {
        Sessions { rows: Table::new(id), by_touch: OrdSet::new(), by_user: OrdSet::new() }
    }

    /// The session of this token, if it has not ended.
    pub(crate) fn active(&self, token: &TokenHash, now: Timestamp) -> Result<&SessionRow, Refusal> {
        self.rows
            .get(token)
            .filter(|session| !session.expired(now))
            .ok_or_else(|| Refusal::new(Code::InvalidSession, "the session has ended, or never was: log in"))
    }

    /// The id of the buyer who is logged in with this token.
    pub(crate) fn buyer(&self, token: &TokenHash, now: Timestamp) -> Result<u64, Refusal> {
        match self.active(token, now)?.user {
            UserKey { role: Role::Buyer, id } => Ok(id),
            UserKey { role: Role::Seller, .. } => Err(Refusal::new(
                Code::WrongRole,
                "this is a seller's session: only buyers have carts and purchases",
            )),
        }
    }

    /// The id of the seller who is logged in with this token.
    pub(crate) fn seller(&self, token: &TokenHash, now: Timestamp) -> Result<u64, Refusal> {
        match self.active(token, now)?.user {
            UserKey { role: Role::Seller, id } => Ok(id),
            UserKey { role: Role::Buyer, .. } => Err(Refusal::new(
                Code::WrongRole,
                "this is a buyer's session: only sellers have order events",
            )),
        }
    }

    pub(crate) fn insert(&mut self, token: TokenHash, session: SessionRow) {
        self.rows.insert(token, session);
        self.by_touch.insert((session.touched_ms, token));
        self.by_user.insert((session.user, token));
    }

    pub(crate) fn remove(&mut self, token: &TokenHash) {
        let Some(session) = self.rows.remove(token) else { return };
        self.by_touch.remove(&(session.touched_ms, *token));
        self.by_user.remove(&(session.user, *token));
    }

    /// The sessions of a user.
    pub(crate) fn of(&self, user: UserKey) -> impl Iterator<Item = TokenHash> {
        let all = (user, TokenHash([0; 32]))..=(user, TokenHash([u8::MAX; 32]));
        self.by_user.range(all).map(|(_, token)| *token)
    }

    pub(crate) fn touch(&mut self, token: &TokenHash, now: Timestamp) {
        let Some(touched_ms) = self.rows.update(token, |row| std::mem::replace(&mut row.touched_ms, now.0))
        else {
            return;
        };
        self.by_touch.remove(&(touched_ms, *token));
        self.by_touch.insert((now.0, *token));
    }

    /// Touches the session if a touch is due.
    pub(crate) fn used(&mut self, token: &TokenHash, now: Timestamp) {
        if self.rows.get(token).is_some_and(|session| session.touch_due(now)) {
            self.touch(token, now);
        }
    }

    pub(crate) fn any_expired(&self, now: Timestamp) -> bool {
        self.by_touch
            .get_min()
            .is_some_and(|(touched_ms, _)| touched_ms.saturating_add(EXPIRES_AFTER_MS) <= now.0)
    }

    /// Up to `most` expired sessions, oldest first.
    pub(crate) fn expired(&self, now: Timestamp, most: usize) -> Vec<TokenHash> {
        if !self.any_expired(now) {
            return Vec::new();
        }
        let expired =
            self.by_touch.iter().take_while(|(at_ms, _)| at_ms.saturating_add(EXPIRES_AFTER_MS) <= now.0);
        expired.take(most).map(|(_, token)| *token).collect()
    }

    pub(crate) fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    /// Rebuilds the indexes.
    pub(crate) fn index(&mut self) {
        self.by_touch = self.rows.iter().map(|(token, row)| (row.touched_ms, *token)).collect();
        self.by_user = self.rows.iter().map(|(token, row)| (row.user, *token)).collect();
    }

    /// The least recently used session of a user who is at the cap.
    pub(crate) fn to_evict(&self, user: UserKey) -> Option<TokenHash> {
        self.of(user).nth(SESSIONS_PER_USER_MAX - 1)?;
        self.of(user).min_by_key(|token| self.rows.get(token).map(|session| session.touched_ms))
    }

    pub(crate) fn check_capacity(&self, user: UserKey) -> Result<(), Refusal> {
        if self.of(user).count() >= SESSIONS_PER_USER_MAX {
            let detail =
                format!("a user has at most {SESSIONS_PER_USER_MAX} sessions: log out elsewhere, or wait");
            return Err(Refusal::new(Code::RateLimited, detail));
        }
        if self.rows.len() >= SESSIONS_MAX {
            return Err(Refusal::new(Code::RateLimited, "too many sessions are open: try again later"));
        }
        Ok(())
    }
}
