//! The trusted CAs and their certificate revocation lists (CRLs).
//!
//! Both are in one PEM file, as OpenSSL allows, so a revocation reaches a machine the way its CAs do.

use std::sync::{Arc, LazyLock};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode;

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but builds far faster than aws-lc")]
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    // The default order starts with P-384, which is by far the slowest in ring.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }.into()
});

pub(crate) const REVOKED: Error = Error::InvalidCertificate(CertificateError::Revoked);

type Crls = Vec<CertificateRevocationListDer<'static>>;

/// The end of a connection that presents a certificate.
#[derive(Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

pub(crate) struct Trust {
    pub servers: Arc<WebPkiServerVerifier>,
    pub clients: Arc<dyn ClientCertVerifier>,
    pub authorities: Vec<CertificateDer<'static>>,
    /// Oldest first.
    crls: Crls,
}

impl Trust {
    pub fn parse(pem: &[u8]) -> Result<Trust, String> {
        Trust::new(certificates(pem)?, crls(pem)?)
    }

    /// The same CAs with the CRLs of this file added. `None` if it has no new ones, or they are malformed.
    pub(crate) fn with_crls_of(&self, pem: &[u8]) -> Option<Trust> {
        let new: Crls = crls(pem).ok()?.into_iter().filter(|crl| !self.crls.contains(crl)).collect();
        if new.is_empty() {
            None
        } else {
            Trust::new(self.authorities.clone(), [self.crls.clone(), new].concat()).ok()
        }
    }

    fn new(authorities: Vec<CertificateDer<'static>>, mut crls: Crls) -> Result<Trust, String> {
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| error.to_string())?;
        }
        crls.sort_by_cached_key(|crl| {
            CertificateList::from_der(crl).ok().map(|crl| crl.tbs_cert_list.this_update.to_unix_duration())
        });
        // rustls consults only the first CRL of a CA. A CA without one has revoked nothing.
        let (roots, newest_first) = (Arc::new(roots), crls.iter().rev().cloned());
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), PROVIDER.clone());
        let servers = servers.with_crls(newest_first.clone()).allow_unknown_revocation_status().build();
        let clients = WebPkiClientVerifier::builder_with_provider(roots, PROVIDER.clone());
        let clients = clients.with_crls(newest_first).allow_unknown_revocation_status().build();
        match (servers, clients) {
            (Ok(servers), Ok(clients)) => Ok(Trust { servers, clients, authorities, crls }),
            (Err(error), _) | (_, Err(error)) => Err(error.to_string()),
        }
    }

    /// Verifies a chain as a handshake at this time would, except for the server's name.
    pub fn verify(&self, side: Side, chain: &[CertificateDer<'_>], at: UnixTime) -> Result<(), Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let any_name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
        match side {
            Side::Client => self.clients.verify_client_cert(leaf, intermediates, at).map(drop),
            // Only this call applies CRLs to a server. It checks the name last.
            Side::Server => match self.servers.verify_server_cert(leaf, intermediates, &any_name, &[], at) {
                Ok(_) | Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
                    Ok(())
                }
                Err(error) => Err(error),
            },
        }
    }
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or("it holds no valid PEM certificate")
}

fn crls(pem: &[u8]) -> Result<Crls, &'static str> {
    CertificateRevocationListDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|_| "a CRL is malformed")
}
