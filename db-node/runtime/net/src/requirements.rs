//! What a certificate must satisfy for its use, with errors that name the cause.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use humantime::format_rfc3339_seconds;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use x509_cert::ext::pkix::ExtendedKeyUsage;

use crate::HostPort;
use crate::certificate::{self, CertRole};

const WARN_BEFORE: Duration = Duration::from_secs(14 * 86_400);

/// What a certificate is used for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Calling the cluster, as an operator does.
    Client,
    /// Running a process with this role, which others reach at this address.
    Process(CertRole, HostPort),
    /// The same for a process that calls no other.
    Server(CertRole, HostPort),
    /// A frontend's public name. The issuer need not be the cluster's CA.
    Public,
}

/// Whether peers accept a certificate now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Validity {
    /// For at least two more weeks.
    Valid,
    /// It needs renewal; the text gives the date.
    Expiring(String),
    /// They refuse it for this reason.
    Invalid(String),
}

impl Validity {
    /// Checks an expiry date alone. `what` is the subject of the message.
    pub fn until(what: &str, expiry: SystemTime) -> Validity {
        match expiry.duration_since(SystemTime::now()) {
            Err(_) => Validity::Invalid(format!("{what} expired at {}", format_rfc3339_seconds(expiry))),
            Ok(left) if left < WARN_BEFORE => {
                Validity::Expiring(format!("{what} expires at {}", format_rfc3339_seconds(expiry)))
            }
            Ok(_) => Validity::Valid,
        }
    }
}

impl Usage {
    pub(crate) fn needs_client_auth(&self) -> bool {
        !matches!(self, Usage::Public | Usage::Server(..))
    }

    /// Checks what depends on neither the time nor the CAs: role, host and extended key usage.
    pub(crate) fn check(&self, leaf: &CertificateDer<'_>) -> Result<(), String> {
        if let Usage::Process(role, address) | Usage::Server(role, address) = self {
            certificate::require(CertRole::of(leaf), &[*role]).map_err(|why| format!("the {why}"))?;
            if !address.is_unspecified() && !names_host(leaf, &address.host()) {
                return Err(wrong_host(leaf, &address.host()));
            }
        }
        // Without the extension, every purpose is allowed.
        let Some(ExtendedKeyUsage(allowed)) = extended_key_usage(leaf) else { return Ok(()) };
        let purposes = [
            (*self != Usage::Client, ID_KP_SERVER_AUTH, "serverAuth"),
            (self.needs_client_auth(), ID_KP_CLIENT_AUTH, "clientAuth"),
        ];
        match purposes.into_iter().find(|(is_needed, oid, _)| *is_needed && !allowed.contains(oid)) {
            Some((.., name)) => Err(format!("the certificate's extended key usage lacks {name}")),
            None => Ok(()),
        }
    }
}

fn extended_key_usage(der: &[u8]) -> Option<ExtendedKeyUsage> {
    Some(Certificate::from_der(der).ok()?.tbs_certificate.get().ok()??.1)
}

pub(crate) fn names_host(leaf: &CertificateDer<'_>, host: &str) -> bool {
    let parsed = (ParsedCertificate::try_from(leaf), ServerName::try_from(host));
    matches!(parsed, (Ok(leaf), Ok(name)) if verify_server_name(&leaf, &name).is_ok())
}

/// The cluster file does not give the public name, so a renewal must keep one of the previous names.
pub(crate) fn keeps_a_host(leaf: &CertificateDer<'_>, previous: &CertificateDer<'_>) -> Result<(), String> {
    let [new, old] = [leaf, previous].map(|der| certificate::hosts(der).unwrap_or_default());
    // Either may have wildcards.
    let overlaps = old.iter().any(|host| new.contains(host) || names_host(leaf, host))
        || new.iter().any(|host| names_host(previous, host));
    if overlaps || old.is_empty() { Ok(()) } else { Err(wrong_host(leaf, &old.join(" or "))) }
}

fn wrong_host(leaf: &CertificateDer<'_>, wanted: &str) -> String {
    let hosts = certificate::hosts(leaf).unwrap_or_default();
    let found = if hosts.is_empty() { "no host".to_owned() } else { hosts.join(", ") };
    format!("the certificate is not valid for the host {wanted}: it names {found}")
}

/// Checks the validity period. `what` is the subject of the message.
pub(crate) fn period(what: &str, der: &[u8]) -> Validity {
    let Ok(parsed) = Certificate::from_der(der) else { return Validity::Valid };
    let (period, now) = (parsed.tbs_certificate.validity, SystemTime::now());
    let [from, until] =
        [period.not_before, period.not_after].map(|time| UNIX_EPOCH + time.to_unix_duration());
    if now < from {
        Validity::Invalid(format!("{what} is not valid before {}", format_rfc3339_seconds(from)))
    } else {
        Validity::until(what, until)
    }
}

/// rustls prints times as Unix seconds, and some causes as bare identifiers.
pub(crate) fn explain(error: &rustls::Error) -> String {
    use rustls::CertificateError::{ExpiredContext, Revoked, UnknownIssuer};
    match error {
        rustls::Error::InvalidCertificate(ExpiredContext { not_after, .. }) => {
            let until = UNIX_EPOCH + Duration::from_secs(not_after.as_secs());
            format!("the certificate expired at {}", format_rfc3339_seconds(until))
        }
        rustls::Error::InvalidCertificate(UnknownIssuer) => {
            "the certificate is not signed by a trusted CA (UnknownIssuer)".into()
        }
        rustls::Error::InvalidCertificate(Revoked) => "the certificate is revoked".into(),
        error => error.to_string(),
    }
}
