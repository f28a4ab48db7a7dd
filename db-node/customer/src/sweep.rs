//! Garbage collection of expired sessions, deduplication entries, aborted purchases, order events and the addresses of
//! closed accounts, in bounded steps.
//!
//! A sweep also advances log time in an idle group. Expiry uses the sweep's log time, so a proposer with a
//! wrong clock only causes an empty sweep.

use agora_machine::{IDENTITY, Timestamp};
use agora_proto::limits::ANSWER_KEPT;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{Command, Done, Sweep, command};
use bytes::Bytes;
use prost::Message;

use crate::limits::{SWEEP_MAX, TIME_LAG_PROPOSED, ms};
use crate::state::CustomerDb;

/// A busy shop drops an expired event, or the record of an expired response, within this time, and needs no sweep for it.
const ERASURE_DELAY_MS: u64 = 60_000;

impl CustomerDb {
    pub(crate) fn sweep(&mut self, now: Timestamp) -> Body {
        let mut left = SWEEP_MAX;
        left = left.saturating_sub(self.end_expired_sessions(now, left));
        left = left.saturating_sub(self.answers.forget_older(now, ms(ANSWER_KEPT), left));
        if self.erases_responses() {
            self.answers.erase_expired_responses();
        }
        self.purchases.expire(now, left);
        self.feeds.expire(now, SWEEP_MAX);
        self.erase_addresses(SWEEP_MAX);
        self.security.throttle.expire(now, SWEEP_MAX);
        self.system.sweep(now, SWEEP_MAX);
        Body::Done(Done {})
    }

    /// Stored responses show carts, which must not outlast a closed account.
    fn erases_responses(&self) -> bool {
        self.system.cluster().version >= IDENTITY
    }

    /// A sweep command, if rows have expired or log time lags while a lease is pending. Leases would
    /// otherwise never expire in an idle group.
    pub(crate) fn sweep_due(&self, local_now: Timestamp) -> Option<Bytes> {
        let now = self.clock.now().max(local_now);
        let any_expired = self.sessions.any_expired(now)
            || self.answers.any_older(now, ms(ANSWER_KEPT))
            || self.erases_responses()
                && self.answers.any_unerased_older(now, ms(ANSWER_KEPT) + ERASURE_DELAY_MS)
            || self.purchases.any_expired(now)
            || self.feeds.any_expired(Timestamp(now.0.saturating_sub(ERASURE_DELAY_MS)))
            || !self.orders.erasures.is_empty()
            || self.system.is_sweep_due(now);
        let lag_ms = now.0.saturating_sub(self.clock.now().0);
        let any_leased = !self.purchases.unfinished.rows.is_empty() || !self.orders.refunds.rows.is_empty();
        let must_advance = any_leased && lag_ms >= ms(TIME_LAG_PROPOSED);
        (any_expired || must_advance)
            .then(|| Command::from(command::Body::Sweep(Sweep {})).encode_to_vec().into())
    }
}
