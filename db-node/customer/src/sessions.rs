//! Login sessions, which end at logout or after five idle minutes.
//!
//! Only some uses are recorded ("touches"), so that most reads need no write. A session still ends between
//! 5:00 and 5:30 after its last use. Command timestamps and node clocks are within `e =` [`CLOCK_ERROR_MAX`]
//! of real time, but log time stays at the last command, which after an outage may be minutes old. So the
//! node's clock decides whether a touch is due, and only log time decides expiry.
//!
//! Let `t` be the real time of the last use, and `T` the log time of the last touch.
//!
//! - *Not before 5:00.* A frontend caches a session for 5 s ([`SESSION_KNOWN`]), and a node skips the touch
//!   only while its clock is below `T + 10 s` ([`TOUCH_DUE_AFTER`]). So `t < T + 15 s + e`. Expiry needs a
//!   command stamped `T + 5:20`, which cannot occur before real time `T + 5:20 − e > t + 5:05 − 2e = t +
//!   5:00`.
//! - *Not after 5:30.* `T ≤ t + e`. A call at `t + 5:30` or later needs a touch, however far log time lags.
//!   That touch is stamped at least `t + 5:30 − e > T + 5:20`, so it is refused. A touch names the one it
//!   follows, so a delayed duplicate has no effect. Only if every attempt was delayed, and the caller got no
//!   response, does the use count from the first arrival.
//!
//! An expired session is invalid even before it is swept.
//!
//! [`CLOCK_ERROR_MAX`]: crate::limits::CLOCK_ERROR_MAX
//! [`TOUCH_DUE_AFTER`]: crate::limits::TOUCH_DUE_AFTER
//! [`SESSION_KNOWN`]: agora_proto::limits::SESSION_KNOWN

use agora_machine::Timestamp;
use agora_proto::common::{self, Code, Refusal};
use agora_proto::limits::SESSION_IDLE;
use agora_proto::v1::customer::{
    CloseSession, Done, GetSession, OpenSession, Session, SessionOpened, TouchSession, response::Body,
};

use crate::accounts::bad_credentials;
use crate::keys::{Role, TokenHash, UserKey};
use crate::limits::DROPPED_PER_ADDED;
use crate::state::CustomerDb;
use crate::tables::accounts::AccountRow;
use crate::tables::sessions::SessionRow;
use crate::validate;

impl CustomerDb {
    pub(crate) fn open_session(&mut self, now: Timestamp, command: &OpenSession) -> Result<Body, Refusal> {
        let user = UserKey { role: validate::role(command.role)?, id: command.user_id };
        let token = validate::token_hash(&command.token_hash)?;
        if !self.accounts.rows.get(&user).is_some_and(AccountRow::is_open) {
            return Err(bad_credentials());
        }
        if self.security.disabled.contains_key(&user) {
            return Err(Refusal::new(Code::BadCredentials, "an operator has disabled this account"));
        }
        match self.sessions.rows.get(&token) {
            // A retried login must not reset the session's cart.
            Some(session) if session.user == user && !session.expired(now) => {}
            Some(session) if !session.expired(now) => {
                return Err(Refusal::field("token_hash", "is in use by another user"));
            }
            _ => {
                if self.system.has_edits()
                    && let Some(oldest) = self.sessions.to_evict(user)
                {
                    self.end_session(&oldest);
                }
                self.sessions.check_capacity(user)?;
                // An expired session with this token may not have been swept yet.
                self.end_session(&token);
                self.end_expired_sessions(now, DROPPED_PER_ADDED);
                self.sessions.insert(token, SessionRow { user, touched_ms: now.0 });
                if user.role == Role::Buyer {
                    self.carts.open_active(token, user.id);
                    self.note_copy(token);
                }
            }
        }
        Ok(Body::SessionOpened(SessionOpened {
            role: command.role,
            user_id: user.id,
            idle_timeout_s: u32::try_from(SESSION_IDLE.as_secs()).unwrap_or(u32::MAX),
        }))
    }

    pub(crate) fn close_session(&mut self, now: Timestamp, command: &CloseSession) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let user = self.sessions.active(&token, now)?.user;
        let ended = if command.everywhere { self.sessions.of(user).collect() } else { vec![token] };
        for token in &ended {
            self.end_session(token);
        }
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn touch_session(&mut self, now: Timestamp, command: &TouchSession) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let session = self.sessions.active(&token, now)?;
        if command.touched_ms.is_none_or(|seen| seen == session.touched_ms) {
            self.sessions.touch(&token, now);
        }
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn get_session(&self, local_now: Timestamp, query: &GetSession) -> Result<Body, Refusal> {
        let now = self.clock.now();
        let session = self.sessions.active(&validate::token_hash(&query.token_hash)?, now)?;
        Ok(Body::Session(Session {
            role: common::Role::from(session.user.role).into(),
            user_id: session.user.id,
            touched_ms: session.touched_ms,
            now_ms: now.0,
            // If the node's clock is wrong, that costs a write at most.
            touch_due: session.touch_due(now.max(local_now)),
        }))
    }

    /// Ends a session, if there is one, and drops its active cart.
    pub(crate) fn end_session(&mut self, token: &TokenHash) {
        // The session may have a listener on the seller's feed, which must end with it.
        let seller = self.sessions.rows.get(token).map(|it| it.user).filter(|user| user.role == Role::Seller);
        self.news.extend(seller.map(|user| user.id));
        self.sessions.remove(token);
        self.carts.drop_active(token);
    }

    pub(crate) fn end_sessions_of(&mut self, user: UserKey, except: Option<TokenHash>) {
        let ended: Vec<_> = self.sessions.of(user).filter(|token| Some(*token) != except).collect();
        ended.iter().for_each(|token| self.end_session(token));
    }

    /// Ends up to `most` expired sessions, and returns how many.
    pub(crate) fn end_expired_sessions(&mut self, now: Timestamp, most: usize) -> usize {
        let expired = self.sessions.expired(now, most);
        for token in &expired {
            self.end_session(token);
        }
        expired.len()
    }
}
