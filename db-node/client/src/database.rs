//! The client of one database group: commands, queries and status.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;

use agora_identity::Store;
use agora_net::{Dialer, HostPort};
use agora_proto::common::Code;
use agora_proto::database::{StatusReply, StatusRequest};
use agora_proto::news::Notice;
use agora_proto::shop::{Identity, Wanted};
use agora_proto::system::Header;
use futures::stream::{FuturesUnordered, StreamExt};
use prost::Message;

use crate::attempts::{Attempts, CallError, Kind, OnOverload};
use crate::connector::Connector;
use crate::group::Group;
use crate::options::Options;
use crate::schema::Schema;
use crate::shop_view::ShopView;

/// A client of one database group. Cheap to clone; the connections close when the last clone is dropped.
///
/// It connects on the runtime of its first call, or of [`Database::start`], and must not outlive that
/// runtime.
///
/// Calls fail fast when the nodes are overloaded. Use [`Database::patient`] for work that must not be left
/// half done.
pub struct Database<S> {
    pub(crate) group: Arc<Group>,
    on_overload: OnOverload,
    /// The id of the only shop that this handle calls, or 0.
    shop: u64,
    is_routine: bool,
    schema: PhantomData<fn() -> S>,
}

impl<S> Clone for Database<S> {
    fn clone(&self) -> Self {
        Database { group: Arc::clone(&self.group), ..*self }
    }
}

impl<S: Schema> Database<S> {
    /// Creates a client of these nodes, given by name and address. Nodes that are down are redialed in the
    /// background. Unless [`Options::only_node`] is set, it follows the group's members and their addresses. For the
    /// customer group, that takes at least one member's name.
    pub fn new(nodes: Vec<(String, HostPort)>, options: Options, dialer: Dialer) -> Self {
        Self::wanting(nodes, options, dialer, Wanted::Any)
    }

    /// A client whose streams all ask for this group.
    pub fn wanting(nodes: Vec<(String, HostPort)>, options: Options, dialer: Dialer, wanted: Wanted) -> Self {
        Self::build(nodes, options, dialer, wanted, None)
    }

    /// A client that calls only the shop's group. Clients that share a view call the same shop.
    pub fn of_shop(
        nodes: Vec<(String, HostPort)>,
        options: Options,
        dialer: Dialer,
        view: &ShopView,
    ) -> Self {
        let database =
            Self::build(nodes, options, dialer, Wanted::Shop(Identity::default()), Some(view.clone()));
        if let Some(store) = Store::ALL.into_iter().find(|store| store.name() == S::DATABASE) {
            view.register(store, Arc::clone(&database.group.nodes), Arc::clone(&database.group.connected));
        }
        database
    }

    fn build(
        nodes: Vec<(String, HostPort)>,
        options: Options,
        dialer: Dialer,
        wanted: Wanted,
        view: Option<ShopView>,
    ) -> Self {
        let connector = Connector { dialer, timeout: options.connect_timeout, wanted, view };
        let group = Group::new::<S>(nodes, options, connector);
        Database {
            group: Arc::new(group),
            on_overload: OnOverload::FailFast,
            shop: 0,
            is_routine: false,
            schema: PhantomData,
        }
    }

    /// Connects now, on the current runtime, so that calls can come from other runtimes.
    pub fn start(&self) {
        self.group.start();
    }

    /// A handle on the same connections whose calls retry an overloaded database, with exponential backoff,
    /// until their deadline.
    #[must_use]
    pub fn patient(&self) -> Self {
        Database { on_overload: OnOverload::Retry, ..self.clone() }
    }

    /// A handle for polls and probes, whose queries a trace hides by default.
    #[must_use]
    pub fn routine(&self) -> Self {
        Database { is_routine: true, ..self.clone() }
    }

    /// Makes this handle's calls fail once the client has moved on to another shop, as after a restore.
    #[must_use]
    pub fn pinned(self) -> Self {
        Database { shop: self.shop(), ..self }
    }

    /// Why all calls fail at once, if the nodes are known not to be the shop's.
    pub fn foreign_because(&self) -> Option<String> {
        self.group.nodes.foreign_because()
    }

    fn shop(&self) -> u64 {
        if self.shop == 0 { self.group.shop() } else { self.shop }
    }

    /// Executes a command. Retries at other nodes until the deadline, which the idempotency key makes safe.
    ///
    /// # Errors
    /// See [`CallError`]. Only after `OutcomeUnknown` may the command have taken effect.
    pub async fn execute(
        &self,
        command: &S::Command,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        self.execute_with(command, Header::default(), deadline).await
    }

    /// Executes a command whose idempotency key nobody will use again. It runs in one of this client's
    /// sessions, so the database frees its record with a later call instead of keeping it for a day.
    ///
    /// # Errors
    /// Those of [`Database::execute`], but an unknown outcome must not be retried.
    pub async fn execute_once(
        &self,
        command: &S::Command,
        owner: u64,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        let call = self.group.sessions.begin();
        let response =
            self.execute_with(command, Header { owner, sequence: Some(call.sequence()) }, deadline).await;
        call.acknowledge();
        let response = response?;
        if S::refusal(&response).is_some_and(|refusal| refusal.code() == Code::IdempotencyKeyExpired) {
            // This machine's clock is far off, and no attempt was applied. A plain key needs no clock.
            return Box::pin(self.execute_with(command, Header { owner, sequence: None }, deadline)).await;
        }
        Ok(response)
    }

    /// [`Database::execute`] on behalf of an owner, and perhaps in that owner's client session.
    ///
    /// # Errors
    /// Those of [`Database::execute`].
    pub async fn execute_with(
        &self,
        command: &S::Command,
        header: Header,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        let body = [command.encode_to_vec(), header.encode_to_vec()].concat();
        let mut attempts = Attempts::new(Kind::Command, self.on_overload, self.shop(), deadline.into());
        let response = self.group.call(body.into(), &mut attempts).await?;
        S::Response::decode(response)
            .map_err(|error| CallError::OutcomeUnknown(format!("the node's response can't be read: {error}")))
    }

    /// Runs a linearizable query. Retries at other nodes until the deadline.
    ///
    /// # Errors
    /// See [`CallError`]; never `OutcomeUnknown`.
    pub async fn query(
        &self,
        query: &S::Query,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        self.query_as(query, deadline).await
    }

    /// [`Database::query`], decoding only the fields that `R` has.
    ///
    /// # Errors
    /// Those of [`Database::query`].
    pub async fn query_as<R: Message + Default>(
        &self,
        query: &S::Query,
        deadline: std::time::Instant,
    ) -> Result<R, CallError> {
        let mut attempts = Attempts::new(Kind::Query, self.on_overload, self.shop(), deadline.into());
        attempts.is_routine = self.is_routine;
        let response = self.group.call(query.encode_to_vec().into(), &mut attempts).await?;
        R::decode(response)
            .map_err(|error| CallError::Unavailable(format!("the node's response can't be read: {error}")))
    }

    /// The status of one node, optionally with the checksum of its state. Nodes are indexed in the order
    /// given to the constructor. One that joins later takes the index of a removed node, or else the next
    /// one.
    ///
    /// # Errors
    /// `Unavailable`: there is no such node, or it did not answer in time.
    pub async fn status(&self, node: usize, checksum: bool) -> Result<StatusReply, CallError> {
        self.group.status(node, StatusRequest { checksum, checksum_at: 0 }).await
    }

    /// Fails, with the reason, unless a node reports that this cluster version or a later one is in force.
    pub async fn require_version(&self, needed: u32) -> Result<(), String> {
        let mut replies: FuturesUnordered<_> =
            (0..self.group.nodes.all().len()).map(|node| self.status(node, false)).collect();
        let mut highest = None;
        while let Some(reply) = replies.next().await {
            highest =
                highest.max(reply.ok().and_then(|reply| reply.system).map(|system| system.cluster_version));
            if highest >= Some(needed) {
                return Ok(());
            }
        }
        let found = highest.map_or("reports no cluster version".into(), |version| {
            format!("is at cluster version {version}")
        });
        Err(format!("the {} database {found}, and must reach {needed}", S::DATABASE))
    }

    /// Passes on the notices of all nodes, until the future is dropped.
    pub async fn follow_news(&self, notify: impl FnMut(Notice)) -> Infallible {
        self.group.start();
        crate::news::follow(&self.group.nodes, &self.group.connector, notify).await
    }

    /// The index of the presumed leader, if any. It may be stale.
    pub fn leader(&self) -> Option<usize> {
        self.group.leader.index()
    }
}
