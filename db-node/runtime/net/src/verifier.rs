//! The client side of mutual TLS: rustls's own checks against the current files, and then the server's role.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use crate::certificate::{self, CertRole};
use crate::credentials::Credentials;
use crate::trust::PROVIDER;

#[derive(Clone, Debug)]
pub(crate) struct Verifier {
    pub credentials: Credentials,
    /// Processes share host names, so the name alone would let a frontend pose as a voter.
    pub server: CertRole,
}

impl Verifier {
    pub fn config(&self, protocol: &[u8]) -> Result<ClientConfig, Error> {
        let this = Arc::new(self.clone());
        let mut config = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(this.clone())
            .with_client_cert_resolver(this);
        config.alpn_protocols = vec![protocol.to_vec()];
        // A resumed session would skip verification, and so outlive its certificate.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.credentials.current().trust.servers.verify_server_cert(
            leaf,
            intermediates,
            name,
            ocsp,
            now,
        )?;
        certificate::require(CertRole::of(leaf), &[self.server])
            .map_err(|why| Error::General(format!("the server's {why}")))?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.credentials.current().trust.servers.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.credentials.current().trust.servers.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

impl ResolvesClientCert for Verifier {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.credentials.current().key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
