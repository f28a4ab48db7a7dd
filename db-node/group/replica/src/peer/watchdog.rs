//! Stall detection for the two lanes of a link. It does no I/O, and counts ticks, so a pause of this process is one tick.
//!
//! A lane is *silent* while a keepalive is in flight and nothing at all arrives on it. If the other lane answers
//! meanwhile, the peer runs and the connection is at fault. If both are silent, the peer may only be starved, and a
//! new handshake would add to its load, so that silence counts for less.

use std::time::Duration;

use super::dial::Lane;

pub(super) const TICK: Duration = Duration::from_millis(100);
/// A fragment crosses a link of 256 kbit/s in this time.
const STALL_MIN: Duration = Duration::from_millis(600);
const STALL_MAX: Duration = Duration::from_secs(60);
/// How much longer both lanes may be silent than one.
const BOTH_SILENT: u32 = 4;
/// Halves the remembered silence in 35 healthy ticks.
const DECAY: f64 = 0.98;
const KEEPALIVE: Duration = Duration::from_millis(500);

/// A lane's activity since the last tick.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    pub(super) sent: bool,
    pub(super) received: bool,
    pub(super) keepalive_in_flight: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Wait,
    SendKeepalive,
    Stalled,
}

#[derive(Clone, Copy, Debug, Default)]
struct Watched {
    silence: Duration,
    /// The same, with every tick counted in full.
    waited: Duration,
    /// Ticks of that silence in which the other lane received something.
    overtaken: u32,
    next_keepalive: Duration,
}

/// Outlives connections: if a link is too slow for the timeout, the next connection gets twice as long.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    lanes: [Watched; 2],
    longest_silence: Duration,
}

impl Watchdog {
    pub(super) fn reconnected(&mut self) {
        let silences = std::mem::take(&mut self.lanes).map(|lane| lane.silence);
        self.longest_silence = silences.into_iter().fold(self.longest_silence, Duration::max);
    }

    /// Both arrays are in the order of [`Lane::BOTH`].
    pub(super) fn tick(&mut self, activity: [Activity; 2], failure_timeout: Duration) -> [Verdict; 2] {
        let any_received = activity.iter().any(|lane| lane.received);
        for (lane, activity) in self.lanes.iter_mut().zip(activity) {
            if activity.keepalive_in_flight && !activity.received {
                lane.waited += TICK;
                lane.overtaken += u32::from(any_received);
                // With a long round trip, the other lane does not answer in every tick.
                lane.silence += if any_received || lane.overtaken > 1 { TICK } else { TICK / BOTH_SILENT };
            } else {
                (lane.waited, lane.overtaken) = (Duration::ZERO, 0);
                self.longest_silence = self.longest_silence.max(std::mem::take(&mut lane.silence));
            }
        }
        let any_silent = self.lanes.iter().any(|lane| !lane.silence.is_zero());
        // On a distant link, some lane is nearly always silent for a tick or two.
        if self.lanes.iter().all(|lane| lane.silence < STALL_MIN / 2) {
            self.longest_silence = self.longest_silence.mul_f64(DECAY);
        }
        let timeout = (2 * self.longest_silence).clamp(STALL_MIN, STALL_MAX);
        Lane::BOTH.map(|which| {
            let (lane, activity) = (&mut self.lanes[which as usize], activity[which as usize]);
            let is_bulk = which == Lane::Bulk;
            let is_urgent = any_silent || (is_bulk && activity.sent);
            lane.next_keepalive =
                if is_urgent { Duration::ZERO } else { lane.next_keepalive.saturating_sub(TICK) };
            if lane.silence >= timeout && lane.waited >= failure_timeout {
                Verdict::Stalled
            } else if activity.keepalive_in_flight || !lane.next_keepalive.is_zero() {
                Verdict::Wait
            } else {
                lane.next_keepalive = KEEPALIVE;
                Verdict::SendKeepalive
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: Activity = Activity { sent: true, received: false, keepalive_in_flight: true };
    const MOVING: Activity = Activity { received: true, ..SILENT };

    fn ticks_to_stall(watchdog: &mut Watchdog, activity: [Activity; 2]) -> Option<u32> {
        watchdog.reconnected();
        (1..1000).find(|_| watchdog.tick(activity, Duration::ZERO).contains(&Verdict::Stalled))
    }

    #[test]
    fn one_silent_lane_stalls_sooner_than_two_and_progress_never_does() {
        let cases = [[MOVING, SILENT], [SILENT, MOVING], [SILENT; 2], [MOVING; 2]];
        let ticks = cases.map(|activity| ticks_to_stall(&mut Watchdog::default(), activity));
        assert_eq!(ticks, [Some(6), Some(6), Some(24), None]);
    }

    #[test]
    fn a_long_round_trip_does_not_hide_a_stall() {
        let (mut watchdog, control) = (Watchdog::default(), [MOVING, SILENT, SILENT, SILENT].repeat(20));
        let mut verdicts =
            control.into_iter().map(|control| watchdog.tick([control, SILENT], Duration::ZERO));
        assert_eq!(verdicts.position(|verdicts| verdicts[1] == Verdict::Stalled), Some(8));
    }

    #[test]
    fn no_lane_stalls_before_the_failure_timeout() {
        for control in [MOVING, SILENT] {
            let mut watchdog = Watchdog::default();
            assert_eq!(
                (1..999).find(|_| watchdog.tick([control, SILENT], 50 * TICK)[1] == Verdict::Stalled),
                Some(50)
            );
        }
    }

    #[test]
    fn the_timeout_recovers_on_a_distant_link() {
        let mut watchdog = Watchdog { longest_silence: STALL_MAX, ..Watchdog::default() };
        for activity in [[MOVING, SILENT], [SILENT, MOVING]].repeat(200) {
            watchdog.tick(activity, Duration::ZERO);
        }
        assert_eq!(ticks_to_stall(&mut watchdog, [MOVING, SILENT]), Some(6));
    }

    #[test]
    fn the_timeout_doubles_with_each_stall_and_recovers() {
        let mut watchdog = Watchdog::default();
        let ticks = [SILENT, SILENT, SILENT, MOVING, SILENT]
            .map(|bulk| ticks_to_stall(&mut watchdog, [MOVING, bulk]));
        assert_eq!(ticks, [Some(6), Some(12), Some(24), None, Some(6)]);
    }
}
