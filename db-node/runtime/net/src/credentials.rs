//! A certificate, its key and the trusted CAs, from PEM files that are reloaded when they change.

use std::fmt::{self, Display};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use crate::certificate::{self, CertRole};
use crate::requirements::{self, Usage, Validity};
use crate::trust::{PROVIDER, REVOKED, Side, Trust, certificates};

pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where credentials are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemFiles {
    /// One or more trusted CA certificates, and any CRLs.
    pub ca: PathBuf,
    /// The certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// Its unencrypted private key.
    pub key: PathBuf,
}

/// Why a PEM file can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("can't use {path} for TLS: {why}")]
pub struct TlsError {
    path: PathBuf,
    why: String,
}

fn unusable(path: &Path, why: impl Display) -> TlsError {
    TlsError { path: path.to_owned(), why: why.to_string() }
}

/// The TLS identity of a process. Cheap to clone.
#[derive(Clone)]
pub struct Credentials {
    files: Arc<PemFiles>,
    state: Arc<Mutex<State>>,
}

struct State {
    checked: Instant,
    contents: Result<[Vec<u8>; 3], TlsError>,
    /// Rejected contents are tried again: a certificate may not be valid yet.
    is_rejected: bool,
    loaded: Arc<Loaded>,
}

pub(crate) struct Loaded {
    pub key: Arc<CertifiedKey>,
    pub trust: Trust,
    /// The number of reloads.
    pub generation: u64,
    /// What every load is checked against, if it is known.
    usage: Option<Usage>,
}

impl Loaded {
    fn role(&self) -> Option<CertRole> {
        CertRole::of(self.key.cert.first()?)
    }

    fn validity(&self) -> Validity {
        self.validate(&self.key.cert, self.usage.as_ref().unwrap_or(&Usage::Client))
    }

    /// Validates a chain as a peer with these CAs would.
    pub fn validate(&self, chain: &[CertificateDer<'_>], usage: &Usage) -> Validity {
        let Some((leaf, intermediates)) = chain.split_first() else {
            return Validity::Invalid("there is no certificate".into());
        };
        let verified = usage
            .check(leaf)
            .and_then(|()| self.verify(chain, usage).map_err(|error| requirements::explain(&error)));
        match (requirements::period("the certificate", leaf), verified) {
            (Validity::Invalid(why), _) | (_, Err(why)) => return Validity::Invalid(why),
            (Validity::Expiring(when), _) => return Validity::Expiring(when),
            (Validity::Valid, Ok(())) => {}
        }
        // rustls ignores the dates of a root, but other clients do not.
        let roots = self.trust.authorities.iter().filter(|_| *usage != Usage::Public);
        for issuer in intermediates.iter().chain(roots) {
            if let Validity::Expiring(when) | Validity::Invalid(when) =
                requirements::period("a CA certificate", issuer)
            {
                return Validity::Expiring(when);
            }
        }
        Validity::Valid
    }

    fn verify(&self, chain: &[CertificateDer<'_>], usage: &Usage) -> Result<(), rustls::Error> {
        if usage.needs_client_auth() {
            self.trust.verify(Side::Client, chain, UnixTime::now())?;
        }
        if let Usage::Process(..) | Usage::Server(..) = usage {
            self.trust.verify(Side::Server, chain, UnixTime::now())?;
        }
        Ok(())
    }

    fn verify_own(&self) -> Result<(), rustls::Error> {
        self.verify(&self.key.cert, self.usage.as_ref().unwrap_or(&Usage::Client))
    }

    /// Takes only the new CRLs from rejected files: a flawed certificate must not delay a revocation. A CRL with a
    /// bad signature would fail every handshake, and shows on our own certificate.
    fn with_crls_of(&self, ca: &Path) -> Option<Loaded> {
        let (trust, generation) = (self.trust.with_crls_of(&read(ca).ok()?)?, self.generation + 1);
        let next = Loaded { key: Arc::clone(&self.key), trust, generation, usage: self.usage.clone() };
        let is_usable =
            next.verify_own().err().is_none_or(|error| error == REVOKED) || self.verify_own().is_err();
        is_usable.then_some(next)
    }

    /// A reload must not replace a certificate that peers accept with one that they would refuse.
    fn may_replace(&self, previous: &Loaded) -> Result<(), String> {
        match (previous.validity(), self.validity()) {
            (Validity::Invalid(_), _) => return Ok(()),
            (_, Validity::Invalid(why)) => return Err(why),
            _ => {}
        }
        match (self.key.cert.first().zip(previous.key.cert.first()), previous.role()) {
            (Some((new, old)), _) if self.usage == Some(Usage::Public) => {
                requirements::keeps_a_host(new, old)
            }
            (_, Some(role)) => certificate::require(self.role(), &[role]).map_err(|why| format!("the {why}")),
            (_, None) => Ok(()),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.files, f)
    }
}

impl Credentials {
    /// Reads the files.
    ///
    /// # Errors
    /// One is unreadable or malformed, or the key is not the certificate's.
    pub fn load(files: PemFiles) -> Result<Self, TlsError> {
        Self::open(files, None)
    }

    /// Reads the files, and checks the certificate for this usage, now and at each reload. Its dates and its
    /// issuer are left to [`Credentials::validity`], so that a process can start and wait for a renewal.
    ///
    /// # Errors
    /// As [`Credentials::load`], or the role, the host or the extended key usage is wrong.
    pub fn load_for(files: PemFiles, usage: Usage) -> Result<Self, TlsError> {
        Self::open(files, Some(usage))
    }

    fn open(files: PemFiles, usage: Option<Usage>) -> Result<Self, TlsError> {
        let contents = files.read()?;
        let loaded = files.parse(&contents, usage, None)?.into();
        let state = State { checked: Instant::now(), contents: Ok(contents), is_rejected: false, loaded };
        Ok(Credentials { files: files.into(), state: Arc::new(state.into()) })
    }

    /// Checks the certificate's role.
    ///
    /// # Errors
    /// It has another one.
    pub fn require(&self, role: CertRole) -> Result<(), TlsError> {
        certificate::require(self.role(), &[role])
            .map_err(|why| unusable(&self.files.cert, format!("the {why}")))
    }

    /// The certificate's role, if it has exactly one.
    pub fn role(&self) -> Option<CertRole> {
        self.current().role()
    }

    /// The host names and IP addresses in the certificate.
    pub fn hosts(&self) -> Vec<String> {
        self.current().key.cert.first().and_then(|leaf| certificate::hosts(leaf)).unwrap_or_default()
    }

    /// Whether the certificate names this host.
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.current().key.cert.first().is_some_and(|leaf| requirements::names_host(leaf, host))
    }

    /// Whether peers with the same CAs accept the certificate now.
    pub fn validity(&self) -> Validity {
        self.current().validity()
    }

    /// Whether a CRL lists the certificate, and it is valid otherwise.
    pub fn is_revoked(&self) -> bool {
        self.current().verify_own() == Err(REVOKED)
    }

    /// Keeps reloading while there are no handshakes, so that the expiry metric follows a renewal. Logs an
    /// invalid or expiring certificate at once, and then daily.
    pub async fn watch(self) {
        let (mut last, mut logged) = (Validity::Valid, Instant::now());
        loop {
            let (validity, cert) = (self.validity(), self.files.cert.display().to_string());
            if validity != last || logged.elapsed() >= REMINDER_INTERVAL {
                match &validity {
                    Validity::Valid => {}
                    Validity::Expiring(when) => tracing::warn!(cert, "{when}: renew it"),
                    Validity::Invalid(why) => tracing::error!(cert, "{why}: new connections will fail"),
                }
                (last, logged) = (validity, Instant::now());
            }
            let is_rejected = self.state.lock().is_rejected;
            metrics::gauge!("agora_certificate_reload_failed", "file" => cert).set(u8::from(is_rejected));
            tokio::time::sleep(2 * RELOAD_INTERVAL).await;
        }
    }

    /// The last usable contents of the files. A renewal writes them one by one, so a bad set is skipped.
    pub(crate) fn current(&self) -> Arc<Loaded> {
        let mut state = self.state.lock();
        if state.checked.elapsed() >= RELOAD_INTERVAL {
            state.checked = Instant::now();
            let contents = self.files.read();
            let is_new = contents != state.contents;
            if is_new || state.is_rejected {
                state.contents = contents.clone();
                let parsed = contents.and_then(|contents| {
                    self.files.parse(&contents, state.loaded.usage.clone(), Some(&state.loaded))
                });
                state.is_rejected = parsed.is_err();
                match parsed {
                    Ok(loaded) => {
                        state.loaded = loaded.into();
                        tracing::info!(cert = %self.files.cert.display(), "reloaded the TLS files");
                    }
                    Err(error) if is_new => tracing::warn!(%error, "keeping the previous TLS files"),
                    Err(_) => {}
                }
                if state.is_rejected
                    && let Some(loaded) = state.loaded.with_crls_of(&self.files.ca)
                {
                    state.loaded = loaded.into();
                    tracing::info!(ca = %self.files.ca.display(), "loaded a new CRL");
                }
            }
        }
        Arc::clone(&state.loaded)
    }
}

impl PemFiles {
    fn read(&self) -> Result<[Vec<u8>; 3], TlsError> {
        Ok([read(&self.ca)?, read(&self.cert)?, read(&self.key)?])
    }

    fn parse(
        &self,
        [ca, cert, key]: &[Vec<u8>; 3],
        usage: Option<Usage>,
        previous: Option<&Loaded>,
    ) -> Result<Loaded, TlsError> {
        let trust = Trust::parse(ca).map_err(|why| unusable(&self.ca, why))?;
        let chain = certificates(cert).map_err(|why| unusable(&self.cert, why))?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| unusable(&self.key, "it holds no unencrypted PEM private key"))?;
        let key = CertifiedKey::from_der(chain, key, &PROVIDER).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                unusable(&self.key, format!("it is not the key of {}", self.cert.display()))
            }
            rustls::Error::InvalidCertificate(error) => unusable(&self.cert, error),
            error => unusable(&self.key, error),
        })?;
        if let Some((usage, leaf)) = usage.as_ref().zip(key.cert.first()) {
            usage.check(leaf).map_err(|why| unusable(&self.cert, why))?;
        }
        let generation = previous.map_or(0, |previous| previous.generation + 1);
        let loaded = Loaded { key: key.into(), trust, generation, usage };
        if let Some(previous) = previous {
            loaded.may_replace(previous).map_err(|why| unusable(&self.cert, why))?;
        }
        publish_expiry(&self.ca, &loaded.trust.authorities);
        publish_expiry(&self.cert, &loaded.key.cert);
        Ok(loaded)
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| unusable(path, error))? as u64 > FILE_BYTES_MAX {
        return Err(unusable(path, format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec())
}

fn publish_expiry(path: &Path, certificates: &[CertificateDer<'_>]) {
    if let Some(expiry) = certificates.iter().filter_map(|der| certificate::expiry(der)).min() {
        let file = path.display().to_string();
        metrics::gauge!("agora_certificate_expiry_timestamp_seconds", "file" => file).set(expiry);
    }
}
