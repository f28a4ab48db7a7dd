//! Client sessions (Raft dissertation, section 6.3): only each session's latest call is recorded.
//!
//! A call whose record was freed is never applied again:
//! - If it was acknowledged, its session has a higher sequence number.
//! - If its lease ended, the session is a tombstone, or the *horizon* has passed the call's issue time.
//!
//! The horizon lets a session start without a registration round trip. A wrong client clock can only get a
//! call refused.

use agora_proto::limits::ANSWER_KEPT;
use agora_proto::system::Sequence;
use bytes::Bytes;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::call::{Call, Lookup};
use super::shares::Shares;
use crate::{Table, TableId, Timestamp};

/// Memory for all sessions.
const BUDGET_BYTES: u64 = 256 << 20;
/// Memory of a session with its index entries, and of a record without its response.
const SESSION_BYTES: u64 = 256;
const RECORD_BYTES: u64 = size_of::<CallRecord>() as u64;
/// Commands of one call: a purchase may be tried 16 times.
const RECORDS_MAX: usize = 32;
/// How far a client's clock may be from the group's.
const CLOCK_TOLERANCE_S: u64 = 12 * 3600;
/// Leases end on whole minutes, so that a busy session rarely moves in the expiry index.
const LEASE_STEP_MS: u64 = 60_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Session {
    /// Of the latest call.
    number: u64,
    /// The highest of all its calls.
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

/// A session's part in the indexes.
#[derive(Clone, Copy, PartialEq)]
struct Footprint {
    expires_ms: u64,
    owner: u64,
    bytes: u64,
}

impl Session {
    fn footprint(&self) -> Footprint {
        let records = self.records.iter().map(|record| RECORD_BYTES + record.response.len() as u64);
        Footprint {
            expires_ms: self.expires_ms,
            owner: self.owner,
            bytes: SESSION_BYTES + records.sum::<u64>(),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Sessions {
    pub(super) rows: Table<u128, Session>,
    /// The highest issue time among the sessions that were dropped.
    pub(super) horizon_s: Table<(), u64>,
    by_expiry: OrdSet<(u64, u128)>,
    shares: Shares,
    bytes: u64,
}

impl Sessions {
    pub(super) fn new(rows: TableId, horizon: TableId) -> Self {
        let (rows, horizon_s) = (Table::new(rows), Table::new(horizon));
        Sessions { rows, horizon_s, by_expiry: OrdSet::new(), shares: Shares::default(), bytes: 0 }
    }

    pub(super) fn look_up(&self, now: Timestamp, date_s: u64, call: &Call, sequence: Sequence) -> Lookup {
        if let Some(session) = self.rows.get(&sequence.session()).filter(|row| row.number >= sequence.number)
        {
            if session.number > sequence.number || session.expires_ms < now.0 || session.records.is_empty() {
                return Lookup::Expired;
            }
            match session.records.iter().find(|record| record.key == call.key) {
                Some(record) if record.fingerprint != call.fingerprint => return Lookup::Reused,
                Some(record) => return Lookup::Answered(Bytes::copy_from_slice(&record.response)),
                None if session.records.len() >= RECORDS_MAX => return Lookup::Expired,
                None => {}
            }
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
    pub(super) fn record(&mut self, now: Timestamp, call: &Call, sequence: Sequence, response: &[u8]) {
        let record = CallRecord { key: call.key, fingerprint: call.fingerprint, response: response.into() };
        let mut session = Session {
            number: sequence.number,
            issued_s: sequence.issued_s,
            expires_ms: lease_end(now),
            owner: call.header.owner,
            records: vec![record],
        };
        if let Some(before) = self.rows.get(&sequence.session()) {
            debug_assert!(before.number <= sequence.number, "an acknowledged call was applied");
            session.issued_s = session.issued_s.max(before.issued_s);
            // The lease runs from a call's first command: a purchase's record must not outlive the purchase.
            if before.number == sequence.number {
                session.expires_ms = before.expires_ms;
                session.records.extend_from_slice(&before.records);
            }
        }
        self.put(sequence.session(), session);
    }

    pub(super) fn first_expired(&self, now: Timestamp) -> Option<u128> {
        self.by_expiry.get_min().filter(|(expires_ms, _)| *expires_ms < now.0).map(|(_, id)| *id)
    }

    pub(super) fn expire(&mut self, now: Timestamp, date_s: u64, most: usize) {
        for _ in 0..most {
            let Some(id) = self.first_expired(now) else { return };
            let Some(session) = self.rows.remove(&id) else { return };
            self.leave(id, session.footprint());
            if session.issued_s.saturating_add(CLOCK_TOLERANCE_S) > date_s {
                // Clocks were set back since. A horizon this high would refuse everybody's calls.
                self.put(id, Session { expires_ms: lease_end(now), records: Vec::new(), ..session });
            } else if self.horizon_s.get(&()) < Some(&session.issued_s) {
                self.horizon_s.insert((), session.issued_s);
            }
        }
    }

    pub(super) fn index(&mut self) {
        self.rows.clone().iter().for_each(|(id, session)| self.enter(*id, session.footprint()));
    }

    fn put(&mut self, id: u128, session: Session) {
        let after = session.footprint();
        let before = self.rows.insert(id, session).map(|before| before.footprint());
        if before != Some(after) {
            before.into_iter().for_each(|before| self.leave(id, before));
            self.enter(id, after);
        }
    }

    fn enter(&mut self, id: u128, Footprint { expires_ms, owner, bytes }: Footprint) {
        self.by_expiry.insert((expires_ms, id));
        self.shares.add(owner, bytes);
        self.bytes += bytes;
    }

    fn leave(&mut self, id: u128, Footprint { expires_ms, owner, bytes }: Footprint) {
        self.by_expiry.remove(&(expires_ms, id));
        self.shares.remove(owner, bytes);
        self.bytes -= bytes;
    }
}

fn lease_end(now: Timestamp) -> u64 {
    let end = now.0.saturating_add(ANSWER_KEPT.as_millis() as u64);
    end.div_ceil(LEASE_STEP_MS).saturating_mul(LEASE_STEP_MS)
}
