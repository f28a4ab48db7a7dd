//! Keeps other web sites and other users out: Host against DNS rebinding, Origin against cross-site
//! requests, and a bearer token for everything but reads.

use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{Method, StatusCode};
use subtle::ConstantTimeEq;

pub struct Guard {
    port: u16,
    token: String,
}

impl Guard {
    pub fn new(port: u16) -> Self {
        // The thread's generator is a CSPRNG, seeded by the operating system.
        Guard { port, token: format!("{:032x}", rand::random::<u128>()) }
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/?token={}", self.port, self.token)
    }

    pub fn check(&self, request: &Request) -> Result<(), (StatusCode, &'static str)> {
        let header = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
        let host = header(HOST).unwrap_or_default();
        let (name, port) = host.split_once(':').unwrap_or((host, "80"));
        if !matches!(name, "127.0.0.1" | "localhost") || port.parse() != Ok(self.port) {
            return Err((
                StatusCode::FORBIDDEN,
                "Host must be 127.0.0.1 or localhost, with the console's port",
            ));
        }
        if header(ORIGIN).is_some_and(|origin| origin.strip_prefix("http://") != Some(host)) {
            return Err((StatusCode::FORBIDDEN, "cross-origin requests are not allowed"));
        }
        let token = header(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default();
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        if is_read || token.as_bytes().ct_eq(self.token.as_bytes()).into() {
            return Ok(());
        }
        Err((StatusCode::UNAUTHORIZED, "the token is missing or outdated: open the URL that agora printed"))
    }
}
