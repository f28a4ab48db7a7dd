//! Who is at the other end of an accepted connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::Extensions;

use crate::{CertRole, certificate};

/// A connection's client. The default has proved nothing, and may do nothing that needs a role.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// Without TLS there are no roles: whoever passes the [`Guard`](crate::Guard) may do everything.
    pub is_plain: bool,
    /// The role in its verified certificate.
    pub role: Option<CertRole>,
    /// The subject of that certificate.
    pub subject: Option<Arc<str>>,
    /// Where it connected from.
    pub address: Option<IpAddr>,
}

impl Caller {
    pub(crate) fn plain(address: Option<IpAddr>) -> Self {
        Caller { is_plain: true, address, ..Caller::default() }
    }

    pub(crate) fn certified(leaf: Option<&[u8]>, address: IpAddr) -> Self {
        let (role, subject) = (leaf.and_then(CertRole::of), leaf.and_then(certificate::subject));
        Caller { is_plain: false, role, subject: subject.map(Arc::from), address: Some(address) }
    }

    /// The caller of a request.
    pub fn of(request: &Extensions) -> Self {
        request.get().cloned().unwrap_or_default()
    }

    /// Checks that the caller has one of these roles.
    ///
    /// # Errors
    /// The message for the caller.
    pub fn require(&self, allowed: &[CertRole]) -> Result<(), String> {
        if self.is_plain {
            return Ok(());
        }
        certificate::require(self.role, allowed).map_err(|why| {
            metrics::counter!("agora_tls_refusals_total", "stage" => "role").increment(1);
            format!("permission denied: the client's {why}")
        })
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.subject.as_deref().unwrap_or("no certificate"))?;
        self.address.map_or(Ok(()), |address| write!(f, " at {address}"))
    }
}
