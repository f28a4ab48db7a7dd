//! Probes processes: the members of a group over gRPC, frontends over HTTP. With TLS, it presents the admin
//! certificate.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::time::Duration;

use agora_db_client::{Database, Options, STATUS_BYTES_MAX, Schema, ShopView};
use agora_identity::Store;
use agora_identity::wire::Wire;
use agora_net::{Channel, Credentials, Dialer, HostPort, Proof, Secret, Validity};
use agora_proto::admin::admin_client::AdminClient;
use agora_proto::admin::diagnostics_client::DiagnosticsClient;
use agora_proto::admin::{
    InspectRequest, Inspection, LogEntry, ProbeWriteReply, ProbeWriteRequest, ReadLogRequest,
};
use agora_proto::alarm::alarms_client::AlarmsClient;
use agora_proto::alarm::{ListReply, ListRequest};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{
    ChangeSeatReply, ChangeSeatRequest, MovedMember, RaftMember, StatusReply, StatusRequest,
};
use agora_proto::repair::DataCopy;
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, Description, Standing};
use agora_proto::trace::MetricsRequest;
use agora_proto::trace::recorder_client::RecorderClient;
use agora_runtime::{ClusterConfig, ClusterFileError, Role, Tls};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use reqwest::StatusCode;
use tonic::Code;

use crate::status::{Alarm, ProcessStatus};

/// Enough for a process on a busy machine, and longer than the 2 s that a frontend's `/readyz` waits for the databases.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval and the timeout of HTTP/2 pings.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// A checksum reads all history. The pings detect a node that has stalled.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(3600);
/// Slightly longer than the node's own limit for a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);
/// For a new TLS handshake, or a write probe, which the node itself gives up after 3 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The names of the commands in 50 of the largest entries.
const LOG_PART_BYTES_MAX: usize = 32 << 20;
/// A refused connection, which is normal while a process starts or restarts.
const NOT_LISTENING: &str = "not listening yet";

/// Why a probe brought no answer.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ProbeError {
    /// This is no evidence that the process is down.
    #[error("no answer within {}", humantime::format_duration(*.0))]
    Late(Duration),
    #[error("{0}")]
    Failed(String),
}

impl From<ProbeError> for String {
    fn from(error: ProbeError) -> String {
        error.to_string()
    }
}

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
            // See `Prober::fill_at`.
            Checksums::At { .. } if role == Role::Financial => return StatusRequest::default(),
            Checksums::At { customer, .. } if role == Role::Customer => customer,
            Checksums::At { product, .. } => product,
            Checksums::Skip | Checksums::Compute => 0,
        };
        StatusRequest { checksum: self != Checksums::Skip, checksum_at }
    }
}

pub(crate) const CHECK_CERTIFICATES: &str = "TLS fails, so check your certificate and those of";
const CHECK_SECRET: &str = "the secret is refused, so check that your data directory is that of";
const CHECK_USER: &str = "another user listens there, so check your data directory, or free the port of";

/// An operator's proof.
#[derive(Clone, Debug)]
pub struct Access(Proof);

impl Access {
    /// Loads the admin certificate or the secret.
    pub fn for_cluster(config: &ClusterConfig) -> Result<Self, ClusterFileError> {
        config.proof(Tls::ADMIN).map(Access)
    }

    /// A dialer for servers of this role.
    pub fn dialer(&self, server: Role) -> Dialer {
        Dialer::new(&self.0, server.into())
    }

    /// An HTTP client for servers of this role.
    pub fn http(&self, server: Role) -> reqwest::Client {
        let dialer =
            if server.is_group() { self.dialer(server) } else { self.dialer(server).without_secret() };
        dialer.http().build().unwrap_or_default()
    }

    /// A client of the shop's group with this role.
    pub fn database<S: Schema>(&self, config: &ClusterConfig, role: Role) -> Database<S> {
        let nodes = config.endpoints(role).iter().map(|node| (node.name.clone(), node.address.clone()));
        let options = Options { moves: config.moves.clone(), ..Options::default() };
        Database::of_shop(nodes.collect(), options, self.dialer(role), &ShopView::default())
    }

    fn credentials(&self) -> Option<&Credentials> {
        if let Proof::Certificate(credentials) = &self.0 { Some(credentials) } else { None }
    }

    fn scheme(&self) -> &'static str {
        if self.credentials().is_some() { "https" } else { "http" }
    }
}

/// Probes processes over cached connections.
#[derive(Debug)]
pub struct Prober {
    pub(crate) access: Access,
    frontends: reqwest::Client,
    financial: reqwest::Client,
    nodes: Mutex<HashMap<(Role, HostPort), Channel>>,
    /// Whether the cluster file listed only one member of the financial service.
    lists_lone_ledger: bool,
}

impl Prober {
    /// A prober with this cluster's admin credentials.
    pub fn for_cluster(config: &ClusterConfig) -> Result<Self, ClusterFileError> {
        let access = Access::for_cluster(config)?;
        Ok(Prober {
            frontends: access.http(Role::Buyer),
            financial: access.http(Role::Financial),
            access,
            nodes: Mutex::default(),
            lists_lone_ledger: config.endpoints(Role::Financial).len() == 1,
        })
    }

    /// Whether the process can serve; if not, why.
    pub async fn ready(&self, role: Role, address: &HostPort) -> Result<(), String> {
        match self.report(role, address, StatusRequest::default()).await? {
            Some(status) if !status.ready => Err(format!("not ready: {}", status.not_ready_because)),
            _ => Ok(()),
        }
    }

    /// Like [`Self::ready`], but a node must also serve a shop, which a new group does only once the stores have met.
    pub async fn serves_shop(&self, role: Role, address: &HostPort) -> Result<(), String> {
        self.ready(role, address).await?;
        if !role.is_group() {
            return Ok(());
        }
        match self.describe(role, address).await? {
            Some(node) if node.standing() != Standing::Serving => Err(format!("not ready: {}", node.why)),
            _ => Ok(()),
        }
    }

    /// What a node says of its group and its shop. `None` from another payment service.
    pub(crate) async fn describe(
        &self,
        role: Role,
        address: &HostPort,
    ) -> Result<Option<Description>, ProbeError> {
        match call(PROBE_TIMEOUT, self.shop(role, address)?.describe(DescribeRequest::default())).await? {
            Err(_) if self.is_external(role, address).await => Ok(None),
            reply => reply.map(Some).map_err(|status| ProbeError::Failed(describe(&status))),
        }
    }

    /// The other stores that a node can't reach now.
    pub(crate) async fn unreachable_from(
        &self,
        role: Role,
        address: &HostPort,
    ) -> Result<Vec<Store>, String> {
        let (mut client, request) = (self.shop(role, address)?, DescribeRequest { check_links: true });
        let described = answer(CHECK_TIMEOUT, client.describe(request)).await?;
        Ok(described.unreachable.iter().filter_map(Store::from_wire).collect())
    }

    fn shop(&self, role: Role, address: &HostPort) -> Result<ShopClient<Channel>, ProbeError> {
        let channel = self.channel(role, address).map_err(ProbeError::Failed)?;
        Ok(ShopClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX))
    }

    /// A node's alarms.
    pub async fn alarms(&self, role: Role, address: &HostPort) -> Result<Vec<Alarm>, String> {
        let mut client =
            AlarmsClient::new(self.channel(role, address)?).max_decoding_message_size(STATUS_BYTES_MAX);
        Ok(Alarm::shown(answer(PROBE_TIMEOUT, client.list(ListRequest::default())).await?.alarms))
    }

    /// The copies that a node reports.
    pub(crate) async fn copies(&self, role: Role, address: &HostPort) -> Result<Vec<DataCopy>, String> {
        let mut client = AlarmsClient::new(self.channel(role, address)?);
        match call(PROBE_TIMEOUT, client.copies(ListRequest::default())).await? {
            // Release 407d57e lacks the call, and `health` must pass between the steps of its upgrade.
            // With TLS, its nodes deny a call that they do not know.
            Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
                Ok(Vec::new())
            }
            reply => reply.map(|reply| reply.copies).map_err(|status| describe(&status)),
        }
    }

    /// A node's alarms as it sends them, with the progress of a snapshot and its recent repairs.
    pub async fn condition(&self, role: Role, address: &HostPort) -> Option<ListReply> {
        let mut client = AlarmsClient::new(self.channel(role, address).ok()?);
        call(PROBE_TIMEOUT, client.list(ListRequest::default())).await.ok()?.ok()
    }

    /// A group member's status, `None` from any other process that is ready, or why there is neither.
    pub async fn report(
        &self,
        role: Role,
        address: &HostPort,
        request: StatusRequest,
    ) -> Result<Option<StatusReply>, String> {
        Ok(self.ask(role, address, request).await?)
    }

    async fn ask(
        &self,
        role: Role,
        address: &HostPort,
        request: StatusRequest,
    ) -> Result<Option<StatusReply>, ProbeError> {
        if !role.is_group() {
            return self.ask_http(role, address, "readyz").await.map(|()| None);
        }
        match self.call_status(role, address, request).await? {
            Err(_) if self.is_external(role, address).await => {
                self.ask_http(role, address, "healthz").await.map(|()| None)
            }
            reply => reply.map(Some).map_err(|status| ProbeError::Failed(describe(&status))),
        }
    }

    /// Whether another payment service is in the ledger's place. It speaks no gRPC, and lacks this route.
    async fn is_external(&self, role: Role, address: &HostPort) -> bool {
        role == Role::Financial
            && self.get(role, address, "members").await.is_ok_and(|it| it.status() == StatusCode::NOT_FOUND)
    }

    /// Fills `status` in from a probe. Returns the moved customer nodes that the process knows of.
    pub async fn fill(
        &self,
        status: &mut ProcessStatus,
        checksums: Checksums,
    ) -> Result<Vec<MovedMember>, String> {
        self.fill_by(status, checksums.request(status.role)).await
    }

    /// Fills the status of a group's member in, with its checksum at this position.
    pub async fn fill_at(&self, status: &mut ProcessStatus, checksum_at: u64) -> Result<(), String> {
        self.fill_by(status, StatusRequest { checksum: true, checksum_at }).await.map(drop)
    }

    async fn fill_by(
        &self,
        status: &mut ProcessStatus,
        request: StatusRequest,
    ) -> Result<Vec<MovedMember>, String> {
        let (role, address) = (status.role, status.address.clone());
        let reply = self.ask(role, &address, request).await;
        status.late = matches!(reply, Err(ProbeError::Late(_))) && !status.answers();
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
        if role == Role::Customer
            && let Ok(found) = self.inspect(role, &address).await
        {
            status.set_customer_voters(&found.members);
        }
        if !status.ready {
            status.set_alarms(self.alarms(role, &address).await.unwrap_or_default());
        }
        Ok(moved)
    }

    /// Fetches a database node's status.
    pub async fn node_status(&self, role: Role, address: &HostPort) -> Result<StatusReply, String> {
        self.call_status(role, address, StatusRequest::default()).await?.map_err(|status| describe(&status))
    }

    async fn call_status(
        &self,
        role: Role,
        address: &HostPort,
        request: StatusRequest,
    ) -> Result<tonic::Result<StatusReply>, ProbeError> {
        let timeout = if request.checksum { CHECKSUM_TIMEOUT } else { PROBE_TIMEOUT };
        let mut node = self.node(role, address).map_err(ProbeError::Failed)?;
        match call(timeout, node.status(request)).await? {
            // If the secret's file was deleted, the node has put it back now.
            Err(status) if status.code() == Code::Unauthenticated => {
                call(timeout, node.status(request)).await
            }
            reply => Ok(reply),
        }
    }

    /// Proposes a membership change through a member.
    pub(crate) async fn change_seat(
        &self,
        role: Role,
        address: &HostPort,
        request: ChangeSeatRequest,
    ) -> Result<ChangeSeatReply, String> {
        match call(CHANGE_TIMEOUT, self.node(role, address)?.change_seat(request)).await? {
            Err(status) if status.code() == Code::PermissionDenied => {
                Ok(ChangeSeatReply { outcome: Outcome::Refused.into(), why: describe(&status) })
            }
            reply => reply.map_err(|status| describe(&status)),
        }
    }

    /// A node's latest epochs or terms, and its broken links.
    pub async fn inspect(&self, role: Role, address: &HostPort) -> Result<Inspection, String> {
        inspect(self.channel(role, address)?, PROBE_TIMEOUT).await
    }

    /// Up to `count` entries of a node's own log from this index on, or else its last ones.
    pub async fn read_log(
        &self,
        role: Role,
        address: &HostPort,
        (from, count): (Option<u64>, u32),
    ) -> Result<Vec<LogEntry>, String> {
        let mut client =
            AdminClient::new(self.channel(role, address)?).max_decoding_message_size(LOG_PART_BYTES_MAX);
        Ok(answer(PROBE_TIMEOUT, client.read_log(ReadLogRequest { from, count })).await?.entries)
    }

    /// Has a node replicate a no-op.
    pub(crate) async fn probe_write(
        &self,
        role: Role,
        address: &HostPort,
    ) -> Result<ProbeWriteReply, String> {
        let mut client =
            DiagnosticsClient::new(self.channel(role, address)?).max_decoding_message_size(STATUS_BYTES_MAX);
        answer(CHECK_TIMEOUT, client.probe_write(ProbeWriteRequest {})).await
    }

    /// What to check, if a process gave no status because either side refuses the other's proof. It calls again, since a
    /// status carries its error only as text.
    pub(crate) async fn refusal(&self, process: &ProcessStatus) -> Option<&'static str> {
        let (role, address, has_tls) = (process.role, &process.address, self.access.credentials().is_some());
        let is_refused = if process.ready || process.applied.is_some() {
            false
        } else if role.is_group() {
            let status = self.call_status(role, address, StatusRequest::default()).await.ok()?.err()?;
            if other_user(&status).is_some() {
                return Some(CHECK_USER);
            }
            is_refusal(&status)
        } else {
            has_tls
                && self
                    .get(role, address, "healthz")
                    .await
                    .is_err_and(|error| agora_net::is_tls_refusal(&error))
        };
        is_refused.then_some(if has_tls { CHECK_CERTIFICATES } else { CHECK_SECRET })
    }

    /// Fails if the stores refuse the secret, which their clients would take for an outage.
    pub async fn check_secret(&self, config: &ClusterConfig) -> anyhow::Result<()> {
        let stores =
            config.processes().filter(|(role, ..)| role.is_group() && self.access.credentials().is_none());
        let mut answers: FuturesUnordered<_> = stores
            .map(|(role, _, address)| self.call_status(role, address, StatusRequest::default()))
            .collect();
        let (mut is_refused, mut stranger) = (false, None);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(status)) => {
                    is_refused |= is_refusal(&status);
                    stranger = stranger.or(other_user(&status).map(ToString::to_string));
                }
                Err(_) => {}
            }
        }
        if let Some(stranger) = stranger {
            anyhow::bail!("{stranger}: if that user runs the cluster, give its data directory with --data");
        }
        anyhow::ensure!(
            !is_refused,
            "the cluster's secret is not in {}: run this command where the cluster was started, or give its data \
             directory with --data",
            config.data.join(Secret::FILE).display()
        );
        Ok(())
    }

    /// The certificate that a process presents to a new connection, if TLS is on.
    pub(crate) async fn certificate(&self, process: &ProcessStatus) -> Option<Result<Validity, String>> {
        let inspecting = self.access.credentials()?.inspect(process.role.into(), process.address.clone());
        let timeout = if process.ready { CHECK_TIMEOUT } else { PROBE_TIMEOUT };
        Some(match tokio::time::timeout(timeout, inspecting).await {
            Ok(inspected) => inspected.map_err(|error| error.to_string()),
            Err(_) => Err(ProbeError::Late(timeout).into()),
        })
    }

    fn node(&self, role: Role, address: &HostPort) -> Result<DatabaseClient<Channel>, String> {
        self.channel(role, address).map(DatabaseClient::new)
    }

    pub(crate) fn channel(&self, role: Role, address: &HostPort) -> Result<Channel, String> {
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

    async fn get(&self, role: Role, address: &HostPort, path: &str) -> reqwest::Result<reqwest::Response> {
        let http = if role == Role::Financial { &self.financial } else { &self.frontends };
        http.get(format!("{}://{address}/{path}", self.access.scheme())).timeout(PROBE_TIMEOUT).send().await
    }

    /// Fetches a process's metrics. The admin certificate gets them wherever their own address is bound.
    pub async fn metrics(&self, config: &ClusterConfig, name: &str) -> Option<String> {
        let (role, _, address) = config.processes().find(|(_, other, _)| *other == name)?;
        if self.access.credentials().is_some() {
            let mut recorder = RecorderClient::new(self.channel(role, address).ok()?);
            let reply = tokio::time::timeout(PROBE_TIMEOUT, recorder.metrics(MetricsRequest {})).await;
            return Some(reply.ok()?.ok()?.into_inner().text);
        }
        let request = self.frontends.get(config.metrics_url(name, address));
        let response = request.timeout(PROBE_TIMEOUT).send().await.ok()?;
        response.error_for_status().ok()?.text().await.ok()
    }

    /// Checks that `GET /path` succeeds.
    pub async fn http_ready(&self, role: Role, address: &HostPort, path: &str) -> Result<(), String> {
        Ok(self.ask_http(role, address, path).await?)
    }

    async fn ask_http(&self, role: Role, address: &HostPort, path: &str) -> Result<(), ProbeError> {
        Err(ProbeError::Failed(match self.get(role, address, path).await {
            Ok(answer) if answer.status().is_success() => return Ok(()),
            Ok(answer) => {
                let (status, problem) = (answer.status(), answer.json::<serde_json::Value>().await);
                let detail = problem.ok().and_then(|it| Some(it["detail"].as_str()?.to_owned()));
                detail.unwrap_or_else(|| format!("/{path} returned {status}"))
            }
            Err(error) if error.is_timeout() => return Err(ProbeError::Late(PROBE_TIMEOUT)),
            Err(error) => {
                io_cause(&error).unwrap_or_else(|| anyhow::Error::new(error).root_cause().to_string())
            }
        }))
    }
}

/// The members that the node behind a channel knows of. The timeout is for each call.
pub async fn reported_members(channel: Channel, timeout: Duration) -> Option<Vec<RaftMember>> {
    let mut client = DatabaseClient::new(channel.clone()).max_decoding_message_size(STATUS_BYTES_MAX);
    match call(timeout, client.status(StatusRequest::default())).await.ok()?.ok()?.group? {
        Group::Raft(raft) => Some(raft.members),
        Group::Broadcast(_) => Some(inspect(channel, timeout).await.ok()?.members),
    }
}

async fn inspect(channel: Channel, timeout: Duration) -> Result<Inspection, String> {
    let mut client = DiagnosticsClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX);
    answer(timeout, client.inspect(InspectRequest {})).await
}

/// Like [`call`], for a caller that only reports why it failed.
async fn answer<T>(
    timeout: Duration,
    reply: impl Future<Output = tonic::Result<tonic::Response<T>>>,
) -> Result<T, String> {
    call(timeout, reply).await?.map_err(|status| describe(&status))
}

/// Awaits a gRPC call. The outer error says that it timed out.
pub(crate) async fn call<T>(
    timeout: Duration,
    reply: impl Future<Output = tonic::Result<tonic::Response<T>>>,
) -> Result<tonic::Result<T>, ProbeError> {
    let reply = tokio::time::timeout(timeout, reply).await.map_err(|_| ProbeError::Late(timeout))?;
    match reply {
        // An unanswered ping ends the calls that have waited less long.
        Err(status) if cause::<hyper::Error>(&status).is_some_and(hyper::Error::is_timeout) => {
            Err(ProbeError::Late(KEEP_ALIVE))
        }
        reply => Ok(reply.map(tonic::Response::into_inner)),
    }
}

/// Why a gRPC call failed. tonic calls every failure to connect "tcp connect error"; the cause is in its sources.
pub fn describe(status: &tonic::Status) -> String {
    match io_cause(status) {
        Some(cause) => cause,
        None if status.message().is_empty() => format!("gRPC status {}", status.code()),
        None => status.message().to_owned(),
    }
}

fn is_refusal(status: &tonic::Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        || agora_net::is_tls_refusal(status)
}

fn other_user(status: &tonic::Status) -> Option<&agora_net::OtherUser> {
    cause::<io::Error>(status)?.get_ref()?.downcast_ref()
}

fn cause<E: Error + 'static>(error: &dyn Error) -> Option<&E> {
    std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| cause.downcast_ref())
}

fn io_cause(error: &dyn Error) -> Option<String> {
    let error = cause::<io::Error>(error)?;
    Some(match error.kind() {
        io::ErrorKind::ConnectionRefused => NOT_LISTENING.to_owned(),
        _ => format!("unreachable: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_answers_no_ping_is_late() {
        // The kernel completes the connection, and nobody reads it.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = HostPort::from(([127, 0, 0, 1], listener.local_addr().unwrap().port()));
        let prober = Prober::for_cluster(&ClusterConfig::default()).unwrap();
        let patient = StatusRequest { checksum: true, ..StatusRequest::default() };
        let reply = prober.call_status(Role::Product, &address, patient).await;
        assert_eq!(reply.unwrap_err(), ProbeError::Late(KEEP_ALIVE));
    }

    #[tokio::test]
    async fn a_starting_process_is_reported_as_not_listening() {
        // Bound but not listening: the port is ours, and refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let prober = Prober::for_cluster(&ClusterConfig::default()).unwrap();
        let address = HostPort::from(([127, 0, 0, 1], socket.local_addr().unwrap().port()));
        for role in [Role::Customer, Role::Product, Role::Financial, Role::Buyer] {
            assert_eq!(prober.ready(role, &address).await.unwrap_err(), NOT_LISTENING);
        }
    }
}
