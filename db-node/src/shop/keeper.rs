//! The background task of each member: it gossips with the other stores, judges its group, and commits what it learns.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agora_group::{Failure, GroupHandle};
use agora_identity::advice::{self, Advice};
use agora_identity::node::{self, Judgement, Verdict};
use agora_identity::wire::Wire;
use agora_identity::{Change, Description, FIRST_VERSION, Gossip, Record, Report, Standing, Store};
use agora_machine::shop_command;
use agora_net::{Dialer, Proof};
use agora_runtime::ClusterConfig;
use futures::future::{Either, join, join_all, select};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::guard::Guard;
use super::others::{self, Answer, OtherStore};
use super::own::Own;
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
    pub(super) gossip: Mutex<Gossip>,
    started: Instant,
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
        proof: &Proof,
        group: GroupHandle,
        guard: Guard,
        service: Service,
    ) -> Arc<Keeper> {
        let kinds = match kind {
            Kind::Customer => [Kind::Product, Kind::Financial],
            Kind::Product => [Kind::Customer, Kind::Financial],
            Kind::Financial => [Kind::Customer, Kind::Product],
        };
        let (members, mut listed) = (member::members(kind, config), [0; 3]);
        let others = kinds.map(|other| {
            // A financial service that runs without a cluster file has its own address for every process.
            let mut nodes = config.endpoints(other.role()).to_vec();
            nodes.retain(|node| members.values().all(|(_, address)| *address != node.address));
            listed[other.store() as usize] = nodes.len();
            let addresses = nodes.into_iter().map(|node| node.address).collect();
            OtherStore::new(other.store(), Dialer::new(proof, other.role().into()), addresses)
        });
        let keeper = Keeper {
            own: Own { kind, name: name.to_owned(), group, listed: members },
            guard,
            gossip: Mutex::new(Gossip::new(listed)),
            started: Instant::now(),
            wake: Notify::new(),
            service,
            others,
            dialer: Dialer::new(proof, kind.role().into()),
            refused: Mutex::default(),
        };
        keeper.withhold_verdict();
        Arc::new(keeper)
    }

    /// Runs until it is dropped. Exchanges have their own loop, so that a store that hangs delays no verdict.
    pub async fn run(self: Arc<Self>) {
        if self.current().await.group.is_new {
            // A write before the version has risen would make the group look like an upgraded one.
            let mut applied = self.own.group.shop();
            let risen = applied.wait_for(|(cluster, _)| cluster.version > FIRST_VERSION);
            drop(timeout(others::TIMEOUT, risen).await);
        }
        self.exchange(&self.current().await).await;
        if self.is_refused() && self.gossip.lock().is_empty() {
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
            let gossip = self.gossip.lock().clone();
            let own = self.current().await;
            let judgement = if agora_sabotage::ignores_shop_identity() {
                Judgement { verdict: Verdict::Serving, record: None, change: None }
            } else {
                node::judge(&own, &gossip)
            };
            self.announce(&own, &judgement).await;
            let is_settled = judgement.verdict == Verdict::Serving && judgement.change.is_none();
            self.guard
                .set_confirmed(judgement.verdict == Verdict::Serving && node::is_confirmed(&own, &gossip));
            let advance = node::advance(&own, &gossip).filter(|_| is_settled);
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
    async fn current(&self) -> Report {
        loop {
            if let Some(report) = self.own.current(GROUP_TIMEOUT).await {
                return report;
            }
            if self.guard.is(Standing::Starting) {
                self.withhold_verdict();
                sleep(POLL).await;
            } else {
                sleep(INTERVAL_MIN).await;
            }
        }
    }

    pub(super) fn hear(&self, report: Report) {
        self.gossip.lock().add(self.started.elapsed(), report);
    }

    /// The other stores that do not answer this node now.
    pub(super) async fn unreachable(&self) -> Vec<Store> {
        let (own, others) = (self.own.applied(), self.others.iter().filter(|_| !self.is_refused()));
        let checks = others.map(async |other| other.is_unreachable(&own).await.then_some(other.store));
        join_all(checks).await.into_iter().flatten().collect()
    }

    /// Tells the other stores of `own`, and hears their answers.
    pub(super) async fn exchange(&self, own: &Report) {
        if self.is_refused() {
            return;
        }
        let hear = |answer| match answer {
            Answer::Report(report) => self.hear(*report),
            Answer::TlsRefusal if own.group.store == Store::Ledger && own.group.members.len() == 1 => {
                self.gossip.lock().is_partner_mute = true;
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

    pub(super) async fn commit(&self, change: &Change) -> Result<(), Failure> {
        let committed =
            timeout(GROUP_TIMEOUT, self.service.execute_control(shop_command(&change.to_wire()))).await;
        committed.map_err(|_| Failure::Unavailable("its group does not answer".into()))?.map(drop)
    }

    async fn announce(&self, own: &Report, Judgement { verdict, record, .. }: &Judgement) {
        let why = match *verdict {
            Verdict::Serving => String::new(),
            Verdict::Waiting => advice::waiting(own.group.store),
            Verdict::Foreign(cause) => {
                if !self.guard.is(Standing::Foreign) {
                    // The advice takes a moment, in which no call may be served.
                    self.withhold_verdict();
                }
                let found = self.find_shops_group(own, record.as_ref()).await;
                Advice::new(own.group.store, cause, found.as_ref()).to_string()
            }
        };
        self.publish(own, verdict.standing(), why, record.clone());
    }

    /// Even without a quorum, a node tells which group it belongs to.
    fn withhold_verdict(&self) {
        let own = self.own.applied();
        self.publish(&own, Standing::Starting, advice::STARTING.into(), own.record.clone());
    }

    fn publish(&self, own: &Report, standing: Standing, why: String, record: Option<Record>) {
        let mut description = Description { group: own.group.clone(), standing, why, record }.to_wire();
        description.has_new_writes = own.has_new_writes;
        self.guard.publish(description);
    }

    /// Looks for the shop's own group, at the addresses in the record and in the cluster file.
    pub(super) async fn find_shops_group(
        &self,
        own: &Report,
        record: Option<&Record>,
    ) -> Option<(String, Description)> {
        let recorded = record.and_then(|record| record.entry(own.group.store)).map(|it| it.addresses.clone());
        let listed = self.own.listed.values().map(|(_, address)| address.to_string());
        let addresses: BTreeSet<_> = recorded.into_iter().flatten().chain(listed).collect();
        let asked =
            addresses.into_iter().filter(|_| !self.is_refused()).map(|it| others::describe(&self.dialer, it));
        let nodes: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        advice::find_shops_group(&own.group, record, &nodes).cloned()
    }
}

/// Whether a change starts here, so that the other stores should hear of it at once.
fn is_news(own: &Report, change: &Change) -> bool {
    let (Change::Merge(store, _, after) | Change::Advance(store, _, after)) = change else { return true };
    own.record.as_ref().is_none_or(|before| {
        let has_ledger = |record: &Record| record.entry(Store::Ledger).is_some();
        before.entry(*store) != after.entry(*store) || has_ledger(before) != has_ledger(after)
    })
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
    fn due(&mut self, own: &Report, advance: Option<&Change>) -> Instant {
        let entry = own.record.as_ref().and_then(|record| record.entry(own.group.store));
        let (now, progress) = (Instant::now(), entry.map_or(0, |entry| entry.progress));
        if self.progress.take_if(|(seen, _)| *seen != progress).is_some() || advance.is_none() {
            self.due = None;
        }
        let (_, since) = *self.progress.get_or_insert((progress, now));
        let earliest = if progress == 0 { now } else { now.max(since + ADVANCE_INTERVAL) };
        let rank = own.group.members.iter().take_while(|name| **name != own.node).count() as u32;
        advance.map_or(now + 2 * INTERVAL_MAX, |_| *self.due.get_or_insert(earliest + STAGGER * rank))
    }
}
