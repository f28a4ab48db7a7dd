//! Takes a membership change, and repeats it until it is committed, refused or overdue.
//!
//! Each attempt first commits a no-op. That makes refusals and idempotent answers linearizable, and moves the
//! rotation towards this member, which assigns the change in its own turn. A member without turns forwards the
//! request to a sequencer.

use std::time::Duration;

use agora_broadcast::{Config, MemberId, ResizeRefused, Slot};
use agora_group_replica::handle::{GroupHandle, Resize};
use agora_group_replica::membership::{
    Action, Changed, Members, MembershipChange, REMOVED, RaftMember, addition, removal,
};
use agora_group_replica::peer::{Lane, Links};
use agora_group_replica::status::Protocol;
use agora_proto::broadcast::ForwardedChange;
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest};
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use rand::seq::IteratorRandom;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::address_book::AddressBook;
use crate::event::Event;
use crate::membership::{Identity, Request, SharedView, Standing};

/// The cluster version from which every member can read the list of a resized group.
const RESIZABLE_VERSION: u32 = 7;
/// Concurrent change requests.
const REQUESTS_MAX: usize = 8;
/// How long a request is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Covers a no-op across a failover, and the check of a new node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const STOPPING: &str = "the contacted node is stopping";

pub(crate) struct Resizer {
    group: GroupHandle,
    view: SharedView,
    address_book: AddressBook,
    links: Links,
    events: mpsc::Sender<Event>,
    permits: Semaphore,
    /// Serializes attempts, since the view has room for one candidate.
    attempt: Mutex<()>,
}

/// Stops admitting the candidate, even if its attempt is cancelled.
struct Candidate<'a>(&'a SharedView);

impl Drop for Candidate<'_> {
    fn drop(&mut self) {
        self.0.update(|view| view.candidate = None);
    }
}

impl Resize for Resizer {
    fn members(&self) -> Option<Members> {
        let view = self.view.get();
        let list = view.list.as_ref()?;
        let describe = |member: MemberId| {
            let moved = self.address_book.of(member).filter(|location| location.moves > 0);
            let own = || view.identities.get(&member).map(|identity| identity.address.to_string());
            RaftMember {
                seat: member.0.into(),
                name: view.name(member).unwrap_or_default().into(),
                address: moved.map(|location| location.address.to_string()).or_else(own).unwrap_or_default(),
                votes: list.active.contains(&member),
            }
        };
        let group = u64::try_from(list.group.0 & u128::from(u64::MAX)).unwrap_or_default();
        Some(Members::new(group, list.changed.0 + 1, list.ids().map(describe).collect()))
    }

    fn submit(&self, change: MembershipChange) -> BoxFuture<'_, Changed> {
        Box::pin(async move {
            let Ok(_permit) = self.permits.try_acquire() else { return Changed::Overloaded };
            let changed = self.repeat(&change).await;
            tracing::info!(?change, ?changed, "received a membership change request");
            changed
        })
    }
}

impl Resizer {
    pub(crate) fn new(
        group: GroupHandle,
        view: SharedView,
        address_book: AddressBook,
        links: Links,
        events: mpsc::Sender<Event>,
    ) -> Resizer {
        let (permits, attempt) = (Semaphore::new(REQUESTS_MAX), Mutex::default());
        Resizer { group, view, address_book, links, events, permits, attempt }
    }

    async fn repeat(&self, change: &MembershipChange) -> Changed {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut sequencer = None;
        loop {
            if self.view.get().standing() == Standing::Removed {
                let is_own =
                    matches!(change.action, Action::Remove(_)) && self.is_me(change.id, &change.name);
                return if is_own { Changed::Done } else { Changed::NotNow(REMOVED.into()) };
            }
            sequencer = self.delegate(sequencer);
            let changed = match sequencer {
                Some(sequencer) => self.forward(sequencer, change).await,
                None => self.attempt(change).await,
            };
            if !matches!(changed, Changed::NotNow(_)) || Instant::now() >= deadline {
                return changed;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn is_me(&self, id: usize, name: &str) -> bool {
        let view = self.view.get();
        usize::from(view.me.0) == id && view.own_name() == name
    }

    /// A connected sequencer, if this member is none. It keeps the `last` one, whose turn may be near.
    fn delegate(&self, last: Option<usize>) -> Option<usize> {
        let Some(Protocol::Broadcast { roster, outside_because: Some(_), .. }) = self.group.status().protocol
        else {
            return None;
        };
        let connected = || roster.iter().copied().filter(|member| self.links.node(*member).is_some());
        connected().find(|member| Some(*member) == last).or_else(|| connected().choose(&mut rand::rng()))
    }

    async fn forward(&self, sequencer: usize, change: &MembershipChange) -> Changed {
        let call = ForwardedChange { change: Some(change.to_request()) }.encode_to_vec().into();
        let replied = async {
            let reply = self.links.call(self.links.node(sequencer)?, Lane::Control, call).ok()?;
            ChangeSeatReply::decode(timeout(2 * ATTEMPT_TIMEOUT, reply).await.ok()?.ok()?).ok()
        };
        match replied.await.map(|reply| (reply.outcome(), reply.why)) {
            Some((Outcome::Done, _)) => Changed::Done,
            Some((Outcome::Learning, _)) => Changed::Learning,
            Some((Outcome::Refused, why)) => Changed::Refused(why),
            Some((Outcome::NotNow | Outcome::Unspecified, why)) => Changed::NotNow(why),
            None => Changed::NotNow("no sequencer takes the request".into()),
        }
    }

    /// Makes one attempt for a peer, which repeats it.
    pub(crate) async fn handle_forwarded(&self, request: ChangeSeatRequest) -> Result<Bytes, String> {
        let change = MembershipChange::from_request(request)?;
        let _permit = self.permits.try_acquire().map_err(|_| "too many pending membership changes")?;
        Ok(self.attempt(&change).await.into_reply().encode_to_vec().into())
    }

    async fn attempt(&self, change: &MembershipChange) -> Changed {
        let attempt = async {
            let _guard = self.attempt.lock().await;
            match self.judge(change).await {
                Ok(request) => self.send_to_driver(request).await,
                Err(decided) => decided,
            }
        };
        let overdue = |_| Changed::NotNow("the group commits nothing at present".into());
        timeout(ATTEMPT_TIMEOUT, attempt).await.unwrap_or_else(overdue)
    }

    /// The request to make, or else the outcome.
    async fn judge(&self, change: &MembershipChange) -> Result<Request, Changed> {
        self.group.execute_no_op().await.map_err(|failure| Changed::NotNow(failure.to_string()))?;
        let Members { since, members, .. } = self.members().unwrap_or_default();
        let judged_by = Slot(since.saturating_sub(1));
        // Until its slot is applied, the name of a new member may be missing.
        if self.group.status().applied < judged_by.0 {
            return Err(Changed::NotNow(ResizeRefused::InProgress.to_string()));
        }
        let (id, name) = (change.id, &change.name);
        let (enroll, decided) = match &change.action {
            Action::Add(address) => {
                let identity = Identity { name: name.clone(), address: address.clone(), enrolled: Slot(0) };
                (Some(identity), addition(&members, id, name, address))
            }
            Action::Remove(address) => (None, removal(&members, id, name, address.as_ref())),
        };
        decided.map_or(Ok(()), Err)?;
        self.check_version()?;
        let limit = Config::MOST_MEMBERS;
        let member = u16::try_from(id).ok().filter(|id| *id < limit).map(MemberId).ok_or_else(|| {
            Changed::Refused(format!(
                "member id {id} is out of range: the customer group's ids are below {limit}"
            ))
        })?;
        if let Some(identity) = &enroll {
            self.probe(member, identity).await?;
        }
        Ok(Request { member, enroll, judged_by })
    }

    /// A state machine without system tables has no cluster version.
    fn check_version(&self) -> Result<(), Changed> {
        match self.group.system().map(|system| system.cluster.version) {
            Some(version) if version < RESIZABLE_VERSION => Err(Changed::Refused(format!(
                "changing this group's members needs cluster version {RESIZABLE_VERSION}, but version {version} is \
                 in force: upgrade all its nodes, and lift any `max_cluster_version`"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that the new node answers, under this id and name.
    async fn probe(
        &self,
        member: MemberId,
        Identity { name, address, .. }: &Identity,
    ) -> Result<(), Changed> {
        self.view.update(|view| view.candidate = Some((member, name.clone())));
        let _candidate = Candidate(&self.view);
        let identified = self.links.identify(member.0.into(), address.clone()).await;
        identified.map(drop).map_err(|why| {
            Changed::NotNow(format!("no node with member id {} answers at {address}: {why}", member.0))
        })
    }

    async fn send_to_driver(&self, request: Request) -> Changed {
        let (answer, answered) = oneshot::channel();
        // If the driver has exited, `answer` is dropped.
        let _ = self.events.send(Event::Resize { request, answer }).await;
        match answered.await {
            Ok(Ok(())) => Changed::NotNow("it is still in progress".into()),
            Ok(Err(why @ (ResizeRefused::NoQuorum { .. } | ResizeRefused::Invalid))) => {
                Changed::Refused(why.to_string())
            }
            Ok(Err(why)) => Changed::NotNow(why.to_string()),
            Err(_) => Changed::NotNow(STOPPING.into()),
        }
    }
}
