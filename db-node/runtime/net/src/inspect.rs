//! Checks the certificate that a running server presents. Open connections outlive their certificates, so
//! only a new handshake tells.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::requirements::explain;
use crate::verifier::Verifier;
use crate::{CertRole, Credentials, HostPort, Usage, Validity};

impl Credentials {
    /// Validates the certificate of the server at this address, as its peers would. It has no timeout.
    ///
    /// # Errors
    /// The server presented none: it is down, or does not speak TLS.
    pub async fn inspect(&self, server: CertRole, address: HostPort) -> io::Result<Validity> {
        let mut config =
            Verifier { credentials: self.clone(), server }.config(b"h2").map_err(io::Error::other)?;
        config.alpn_protocols.clear();
        let name = ServerName::try_from(address.host()).map_err(io::Error::other)?;
        let tcp = TcpStream::connect(&address.resolve().await?[..]).await?;
        match TlsConnector::from(Arc::new(config)).connect(name, tcp).await {
            Ok(tls) => {
                let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
                // It may have no peers.
                let usage = if server == CertRole::Financial { Usage::Server } else { Usage::Process };
                Ok(self.current().validate(chain, &usage(server, address)))
            }
            Err(error) => match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(cause @ rustls::Error::InvalidCertificate(_)) => Ok(Validity::Invalid(explain(cause))),
                _ => Err(error),
            },
        }
    }
}
