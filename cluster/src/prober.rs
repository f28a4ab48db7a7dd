//! Asks processes how they are: database nodes over gRPC, the others over HTTP.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use agora_process::Role;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest, MovedMember, StatusReply, StatusRequest};
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

use crate::status::ProcessStatus;

/// How long a process may take to say how it is.
const PATIENCE: Duration = Duration::from_secs(1);
/// A connection is dead when the other end has answered no ping for so long.
const PING_AFTER: Duration = Duration::from_secs(3);
/// How long a node may take to compute the checksum of its state.
const CHECKSUM_PATIENCE: Duration = Duration::from_secs(60);
/// How long a node may take to bring a wish to its group: somewhat longer than it asks by itself.
const CHANGE_PATIENCE: Duration = Duration::from_secs(25);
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
    http: reqwest::Client,
    nodes: Mutex<HashMap<SocketAddr, DatabaseClient<Channel>>>,
}

impl Default for Prober {
    fn default() -> Self {
        Prober { http: http(), nodes: Mutex::default() }
    }
}

/// A client of this cluster's processes, whatever proxy the environment names for everything else.
pub(crate) fn http() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap_or_default()
}

impl Prober {
    /// Whether the process can serve; if not, why.
    pub async fn ready(&self, role: Role, address: SocketAddr) -> Result<(), String> {
        match role {
            Role::Customer | Role::Product => {
                let status = self.node_status(address).await?;
                let reason = || format!("not ready: {}", status.not_ready_because);
                if status.ready { Ok(()) } else { Err(reason()) }
            }
            Role::Buyer | Role::Seller => self.http_ready(address, "readyz").await,
            Role::Financial => self.http_ready(address, "healthz").await,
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
        let mut reply = self.node_status_by(status.address, checksums.request(status.role)).await?;
        let moved = match &mut reply.group {
            Some(Group::Broadcast(group)) => std::mem::take(&mut group.moved),
            _ => Vec::new(),
        };
        status.set_reply(reply);
        Ok(moved)
    }

    /// What a database node says of itself.
    pub async fn node_status(&self, address: SocketAddr) -> Result<StatusReply, String> {
        self.node_status_by(address, StatusRequest::default()).await
    }

    async fn node_status_by(
        &self,
        address: SocketAddr,
        request: StatusRequest,
    ) -> Result<StatusReply, String> {
        let mut client = self.node(address)?;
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
        let mut client = self.node(address)?;
        match tokio::time::timeout(CHANGE_PATIENCE, client.change_seat(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(describe(&status)),
            Err(_) => Err(no_answer(CHANGE_PATIENCE)),
        }
    }

    fn node(&self, address: SocketAddr) -> Result<DatabaseClient<Channel>, String> {
        let mut nodes = self.nodes.lock();
        if let Some(client) = nodes.get(&address) {
            return Ok(client.clone());
        }
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
        // A connection that has died with the network is given up, or everything asked after it would wait for that one.
        let endpoint = endpoint
            .connect_timeout(PATIENCE)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_AFTER)
            .keep_alive_while_idle(true);
        let client = DatabaseClient::new(endpoint.connect_lazy());
        nodes.insert(address, client.clone());
        Ok(client)
    }

    /// Whether a frontend or the financial service answers, ready or not.
    pub async fn is_alive(&self, address: SocketAddr) -> bool {
        self.http_ready(address, "healthz").await.is_ok()
    }

    /// How often the financial service has waited for its disk, if it tells.
    async fn ledger_syncs(&self, address: SocketAddr) -> Option<u64> {
        let answer =
            self.http.get(format!("http://{address}/metrics")).timeout(PATIENCE).send().await.ok()?;
        let metrics = answer.text().await.ok()?;
        metrics.lines().find_map(|line| line.strip_prefix("agora_financial_syncs_total ")?.parse().ok())
    }

    async fn http_ready(&self, address: SocketAddr, path: &str) -> Result<(), String> {
        let answer = self.http.get(format!("http://{address}/{path}")).timeout(PATIENCE).send().await;
        match answer {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => Err(format!("/{path} returned {}", answer.status())),
            Err(error) if error.is_timeout() => Err(no_answer(PATIENCE)),
            Err(_) => Err(NOT_LISTENING.to_owned()),
        }
    }
}

/// Why a gRPC call failed. tonic calls every failure to connect "tcp connect error"; the cause is in its sources.
fn describe(status: &tonic::Status) -> String {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(error) if error.kind() == io::ErrorKind::ConnectionRefused => NOT_LISTENING.to_owned(),
        Some(error) => format!("unreachable: {error}"),
        None if status.message().is_empty() => format!("gRPC status {}", status.code()),
        None => status.message().to_owned(),
    }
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
        let (prober, address) = (Prober::default(), socket.local_addr().unwrap());
        for role in [Role::Customer, Role::Product, Role::Buyer] {
            assert_eq!(prober.ready(role, address).await.unwrap_err(), NOT_LISTENING);
        }
    }
}
