//! Checks each call against the node's latest verdict.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use agora_group::{Failure, GroupHandle};
use agora_identity::SHRUNK_MEMBERS_MIN;
use agora_identity::advice::STARTING;
use agora_identity::wire::{Wire, satisfies};
use agora_proto::alarm::Kind;
use agora_proto::shop::{Description, Identity, Standing, Store, Wanted};
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::timeout;

/// The longest that a call waits for a verdict which is about to come. It covers one attempt at the other stores.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Guard(Arc<Shared>);

struct Shared {
    group: GroupHandle,
    description: watch::Sender<Description>,
    started: Instant,
    first_judged: OnceLock<Instant>,
    /// A call for the shop has been turned away, so the group is not meant to run alone.
    is_needed: AtomicBool,
    is_confirmed: AtomicBool,
}

impl Guard {
    pub fn new(store: agora_identity::Store, group: GroupHandle) -> Guard {
        group.alarms().set_unjudged(true);
        let description = watch::Sender::new(Description {
            store: store.to_wire(),
            why: STARTING.into(),
            ..Default::default()
        });
        Guard(Arc::new(Shared {
            group,
            description,
            started: Instant::now(),
            first_judged: OnceLock::new(),
            is_needed: AtomicBool::new(false),
            is_confirmed: AtomicBool::new(false),
        }))
    }

    /// Also raises or ends the alarm.
    pub(super) fn publish(&self, new: Description) {
        self.0
            .group
            .alarms()
            .set(Kind::Foreign, (new.standing() == Standing::Foreign).then(|| new.why.clone()));
        self.0.group.alarms().set_unjudged(new.standing() == Standing::Starting);
        if new.standing() != Standing::Starting {
            self.0.first_judged.get_or_init(Instant::now);
        }
        self.0.description.send_if_modified(|old| {
            if new.standing() == Standing::Serving
                && (old.standing, old.identity()) != (new.standing, new.identity())
            {
                tracing::info!(identity = %new.identity(), "serving the shop");
            }
            what_callers_use(&std::mem::replace(old, new)) != what_callers_use(old)
        });
    }

    pub(super) fn set_confirmed(&self, is_confirmed: bool) {
        self.0.is_confirmed.store(is_confirmed, Ordering::Relaxed);
    }

    /// Whether the other stores have said that this group is the shop's. Their silence is enough only for serving.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.0.is_confirmed.load(Ordering::Relaxed)
    }

    pub(super) fn is(&self, standing: agora_identity::Standing) -> bool {
        self.0.description.borrow().standing() == standing.to_wire()
    }

    /// The group raises the same alarm by itself when its peers are of another group.
    pub fn describe(&self) -> Description {
        let mut description = self.0.description.borrow().clone();
        if let Some(alarm) =
            self.0.group.alarms().list().into_iter().find(|alarm| alarm.kind() == Kind::Foreign)
        {
            (description.standing, description.why) = (Standing::Foreign.into(), alarm.detail);
        }
        description
    }

    /// Resolves once a client may decide differently than by a description that was taken after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut description = self.0.description.subscribe();
        async move { description.changed().await.unwrap_or_default() }
    }

    /// Whether a call may go to the group now. After an error, [`Guard::admit`] has the last word.
    pub fn check(&self, wanted: Wanted) -> Result<(), Failure> {
        let own = self.0.description.borrow();
        let is_wanted = match (own.standing(), wanted) {
            (Standing::Serving | Standing::Waiting, Wanted::Any) => true,
            (Standing::Serving, Wanted::Shop(known)) => satisfies(own.identity(), known),
            (Standing::Serving | Standing::Foreign, Wanted::Rebuild(group)) => {
                own.store() == Store::Financial && own.group == group
            }
            _ => return Err(Failure::Unavailable(own.why.clone())),
        };
        if is_wanted || agora_sabotage::ignores_shop_identity() {
            return Ok(());
        }
        Err(Failure::Unavailable("its group is not the one that the caller knows as the shop's".into()))
    }

    /// As [`Guard::check`], but a node that has just become ready delays the call until its verdict.
    pub async fn admit(&self, wanted: Wanted) -> Result<(), Failure> {
        if self.check(wanted).is_ok() {
            return Ok(());
        }
        // A ledger of one has no other member to fail over to.
        let is_ledger = self.0.description.borrow().store() == Store::Financial;
        let is_awaited = is_ledger && self.0.started.elapsed() < HOLD_MAX;
        if let Some(why) = self.0.group.status().not_ready_because.filter(|_| !is_awaited) {
            return Err(Failure::Unavailable(why));
        }
        let is_final = |own: &Description| match own.standing() {
            Standing::Starting => false,
            Standing::Waiting => wanted == Wanted::Any,
            _ => true,
        };
        let hold =
            HOLD_MAX.saturating_sub(self.0.first_judged.get().map_or(Duration::ZERO, Instant::elapsed));
        drop(timeout(hold, self.0.description.subscribe().wait_for(is_final)).await);
        let is_for_shop = matches!(wanted, Wanted::Shop(_));
        self.check(wanted).inspect_err(|_| _ = self.0.is_needed.fetch_or(is_for_shop, Ordering::Relaxed))
    }

    /// Why the node turns its callers away. A waiting group that knows of no shop, and that none has called, does not.
    pub(crate) fn refuses_because(&self) -> Option<String> {
        let own = self.0.description.borrow();
        let is_alone = own.record.is_none() && !self.0.is_needed.load(Ordering::Relaxed);
        let serves = own.standing() == Standing::Serving || own.standing() == Standing::Waiting && is_alone;
        (!serves).then(|| own.why.clone())
    }

    /// Admits a query, and runs it.
    pub async fn query(&self, wanted: Wanted, query: Bytes) -> Result<Bytes, Failure> {
        self.admit(wanted).await?;
        if self.is_rebuild(wanted) {
            self.0.group.query_unchecked(query).await
        } else {
            self.0.group.query(query).await
        }
    }

    /// Whether an admitted call goes past the group's alarm. No alarm but that of a foreign ledger allows it.
    pub(crate) fn is_rebuild(&self, wanted: Wanted) -> bool {
        let is_harmless = |kind| matches!(kind, Kind::Foreign | Kind::NoRoom);
        matches!(wanted, Wanted::Rebuild(_))
            && self.0.group.alarms().list().iter().all(|it| is_harmless(it.kind()))
    }
}

/// The parts of a description that can change a caller's verdict. A change of any other ends no stream.
fn what_callers_use(own: &Description) -> (Standing, Identity, usize, [Option<Identity>; 3]) {
    let holder = |store| {
        let holder = own.record.as_ref()?.holder(store)?;
        Some(Identity { generation: holder.generation, group: holder.group, ..own.identity() })
    };
    (own.standing(), own.identity(), own.members.len().min(SHRUNK_MEMBERS_MIN), Store::ALL.map(holder))
}
