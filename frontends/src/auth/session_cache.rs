//! A cache of recently validated sessions.
//!
//! It is only a hint: a cached session may have ended, which only the customer database knows. An uncached
//! token costs a query even if it is invalid.

use std::collections::HashMap;
use std::time::Instant;

use agora_proto::limits::SESSION_KNOWN;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::auth::token::Token;

/// Entries per generation.
const GENERATION_MAX: usize = 65_536;

#[derive(Default)]
pub struct SessionCache(Mutex<Generations>);

/// Approximates LRU: when `current` is full, it replaces `previous`. Keys are token hashes.
#[derive(Default)]
struct Generations {
    current: HashMap<Bytes, Session>,
    previous: HashMap<Bytes, Session>,
}

#[derive(Clone, Copy)]
struct Session {
    /// `None` if the session has another role, or this use may not have been recorded.
    user: Option<u64>,
    checked: Instant,
}

impl SessionCache {
    /// Caches a valid session. Pass `user` only if its use at `checked` is recorded, or need not be.
    pub fn insert(&self, session: &Token, user: Option<u64>, checked: Instant) {
        let mut cache = self.0.lock();
        if cache.current.len() >= GENERATION_MAX {
            cache.previous = std::mem::take(&mut cache.current);
        }
        cache.current.insert(session.hash(), Session { user, checked });
    }

    /// Whether the token was valid at its last lookup.
    pub fn contains(&self, session: &Token) -> bool {
        self.find(session).is_some()
    }

    /// The session's user, if it was checked within `SESSION_KNOWN`.
    pub fn user(&self, session: &Token, now: Instant) -> Option<u64> {
        let found = self.find(session)?;
        found.user.filter(|_| now.saturating_duration_since(found.checked) < SESSION_KNOWN)
    }

    pub fn remove(&self, session: &Token) {
        let (mut cache, session) = (self.0.lock(), session.hash());
        cache.current.remove(&session);
        cache.previous.remove(&session);
    }

    fn find(&self, session: &Token) -> Option<Session> {
        let (session, cache) = (session.hash(), self.0.lock());
        cache.current.get(&session).or_else(|| cache.previous.get(&session)).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn token(n: usize) -> Token {
        let mut secret = [0; 16];
        // Skip the UUID's version and variant bits.
        secret[9..].copy_from_slice(&n.to_be_bytes()[1..]);
        Token::of(secret)
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_active_sessions() {
        let (sessions, now) = (SessionCache::default(), Instant::now());
        let (regular, once) = (token(usize::MAX), token(usize::MAX - 1));
        assert!(!sessions.contains(&regular));
        sessions.insert(&once, Some(1), now);
        for n in 0..3 * GENERATION_MAX {
            if n % 1_000 == 0 {
                sessions.insert(&regular, Some(2), now);
            }
            assert!(n == 0 || sessions.contains(&regular));
            sessions.insert(&token(n), None, now);
        }
        assert!(!sessions.contains(&once));
        let cache = sessions.0.lock();
        assert!(cache.current.len() + cache.previous.len() <= 2 * GENERATION_MAX);
    }

    #[test]
    fn a_cached_user_expires() {
        let (sessions, checked) = (SessionCache::default(), Instant::now());
        sessions.insert(&token(1), Some(7), checked);
        sessions.insert(&token(2), None, checked);
        assert_eq!(sessions.user(&token(1), checked + SESSION_KNOWN - Duration::from_millis(1)), Some(7));
        assert_eq!(sessions.user(&token(1), checked + SESSION_KNOWN), None);
        assert!(sessions.contains(&token(1)), "the token stays cached");
        assert_eq!(sessions.user(&token(2), checked), None, "it has another role");
        sessions.remove(&token(1));
        assert!(!sessions.contains(&token(1)));
    }
}
