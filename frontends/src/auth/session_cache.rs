//! A cache of recently validated sessions.
//!
//! It is only a hint: a cached session may have ended, which only the customer database knows. An uncached
//! token costs a query even if it is invalid.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use agora_proto::common::ItemId;
use agora_proto::limits::SESSION_KNOWN;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::auth::token::Token;

/// Entries per generation.
const GENERATION_MAX: usize = 65_536;
/// The items of a larger cart are not remembered.
const CART_ITEMS_MAX: usize = 8;

#[derive(Default)]
pub struct SessionCache(Mutex<Generations>);

/// Approximates LRU: when `current` is full, it replaces `previous`. Keys are token hashes.
#[derive(Default)]
struct Generations {
    current: HashMap<Bytes, Session>,
    previous: HashMap<Bytes, Session>,
}

#[derive(Clone)]
struct Session {
    /// `None` if the session has another role, or this use may not have been recorded.
    user: Option<u64>,
    checked: Instant,
    /// What this frontend last saw in its cart.
    cart: Option<Arc<[ItemId]>>,
}

impl Generations {
    fn get_mut(&mut self, session: &Bytes) -> Option<&mut Session> {
        self.current.get_mut(session).or_else(|| self.previous.get_mut(session))
    }
}

impl SessionCache {
    /// Caches a valid session. Pass `user` only if its use at `checked` is recorded, or need not be.
    pub fn insert(&self, session: &Token, user: Option<u64>, checked: Instant) {
        let (session, mut cache) = (session.hash(), self.0.lock());
        let cart = cache.get_mut(&session).and_then(|known| known.cart.take());
        if cache.current.len() >= GENERATION_MAX {
            cache.previous = std::mem::take(&mut cache.current);
        }
        cache.current.insert(session, Session { user, checked, cart });
    }

    /// Remembers the items in the cart of a session that is cached.
    pub(crate) fn note_cart(&self, session: &Token, items: &[ItemId]) {
        let (session, mut cache) = (session.hash(), self.0.lock());
        if let Some(known) = cache.get_mut(&session) {
            known.cart = (1..=CART_ITEMS_MAX).contains(&items.len()).then(|| items.into());
        }
    }

    /// The items that are likely to be in the session's cart.
    pub fn cart(&self, session: &Token) -> Vec<ItemId> {
        self.find(session).and_then(|known| known.cart).map_or_else(Vec::new, |items| items.to_vec())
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
        let (session, mut cache) = (session.hash(), self.0.lock());
        cache.get_mut(&session).cloned()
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
    fn a_small_cart_is_remembered_for_as_long_as_its_session() {
        let (sessions, session) = (SessionCache::default(), token(1));
        let items = Vec::from_iter((0..=CART_ITEMS_MAX as u64).map(|number| ItemId { category: 1, number }));
        sessions.note_cart(&session, &items[..2]);
        assert_eq!(sessions.cart(&session), []);
        sessions.insert(&session, Some(1), Instant::now());
        sessions.note_cart(&session, &items[..2]);
        sessions.insert(&session, Some(1), Instant::now());
        assert_eq!(sessions.cart(&session), items[..2]);
        sessions.note_cart(&session, &items);
        assert_eq!(sessions.cart(&session), []);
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
