//! Outgoing connections.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use axum::BoxError;
use axum::http::Extensions;
use axum::http::header::{AUTHORIZATION, HeaderMap};
use hyper_util::client::legacy::connect::{Connection, HttpInfo};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::{self, Endpoint, Uri};
use tower::util::{BoxService, MapResultLayer};

use crate::faults::{self, Direction, Wire};
use crate::revocable::Peer;
use crate::trust::Side;
use crate::verifier::Verifier;
use crate::{CertRole, HostPort, Proof, READ_BUFFER_BYTES, Secret, Stream};

/// How long one IP address of a name may take before the next is tried.
const FALLBACK_AFTER: Duration = Duration::from_millis(300);

type Connecting = Pin<Box<dyn Future<Output = Result<transport::Channel, transport::Error>> + Send + Sync>>;

impl HostPort {
    /// A gRPC endpoint to tune and then pass to a [`Dialer`].
    ///
    /// # Errors
    /// The address makes no URI.
    pub fn endpoint(&self) -> Result<Endpoint, transport::Error> {
        Endpoint::from_shared(format!("http://{self}"))
    }
}

/// A gRPC channel whose calls carry the secret, if the cluster has one.
pub type Channel = InterceptedService<transport::Channel, Dialer>;

/// Connects to servers of one role. The default uses no TLS, and proves nothing.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    tls: Option<Verifier>,
    secret: Option<Secret>,
}

impl Interceptor for Dialer {
    fn call(&mut self, request: tonic::Request<()>) -> tonic::Result<tonic::Request<()>> {
        let (mut metadata, extensions, ()) = request.into_parts();
        metadata.as_mut().extend(self.headers());
        Ok(tonic::Request::from_parts(metadata, extensions, ()))
    }
}

impl Dialer {
    /// With a certificate, it uses mutual TLS and accepts only servers of this role.
    pub fn new(proof: &Proof, server: CertRole) -> Self {
        match proof.clone() {
            Proof::None => Dialer::default(),
            Proof::Secret(secret) => Dialer { tls: None, secret: Some(secret) },
            Proof::Certificate(credentials) => {
                Dialer { tls: Some(Verifier { credentials, server }), secret: None }
            }
        }
    }

    /// For a frontend's public routes, where `Authorization` is a user's.
    pub fn without_secret(self) -> Self {
        Dialer { secret: None, ..self }
    }

    fn headers(&self) -> HeaderMap {
        self.secret.iter().filter_map(|secret| Some((AUTHORIZATION, secret.authorization().0?))).collect()
    }

    /// Opens a gRPC channel.
    ///
    /// # Errors
    /// The name does not resolve, the connection fails, or either side refuses the other's certificate.
    pub async fn connect(&self, endpoint: Endpoint) -> Result<Channel, transport::Error> {
        Ok(Channel::new(self.connect_boxed(endpoint).await?, self.clone()))
    }

    /// An unboxed future is compiled in every crate that awaits it, here with the whole HTTP/2 client.
    fn connect_boxed(&self, endpoint: Endpoint) -> Connecting {
        let connector = self.connector();
        Box::pin(async move { endpoint.connect_with_connector(connector).await })
    }

    /// A gRPC channel that connects at its first call.
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        Channel::new(endpoint.connect_with_connector_lazy(self.connector()), self.clone())
    }

    /// An HTTP/1.1 client that ignores the environment's proxy and follows certificate reloads.
    pub fn http(&self) -> reqwest::ClientBuilder {
        let mut builder = reqwest::Client::builder().no_proxy().default_headers(self.headers());
        if let Some(secret) = self.secret.clone() {
            builder = builder.connector_layer(MapResultLayer::new(move |made| checked(&secret, made)));
        }
        match self.tls.as_ref().and_then(|verifier| verifier.config(b"http/1.1").ok()) {
            Some(config) => builder.use_preconfigured_tls(config),
            None => builder,
        }
    }

    /// Grows when the secret changes or the TLS files are reloaded. Replace an [HTTP client](Dialer::http) then, or its
    /// pooled connections would outlive the revocation of their server.
    pub fn generation(&self) -> u64 {
        let of_tls = self.tls.as_ref().map(|verifier| verifier.credentials.current().generation);
        of_tls.or_else(|| Some(self.secret.as_ref()?.authorization().1)).unwrap_or(0)
    }

    fn connector(&self) -> BoxService<Uri, TokioIo<Stream>, io::Error> {
        let dialer = self.clone();
        BoxService::new(tower::service_fn(move |uri| dialer.clone().dial(uri)))
    }

    async fn dial(self, uri: Uri) -> io::Result<TokioIo<Stream>> {
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let address: HostPort = authority.parse().map_err(io::Error::other)?;
        let link = address.to_string();
        faults::cross(&link, Direction::Out).await;
        let tcp = connect(&address).await?;
        if let Some(secret) = &self.secret {
            secret.check_server(tcp.peer_addr()?)?;
        }
        tcp.set_nodelay(true)?;
        let tcp = Wire::new(tcp, link);
        let Some(verifier) = self.tls else { return Ok(TokioIo::new(Box::new(tcp))) };
        let server = Peer::expect(Side::Server, &verifier.credentials);
        let config = std::sync::Arc::new(verifier.config(b"h2").map_err(io::Error::other)?);
        let name = ServerName::try_from(address.host()).map_err(io::Error::other)?;
        let tcp = BufReader::with_capacity(READ_BUFFER_BYTES, tcp);
        let failed = |error: io::Error| io::Error::new(error.kind(), HandshakeError(error));
        let mut tls = TlsConnector::from(config).connect(name, tcp).await.map_err(failed)?;
        // In TLS 1.3 the server verifies our certificate after our side of the handshake. Wait for its HTTP/2
        // settings or its alert, which hyper would reduce to "connection closed".
        tls.fill_buf().await.map_err(failed)?;
        Ok(TokioIo::new(server.identified_by(tls.get_ref().1).guard(tls)))
    }
}

/// A connection that reqwest has made, if it may carry the secret.
fn checked<C: Connection>(secret: &Secret, made: Result<C, BoxError>) -> Result<C, BoxError> {
    let (connection, mut facts) = (made?, Extensions::new());
    connection.connected().get_extras(&mut facts);
    secret.check_server(facts.get::<HttpInfo>().ok_or("the server's address is unknown")?.remote_addr())?;
    Ok(connection)
}

async fn connect(address: &HostPort) -> io::Result<TcpStream> {
    let found = address.resolve().await?;
    let (last, others) = found.split_last().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut first_error = None;
    for candidate in others {
        match timeout(FALLBACK_AFTER, TcpStream::connect(candidate)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => first_error = first_error.or(Some(error)),
            Err(_) => {}
        }
    }
    TcpStream::connect(last).await.map_err(|error| first_error.unwrap_or(error))
}

/// The cause is no `source`, or printed chains would show it twice.
#[derive(Debug, thiserror::Error)]
#[error("TLS handshake failed: {0}")]
struct HandshakeError(io::Error);

/// Whether we refused the server's certificate, or the server sent an alert, as it does to refuse ours.
pub fn is_tls_refusal(error: &(dyn Error + 'static)) -> bool {
    use rustls::Error::{AlertReceived, General, InvalidCertificate, NoCertificatesPresented};
    if let Some(HandshakeError(cause)) = error.downcast_ref() {
        is_tls_refusal(cause)
    } else if let Some(error) = error.downcast_ref::<io::Error>() {
        // Its `source` skips the payload.
        error.get_ref().is_some_and(|payload| is_tls_refusal(payload))
    } else if let Some(error) = error.downcast_ref::<rustls::Error>() {
        // Our verifier reports a wrong role as `General`.
        matches!(error, InvalidCertificate(_) | NoCertificatesPresented | AlertReceived(_) | General(_))
    } else {
        error.source().is_some_and(is_tls_refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_decides_and_not_the_text() {
        let status = |cause| tonic::Status::from_error(Box::new(io::Error::other(HandshakeError(cause))));
        for refusal in [
            rustls::Error::InvalidCertificate(rustls::CertificateError::Expired),
            rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA),
        ] {
            assert!(!is_tls_refusal(&tonic::Status::unavailable(refusal.to_string())));
            assert!(!is_tls_refusal(&status(io::Error::other(refusal.to_string()))));
            assert!(is_tls_refusal(&status(io::Error::other(refusal))));
        }
        assert!(!is_tls_refusal(&status(io::ErrorKind::ConnectionReset.into())));
    }
}
