//! Probes processes: the members of a group over gRPC, frontends over HTTP.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database, Options};
use agora_net::{HostPort, Validity};
use agora_process::{ClusterFile, ClusterFileError, Role};
use agora_proto::WITNESS_HEADER;
use agora_proto::admin::diagnostics_client::DiagnosticsClient;
use agora_proto::admin::{InspectRequest, Inspection, ProbeWriteReply, ProbeWriteRequest};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest, MovedMember, StatusReply, StatusRequest};
use parking_lot::Mutex;
use reqwest::StatusCode;
use tonic::transport::Channel;
use uuid::Uuid;

use crate::access::Access;
use crate::status::ProcessStatus;

pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval and the timeout of HTTP/2 pings.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// A checksum reads all history. The pings detect a node that has stalled.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(3600);
/// Slightly longer than the node's own limit for a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);
/// For a new TLS handshake, or a write probe, which the node itself gives up after 3 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A refused connection, which is normal while a process starts or restarts.
const NOT_LISTENING: &str = "not listening yet";
const NO_ANSWER: &str = "no answer within";
/// Before this cluster version, the customer group's members are those of the cluster file.
pub(crate) const RESIZABLE_SINCE: u32 = 7;

/// Whether a node also computes the checksum of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksums {
    /// No checksum, which is much faster on a large state.
    Skip,
    /// A checksum at the node's current position.
    Compute,
    /// Checksums at these positions. A node that is behind waits briefly to reach its position. The ledger gives none.
    At {
        /// A slot of the customer group.
        customer: u64,
        /// A log index of the product group.
        product: u64,
    },
}

impl Checksums {
    fn request(self, role: Role) -> StatusRequest {
        let checksum_at = match self {
            // See `Prober::probe_at`.
            Checksums::At { .. } if role == Role::Financial => return StatusRequest::default(),
            Checksums::At { customer, .. } if role == Role::Customer => customer,
            Checksums::At { product, .. } => product,
            Checksums::Skip | Checksums::Compute => 0,
        };
        StatusRequest { checksum: self != Checksums::Skip, checksum_at }
    }
}

/// Probes processes over cached connections.
#[derive(Debug)]
pub struct Prober {
    access: Access,
    frontends: reqwest::Client,
    financial: reqwest::Client,
    nodes: Mutex<HashMap<(Role, HostPort), Channel>>,
    /// Whether the cluster file listed only one member of the financial service.
    lists_lone_ledger: bool,
}

impl Prober {
    /// A prober with this cluster's admin credentials.
    pub fn of(file: &ClusterFile) -> Result<Self, ClusterFileError> {
        let lists_lone_ledger = file.endpoints(Role::Financial).len() == 1;
        Ok(Prober { lists_lone_ledger, ..Prober::new(Access::of(file)?) })
    }

    fn new(access: Access) -> Self {
        Prober {
            frontends: access.http(Role::Buyer),
            financial: access.http(Role::Financial),
            access,
            nodes: Mutex::default(),
            lists_lone_ledger: false,
        }
    }

    /// Whether the process can serve; if not, why.
    pub async fn ready(&self, role: Role, address: &HostPort) -> Result<(), String> {
        if !role.is_group() {
            return self.http_ready(role, address, "readyz").await;
        }
        match self.node_status(role, address).await {
            Ok(status) if status.ready => Ok(()),
            Ok(status) => Err(format!("not ready: {}", status.not_ready_because)),
            Err(why) => self.as_unreplicated_ledger(role, address, why).await,
        }
    }

    /// The financial service of release 97b8a18 speaks no gRPC. `why` is the failure of such a call.
    async fn as_unreplicated_ledger(
        &self,
        role: Role,
        address: &HostPort,
        why: String,
    ) -> Result<(), String> {
        let has_answered = why != NOT_LISTENING && !why.starts_with(NO_ANSWER);
        let may_be_old = role == Role::Financial && has_answered;
        // A member of a group has this route.
        let is_old = async || {
            self.get(role, address, "members").await.is_ok_and(|it| it.status() == StatusCode::NOT_FOUND)
        };
        if may_be_old && is_old().await { self.http_ready(role, address, "healthz").await } else { Err(why) }
    }

    /// Fills `status` in from a probe. Returns the moved customer nodes that the process knows of.
    pub async fn probe(
        &self,
        status: &mut ProcessStatus,
        checksums: Checksums,
    ) -> Result<Vec<MovedMember>, String> {
        self.probe_by(status, checksums.request(status.role)).await
    }

    /// Fills the status of a group's member in, with its checksum at this position.
    pub async fn probe_at(&self, status: &mut ProcessStatus, checksum_at: u64) -> Result<(), String> {
        self.probe_by(status, StatusRequest { checksum: true, checksum_at }).await.map(drop)
    }

    async fn probe_by(
        &self,
        status: &mut ProcessStatus,
        request: StatusRequest,
    ) -> Result<Vec<MovedMember>, String> {
        let (role, address) = (status.role, status.host_port());
        let reply = match role.is_group() {
            true => match self.node_status_by(role, &address, request).await {
                Err(why) => self.as_unreplicated_ledger(role, &address, why).await.map(|()| None),
                Ok(reply) => Ok(Some(reply)),
            },
            false => self.ready(role, &address).await.map(|()| None),
        };
        let Some(mut reply) = reply? else {
            status.ready = true;
            return Ok(Vec::new());
        };
        let moved = match &mut reply.group {
            Some(Group::Broadcast(group)) => std::mem::take(&mut group.moved),
            _ => Vec::new(),
        };
        let is_alone = matches!(&reply.group, Some(Group::Raft(raft)) if raft.members.len() == 1);
        status.set_readiness(&reply);
        // Scripts take a process with a term or a position for a database node.
        if !(role == Role::Financial && self.lists_lone_ledger && is_alone) {
            status.set_replication(reply);
        }
        if role == Role::Customer && status.cluster_version >= Some(RESIZABLE_SINCE) {
            let members = self.inspect(role, &address).await.map(|found| found.members).unwrap_or_default();
            let voters: Vec<_> = members.into_iter().filter(|it| it.votes).map(|it| it.name).collect();
            status.voters = Some(voters).filter(|voters| !voters.is_empty());
        }
        Ok(moved)
    }

    /// Fetches a database node's status.
    pub async fn node_status(&self, role: Role, address: &HostPort) -> Result<StatusReply, String> {
        self.node_status_by(role, address, StatusRequest::default()).await
    }

    async fn node_status_by(
        &self,
        role: Role,
        address: &HostPort,
        request: StatusRequest,
    ) -> Result<StatusReply, String> {
        let mut client = self.node(role, address)?;
        let timeout = if request.checksum { CHECKSUM_TIMEOUT } else { PROBE_TIMEOUT };
        let reply = tokio::time::timeout(timeout, client.status(request)).await;
        match reply {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(timeout)),
        }
    }

    /// Proposes a membership change through a member.
    pub(crate) async fn change_seat(
        &self,
        role: Role,
        address: &HostPort,
        request: ChangeSeatRequest,
    ) -> Result<ChangeSeatReply, String> {
        let mut client = self.node(role, address)?;
        match tokio::time::timeout(CHANGE_TIMEOUT, client.change_seat(request)).await {
            Ok(Err(status)) if status.code() == tonic::Code::PermissionDenied => {
                Ok(ChangeSeatReply { outcome: Outcome::Refused.into(), why: describe(&status) })
            }
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(CHANGE_TIMEOUT)),
        }
    }

    /// A node's latest epochs or terms, and its broken links. `None` if it is silent or predates the call.
    pub async fn inspect(&self, role: Role, address: &HostPort) -> Option<Inspection> {
        let mut client = DiagnosticsClient::new(self.channel(role, address).ok()?);
        Some(
            tokio::time::timeout(PROBE_TIMEOUT, client.inspect(InspectRequest {}))
                .await
                .ok()?
                .ok()?
                .into_inner(),
        )
    }

    /// Has a node replicate a no-op. `None` if it predates the call.
    pub(crate) async fn probe_write(
        &self,
        role: Role,
        address: &HostPort,
    ) -> Result<Option<ProbeWriteReply>, String> {
        use tonic::Code::{PermissionDenied, Unimplemented};
        let mut client = DiagnosticsClient::new(self.channel(role, address)?);
        match tokio::time::timeout(CHECK_TIMEOUT, client.probe_write(ProbeWriteRequest {})).await {
            Ok(Ok(reply)) => Ok(Some(reply.into_inner())),
            Ok(Err(status)) if matches!(status.code(), Unimplemented | PermissionDenied) => Ok(None),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(CHECK_TIMEOUT)),
        }
    }

    /// Whether a process gave no status because either side refuses the other's certificate. It calls again,
    /// since a status carries its error only as text.
    pub(crate) async fn fails_tls(&self, process: &ProcessStatus) -> bool {
        if self.access.credentials().is_none() || process.ready || process.applied.is_some() {
            return false;
        }
        let (role, address) = (process.role, &process.host_port());
        if !role.is_group() {
            return self
                .get(role, address, "healthz")
                .await
                .is_err_and(|error| agora_net::is_tls_refusal(&error));
        }
        let Ok(mut client) = self.node(role, address) else { return false };
        match tokio::time::timeout(PROBE_TIMEOUT, client.status(StatusRequest::default())).await {
            Ok(Err(status)) => {
                status.code() == tonic::Code::PermissionDenied || agora_net::is_tls_refusal(&status)
            }
            _ => false,
        }
    }

    /// The certificate that a process presents to a new connection, if TLS is on.
    pub(crate) async fn certificate(&self, process: &ProcessStatus) -> Option<Result<Validity, String>> {
        let inspecting = self.access.credentials()?.inspect(process.role.into(), process.host_port());
        let timeout = if process.ready { CHECK_TIMEOUT } else { PROBE_TIMEOUT };
        Some(match tokio::time::timeout(timeout, inspecting).await {
            Ok(inspected) => inspected.map_err(|error| error.to_string()),
            Err(_) => Err(no_answer(timeout)),
        })
    }

    fn node(&self, role: Role, address: &HostPort) -> Result<DatabaseClient<Channel>, String> {
        self.channel(role, address).map(DatabaseClient::new)
    }

    fn channel(&self, role: Role, address: &HostPort) -> Result<Channel, String> {
        let mut nodes = self.nodes.lock();
        if let Some(channel) = nodes.get(&(role, address.clone())) {
            return Ok(channel.clone());
        }
        let endpoint = address.endpoint().map_err(|error| error.to_string())?;
        // Without keep-alives, all later probes would hang on a half-open connection.
        let endpoint = endpoint
            .connect_timeout(CHECK_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        let channel = self.access.dialer(role).connect_lazy(&endpoint);
        nodes.insert((role, address.clone()), channel.clone());
        Ok(channel)
    }

    /// Whether a frontend answers, ready or not.
    pub(crate) async fn is_alive(&self, role: Role, address: &HostPort) -> bool {
        !role.is_group() && self.http_ready(role, address, "healthz").await.is_ok()
    }

    /// Why the ledger takes no payments of a shop that has this purchase on record, if it says so.
    pub(crate) async fn ledger_refuses(&self, address: &HostPort, witness: &str) -> Option<String> {
        let request = self.financial.get(format!("{}://{address}/ledger", self.access.scheme()));
        let answer = request.header(WITNESS_HEADER, witness).timeout(CHECK_TIMEOUT).send().await.ok()?;
        Some(
            Some(answer)
                .filter(|it| it.status() == StatusCode::CONFLICT)?
                .text()
                .await
                .ok()?
                .trim()
                .to_owned(),
        )
    }

    /// Some completed purchase, if there is one and the customer database answers.
    pub async fn witness(&self, file: &ClusterFile, timeout: Duration) -> Option<String> {
        let nodes = file.customer.iter().map(|node| (node.name.clone(), node.host_port())).collect();
        let options = Options { moves: file.move_counts(), ..Options::default() };
        let customer = Database::<Customer>::new(nodes, options, self.access.dialer(Role::Customer));
        let purchase = customer.any_purchase(Instant::now() + timeout).await.ok()?.ok()??;
        Some(Uuid::from_bytes(purchase).to_string())
    }

    async fn get(&self, role: Role, address: &HostPort, path: &str) -> reqwest::Result<reqwest::Response> {
        let http = if role == Role::Financial { &self.financial } else { &self.frontends };
        http.get(format!("{}://{address}/{path}", self.access.scheme())).timeout(PROBE_TIMEOUT).send().await
    }

    /// Fetches a frontend's metrics.
    pub async fn frontend_metrics(&self, url: String) -> Option<String> {
        let response = self.frontends.get(url).timeout(PROBE_TIMEOUT).send().await.ok()?;
        response.error_for_status().ok()?.text().await.ok()
    }

    /// Checks that `GET /path` succeeds.
    pub async fn http_ready(&self, role: Role, address: &HostPort, path: &str) -> Result<(), String> {
        let answer = self.get(role, address, path).await;
        match answer {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => Err(format!("/{path} returned {}", answer.status())),
            Err(error) if error.is_timeout() => Err(no_answer(PROBE_TIMEOUT)),
            Err(error) => {
                Err(io_cause(&error).unwrap_or_else(|| anyhow::Error::new(error).root_cause().to_string()))
            }
        }
    }
}

/// Why a gRPC call failed. tonic calls every failure to connect "tcp connect error"; the cause is in its sources.
fn describe(status: &tonic::Status) -> String {
    match io_cause(status) {
        Some(cause) => cause,
        None if status.message().is_empty() => format!("gRPC status {}", status.code()),
        None => status.message().to_owned(),
    }
}

fn io_cause(error: &dyn Error) -> Option<String> {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let error = causes.find_map(|cause| cause.downcast_ref::<io::Error>())?;
    Some(match error.kind() {
        io::ErrorKind::ConnectionRefused => NOT_LISTENING.to_owned(),
        _ => format!("unreachable: {error}"),
    })
}

fn no_answer(timeout: Duration) -> String {
    format!("{NO_ANSWER} {}", humantime::format_duration(timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_starting_process_is_reported_as_not_listening() {
        // Bound but not listening: the port is ours, and refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (prober, address) = (Prober::new(Access::default()), socket.local_addr().unwrap());
        for role in [Role::Customer, Role::Product, Role::Financial, Role::Buyer] {
            assert_eq!(prober.ready(role, &address.into()).await.unwrap_err(), NOT_LISTENING);
        }
    }
}
