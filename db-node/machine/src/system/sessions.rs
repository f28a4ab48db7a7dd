//! Client sessions (Raft dissertation, section 6.3): only each session's latest call is recorded.
//!
//! A call whose record was freed is never applied again:
//! - If it was acknowledged, its session has a higher sequence number.
//! - If its lease ended, the session is a tombstone, or the *horizon* has passed the call's issue time.
//!
//! The horizon lets a session start without a registration round trip. A wrong client clock can only get a
//! call refused.
//!
//! From cluster version 5, each user of a session id has a separate row, so no user can acknowledge another
//! user's call. The database decides this, so a retry finds its record through a frontend of any build.

use agora_proto::limits::ANSWER_KEPT;
use agora_proto::system::Sequence;
use bytes::Bytes;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::call::{Call, Lookup};
use super::shares::Shares;
use crate::record::TableId;
use crate::table::Table;
use crate::time::Timestamp;

/// Memory for all sessions.
const BUDGET_BYTES: u64 = 256 << 20;
/// Memory of a session with its index entries, and of a record without its response.
const SESSION_BYTES: u64 = 256;
const RECORD_BYTES: u64 = size_of::<CallRecord>() as u64;
/// Memory of an entry in the index by key.
const KEY_INDEX_BYTES: u64 = 96;
/// Commands of one call: a purchase may be tried 16 times.
const RECORDS_MAX: usize = 32;
/// How far a client's clock may be from the group's.
const CLOCK_TOLERANCE_S: u64 = 12 * 3600;
/// Leases end on whole minutes, so that a busy session rarely moves in the expiry index.
const LEASE_STEP_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionId {
    pub(super) session: u128,
    /// `None` for a shared session, and before cluster version 5.
    pub(super) user: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Session {
    /// The latest call's sequence number.
    number: u64,
    /// The highest issue time of its calls.
    issued_s: u64,
    expires_ms: u64,
    owner: u64,
    /// Empty in a tombstone.
    records: Vec<CallRecord>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CallRecord {
    key: [u8; 32],
    fingerprint: [u8; 32],
    response: Box<[u8]>,
}

/// A session's contribution to the indexes.
#[derive(Clone, Copy, PartialEq)]
struct Footprint {
    expires_ms: u64,
    owner: u64,
    bytes: u64,
}

impl Session {
    fn footprint(&self, id: SessionId) -> Footprint {
        let overhead = RECORD_BYTES + id.user.map_or(0, |_| KEY_INDEX_BYTES);
        let records = self.records.iter().map(|record| overhead + record.response.len() as u64);
        Footprint {
            expires_ms: self.expires_ms,
            owner: self.owner,
            bytes: SESSION_BYTES + records.sum::<u64>(),
        }
    }

    /// `None` if the call is new to this session.
    fn look_up(&self, now: Timestamp, call: &Call, number: u64) -> Option<Lookup> {
        if self.number < number {
            return None;
        }
        if self.number > number || self.expires_ms < now.0 || self.records.is_empty() {
            return Some(Lookup::Expired);
        }
        match self.records.iter().find(|record| record.key == call.key) {
            Some(record) if record.fingerprint != call.fingerprint => Some(Lookup::Reused),
            Some(record) => Some(Lookup::Answered(Bytes::copy_from_slice(&record.response))),
            None => (self.records.len() >= RECORDS_MAX).then_some(Lookup::Expired),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Sessions {
    pub(super) rows: Table<u128, Session>,
    /// By session and user.
    pub(super) user_rows: Table<(u128, u64), Session>,
    /// Session, key and user of each record in `user_rows`. A retry may have another owner: after a logout
    /// the token names no user, and a sign-up may come from a new address.
    by_key: OrdSet<(u128, [u8; 32], u64)>,
    /// The highest issue time among the sessions that were dropped.
    pub(super) horizon_s: Table<(), u64>,
    by_expiry: OrdSet<(u64, SessionId)>,
    shares: Shares,
    bytes: u64,
}

impl Sessions {
    pub(super) fn new(rows: TableId, user_rows: TableId, horizon: TableId) -> Self {
        Sessions {
            rows: Table::new(rows),
            user_rows: Table::new(user_rows),
            by_key: OrdSet::new(),
            horizon_s: Table::new(horizon),
            by_expiry: OrdSet::new(),
            shares: Shares::default(),
            bytes: 0,
        }
    }

    /// A user without a row continues from the row that the session had before cluster version 5.
    fn get(&self, SessionId { session, user }: SessionId) -> Option<&Session> {
        user.and_then(|user| self.user_rows.get(&(session, user))).or_else(|| self.rows.get(&session))
    }

    /// The row that holds this call's record, whichever user it belongs to.
    fn holding(&self, call: &Call, sequence: Sequence) -> Option<&Session> {
        let session = sequence.session();
        self.by_key
            .range((session, call.key, 0)..=(session, call.key, u64::MAX))
            .filter_map(|(.., user)| self.user_rows.get(&(session, *user)))
            .find(|row| row.number == sequence.number)
    }

    pub(super) fn look_up(
        &self,
        now: Timestamp,
        date_s: u64,
        id: SessionId,
        call: &Call,
        sequence: Sequence,
    ) -> Lookup {
        let session = id.user.and_then(|_| self.holding(call, sequence)).or_else(|| self.get(id));
        if let Some(found) = session.and_then(|session| session.look_up(now, call, sequence.number)) {
            return found;
        }
        let is_behind = self.horizon_s.get(&()).is_some_and(|horizon| sequence.issued_s <= *horizon);
        if is_behind || sequence.issued_s > date_s + CLOCK_TOLERANCE_S {
            Lookup::Expired
        } else if self.shares.admits(call.header.owner, self.bytes, BUDGET_BYTES) {
            Lookup::New
        } else {
            Lookup::Full
        }
    }

    /// Records a call that [`Sessions::look_up`] found new.
    pub(super) fn record(
        &mut self,
        now: Timestamp,
        id: SessionId,
        call: &Call,
        sequence: Sequence,
        response: &[u8],
    ) {
        let record = CallRecord { key: call.key, fingerprint: call.fingerprint, response: response.into() };
        let mut session = Session {
            number: sequence.number,
            issued_s: sequence.issued_s,
            expires_ms: lease_end(now),
            owner: call.header.owner,
            records: vec![record],
        };
        if let Some(before) = self.get(id) {
            debug_assert!(before.number <= sequence.number, "an acknowledged call was applied");
            session.issued_s = session.issued_s.max(before.issued_s);
            // The lease runs from a call's first command: a purchase's record must not outlive the purchase.
            if before.number == sequence.number {
                session.expires_ms = before.expires_ms;
                session.records.extend_from_slice(&before.records);
            }
        }
        self.put(id, session);
    }

    pub(super) fn first_expired(&self, now: Timestamp) -> Option<SessionId> {
        self.by_expiry.get_min().filter(|(expires_ms, _)| *expires_ms < now.0).map(|(_, id)| *id)
    }

    pub(super) fn expire(&mut self, now: Timestamp, date_s: u64, most: usize) {
        for _ in 0..most {
            let Some(id) = self.first_expired(now) else { return };
            let Some(session) = self.remove(id) else { return };
            self.remove_footprint(id, session.footprint(id));
            if session.issued_s.saturating_add(CLOCK_TOLERANCE_S) > date_s {
                // Clocks were set back since. A horizon this high would refuse all calls.
                self.put(id, Session { expires_ms: lease_end(now), records: Vec::new(), ..session });
            } else if self.horizon_s.get(&()) < Some(&session.issued_s) {
                self.horizon_s.insert((), session.issued_s);
            }
        }
    }

    pub(super) fn index(&mut self) {
        for (&session, row) in self.rows.clone().iter() {
            let id = SessionId { session, user: None };
            self.add_footprint(id, row.footprint(id));
        }
        for (&(session, user), row) in self.user_rows.clone().iter() {
            let id = SessionId { session, user: Some(user) };
            self.add_footprint(id, row.footprint(id));
            self.by_key.extend(row.records.iter().map(|record| (session, record.key, user)));
        }
    }

    fn remove(&mut self, SessionId { session, user }: SessionId) -> Option<Session> {
        let Some(user) = user else { return self.rows.remove(&session) };
        let row = self.user_rows.remove(&(session, user))?;
        for record in &row.records {
            self.by_key.remove(&(session, record.key, user));
        }
        Some(row)
    }

    fn replace(&mut self, SessionId { session, user }: SessionId, row: Session) -> Option<Session> {
        let Some(user) = user else { return self.rows.insert(session, row) };
        for record in self.user_rows.get(&(session, user)).iter().flat_map(|before| &before.records) {
            self.by_key.remove(&(session, record.key, user));
        }
        self.by_key.extend(row.records.iter().map(|record| (session, record.key, user)));
        self.user_rows.insert((session, user), row)
    }

    fn put(&mut self, id: SessionId, session: Session) {
        let after = session.footprint(id);
        let before = self.replace(id, session).map(|before| before.footprint(id));
        if before != Some(after) {
            before.into_iter().for_each(|before| self.remove_footprint(id, before));
            self.add_footprint(id, after);
        }
    }

    fn add_footprint(&mut self, id: SessionId, Footprint { expires_ms, owner, bytes }: Footprint) {
        self.by_expiry.insert((expires_ms, id));
        self.shares.add(owner, bytes);
        self.bytes += bytes;
    }

    fn remove_footprint(&mut self, id: SessionId, Footprint { expires_ms, owner, bytes }: Footprint) {
        self.by_expiry.remove(&(expires_ms, id));
        self.shares.remove(owner, bytes);
        self.bytes -= bytes;
    }
}

fn lease_end(now: Timestamp) -> u64 {
    let end = now.0.saturating_add(ANSWER_KEPT.as_millis() as u64);
    end.div_ceil(LEASE_STEP_MS).saturating_mul(LEASE_STEP_MS)
}
