//! A damaged node asks its peers for the grant, round after round, and tells the operator how that goes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use agora_group::Remedy;
use agora_machine::GRANT_LASTS;
use agora_proto::alarm::Kind as AlarmKind;
use agora_proto::repair::{Request, State};
use agora_runtime::ClusterConfig;
use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::peers::{Peer, TIMEOUT};
use super::supervisor::Grant;
use super::{ASK_HEALTH, REPAIRS_MAX, Repairer};

/// The time between rounds doubles from the first of these to the second.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// A refusal counts as the operator's business once it has outlasted an election, or the start of the peers.
const PATIENCE: Duration = Duration::from_secs(5);

/// The result of a round.
enum Outcome {
    Granted,
    /// This other member holds the grant.
    HeldBy(String),
    /// Too few peers back the repair. The text gives their reasons.
    Refused(String),
}

impl Repairer {
    /// The remedy for damage that has just been found.
    pub(super) fn first_remedy(&self) -> Remedy {
        match self.own_obstacle() {
            _ if !self.run.may_repair() || self.is_alone() => Remedy::Manual(ASK_HEALTH.into()),
            Some(why) => self.refused(&why),
            None => Remedy::Automatic("It will repair itself once its group grants that".into()),
        }
    }

    fn refused(&self, why: &str) -> Remedy {
        Remedy::Manual(format!("It does not repair itself, because {why}. {ASK_HEALTH}"))
    }

    /// Ends the run once it has the grant.
    pub(super) async fn ask_until_granted(&self) {
        let (alarms, mut interval, mut hopeful_at) = (self.group.alarms(), INTERVAL_MIN, Instant::now());
        alarms.set_remedy(self.first_remedy());
        loop {
            let (config, began) = (self.current_config().await, Instant::now());
            let may_ask = || matches!(self.first_remedy(), Remedy::Automatic(_));
            let outcome = OptionFuture::from(may_ask().then(|| self.round(&config))).await;
            // An alarm that was raised during the round counts too.
            alarms.set_remedy(match outcome.filter(|_| may_ask()) {
                Some(Outcome::Granted) => {
                    tracing::warn!(cause = alarms.cause_of_damage(), "the group has granted a repair");
                    // The grant began after the round did, so it lasts at least this long.
                    return self.run.end_with(Grant { config, until: began + GRANT_LASTS });
                }
                Some(Outcome::HeldBy(holder)) => {
                    hopeful_at = Instant::now();
                    Remedy::Automatic(format!("It will repair itself after {holder}, whose turn it is"))
                }
                Some(Outcome::Refused(why)) if hopeful_at.elapsed() >= PATIENCE => self.refused(&why),
                Some(Outcome::Refused(_)) | None => self.first_remedy(),
            });
            sleep(interval).await;
            interval = INTERVAL_MAX.min(2 * interval);
        }
    }

    fn own_obstacle(&self) -> Option<String> {
        if self.group.alarms().is_raised(AlarmKind::Foreign) {
            Some("its group is not the shop's".into())
        } else if self.group.alarms().is_raised(AlarmKind::Deleted) {
            Some("its directory was deleted".into())
        } else if self.recent_repairs() >= REPAIRS_MAX {
            Some(format!(
                "it has done so {REPAIRS_MAX} times in a day: its disk is failing, and should be replaced"
            ))
        } else {
            self.run.failure.as_ref().map(|error| format!("it {error}; a restart tries again"))
        }
    }

    async fn round(&self, config: &ClusterConfig) -> Outcome {
        if agora_sabotage::skips_repair_grant() {
            return Outcome::Granted;
        }
        let (peers, mut request, directory) =
            (self.peers(config), self.request(config), config.data_of(&self.name));
        let space = tokio::task::spawn_blocking(move || agora_storage::disk_space(&directory)).await;
        (request.free_bytes, request.disk_bytes) = space.ok().and_then(Result::ok).unwrap_or_default();
        let call = |peer| ask(peer, request.clone());
        let mut answers: FuturesUnordered<_> = peers.iter().map(call).collect();
        let (mut holder, mut refusals) = (None, BTreeMap::<_, Vec<_>>::new());
        while let Some((peer, answer)) = answers.next().await {
            match answer.map(|state| state.grant) {
                Ok(Some(grant)) if (grant.member, grant.round) == (request.member, request.round) => {
                    return Outcome::Granted;
                }
                Ok(grant) => holder = holder.or(grant.map(|it| it.member).filter(|id| *id != request.member)),
                Err(why) => refusals.entry(why).or_default().push(peer.name.as_str()),
            }
        }
        match holder.map(|id| peers.iter().find(|peer| peer.id == id)) {
            Some(peer) => Outcome::HeldBy(peer.map_or("another member", |peer| &peer.name).into()),
            None if refusals.is_empty() => {
                Outcome::Refused("the other nodes in its cluster file are no majority of the voters".into())
            }
            None => {
                let reasons = refusals.into_iter().map(|(why, mut names)| {
                    names.sort_unstable();
                    format!("{}: {}", names.join(", "), why.as_deref().unwrap_or("no answer"))
                });
                let reasons = Vec::from_iter(reasons).join("; ");
                Outcome::Refused(format!("no majority of its group backs that yet ({reasons})"))
            }
        }
    }
}

/// Fails with the peer's reason, if it answers.
async fn ask(peer: &Peer, request: Request) -> (&Peer, Result<State, Option<String>>) {
    let answer = match timeout(TIMEOUT, peer.repairs().back(request)).await {
        Ok(Ok(state)) => Ok(state.into_inner()),
        Ok(Err(status)) if status.code() == Code::FailedPrecondition => Err(Some(status.message().into())),
        Ok(Err(_)) | Err(_) => Err(None),
    };
    (peer, answer)
}
