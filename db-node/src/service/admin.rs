//! The `Admin` service: read barriers, write holds and snapshots, from which a coordinator builds a consistent cut; and
//! a look at the log.

use std::sync::Arc;
use std::time::Duration;

use agora_group::{FrozenState, spawn};
use agora_proto::admin::admin_server::{Admin, AdminServer};
use agora_proto::admin::snapshot_part::Part;
use agora_proto::admin::{
    BarrierRequest, Drained, HoldRequest, LogEntry, LogPart, Position, ReadLogRequest, SnapshotPart, Transfer,
};
use agora_proto::call_name;
use agora_proto::database::call::Body;
use agora_proto::limits::LOG_PART_ENTRIES;
use agora_proto::shop::Wanted;
use agora_proto::snapshot::{Record, Records};
use agora_runtime::{Turn, let_others_go_first};
use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{Service, Shared};

/// The longest hold that a node grants: well below the time for which a frontend waits by default.
pub const HOLD_MAX: Duration = Duration::from_millis(1600);
/// Each pinned snapshot retains the rows that are overwritten meanwhile.
const SNAPSHOTS_MAX: usize = 4;
/// The coordinator may transfer the other stores first. If it dies, its connection closes much sooner.
const PINNED_MAX: Duration = Duration::from_secs(3600);
/// A caller that stops reading for this long loses its snapshot.
const STALL_MAX: Duration = Duration::from_secs(60);
const BATCH_BYTES: usize = 128 << 10;
const BATCHES_QUEUED: usize = 4;
const REQUEST_BYTES_MAX: usize = 1024;

type Parts = mpsc::Sender<Result<SnapshotPart, Status>>;

pub(crate) struct AdminService {
    shared: Arc<Shared>,
    cluster: String,
    barrier_query: Bytes,
    snapshots: Arc<Semaphore>,
}

impl Service {
    /// The `Admin` service of the same node. `barrier_query` is any cheap query of its state machine.
    pub(crate) fn admin(&self, cluster: String, barrier_query: Bytes) -> AdminServer<AdminService> {
        let snapshots = Arc::new(Semaphore::new(SNAPSHOTS_MAX));
        let service = AdminService { shared: Arc::clone(&self.shared), cluster, barrier_query, snapshots };
        AdminServer::new(service).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

impl AdminService {
    /// A state that includes every command acknowledged before this call.
    async fn pin(&self) -> Result<(Position, Arc<dyn FrozenState>), Status> {
        let group = self.shared.group.clone();
        self.shared.admit(Wanted::Any).await.map_err(|why| Status::unavailable(why.to_string()))?;
        group.query(self.barrier_query.clone()).await.map_err(|why| Status::unavailable(why.to_string()))?;
        let pinned = tokio::task::spawn_blocking(move || group.snapshot()).await.ok().flatten();
        let (applied, state) = pinned.ok_or_else(|| Status::unavailable("this node is stopping"))?;
        Ok((Position { applied }, state))
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    type HoldStream = ReceiverStream<Result<Drained, Status>>;
    type SnapshotStream = ReceiverStream<Result<SnapshotPart, Status>>;

    async fn barrier(&self, request: Request<BarrierRequest>) -> Result<Response<Position>, Status> {
        let (expected, cluster, node) = (request.get_ref(), &self.cluster, &self.shared.options.node);
        if (&expected.cluster, &expected.node) != (cluster, node) {
            let other = format!("its address is served by {node} of cluster {cluster:?}");
            return Err(Status::failed_precondition(other));
        }
        Ok(Response::new(self.pin().await?.0))
    }

    async fn read_log(&self, request: Request<ReadLogRequest>) -> Result<Response<LogPart>, Status> {
        let ReadLogRequest { from, count } = request.into_inner();
        let logged = self.shared.group.read_log(from, count.min(LOG_PART_ENTRIES).into()).await;
        // A node's own entries, such as its reports and probes, are no calls.
        let name =
            |command| call_name(self.shared.options.database, &Body::Command(command)).unwrap_or("Internal");
        let entries = logged.map_err(Status::unavailable)?.into_iter().map(|entry| {
            let names =
                entry.commands.into_iter().map(name).chain(entry.changes_members.then_some("ChangeMembers"));
            let commands = names.map(Into::into).collect();
            LogEntry { index: entry.index, term: entry.term, committed: entry.is_committed, commands }
        });
        Ok(Response::new(LogPart { entries: entries.collect() }))
    }

    async fn hold(&self, request: Request<HoldRequest>) -> Result<Response<Self::HoldStream>, Status> {
        let duration = Duration::from_millis(request.get_ref().duration_ms.into());
        if duration.is_zero() || duration > HOLD_MAX {
            return Err(Status::invalid_argument(format!("a hold lasts 1 to {} ms", HOLD_MAX.as_millis())));
        }
        let (caller, stream) = mpsc::channel(1);
        let gate = self.shared.gate.clone();
        // In its own task, so that it expires whether or not the caller reads.
        spawn(async move {
            tokio::select! {
                () = gate.hold(duration, || drop(caller.try_send(Ok(Drained {})))) => {}
                () = caller.closed() => {}
            }
        });
        Ok(Response::new(stream.into()))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<Transfer>>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let busy =
            |_| Status::resource_exhausted(format!("{SNAPSHOTS_MAX} snapshots are in progress already"));
        let permit = Arc::clone(&self.snapshots).try_acquire_owned().map_err(busy)?;
        let (position, state) = self.pin().await?;
        let (parts, stream) = mpsc::channel(BATCHES_QUEUED);
        spawn(serve(position, state, request.into_inner(), parts, permit).map(drop));
        Ok(Response::new(stream.into()))
    }
}

/// Sends the position and, on request, the records. `None`: the caller is gone or stalled.
async fn serve(
    position: Position,
    state: Arc<dyn FrozenState>,
    mut requests: Streaming<Transfer>,
    parts: Parts,
    permit: OwnedSemaphorePermit,
) -> Option<()> {
    send(&parts, Part::Pinned(position)).await?;
    let Transfer { table } = timeout(PINNED_MAX, requests.message()).await.ok()?.ok()??;
    let (batches, mut encoded) = mpsc::channel(1);
    // A dedicated thread, since a pooled one could not regain its priority.
    let encoder = std::thread::Builder::new().name("backup".into()).spawn(move || {
        let _permit = permit;
        let_others_go_first(Turn::Second);
        let table = u8::try_from(table).ok().filter(|id| *id != 0).map(agora_machine::TableId);
        encode(table.map_or_else(|| state.records(), |id| state.table(id)), &batches)
    });
    if let Err(error) = encoder {
        return parts
            .try_send(Err(Status::resource_exhausted(format!("can't start a thread: {error}"))))
            .ok();
    }
    loop {
        send(&parts, encoded.recv().await?).await?;
    }
}

async fn send(parts: &Parts, part: Part) -> Option<()> {
    parts.send_timeout(Ok(SnapshotPart { part: Some(part) }), STALL_MAX).await.ok()
}

fn encode(records: impl Iterator<Item = agora_machine::Record>, batches: &mpsc::Sender<Part>) -> Option<()> {
    let (mut batch, mut bytes, mut count) = (Records::default(), 0, 0);
    for record in records {
        count += 1;
        bytes += record.key.len() + record.value.len();
        batch.records.push(Record { key: record.key, value: record.value });
        if bytes >= BATCH_BYTES {
            batches.blocking_send(Part::Records(std::mem::take(&mut batch))).ok()?;
            bytes = 0;
        }
    }
    batches.blocking_send(Part::Records(batch)).ok()?;
    batches.blocking_send(Part::End(count)).ok()
}
