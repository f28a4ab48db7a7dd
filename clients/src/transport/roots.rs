//! The CAs and revocation lists against which the frontends' certificates are verified.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use reqwest::{Certificate, ClientBuilder};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// A client that trusts those of this PEM file, or else the system's.
pub(super) fn trusting(file: Option<&Path>) -> Result<ClientBuilder, Error> {
    let Some(path) = file else {
        let system = rustls_native_certs::load_native_certs().certs;
        let roots = system.iter().filter_map(|der| Certificate::from_der(der).ok());
        return Ok(roots.fold(ClientBuilder::new(), ClientBuilder::add_root_certificate));
    };
    read(path).map(|config| ClientBuilder::new().use_preconfigured_tls(config)).map_err(|why| {
        Error::Configuration(format!("can't use {} as a CA certificate: {why}", path.display()))
    })
}

/// reqwest's own support for CRLs would refuse every CA that has none.
fn read(path: &Path) -> Result<ClientConfig, Box<dyn std::error::Error>> {
    let mut pem = Vec::new();
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut pem)? as u64 > FILE_BYTES_MAX {
        return Err(format!("it is larger than {FILE_BYTES_MAX} bytes").into());
    }
    let (pem, mut roots) = (pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem), RootCertStore::empty());
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    for authority in
        found.ok().filter(|found| !found.is_empty()).ok_or("it holds no valid PEM certificate")?
    {
        roots.add(authority)?;
    }
    let crls = CertificateRevocationListDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    #[allow(deprecated, reason = "ring is the only provider in this build")]
    let provider = CryptoProvider::get_default().cloned().unwrap_or_else(|| ring::default_provider().into());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    // rustls consults only the first CRL of a CA, and newer ones are appended.
    let verifier = verifier.with_crls(crls.into_iter().rev()).allow_unknown_revocation_status().build()?;
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(config.with_webpki_verifier(verifier).with_no_client_auth())
}
