//! Replaces hyper's own error responses with problem documents.
//!
//! hyper answers a malformed or oversized request head with an empty body, and never calls the service. So
//! the response is rewritten on its way to the socket.

use bytes::Bytes;

use crate::problem::Problem;

/// Present in all of our responses, and in none of hyper's.
const OURS: &[u8] = b"x-request-id";

/// Returns the replacement if hyper generated this response.
pub fn replacement_for(written: &[u8]) -> Option<Bytes> {
    if !written.starts_with(b"HTTP/1.1 4") || !written.ends_with(b"\r\n\r\n") {
        return None;
    }
    let has = |text: &[u8]| written.windows(text.len()).any(|window| window.eq_ignore_ascii_case(text));
    if !has(b"\ncontent-length: 0\r") || has(OURS) {
        return None;
    }
    let problem = match written.get(9..12) {
        Some(b"431") => Problem::headers_too_large(),
        Some(b"400") => Problem::malformed("malformed HTTP request"),
        _ => return None,
    };
    Some(problem.into_raw_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_error_becomes_a_problem_and_nothing_else_is_touched() {
        for (status, code) in [("431 Too Large", "headers_too_large"), ("400 Bad", "malformed_request")] {
            let bare =
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\ndate: now\r\n\r\n");
            let instead = String::from_utf8(replacement_for(bare.as_bytes()).unwrap().to_vec()).unwrap();
            let (head, body) = instead.split_once("\r\n\r\n").unwrap();
            assert!(head.starts_with(&format!("HTTP/1.1 {}", &status[..3])), "{head}");
            assert!(head.contains("content-type: application/problem+json"), "{head}");
            assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{head}");
            let body: serde_json::Value = serde_json::from_str(body).unwrap();
            assert_eq!(body["code"], code);
        }
        for other in [
            "HTTP/1.1 204 No Content\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nx-request-id: 1\r\n\r\n",
            "HTTP/1.1 404 Not Found\r\ncontent-length: 2\r\n\r\n",
            "HTTP/1.1 405 Method Not Allowed\r\ncontent-length: 0\r\n\r\n",
            "{\"HTTP/1.1 4\":1}",
            "",
        ] {
            assert_eq!(replacement_for(other.as_bytes()), None, "{other}");
        }
    }
}
