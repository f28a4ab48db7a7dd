//! State hashing for the model checker.

use std::hash::{Hash, Hasher};

use super::Member;

impl Hash for Member {
    /// Omits the configuration and diagnostics.
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Exhaustive, so that a new field causes a compile error.
        let Member {
            config: _,
            rules: _,
            initial_members: _,
            contacts,
            resize,
            counters: _,
            prepared: _,
            why: _,
            left_out: _,
            me,
            disk_id,
            incarnation,
            is_raising,
            now,
            time_base,
            out,
            random,
            promised,
            accepted,
            roster,
            log,
            disk,
            proposals,
            pending,
            sequencing,
            turns,
            acks,
            nacks,
            retention,
            reads,
            peers,
            change,
            bootstrap,
            heartbeat_due,
        } = self;
        (me, disk_id, incarnation, is_raising, now, out, random, promised, accepted, roster).hash(state);
        (log, disk, proposals, pending, sequencing, turns, acks, contacts, resize).hash(state);
        (nacks, retention, reads, peers, change, bootstrap, heartbeat_due, time_base).hash(state);
    }
}
