//! A node's gRPC service, in front of any group: pipelined calls, status and membership changes.
//!
//! It limits the calls in flight per stream and per node, and rejects the excess immediately. It knows
//! nothing of the marketplace or of how the group replicates.

mod admin;
mod admission;
mod diagnostics;
mod gate;
mod meter;
mod news;
mod pipeline;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agora_group::{Changed, Failure, GroupHandle, MembershipChange, Roster};
use agora_net::Caller;
use agora_proto::database::database_server::{Database, DatabaseServer};
use agora_proto::database::{Call, ChangeSeatReply, ChangeSeatRequest, StatusReply, StatusRequest};
use agora_proto::shop::{self, Standing, Wanted};
use bytes::Bytes;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

pub use admin::HOLD_MAX;
use admission::Admission;
use gate::Gate;
use meter::Meter;
use pipeline::Pipeline;

use crate::operator_log::Logged;
use crate::shop::Guard;

/// The gRPC message limit. It exceeds the call limit, so that an oversized call gets its own error instead of
/// ending a shared stream.
const MESSAGE_BYTES: usize = 1 << 20;
/// One stream may use 1/`STREAM_SHARE` of the node's call limit.
const STREAM_SHARE: usize = 4;

/// The configuration of a [`Service`].
pub struct ServiceOptions {
    /// The node's name.
    pub node: String,
    /// "customer" or "product".
    pub database: &'static str,
    /// The members' names in the cluster file, by member id.
    pub members: BTreeMap<usize, String>,
    /// The handle for membership changes of a Raft group.
    pub roster: Option<Roster>,
    /// The limit on calls in flight, over all streams.
    pub calls_max: usize,
    /// The limit on their total size.
    pub call_bytes_max: usize,
    /// Reports disk statistics. Called on a blocking thread.
    pub disk: Arc<dyn Fn() -> Disk + Send + Sync>,
}

/// A node's disk statistics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk {
    /// The size of its data.
    pub bytes: u64,
    /// The number of fsyncs since startup.
    pub syncs: u64,
}

/// The `Database` service over a group.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
}

struct Shared {
    group: GroupHandle,
    /// `None` for a group outside any shop.
    guard: Option<Guard>,
    options: ServiceOptions,
    admission: Arc<Admission>,
    gate: Gate,
    meter: Meter,
    stream_calls_max: usize,
    stop: CancellationToken,
    streams: TaskTracker,
}

impl Shared {
    async fn admit(&self, wanted: Wanted) -> Result<(), Failure> {
        match &self.guard {
            Some(guard) => guard.admit(wanted).await,
            None => Ok(()),
        }
    }

    async fn execute_no_op(&self) -> Result<(), Failure> {
        let _pass = self.gate.pass().await;
        self.group.execute_no_op().await.map(drop)
    }
}

impl Service {
    /// A service over this group.
    pub fn new(group: GroupHandle, options: ServiceOptions) -> Self {
        Service::guarded(group, None, options)
    }

    pub(crate) fn guarded(group: GroupHandle, guard: Option<Guard>, options: ServiceOptions) -> Self {
        let group = match options.roster.clone() {
            Some(roster) => group.with_resize(Arc::new(roster)),
            None => group,
        };
        let shared = Shared {
            admission: Admission::new(options.calls_max, options.call_bytes_max),
            gate: Gate::default(),
            meter: Meter::new(),
            stream_calls_max: options.calls_max.div_ceil(STREAM_SHARE),
            stop: CancellationToken::new(),
            streams: TaskTracker::new(),
            group,
            guard,
            options,
        };
        Service { shared: Arc::new(shared) }
    }

    /// The tonic service to mount.
    pub fn server(&self) -> DatabaseServer<Service> {
        DatabaseServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }

    /// Replicates an entry of the node's own. It waits during a hold, or it would spoil the cut.
    pub(crate) async fn execute_control(&self, entry: Bytes) -> Result<Bytes, Failure> {
        let _pass = self.shared.gate.pass().await;
        self.shared.group.execute_unchecked(entry).await
    }

    /// The same for an entry that only advances the log.
    pub(crate) async fn execute_no_op(&self) -> Result<(), Failure> {
        self.shared.execute_no_op().await
    }

    /// Rejects new calls, and waits up to `timeout` for those in flight.
    pub async fn drain(&self, timeout: Duration) {
        self.shared.stop.cancel();
        self.shared.streams.close();
        if tokio::time::timeout(timeout, self.shared.streams.wait()).await.is_err() {
            tracing::warn!(streams = self.shared.streams.len(), "dropping calls that are still in flight");
        }
    }
}

#[tonic::async_trait]
impl Database for Service {
    type PipelineStream = Pipeline;

    async fn pipeline(&self, request: Request<Streaming<Call>>) -> Result<Response<Pipeline>, Status> {
        if self.shared.stop.is_cancelled() {
            return Err(Status::unavailable("this node is stopping"));
        }
        let caller = Caller::of(request.extensions());
        let wanted = Wanted::from_header(request.metadata().get(shop::HEADER).map(MetadataValue::as_bytes));
        let wanted =
            wanted.ok_or_else(|| Status::invalid_argument(format!("{} is malformed", shop::HEADER)))?;
        let mut response =
            Response::new(Pipeline::new(Arc::clone(&self.shared), caller, wanted, request.into_inner()));
        if let (Some(guard), Wanted::Shop(_)) = (&self.shared.guard, wanted) {
            // Long host names could exceed the limit on metadata.
            let mut description = guard.describe();
            let holders = description
                .record
                .iter_mut()
                .flat_map(|it| [&mut it.customer, &mut it.product, &mut it.financial]);
            holders.flatten().for_each(|holder| holder.addresses.clear());
            let value = MetadataValue::from_bytes(&description.encode_to_vec());
            response.metadata_mut().insert_bin(shop::DESCRIPTION_KEY, value);
        }
        Ok(response)
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        status::status(&self.shared, request.into_inner()).await.map(Response::new)
    }

    async fn change_seat(
        &self,
        request: Request<ChangeSeatRequest>,
    ) -> Result<Response<ChangeSeatReply>, Status> {
        let (caller, request) = (Caller::of(request.extensions()), request.into_inner());
        let (what, whom) = (if request.remove { "remove-node" } else { "add-node" }, request.name.clone());
        let change = MembershipChange::from_request(request).map_err(Status::invalid_argument)?;
        let description = self.shared.guard.as_ref().map(Guard::describe);
        if let Some(foreign) = description.filter(|own| own.standing() == Standing::Foreign) {
            return Ok(Response::new(Changed::NotNow(foreign.why).into_reply()));
        }
        let logged = Logged::new(caller, what, whom);
        let changed = self.shared.group.change_members(change).await;
        match changed {
            Changed::Done | Changed::Learning => logged.done(),
            Changed::Refused(_) | Changed::Overloaded => logged.refused(),
            Changed::NotNow(_) => drop(logged),
        }
        match changed {
            Changed::Overloaded => Err(Status::resource_exhausted("too many pending membership changes")),
            changed => Ok(Response::new(changed.into_reply())),
        }
    }
}
