//! Probes processes: database nodes over gRPC, the others over HTTP.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::time::Duration;

use agora_net::{HostPort, Validity};
use agora_process::{ClusterFile, ClusterFileError, Role};
use agora_proto::admin::diagnostics_client::DiagnosticsClient;
use agora_proto::admin::{InspectRequest, Inspection, ProbeWriteReply, ProbeWriteRequest};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest, MovedMember, StatusReply, StatusRequest};
use parking_lot::Mutex;
use tonic::transport::Channel;

use crate::access::Access;
use crate::status::ProcessStatus;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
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

/// Whether a node also computes the checksum of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksums {
    /// No checksum, which is much faster on a large state.
    Skip,
    /// A checksum at the node's current position.
    Compute,
    /// Checksums at these positions. A node that is behind waits briefly to reach its position.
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
}

impl Prober {
    /// A prober with this cluster's admin credentials.
    pub fn of(file: &ClusterFile) -> Result<Self, ClusterFileError> {
        Access::of(file).map(Prober::new)
    }

    fn new(access: Access) -> Self {
        Prober {
            frontends: access.http(Role::Buyer),
            financial: access.http(Role::Financial),
            access,
            nodes: Mutex::default(),
        }
    }

    /// Whether the process can serve; if not, why.
    pub async fn ready(&self, role: Role, address: &HostPort) -> Result<(), String> {
        match role {
            Role::Customer | Role::Product => {
                let status = self.node_status(role, address).await?;
                let reason = || format!("not ready: {}", status.not_ready_because);
                if status.ready { Ok(()) } else { Err(reason()) }
            }
            Role::Buyer | Role::Seller => self.http_ready(role, address, "readyz").await,
            Role::Financial => self.http_ready(role, address, "healthz").await,
        }
    }

    /// Fills `status` in from a probe. Returns the moved customer nodes that the process knows of.
    pub async fn probe(
        &self,
        status: &mut ProcessStatus,
        checksums: Checksums,
    ) -> Result<Vec<MovedMember>, String> {
        let address = status.host_port();
        if !matches!(status.role, Role::Customer | Role::Product) {
            self.ready(status.role, &address).await?;
            status.ready = true;
            if status.role == Role::Financial {
                status.syncs = self.ledger_syncs(&address).await;
            }
            return Ok(Vec::new());
        }
        let mut reply = self.node_status_by(status.role, &address, checksums.request(status.role)).await?;
        let moved = match &mut reply.group {
            Some(Group::Broadcast(group)) => std::mem::take(&mut group.moved),
            _ => Vec::new(),
        };
        status.set_reply(reply);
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

    /// Proposes a membership change through a product node.
    pub(crate) async fn change_seat(
        &self,
        address: &HostPort,
        request: ChangeSeatRequest,
    ) -> Result<ChangeSeatReply, String> {
        let mut client = self.node(Role::Product, address)?;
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
        if !matches!(role, Role::Customer | Role::Product) {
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

    /// Whether a frontend or the financial service answers, ready or not.
    pub(crate) async fn is_alive(&self, role: Role, address: &HostPort) -> bool {
        !matches!(role, Role::Customer | Role::Product)
            && self.http_ready(role, address, "healthz").await.is_ok()
    }

    /// The financial service's fsync count.
    async fn ledger_syncs(&self, address: &HostPort) -> Option<u64> {
        let answer = self.get(Role::Financial, address, "metrics").await.ok()?;
        let metrics = answer.text().await.ok()?;
        metrics.lines().find_map(|line| line.strip_prefix("agora_financial_syncs_total ")?.parse().ok())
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
    format!("no answer within {}", humantime::format_duration(timeout))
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
        for role in [Role::Customer, Role::Product, Role::Buyer] {
            assert_eq!(prober.ready(role, &address.into()).await.unwrap_err(), NOT_LISTENING);
        }
    }
}
