//! The `Diagnostics` service: why epochs or terms began, which links are down, and whether writes commit.

use std::sync::Arc;
use std::time::Duration;

use agora_proto::admin::diagnostics_server::{Diagnostics, DiagnosticsServer};
use agora_proto::admin::{Absence, Era, InspectRequest, Inspection, ProbeWriteReply, ProbeWriteRequest};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};

use super::status::{describe_members, known_names};
use super::{Service, Shared};

/// Longer than a failover, or a backup's hold.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits the log entries that callers can cause.
const CACHED_FOR: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_BYTES_MAX: usize = 1024;

/// What to tell an operator about the disk, short of an alarm. It may block.
type Warnings = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

pub(crate) struct DiagnosticsService {
    shared: Arc<Shared>,
    warnings: Warnings,
    /// The last result and its time. Locked during a probe, so that concurrent callers share one.
    probed: Arc<Mutex<Option<(Instant, ProbeWriteReply)>>>,
}

impl Service {
    /// The `Diagnostics` service of the same node.
    pub(crate) fn diagnostics(&self, warnings: Warnings) -> DiagnosticsServer<DiagnosticsService> {
        let service =
            DiagnosticsService { shared: Arc::clone(&self.shared), warnings, probed: Arc::default() };
        DiagnosticsServer::new(service).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Diagnostics for DiagnosticsService {
    async fn inspect(&self, _: Request<InspectRequest>) -> Result<Response<Inspection>, Status> {
        let group = &self.shared.group;
        let (found, list) = (group.diagnostics(), group.members());
        let names = known_names(&list, &self.shared.options.members);
        let name = |id: usize| names.get(&id).cloned().unwrap_or_else(|| format!("member {id}"));
        let absence = |(id, reason)| Absence { member: name(id), reason };
        let eras = found.eras.into_iter().map(|era| Era {
            number: era.number,
            leader: name(era.leader),
            reason: era.reason.unwrap_or_default(),
            left_out: era.left_out.into_iter().map(absence).collect(),
            roster: era.roster.into_iter().map(name).collect(),
            first_slot: era.first_slot.unwrap_or_default(),
        });
        let unreachable = found.unreachable.into_iter().map(absence).collect();
        let (eras, warnings) = (eras.collect(), Arc::clone(&self.warnings));
        let disk_warning =
            tokio::task::spawn_blocking(move || warnings().join("; ")).await.unwrap_or_default();
        let refuses_new_work = group.system().is_some_and(|system| system.cluster.is_disk_full());
        Ok(Response::new(Inspection {
            eras,
            unreachable,
            disk_warning,
            refuses_new_work,
            is_indexing: group.system().is_some_and(|system| system.indexer.strong_count() > 0),
            members: describe_members(&list.members, &names),
            members_since: list.since,
            group: list.group,
        }))
    }

    async fn probe_write(&self, _: Request<ProbeWriteRequest>) -> Result<Response<ProbeWriteReply>, Status> {
        let mut probed = Arc::clone(&self.probed).lock_owned().await;
        if let Some((_, reply)) = probed.as_ref().filter(|(at, _)| at.elapsed() < CACHED_FOR) {
            return Ok(Response::new(ProbeWriteReply { cached: true, ..reply.clone() }));
        }
        let shared = Arc::clone(&self.shared);
        // In its own task, so that the result is cached even if the caller hangs up.
        let probing = tokio::spawn(async move {
            let reply = probe(&shared).await;
            *probed = Some((Instant::now(), reply.clone()));
            reply
        });
        probing.await.map(Response::new).map_err(|_| Status::unavailable("this node is stopping"))
    }
}

async fn probe(shared: &Shared) -> ProbeWriteReply {
    let before = shared.group.status().applied;
    let mut error = format!("timed out after {} s", PROBE_TIMEOUT.as_secs());
    let attempts = async {
        while let Err(failure) = shared.execute_no_op().await {
            error = failure.to_string();
            sleep(RETRY_INTERVAL).await;
        }
    };
    if timeout(PROBE_TIMEOUT, attempts).await.is_ok() {
        error.clear();
    }
    let progressed = error.is_empty() || shared.group.status().applied > before;
    ProbeWriteReply { error, progressed, cached: false }
}
