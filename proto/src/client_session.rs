//! The client's half of client sessions (Raft dissertation, section 6.3).
//!
//! A session numbers its calls and has one in flight, so call n + 1 acknowledges the response to call n.
//! Over REST a call is an idempotency key: `agora.seq.SESSION.NUMBER.ISSUED.NONCE`, all in hex.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use crate::Purpose;
use crate::system::Sequence;

const PREFIX: &str = "agora.seq.";
/// Maximum idle sessions in a pool. Surplus sessions are dropped, and expire with their lease.
const IDLE_MAX: usize = 65_536;
/// The first 32 bits of a shared session's id.
const SHARED: u64 = u32::from_be_bytes(*b"shrd") as u64;

impl Sequence {
    /// The first call of a new session.
    pub fn first() -> Self {
        Sequence { session_high: rand::random(), session_low: rand::random(), number: 1, issued_s: now_s() }
    }

    /// The call that follows this one, and acknowledges it.
    #[must_use]
    pub fn following(self) -> Self {
        let follow = |number| Sequence { number, issued_s: now_s(), ..self };
        self.number.checked_add(1).map_or_else(Sequence::first, follow)
    }

    /// The session's id.
    pub fn session(self) -> u128 {
        u128::from(self.session_high) << 64 | u128::from(self.session_low)
    }

    /// Whether the session belongs to a [shared pool](SessionPool::shared). Others are per user.
    pub fn is_shared(self) -> bool {
        self.session_high >> 32 == SHARED
    }

    /// A new idempotency key for this call. The nonce keeps calls apart if a session is ever copied.
    pub fn new_key(self) -> String {
        let nonce: u64 = rand::random();
        format!("{PREFIX}{:032x}.{:x}.{:x}.{nonce:x}", self.session(), self.number, self.issued_s)
    }

    /// The call that an idempotency key names. `None` for a key that the caller chose.
    /// A key never names a shared session.
    pub fn of_key(key: &[u8]) -> Option<Self> {
        let purpose = Purpose::of_key(key).map_or("", Purpose::prefix);
        let key = std::str::from_utf8(key).ok()?.strip_prefix(purpose)?.strip_prefix(PREFIX)?;
        let mut parts = key.splitn(4, '.');
        let session = u128::from_str_radix(parts.next().filter(|id| id.len() == 32)?, 16).ok()?;
        let number = u64::from_str_radix(parts.next()?, 16).ok()?;
        let issued_s = u64::from_str_radix(parts.next()?, 16).ok()?;
        let (session_high, session_low) = ((session >> 64) as u64, session as u64);
        let call = parts.next().map(|_nonce| Sequence { session_high, session_low, number, issued_s });
        call.filter(|call| !call.is_shared())
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// A pool that grows to one session per concurrent call. Clones share the sessions.
#[derive(Clone, Debug, Default)]
pub struct SessionPool {
    inner: Arc<Pool>,
    is_shared: bool,
}

#[derive(Debug, Default)]
struct Pool {
    idle: Mutex<Vec<Sequence>>,
    parent: Option<SessionPool>,
}

impl Drop for Pool {
    fn drop(&mut self) {
        if let Some(parent) = &self.parent {
            self.idle.get_mut().drain(..).for_each(|last| parent.release(last));
        }
    }
}

impl SessionPool {
    /// A pool that continues the session of a call that was acknowledged elsewhere.
    pub fn resuming(last: Sequence) -> Self {
        let pool = SessionPool::default();
        pool.release(last);
        pool
    }

    /// A pool for a server that calls a database for many users. A call acknowledges the previous one,
    /// whichever user that was for.
    pub fn shared() -> Self {
        SessionPool { is_shared: true, ..SessionPool::default() }
    }

    /// A pool that borrows this one's sessions until it is dropped. Give each user one: a database keeps
    /// a record for every user of a session.
    #[must_use]
    pub fn child(&self) -> Self {
        let inner = Arc::new(Pool { idle: Mutex::default(), parent: Some(self.clone()) });
        SessionPool { inner, is_shared: self.is_shared }
    }

    /// Removes an idle session, and returns its last call.
    pub fn take_idle(&self) -> Option<Sequence> {
        let own = self.inner.idle.lock().pop();
        own.or_else(|| self.inner.parent.as_ref()?.take_idle())
    }

    /// Starts a call on an idle session, or on a new one.
    pub fn begin(&self) -> SessionCall {
        let mut sequence = self.take_idle().map_or_else(Sequence::first, Sequence::following);
        if self.is_shared {
            sequence.session_high = SHARED << 32 | (sequence.session_high & u64::from(u32::MAX));
        }
        SessionCall { sequence, pool: self.clone() }
    }

    fn release(&self, last: Sequence) {
        let mut idle = self.inner.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(last);
        }
    }
}

/// A call in flight. Dropping it abandons its session, so that the call can be retried until the lease ends.
#[derive(Debug)]
pub struct SessionCall {
    sequence: Sequence,
    pool: SessionPool,
}

impl SessionCall {
    /// The call's session and number.
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// Declares that the call will not be retried, so the session's next call may free its record.
    pub fn acknowledge(self) {
        self.pool.release(self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn keys_round_trip_and_truncated_ones_name_no_call() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let [session_high, session_low, number, issued_s] =
                [(); 4].map(|()| rng.random::<u64>() >> rng.random_range(0..64));
            let call = Sequence { session_high, session_low, number, issued_s };
            let key = call.new_key();
            for form in [key.clone(), format!("agora.login.{key}"), format!("{key}-for-24.90")] {
                assert_eq!(Sequence::of_key(form.as_bytes()), Some(call), "{form}");
            }
            let (nonce, mut key) = (key.rfind('.').unwrap(), key.into_bytes());
            let at = rng.random_range(0..=nonce);
            assert_eq!(Sequence::of_key(&key[..at]), None);
            key[at] = rng.random_range(b't'..=255);
            assert_eq!(Sequence::of_key(&key), None);
        }
    }

    #[test]
    fn no_key_names_a_shared_session() {
        let call = SessionPool::shared().begin().sequence();
        assert!(call.following().is_shared());
        assert_eq!(Sequence::of_key(call.new_key().as_bytes()), None);
    }

    #[test]
    fn a_child_pool_keeps_its_sessions_until_it_is_dropped() {
        let parent = SessionPool::default();
        let child = parent.child();
        child.begin().acknowledge();
        assert_eq!(parent.child().begin().sequence().number, 1);
        child.begin().acknowledge();
        drop(child);
        assert_eq!(parent.child().begin().sequence().number, 3);
    }

    #[test]
    fn only_an_acknowledged_call_gives_its_session_back() {
        let pool = SessionPool::default();
        let (answered, unknown) = (pool.begin(), pool.begin());
        let session = answered.sequence().session();
        answered.acknowledge();
        drop(unknown);
        let (second, fresh) = (pool.begin().sequence(), pool.begin().sequence());
        assert_eq!((second.session(), second.number, fresh.number), (session, 2, 1));
    }
}
