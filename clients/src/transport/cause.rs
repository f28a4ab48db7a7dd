//! Classifies an HTTP client error by the types of its causes.

use std::error::Error;
use std::io;

/// Whether the server's certificate failed verification.
pub(super) fn is_bad_certificate(error: &(dyn Error + 'static)) -> bool {
    matches!(find(error), Some(rustls::Error::InvalidCertificate(_)))
}

/// Whether the response is not HTTP, such as a TLS alert in reply to a plaintext request.
pub(super) fn is_not_http(error: &(dyn Error + 'static)) -> bool {
    find::<hyper::Error>(error)
        .is_some_and(|error| error.is_parse() && !error.is_parse_status() && !error.is_parse_too_large())
}

fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    match error.downcast_ref::<io::Error>() {
        // Its `source` skips the payload.
        Some(error) => find(error.get_ref()?),
        None => error.downcast_ref().or_else(|| find(error.source()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_decides_and_not_the_text() {
        let expired = rustls::Error::InvalidCertificate(rustls::CertificateError::Expired);
        assert!(!is_bad_certificate(&io::Error::other(expired.to_string())));
        assert!(is_bad_certificate(&io::Error::other(io::Error::other(expired))));
        assert!(!is_bad_certificate(&io::Error::other(rustls::Error::DecryptError)));
        assert!(!is_not_http(&io::Error::other("invalid HTTP version parsed")));
    }
}
