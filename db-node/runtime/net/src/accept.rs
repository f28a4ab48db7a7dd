//! Incoming connections.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::pacing::paced;
use crate::revocable::Peer;
use crate::trust::{PROVIDER, Side};
use crate::{Caller, Credentials, HANDSHAKE_TIMEOUT, HostPort, READ_BUFFER_BYTES, Stream};

/// Reads bypass a buffer this small. HTTP/1.1 has many connections and small requests.
const UNBUFFERED: usize = 1;
const GRPC: &[u8] = b"h2";
const HTTP: &[u8] = b"http/1.1";
const LINGER: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Connections that wait to be accepted. Overloaded clients open many at once, and one that finds no room waits a second
/// for TCP to try again. The default is only 128.
const BACKLOG: u32 = 4096;
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

impl HostPort {
    /// Binds this address. For a host name, waits until it resolves to this machine.
    ///
    /// # Errors
    /// The port is taken or forbidden, or the IP address is not local.
    pub async fn listen(&self) -> io::Result<TcpListener> {
        loop {
            let error = match bind(self).await {
                Ok(listener) => return Ok(listener),
                Err(error) => error,
            };
            if self.socket_addr().is_some()
                || matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied)
            {
                return Err(io::Error::new(error.kind(), format!("can't listen on {self}: {error}")));
            }
            tracing::warn!(address = %self, %error, "waiting for the name to resolve to this machine");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

fn listen_on(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restarted server must not wait for the connections of its predecessor to time out.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn bind(address: &HostPort) -> io::Result<TcpListener> {
    for candidate in address.resolve().await? {
        match listen_on(candidate) {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
            bound => return bound,
        }
    }
    Err(ErrorKind::AddrNotAvailable.into())
}

/// The server side of TLS.
#[derive(Clone, Debug, Default)]
pub enum Acceptor {
    /// No TLS.
    #[default]
    Plain,
    /// Mutual TLS for gRPC.
    Grpc(Credentials),
    /// Mutual TLS for HTTP/1.1.
    MutualHttps(Credentials),
    /// HTTPS without client certificates.
    Https {
        /// From the cluster's CA.
        internal: Credentials,
        /// Presented instead to clients that ask for one of its names.
        public: Option<Credentials>,
    },
}

/// A connection whose protocol is known.
pub struct Accepted {
    /// Its plaintext.
    pub stream: Stream,
    /// Its client.
    pub caller: Caller,
    /// Whether it speaks HTTP/2 instead of HTTP/1.1.
    pub is_grpc: bool,
}

impl Acceptor {
    /// Does the handshake. `None`: it failed or timed out; a refusal is logged and counted.
    pub async fn accept(&self, tcp: TcpStream) -> Option<(Stream, Caller)> {
        let protocol = if matches!(self, Acceptor::Grpc(_)) { GRPC } else { HTTP };
        self.handshake(tcp, &[protocol]).await.map(|accepted| (accepted.stream, accepted.caller))
    }

    /// The same for a port that serves both HTTP/1.1 and gRPC. A client that offers both gets HTTP/1.1. Without TLS,
    /// it waits for the client's first bytes with no timeout.
    pub async fn accept_either(&self, tcp: TcpStream) -> Option<Accepted> {
        if !matches!(self, Acceptor::Plain) {
            return self.handshake(tcp, &[HTTP, GRPC]).await;
        }
        // No method of HTTP/1.1 starts like the preface, which clients write in one piece.
        let mut start = [0; 3];
        let is_grpc = tcp.peek(&mut start).await.ok()? == start.len() && start == *b"PRI";
        Some(Accepted { is_grpc, ..self.handshake(tcp, &[]).await? })
    }

    /// The acceptor for this connection to a port that the public shares with operators. No browser offers gRPC alone,
    /// so a client that does is asked for a certificate. `None` if the client stays silent.
    pub async fn for_client(&self, tcp: &TcpStream) -> Option<Acceptor> {
        let Acceptor::Https { internal, .. } = self else { return Some(self.clone()) };
        // An operator's hello fits. A longer one, or one in pieces, counts as the public's.
        let (mut start, mut parser) = (vec![0; 1024], rustls::server::Acceptor::default());
        let length = timeout(HANDSHAKE_TIMEOUT, tcp.peek(&mut start)).await.ok()?.ok()?;
        let hello = parser.read_tls(&mut &start[..length]).ok().and_then(|_| parser.accept().ok()?);
        let is_grpc =
            hello.is_some_and(|it| it.client_hello().alpn().is_some_and(|offered| offered.eq([GRPC])));
        Some(if is_grpc { Acceptor::MutualHttps(internal.clone()) } else { self.clone() })
    }

    async fn handshake(&self, tcp: TcpStream, protocols: &[&[u8]]) -> Option<Accepted> {
        let (clients, buffer_bytes) = match self {
            Acceptor::Plain => {
                let caller = Caller::plain(tcp.peer_addr().ok().map(|peer| peer.ip()));
                return Some(Accepted { stream: Box::new(tcp), caller, is_grpc: false });
            }
            Acceptor::Grpc(own) => (Some(own), READ_BUFFER_BYTES),
            Acceptor::MutualHttps(own) => (Some(own), UNBUFFERED),
            Acceptor::Https { .. } => (None, UNBUFFERED),
        };
        let client = clients.map(|own| Peer::expect(Side::Client, own));
        let (peer, config) = (tcp.peer_addr().ok()?, self.config(clients, protocols).ok()?);
        let start = |tcp| {
            Box::pin(
                TlsAcceptor::from(config).accept(BufReader::with_capacity(buffer_bytes, tcp)).into_fallible(),
            )
        };
        // All peers and frontends dial a node at once, after a start or a partition.
        let handshake = async {
            if matches!(self, Acceptor::Grpc(_)) { paced(tcp, start).await } else { Some(start(tcp).await) }
        };
        match timeout(HANDSHAKE_TIMEOUT, handshake).await.ok()?? {
            Ok(tls) => {
                let leaf = tls.get_ref().1.peer_certificates().and_then(<[_]>::first);
                let caller = Caller::certified(leaf.map(AsRef::as_ref), peer.ip());
                let is_grpc = tls.get_ref().1.alpn_protocol() == Some(GRPC);
                let stream = match client {
                    Some(client) => client.identified_by(tls.get_ref().1).guard(tls),
                    None => Box::new(tls),
                };
                Some(Accepted { stream, caller, is_grpc })
            }
            Err((error, mut tcp)) => {
                report(peer, &error);
                // Closing with unread input sends a reset, which can destroy the alert that names the cause.
                tcp.shutdown().await.ok()?;
                let _ = timeout(LINGER, tokio::io::copy(&mut tcp, &mut tokio::io::sink())).await;
                None
            }
        }
    }

    fn config(
        &self,
        clients: Option<&Credentials>,
        protocols: &[&[u8]],
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        let builder =
            ServerConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions()?;
        let builder = match clients {
            Some(trusted) => builder.with_client_cert_verifier(trusted.current().trust.clients.clone()),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config.into())
    }
}

impl ResolvesServerCert for Acceptor {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_wanted =
            |public: &&Credentials| hello.server_name().is_some_and(|name| public.is_valid_for(name));
        let own = match self {
            Acceptor::Plain => return None,
            Acceptor::Grpc(own) | Acceptor::MutualHttps(own) => own,
            Acceptor::Https { internal, public } => public.as_ref().filter(is_wanted).unwrap_or(internal),
        };
        Some(Arc::clone(&own.current().key))
    }
}

fn report(peer: SocketAddr, error: &io::Error) {
    // Other kinds are hang-ups, as from a load balancer's TCP check.
    if error.kind() != ErrorKind::InvalidData {
        return;
    }
    metrics::counter!("agora_tls_refusals_total", "stage" => "handshake").increment(1);
    if warning_is_due() {
        tracing::warn!(%peer, %error, "TLS handshake failed");
    }
}

/// Keeps strangers from filling the log.
pub(crate) fn warning_is_due() -> bool {
    static WARNED: Mutex<Option<Instant>> = Mutex::new(None);
    let mut warned = WARNED.lock();
    let is_due = warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
    if is_due {
        *warned = Some(Instant::now());
    }
    is_due
}
