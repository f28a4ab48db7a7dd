//! Session tokens. Clients hold a UUID, and the databases store only its SHA-256.

use std::fmt;

use axum::http::{HeaderMap, header};
use bytes::Bytes;
use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid, Version};

use agora_proto::common::Code;
use agora_proto::key_hash;

use crate::auth::jwt;
use crate::problem::Problem;

/// The UUID version of a JWT's `sid`. It is part of what is hashed, and such a UUID counts only inside a signed JWT.
const SIGNED: Version = Version::Sha1;

/// What a login returns.
#[derive(Clone, Copy, PartialEq)]
pub enum TokenFormat {
    Opaque,
    Jwt,
}

/// A bearer token. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Token(Uuid);

impl Token {
    #[cfg(test)]
    pub fn of(secret: [u8; 16]) -> Self {
        Token(Builder::from_custom_bytes(secret).into_uuid())
    }

    /// The token of one login. Password and key alone would give a revoked token again when the key is reused.
    pub(crate) fn with_nonce(secret: [u8; 16], nonce: &[u8], format: TokenFormat) -> Self {
        let digest = key_hash(&[b"login", &secret, nonce]);
        let version = if format == TokenFormat::Jwt { SIGNED } else { Version::Custom };
        Token(
            Builder::from_custom_bytes(std::array::from_fn(|at| digest[at]))
                .with_version(version)
                .into_uuid(),
        )
    }

    /// The session's key in the customer database.
    pub fn hash(&self) -> Bytes {
        Bytes::copy_from_slice(&Sha256::digest(self.0.as_bytes()))
    }

    /// The plaintext, for the login response only.
    pub(crate) fn reveal(&self) -> String {
        self.0.to_string()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// Parses `Authorization: Bearer TOKEN`. A JWT's signature is not checked here.
///
/// # Errors
/// `missing_token`, or `invalid_session` if it is malformed.
pub fn bearer(headers: &HeaderMap) -> Result<Token, Problem> {
    let text = credential(headers)?;
    Uuid::try_parse(text)
        .ok()
        .filter(|token| token.get_version() != Some(SIGNED))
        .or_else(|| jwt::unverified_session(text))
        .map(Token)
        .ok_or_else(invalid_session)
}

/// The bearer token as it was sent.
///
/// # Errors
/// `missing_token`.
pub fn credential(headers: &HeaderMap) -> Result<&str, Problem> {
    let missing =
        || Problem::new(Code::MissingToken, "log in, and send the header \"Authorization: Bearer TOKEN\"");
    let value = headers.get(header::AUTHORIZATION).ok_or_else(missing)?;
    let text = value.to_str().unwrap_or_default().trim();
    let (scheme, token) = text.split_once(' ').unwrap_or((text, ""));
    if !scheme.eq_ignore_ascii_case("bearer") || token.trim().is_empty() {
        return Err(missing());
    }
    Ok(token.trim())
}

pub fn invalid_session() -> Problem {
    Problem::new(Code::InvalidSession, "the session is unknown, expired or logged out; log in again")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(header: &str) -> Result<Token, Problem> {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, header.parse().unwrap());
        bearer(&headers)
    }

    #[test]
    fn a_token_is_deterministic_and_round_trips_through_the_header() {
        let token = Token::of([7; 16]);
        assert_eq!(token, Token::of([7; 16]));
        assert_ne!(token, Token::of([8; 16]));
        assert_eq!(of(&format!("Bearer {}", token.reveal())), Ok(token.clone()));
        assert_eq!(of(&format!("bearer  {}", token.reveal())), Ok(token));
    }

    #[test]
    fn debug_output_redacts_the_token() {
        let token = Token::of([7; 16]);
        assert!(!format!("{token:?}").contains(&token.reveal()));
    }

    #[test]
    fn a_malformed_header_is_a_missing_token_or_an_invalid_session() {
        assert_eq!(bearer(&HeaderMap::new()).unwrap_err().code(), "missing_token");
        for header in ["", "Bearer", "Bearer ", "Basic dXNlcjpwYXNz", "nonsense"] {
            assert_eq!(of(header).unwrap_err().code(), "missing_token", "{header}");
        }
        for header in ["Bearer x", "Bearer 00000000-0000-0000-0000-00000000000g", "Bearer a b c"] {
            assert_eq!(of(header).unwrap_err().code(), "invalid_session", "{header}");
        }
    }
}
