//! Recognizes a refused TLS handshake among an error's causes.

use std::error::Error;
use std::io;

/// The cause is no `source`, or printed chains would show it twice.
#[derive(Debug, thiserror::Error)]
#[error("TLS handshake failed: {0}")]
pub(crate) struct HandshakeError(pub io::Error);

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
