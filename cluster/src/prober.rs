//! Asks processes how they are: database nodes over gRPC, the others over HTTP.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use agora_net::{Address, Validity};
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

/// How long a process may take to say how it is.
const PATIENCE: Duration = Duration::from_secs(1);
/// A connection is dead when the other end has answered no ping for so long.
const PING_AFTER: Duration = Duration::from_secs(3);
/// How long a node may take to compute the checksum of its state.
const CHECKSUM_PATIENCE: Duration = Duration::from_secs(60);
/// How long a node may take to bring a wish to its group: somewhat longer than it asks by itself.
const CHANGE_PATIENCE: Duration = Duration::from_secs(25);
/// For a new TLS handshake, or a write probe, which the node itself gives up after 3 s.
const CHECK_PATIENCE: Duration = Duration::from_secs(5);
/// A refused connection, which is normal while a process starts or restarts.
const NOT_LISTENING: &str = "not listening yet";

/// Whether a node also computes the checksum of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksums {
    /// No: that takes a while on a large state.
    Skip,
    /// Yes.
    Compute,
    /// Yes, and of these positions, for which nodes wait a little if they are not there yet.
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

/// Asks processes how they are, over connections that it keeps.
#[derive(Debug)]
pub(crate) struct Prober {
    access: Access,
    frontends: reqwest::Client,
    financial: reqwest::Client,
    nodes: Mutex<HashMap<(Role, SocketAddr), Channel>>,
}

impl Prober {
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
    pub async fn ready(&self, role: Role, address: SocketAddr) -> Result<(), String> {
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

    /// Has a process tell how it is. Returns which customer nodes have moved, as far as it knows.
    pub async fn ask(
        &self,
        status: &mut ProcessStatus,
        checksums: Checksums,
    ) -> Result<Vec<MovedMember>, String> {
        if !matches!(status.role, Role::Customer | Role::Product) {
            self.ready(status.role, status.address).await?;
            status.ready = true;
            if status.role == Role::Financial {
                status.syncs = self.ledger_syncs(status.address).await;
            }
            return Ok(Vec::new());
        }
        let mut reply =
            self.node_status_by(status.role, status.address, checksums.request(status.role)).await?;
        let moved = match &mut reply.group {
            Some(Group::Broadcast(group)) => std::mem::take(&mut group.moved),
            _ => Vec::new(),
        };
        status.set_reply(reply);
        Ok(moved)
    }

    /// What a database node says of itself.
    pub async fn node_status(&self, role: Role, address: SocketAddr) -> Result<StatusReply, String> {
        self.node_status_by(role, address, StatusRequest::default()).await
    }

    async fn node_status_by(
        &self,
        role: Role,
        address: SocketAddr,
        request: StatusRequest,
    ) -> Result<StatusReply, String> {
        let mut client = self.node(role, address)?;
        let patience = if request.checksum { CHECKSUM_PATIENCE } else { PATIENCE };
        let reply = tokio::time::timeout(patience, client.status(request)).await;
        match reply {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(patience)),
        }
    }

    /// Has a database node bring a wish for a change of its group's members to the group.
    pub async fn change_seat(
        &self,
        address: SocketAddr,
        request: ChangeSeatRequest,
    ) -> Result<ChangeSeatReply, String> {
        let mut client = self.node(Role::Product, address)?;
        match tokio::time::timeout(CHANGE_PATIENCE, client.change_seat(request)).await {
            Ok(Err(status)) if status.code() == tonic::Code::PermissionDenied => {
                Ok(ChangeSeatReply { outcome: Outcome::Refused.into(), why: describe(&status) })
            }
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(CHANGE_PATIENCE)),
        }
    }

    /// A node's latest epochs or terms, and its broken links. `None` if it is silent or predates the call.
    pub async fn inspect(&self, role: Role, address: SocketAddr) -> Option<Inspection> {
        let mut client = DiagnosticsClient::new(self.channel(role, address).ok()?);
        Some(tokio::time::timeout(PATIENCE, client.inspect(InspectRequest {})).await.ok()?.ok()?.into_inner())
    }

    /// Has a node replicate a no-op. `None` if it predates the call.
    pub async fn probe_write(
        &self,
        role: Role,
        address: SocketAddr,
    ) -> Result<Option<ProbeWriteReply>, String> {
        use tonic::Code::{PermissionDenied, Unimplemented};
        let mut client = DiagnosticsClient::new(self.channel(role, address)?);
        match tokio::time::timeout(CHECK_PATIENCE, client.probe_write(ProbeWriteRequest {})).await {
            Ok(Ok(reply)) => Ok(Some(reply.into_inner())),
            Ok(Err(status)) if matches!(status.code(), Unimplemented | PermissionDenied) => Ok(None),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(CHECK_PATIENCE)),
        }
    }

    /// The certificate that a process presents to a new connection, if TLS is on.
    pub async fn certificate(&self, process: &ProcessStatus) -> Option<Result<Validity, String>> {
        let inspecting = self.access.credentials()?.inspect(process.role.into(), Address(process.address));
        let patience = if process.ready { CHECK_PATIENCE } else { PATIENCE };
        Some(match tokio::time::timeout(patience, inspecting).await {
            Ok(inspected) => inspected.map_err(|error| error.to_string()),
            Err(_) => Err(no_answer(patience)),
        })
    }

    fn node(&self, role: Role, address: SocketAddr) -> Result<DatabaseClient<Channel>, String> {
        self.channel(role, address).map(DatabaseClient::new)
    }

    fn channel(&self, role: Role, address: SocketAddr) -> Result<Channel, String> {
        let mut nodes = self.nodes.lock();
        if let Some(channel) = nodes.get(&(role, address)) {
            return Ok(channel.clone());
        }
        let endpoint = agora_net::endpoint(Address(address)).map_err(|error| error.to_string())?;
        // A connection that has died with the network is given up, or everything asked after it would wait for that one.
        let endpoint = endpoint
            .connect_timeout(CHECK_PATIENCE)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_AFTER)
            .keep_alive_while_idle(true);
        let channel = self.access.dialer(role).connect_lazy(&endpoint);
        nodes.insert((role, address), channel.clone());
        Ok(channel)
    }

    /// Whether a frontend or the financial service answers, ready or not.
    pub async fn is_alive(&self, role: Role, address: SocketAddr) -> bool {
        !matches!(role, Role::Customer | Role::Product)
            && self.http_ready(role, address, "healthz").await.is_ok()
    }

    /// How often the financial service has waited for its disk, if it tells.
    async fn ledger_syncs(&self, address: SocketAddr) -> Option<u64> {
        let answer = self.get(Role::Financial, address, "metrics").await.ok()?;
        let metrics = answer.text().await.ok()?;
        metrics.lines().find_map(|line| line.strip_prefix("agora_financial_syncs_total ")?.parse().ok())
    }

    async fn get(&self, role: Role, address: SocketAddr, path: &str) -> reqwest::Result<reqwest::Response> {
        let http = if role == Role::Financial { &self.financial } else { &self.frontends };
        http.get(format!("{}://{}/{path}", self.access.scheme(), Address(address)))
            .timeout(PATIENCE)
            .send()
            .await
    }

    /// What a frontend serves at this metrics URL.
    pub async fn frontend_metrics(&self, url: String) -> Option<String> {
        let response = self.frontends.get(url).timeout(PATIENCE).send().await.ok()?;
        response.error_for_status().ok()?.text().await.ok()
    }

    pub async fn http_ready(&self, role: Role, address: SocketAddr, path: &str) -> Result<(), String> {
        let answer = self.get(role, address, path).await;
        match answer {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => Err(format!("/{path} returned {}", answer.status())),
            Err(error) if error.is_timeout() => Err(no_answer(PATIENCE)),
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

fn no_answer(patience: Duration) -> String {
    format!("no answer within {}", humantime::format_duration(patience))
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
            assert_eq!(prober.ready(role, address).await.unwrap_err(), NOT_LISTENING);
        }
    }
}
