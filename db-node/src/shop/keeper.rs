//! The background task of each member: it exchanges notes, judges its group, and records what it has learned.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agora_group::GroupHandle;
use agora_machine::FIRST_CLUSTER_VERSION;
use agora_machine::internal::shop_command;
use agora_net::{Credentials, Dialer};
use agora_process::internal::ClusterConfig;
use agora_proto::message;
use agora_proto::shop::{Change, Description, Note, Record, Standing, Store};
use futures::future::{Either, join, join_all, select};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::advice::{self, Rival};
use super::guard::Guard;
use super::hearsay::{Hearsay, is_new, record_of};
use super::others::{self, Answer, OtherStore};
use super::own::Own;
use super::rules::{self, Judgement, Verdict, partner};
use crate::args::Kind;
use crate::member;
use crate::service::Service;

/// The time between exchanges doubles from the first of these to the second.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How often a busy group raises its progress.
const ADVANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Each member waits this much longer than the one before it, so that usually only one proposes.
const STAGGER: Duration = Duration::from_millis(150);
/// Once the partner has confirmed the shop, the third store gets this long.
const STRAGGLER_GRACE: Duration = Duration::from_millis(300);
const POLL: Duration = Duration::from_millis(20);
/// For a read or a write of the own group.
pub(super) const GROUP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Keeper {
    pub(super) own: Own,
    pub(super) guard: Guard,
    pub(super) heard: Mutex<Hearsay>,
    /// Asks for a new judgement.
    pub(super) wake: Notify,
    service: Service,
    /// The partner comes first.
    others: [OtherStore; 2],
    /// For nodes of the own store.
    dialer: Dialer,
    /// The version of the TLS files with which the partner has refused this node.
    refused: Mutex<Option<u64>>,
}

impl Keeper {
    pub fn new(
        kind: Kind,
        name: &str,
        config: &ClusterConfig,
        credentials: Option<&Credentials>,
        group: GroupHandle,
        guard: Guard,
        service: Service,
    ) -> Arc<Keeper> {
        let kinds = match kind {
            Kind::Customer => [Kind::Product, Kind::Financial],
            Kind::Product => [Kind::Customer, Kind::Financial],
            Kind::Financial => [Kind::Customer, Kind::Product],
        };
        let (members, mut listed) = (member::members(kind, config), Vec::new());
        let others = kinds.map(|other| {
            // A financial service that runs without a cluster file has its own address for every process.
            let mut nodes = config.endpoints(other.role()).to_vec();
            nodes.retain(|node| members.values().all(|(_, address)| *address != node.address));
            let addresses = nodes.iter().map(|node| node.address.clone()).collect();
            listed.extend(nodes.into_iter().map(|node| (other.store(), node)));
            OtherStore::new(other.store(), Dialer::new(credentials, other.role().into()), addresses)
        });
        let keeper = Keeper {
            own: Own { kind, name: name.to_owned(), group, listed: members },
            guard,
            heard: Mutex::new(Hearsay::new(listed)),
            wake: Notify::new(),
            service,
            others,
            dialer: Dialer::new(credentials, kind.role().into()),
            refused: Mutex::default(),
        };
        keeper.withhold_verdict();
        Arc::new(keeper)
    }

    /// Runs until it is dropped. Exchanges have their own loop, so that a store that hangs delays no verdict.
    pub async fn run(self: Arc<Self>) {
        if is_new(&self.current().await) {
            // A write before the version has risen would make the group look like an upgraded one.
            let mut applied = self.own.group.shop();
            let risen = applied.wait_for(|(cluster, _)| cluster.version > FIRST_CLUSTER_VERSION);
            drop(timeout(others::TIMEOUT, risen).await);
        }
        self.exchange(&self.current().await).await;
        if self.is_refused() && self.heard.lock().notes().next().is_none() {
            // The databases call a ledger that can't call them.
            drop(timeout(INTERVAL_MAX + others::TIMEOUT, self.wake.notified()).await);
        }
        let has_news = Notify::new();
        join(self.keep_exchanging(&has_news), self.keep_judging(&has_news)).await;
    }

    async fn keep_exchanging(&self, has_news: &Notify) {
        let mut interval = INTERVAL_MIN;
        loop {
            drop(timeout(interval, has_news.notified()).await);
            self.exchange(&self.current().await).await;
            self.wake.notify_one();
            interval = INTERVAL_MAX.min(2 * interval);
        }
    }

    async fn keep_judging(&self, has_news: &Notify) {
        let (mut applied, mut pace) = (self.own.group.shop(), Pace::default());
        loop {
            applied.mark_unchanged();
            let heard = self.heard.lock().clone();
            let own = self.current().await;
            let judgement = if agora_sabotage::ignores_shop_identity() {
                Judgement { verdict: Verdict::Serving, record: None, change: None }
            } else {
                rules::judge(&own, &heard)
            };
            self.announce(&own, &judgement).await;
            let is_settled = judgement.verdict == Verdict::Serving && judgement.change.is_none();
            let advance = rules::advance(&own, &heard).filter(|_| is_settled);
            let due = pace.due(&own, advance.as_ref());
            let change = judgement.change.or(advance.filter(|_| due <= Instant::now()));
            let Some(change) = change else {
                tokio::select! {
                    () = self.wake.notified() => {}
                    Ok(()) = applied.changed() => {}
                    () = sleep_until(due) => {}
                }
                continue;
            };
            if self.commit(&change).await.is_err() {
                sleep(INTERVAL_MIN).await;
            } else if is_news(&own, &change) {
                has_news.notify_one();
            }
        }
    }

    /// Waits for the own group.
    async fn current(&self) -> Note {
        loop {
            if let Some(note) = self.own.current(GROUP_TIMEOUT).await {
                return note;
            }
            if self.guard.standing() == Standing::Starting {
                self.withhold_verdict();
                sleep(POLL).await;
            } else {
                sleep(INTERVAL_MIN).await;
            }
        }
    }

    /// Tells the other stores of `own`, and adds their answers to the hearsay.
    pub(super) async fn exchange(&self, own: &Note) {
        if self.is_refused() {
            return;
        }
        let hear = |store, answer| match answer {
            Answer::Note(note) => self.heard.lock().add(std::time::Instant::now(), *note),
            Answer::Unsupported if store == partner(own.store()) => self.heard.lock().is_partner_mute = true,
            Answer::TlsRefusal if own.store() == Store::Financial && own.members.len() == 1 => {
                self.heard.lock().is_partner_mute = true;
                *self.refused.lock() = Some(self.dialer.generation());
            }
            _ => {}
        };
        let [partner, third] = self.others.each_ref().map(|other| other.exchange(own, &hear));
        let is_confirmed = match select(pin!(partner), pin!(third)).await {
            Either::Left((true, third)) => {
                drop(timeout(STRAGGLER_GRACE, third).await);
                true
            }
            Either::Left((false, other)) | Either::Right((_, other)) => other.await,
        };
        if is_confirmed {
            *self.refused.lock() = None;
        }
    }

    /// The certificate of a ledger of one may lack `clientAuth`. Further attempts would only count as refusals there.
    fn is_refused(&self) -> bool {
        *self.refused.lock() == Some(self.dialer.generation())
    }

    pub(super) async fn commit(&self, change: &Change) -> Result<(), String> {
        let committed = timeout(GROUP_TIMEOUT, self.service.execute_control(shop_command(change))).await;
        committed.map_err(|_| "its group does not answer")?.map(drop).map_err(|failure| failure.to_string())
    }

    async fn announce(&self, own: &Note, judgement: &Judgement) {
        let (store, record) = (own.store(), judgement.record.as_ref());
        match judgement.verdict {
            Verdict::Serving => self.publish(own, Standing::Serving, String::new(), record),
            Verdict::Waiting => self.publish(own, Standing::Waiting, advice::waiting(store), record),
            Verdict::Foreign(cause) => {
                if self.guard.standing() != Standing::Foreign {
                    // The advice takes a moment, in which no call may be served.
                    self.withhold_verdict();
                }
                let rival = self.rival(own, record).await;
                self.publish(own, Standing::Foreign, advice::foreign(store, cause, rival.as_ref()), record);
            }
        }
    }

    /// Even without a quorum, a node tells which group it belongs to.
    fn withhold_verdict(&self) {
        let own = self.own.applied();
        self.publish(&own, Standing::Starting, advice::STARTING.into(), record_of(&own));
    }

    fn publish(&self, own: &Note, standing: Standing, why: String, record: Option<&Record>) {
        self.guard.publish(message!(Description {
            store: own.store,
            standing: standing.into(),
            why,
            group: own.group,
            generation: own.generation,
            addresses: own.addresses.clone(),
            record: record.cloned(),
            has_new_writes: own.state.as_ref().is_some_and(|state| state.has_new_writes),
            members: own.members.clone(),
            is_new: is_new(own),
        }));
    }

    /// Looks for the shop's own group, at the addresses in the record and in the cluster file.
    pub(super) async fn rival(&self, own: &Note, record: Option<&Record>) -> Option<Rival> {
        let holder = record.and_then(|record| record.holder(own.store()));
        let listed = self.own.listed.values().map(|(_, address)| address.to_string());
        let addresses: BTreeSet<_> =
            holder.into_iter().flat_map(|it| it.addresses.clone()).chain(listed).collect();
        let asked =
            addresses.into_iter().filter(|_| !self.is_refused()).map(|it| others::describe(&self.dialer, it));
        let rivals =
            join_all(asked).await.into_iter().flatten().filter(|(_, it)| rules::is_rival(own, holder, it));
        rivals.max_by_key(|(_, rival)| rival.standing() == Standing::Serving)
    }
}

/// Whether a change starts here, so that the other stores should hear of it at once.
fn is_news(own: &Note, change: &Change) -> bool {
    let [before, after] = [record_of(own), change.record.as_ref()]
        .map(|record| record.map(|record| (record.holder(own.store()), record.financial.is_some())));
    before != after
}

/// Spaces a group's advances.
#[derive(Default)]
struct Pace {
    /// The group's progress, and when this node first saw it.
    progress: Option<(u64, Instant)>,
    due: Option<Instant>,
}

impl Pace {
    /// When this member should propose `advance` or, without one, look again.
    fn due(&mut self, own: &Note, advance: Option<&Change>) -> Instant {
        let holder = record_of(own).and_then(|record| record.holder(own.store()));
        let (now, progress) = (Instant::now(), holder.map_or(0, |holder| holder.progress));
        if self.progress.take_if(|(seen, _)| *seen != progress).is_some() || advance.is_none() {
            self.due = None;
        }
        let (_, since) = *self.progress.get_or_insert((progress, now));
        let earliest = if progress == 0 { now } else { now.max(since + ADVANCE_INTERVAL) };
        let rank = own.members.iter().take_while(|name| **name != own.node).count() as u32;
        advance.map_or(now + 2 * INTERVAL_MAX, |_| *self.due.get_or_insert(earliest + STAGGER * rank))
    }
}
