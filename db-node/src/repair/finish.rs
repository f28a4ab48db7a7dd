//! After its data was set aside, a node keeps its grant while it catches up, checks the result, and a day
//! later deletes the old data.

use std::time::{Duration, Instant};

use agora_group::Remedy;
use agora_lineage::{Position, Step, compare, next_step};
use agora_machine::GRANT_LASTS;
use agora_proto::alarm::Kind as AlarmKind;
use agora_proto::database::StatusRequest;
use agora_proto::database::database_client::DatabaseClient;
use agora_storage::{Repair, position_of};
use futures::future::{join_all, join3};
use tokio::time::{sleep, timeout};

use super::peers::{Peer, TIMEOUT};
use super::{ASK_HEALTH, Repairer, is_recent};

const POLL: Duration = Duration::from_millis(20);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// A grant outlasts one lost renewal.
const RENEW_INTERVAL: Duration = Duration::from_secs(GRANT_LASTS.as_secs() / 4);
/// The peers get about this long to start waiting for the position of a checksum.
const LEAD: Duration = Duration::from_millis(300);
/// A checksum reads all history.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(3600);
/// The time between comparisons doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(600);

impl Repairer {
    /// Does nothing unless the directory holds old data.
    pub(super) async fn finish(&self) {
        let repairs = self.repairs.clone();
        let look = move || {
            repairs.iter().filter(|repair| !is_recent(repair)).for_each(Repair::forget);
            let position =
                |it: &Repair| position_of(&it.path).as_ref().map_or_else(Position::unknown, Into::into);
            Vec::from_iter(repairs.into_iter().filter(Repair::has_old_data).map(|it| (position(&it), it)))
        };
        let mut old = tokio::task::spawn_blocking(look).await.unwrap_or_default();
        // A member that has been ready on the new data has only restarted.
        if !old.is_empty() && self.stored.as_ref().is_none_or(|position| position.member.is_none()) {
            tokio::select! {
                () = self.until_voter() => {}
                () = self.keep_grant() => {}
            }
            self.until_equal().await;
            tracing::info!("the repair is complete: the checksum equals the others'");
        }
        while !old.is_empty() {
            // An operator may have removed it.
            let look = move || Vec::from_iter(old.into_iter().filter(|(_, repair)| repair.has_old_data()));
            let Ok(left) = tokio::task::spawn_blocking(look).await else { return };
            old = left;
            // The tail of this node's log may yet be truncated, so only its state counts.
            let own = self.group.trail().state();
            let step = |old: &Position| next_step(compare(old, &own));
            let is_due =
                |(old, repair): &mut (Position, Repair)| !is_recent(repair) && step(old) == Step::GiveUp;
            if self.guard.is_confirmed() && old.iter_mut().any(is_due) {
                self.until_equal().await;
                for (_, repair) in Vec::from_iter(old.extract_if(.., is_due)) {
                    let delete = move || repair.delete_old_data().map(|()| repair.forget());
                    match tokio::task::spawn_blocking(delete).await {
                        Ok(Err(error)) => tracing::error!(%error, "the next start tries again"),
                        _ => tracing::info!("deleted the data from before a repair"),
                    }
                }
            }
            let kept = old.iter().find_map(|(old, repair)| why_kept(repair, step(old)));
            *self.delay.lock() = kept.filter(|_| self.guard.is_confirmed());
            sleep(LOOK_INTERVAL).await;
        }
    }

    async fn until_equal(&self) {
        let mut retry = LEAD;
        while let Err(why) = self.compare().await {
            tracing::info!(why, "keeping the old data for now");
            *self.delay.lock() = Some(format!("it keeps the data from before its repair, because {why}"));
            sleep(retry).await;
            retry = RETRY_MAX.min(2 * retry);
        }
        *self.delay.lock() = None;
    }

    async fn until_voter(&self) {
        let (began, alarms) = (Instant::now(), self.group.alarms());
        let (mut progress, mut advanced_at) = (self.progress(), began);
        while let Some(why) = self.group.protocol_status().not_ready_because {
            if std::mem::replace(&mut progress, self.progress()) != progress {
                advanced_at = Instant::now();
            }
            alarms.set_remedy(match advanced_at.elapsed() < GRANT_LASTS {
                true => Remedy::Automatic("That needs no operator".into()),
                false => Remedy::Manual(format!("That makes no progress. {ASK_HEALTH}")),
            });
            // The protocol's words for an empty node would suggest that the group is gone.
            let is_joining = progress == (0, None) && began.elapsed() < TIMEOUT;
            let why = if is_joining { "it waits for its group to add its new disk" } else { &why };
            alarms.set(AlarmKind::Repairing, Some(format!("it is repairing itself: {why}")));
            sleep(POLL).await;
        }
        alarms.set(AlarmKind::Repairing, None);
        alarms.set_remedy(self.first_remedy());
    }

    fn progress(&self) -> (u64, Option<u64>) {
        (self.group.protocol_status().applied, self.group.snapshot_progress())
    }

    /// Renews only after progress, so that a repair that is stuck does not hold up the others.
    async fn keep_grant(&self) {
        let mut before = self.progress();
        loop {
            sleep(RENEW_INTERVAL).await;
            if std::mem::replace(&mut before, self.progress()) != before {
                let config = self.current_config().await;
                let renew =
                    async |peer: Peer| timeout(TIMEOUT, peer.repairs().renew(self.request(&config))).await;
                join_all(self.peers(&config).into_iter().map(renew)).await;
            }
        }
    }

    /// Checks that this node and the sound peers have one checksum at one position, and that they are a majority.
    async fn compare(&self) -> Result<(), String> {
        let applied = || self.group.protocol_status().applied;
        let before = applied();
        sleep(LEAD).await;
        let position = applied() + 2 * applied().saturating_sub(before) + 1;
        let advance = async {
            sleep(LEAD).await;
            // An idle group would not get there by itself.
            while applied() < position && self.service.execute_no_op().await.is_ok() {
                sleep(POLL).await;
            }
        };
        let peers = self.peers(&*self.current_config().await);
        let theirs = join_all(peers.iter().map(|peer| checksum_of(peer, position)));
        let (own, theirs, _) =
            join3(self.group.checksum_at(position), theirs, timeout(TIMEOUT, advance)).await;
        let (position, own) = own.map_err(|failure| format!("it has no checksum: {failure}"))?;
        self.group.status().not_ready_because.map_or(Ok(()), Err)?;
        let comparable = Vec::from_iter(theirs.into_iter().flatten().filter(|(_, at, _)| *at == position));
        match comparable.iter().find(|(.., checksum)| *checksum != format!("{own:08x}")) {
            Some((name, ..)) => {
                Err(format!("its checksum differs from that of {name}: run `agora status --verify`"))
            }
            None if 2 * (comparable.len() + 1) > self.group.members().members.len() => Ok(()),
            None => Err("too few of its peers have confirmed its checksum yet".into()),
        }
    }
}

/// `None` while the old data is only waiting for its day to end.
fn why_kept(repair: &Repair, step: Step) -> Option<String> {
    let which = match step {
        Step::GiveUp => return None,
        Step::SetAside if is_recent(repair) => return None,
        Step::SetAside => "can't be compared with its group's data",
        Step::Fenced | Step::GoOnFromIt | Step::Choose => "may hold writes that its group lacks",
    };
    Some(format!("it keeps {}, which {which}: delete that once you don't need it", repair.path.display()))
}

/// A sound peer's name, and its checksum with the position of that.
async fn checksum_of(peer: &Peer, position: u64) -> Option<(&str, u64, String)> {
    let (mut client, request) =
        (DatabaseClient::new(peer.channel.clone()), StatusRequest { checksum: true, checksum_at: position });
    let status = timeout(CHECKSUM_TIMEOUT, client.status(request)).await.ok()?.ok()?.into_inner();
    status.ready.then_some((&peer.name, status.applied, status.checksum))
}
