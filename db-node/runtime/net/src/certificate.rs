//! What is read from a certificate besides what rustls verifies: its subject, role, hosts and expiry.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::ORGANIZATIONAL_UNIT_NAME;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// What the holder of a certificate may do. It is the subject's organizational unit (OU).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertRole {
    /// A member of the customer group.
    Customer,
    /// A member of the product group.
    Product,
    /// A buyer or seller frontend.
    Frontend,
    /// The financial service.
    Financial,
    /// An operator.
    Admin,
}

impl CertRole {
    const ALL: [Self; 5] = [Self::Customer, Self::Product, Self::Frontend, Self::Financial, Self::Admin];

    /// As it is written in a certificate.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Customer => "customer",
            Self::Product => "product",
            Self::Frontend => "frontend",
            Self::Financial => "financial",
            Self::Admin => "admin",
        }
    }

    /// `None` unless the certificate names exactly one role.
    pub(crate) fn of(der: &[u8]) -> Option<Self> {
        let subject = Certificate::from_der(der).ok()?.tbs_certificate.subject;
        let parts = subject.0.iter().flat_map(|part| part.0.iter());
        let units = parts.filter(|part| part.oid == ORGANIZATIONAL_UNIT_NAME);
        let mut roles = units.filter_map(|unit| str::from_utf8(unit.value.value()).ok()?.parse().ok());
        roles.next().filter(|_| roles.next().is_none())
    }
}

impl fmt::Display for CertRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for CertRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| format!("expected one of {}", Self::ALL.map(Self::as_str).join(", ")))
    }
}

pub(crate) fn require(found: Option<CertRole>, allowed: &[CertRole]) -> Result<(), String> {
    let found = match found {
        Some(role) if allowed.contains(&role) => return Ok(()),
        Some(role) => format!("has the role {role}"),
        None => "has no single role in its subject's OU".to_owned(),
    };
    let allowed: Vec<_> = allowed.iter().map(|role| role.as_str()).collect();
    Err(format!("certificate {found}, but {} is required", allowed.join(" or ")))
}

pub(crate) fn subject(der: &[u8]) -> Option<String> {
    Some(Certificate::from_der(der).ok()?.tbs_certificate.subject.to_string())
}

/// Since the Unix epoch.
pub(crate) fn expiry(der: &[u8]) -> Option<Duration> {
    Some(Certificate::from_der(der).ok()?.tbs_certificate.validity.not_after.to_unix_duration())
}

pub(crate) fn hosts(der: &[u8]) -> Option<Vec<String>> {
    let (_, SubjectAltName(names)) = Certificate::from_der(der).ok()?.tbs_certificate.get().ok()??;
    let host = |name| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(ip) => {
            let v4 = <[u8; 4]>::try_from(ip.as_bytes()).map(IpAddr::from);
            Some(v4.or(<[u8; 16]>::try_from(ip.as_bytes()).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    };
    Some(names.into_iter().filter_map(host).collect())
}
