//! `--kill WHO@TIME`: kills a process during the measurement.

use std::str::FromStr;
use std::time::Duration;

use agora_admin::Alias;
use agora_proto::parse_time;
use anyhow::Result;
use serde::Serialize;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;

use super::resources::Snapshot;
use crate::clients::Target;
use crate::runner::Site;
use crate::runner::recorder::Recorder;

/// The victim's last counters are read this early, so that reading them does not delay the kill.
const SNAPSHOT_LEAD: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kill {
    /// A process, an alias, or `leader`.
    who: String,
    /// From the end of the warm-up.
    at: Duration,
}

impl FromStr for Kill {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (who, at) = text.split_once('@').ok_or("must be WHO@TIME, as in leader@5s")?;
        if who.is_empty() {
            return Err("must name the process to kill, as in leader@5s".into());
        }
        let at = parse_time(at).map_err(|error| format!("the time after the @: {error}"))?;
        Ok(Kill { who: who.to_owned(), at })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Killed {
    pub name: String,
    /// From the end of the warm-up.
    pub at_s: f64,
    /// See [`Recorder::recovery_us`].
    pub recovered_us: Option<u64>,
    /// See [`Recorder::slowest_us`].
    pub slowest_us: u64,
}

impl Kill {
    pub(crate) fn is_within(&self, measured: Duration) -> bool {
        self.at < measured
    }

    fn name(&self, target: Target) -> &str {
        match (self.who.as_str(), target) {
            ("leader", Target::Customer) => Alias::CustomerSequencer.as_str(),
            ("leader", Target::Product | Target::Rest) => Alias::ProductLeader.as_str(),
            (who, _) => who,
        }
    }

    /// Kills on time, unless stopped first. Also returns the counters from just before.
    pub async fn inject(
        &self,
        site: &Site,
        target: Target,
        recorder: &Recorder,
        stop: &CancellationToken,
    ) -> Result<Option<(Killed, Snapshot)>> {
        let start = recorder.window.start;
        let due = async {
            sleep_until((start + self.at.saturating_sub(SNAPSHOT_LEAD)).into()).await;
            let counters = Snapshot::take(site).await;
            sleep_until((start + self.at).into()).await;
            counters
        };
        let Some(counters) = stop.run_until_cancelled(due).await.transpose()? else { return Ok(None) };
        let mut at_s = 0.0;
        let mut on_signal = |now| {
            recorder.mark_kill(now);
            at_s = (now - start).as_secs_f64();
        };
        match site.kill(self.name(target), &mut on_signal).await {
            // An interruption also ends the wait for an alias to resolve.
            Err(_) if stop.is_cancelled() => Ok(None),
            name => Ok(Some((Killed { name: name?, at_s, recovered_us: None, slowest_us: 0 }, counters))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn victim_and_time_parse() {
        let kill: Kill = "leader@5s".parse().unwrap();
        assert_eq!(kill, Kill { who: "leader".into(), at: Duration::from_secs(5) });
        assert_eq!(
            (kill.name(Target::Customer), kill.name(Target::Product)),
            ("customer-sequencer", "product-leader")
        );
        let kill: Kill = "buyer-2@300ms".parse().unwrap();
        assert_eq!(kill.name(Target::Rest), "buyer-2");
        assert!(kill.is_within(Duration::from_secs(1)) && !kill.is_within(Duration::from_millis(300)));
        for wrong in ["leader", "@5s", "leader@", "leader@soon", "leader@-1s"] {
            assert!(wrong.parse::<Kill>().is_err(), "{wrong}");
        }
    }
}
