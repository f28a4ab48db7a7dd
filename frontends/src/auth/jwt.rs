//! Session tokens as JWTs (RFC 7519), signed with Ed25519 (RFC 8037).
//!
//! `sid` names the session, which is looked up as always, so logout and idle expiry apply. It takes both to open one:
//! `sid` is refused without a signature, and the customer database, which holds the signing key, has only its hash.

use agora_proto::common::Role;
use agora_proto::v1::customer::SigningKeys;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::problem::Problem;

/// Limits what a verifier that cannot see logouts accepts.
const LIFETIME_S: u64 = 24 * 60 * 60;
/// Verifiers refuse an `iat` in their future, and log time may be a little ahead.
const BACKDATED_S: u64 = 5;

#[derive(Deserialize)]
struct Claims {
    sid: Uuid,
}

/// The session that a JWT claims.
pub fn unverified_session(jwt: &str) -> Option<Uuid> {
    let payload = BASE64.decode(jwt.split('.').nth(1)?).ok()?;
    Some(serde_json::from_slice::<Claims>(&payload).ok()?.sid)
}

/// The keys that verify, oldest first. The last one is current.
pub struct KeySet(Vec<Key>);

struct Key {
    header: Header,
    private: EncodingKey,
    public: DecodingKey,
    jwk: Value,
    /// The date of the last login that it signs.
    signs_until_ms: u64,
}

impl Key {
    fn new(pkcs8: &[u8], signs_until_ms: u64) -> Result<Self, Problem> {
        let public = *Ed25519KeyPair::from_pkcs8(pkcs8).map_err(unusable)?.public_key();
        let (x, kid) = (BASE64.encode(public), BASE64.encode(Sha256::digest(public)));
        Ok(Key {
            jwk: json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": kid, "x": x}),
            header: Header { kid: Some(kid), ..Header::new(Algorithm::EdDSA) },
            private: EncodingKey::from_ed_der(pkcs8),
            public: DecodingKey::from_ed_der(public.as_ref()),
            signs_until_ms,
        })
    }
}

impl KeySet {
    pub fn new(stored: &SigningKeys) -> Result<Self, Problem> {
        let retired = stored.retired.iter().map(|key| Key::new(&key.pkcs8, key.retired_at_ms));
        let current = stored.current.iter().map(|key| Key::new(&key.pkcs8, u64::MAX));
        retired.chain(current).collect::<Result<_, _>>().map(KeySet)
    }

    /// The public keys as a JWK Set (RFC 7517), the current one first.
    pub fn jwks(&self) -> Value {
        json!({"keys": Vec::from_iter(self.0.iter().rev().map(|key| &key.jwk))})
    }

    /// Signs with the key in force at the login. Ed25519 is deterministic, so a retried login gets the same JWT.
    pub fn sign(&self, role: Role, user_id: u64, session: &str, at_ms: u64) -> Result<String, Problem> {
        let key =
            self.0.iter().find(|key| at_ms <= key.signs_until_ms).ok_or_else(|| unusable("there is none"))?;
        let role = if role == Role::Buyer { "buyer" } else { "seller" };
        // A subject is unique only within its issuer, and each role numbers its own accounts.
        let (iss, sub) = (format!("agora-{role}"), user_id.to_string());
        let iat = (at_ms / 1000).saturating_sub(BACKDATED_S);
        let claims = json!({"iss": iss, "sub": sub, "role": role, "sid": session, "iat": iat, "exp": iat + LIFETIME_S});
        jsonwebtoken::encode(&key.header, &claims, &key.private).map_err(unusable)
    }

    /// Whether the JWT is valid. `None` if it names a key that is not in this set.
    pub fn verify(&self, jwt: &str) -> Option<bool> {
        let Ok(header) = jsonwebtoken::decode_header(jwt) else { return Some(false) };
        let key = self.0.iter().find(|key| key.header.kid == header.kid)?;
        Some(jsonwebtoken::decode::<Claims>(jwt, &key.public, &Validation::new(Algorithm::EdDSA)).is_ok())
    }
}

pub(super) fn unusable(error: impl std::fmt::Display) -> Problem {
    tracing::error!(%error, "the JWT signing key is unusable");
    Problem::internal()
}
