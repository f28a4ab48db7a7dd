//! Session tokens as JWTs (RFC 7519), signed with Ed25519 (RFC 8037).
//!
//! `sid` holds the opaque token, which is looked up as always. So logout and idle expiry apply, and the signing key,
//! which the frontends share through the customer database, opens no session.

use std::time::Instant;

use agora_proto::common::Role;
use agora_proto::customer::{SigningKey, command};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::databases::{Databases, Failure, expected};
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

pub struct Signer {
    header: Header,
    private: EncodingKey,
    public: DecodingKey,
    /// The public key as a JWK Set (RFC 7517).
    pub jwks: Value,
}

impl Signer {
    /// Offers a new key to the database, which keeps the first.
    pub async fn fetch(databases: &Databases, deadline: Instant) -> Result<Self, Problem> {
        let offered = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(unusable)?;
        let init = command::Body::InitSigningKey(SigningKey { pkcs8: offered.as_ref().to_vec().into() });
        let stored = databases.change_customer(deadline, None, init).await.map_err(Failure::harmless)?;
        Signer::new(&expected!(customer::SigningKey, stored)?.pkcs8)
    }

    fn new(pkcs8: &[u8]) -> Result<Self, Problem> {
        let public = *Ed25519KeyPair::from_pkcs8(pkcs8).map_err(unusable)?.public_key();
        let (x, kid) = (BASE64.encode(public), BASE64.encode(Sha256::digest(public)));
        let key = json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": kid, "x": x});
        Ok(Signer {
            header: Header { kid: Some(kid), ..Header::new(Algorithm::EdDSA) },
            private: EncodingKey::from_ed_der(pkcs8),
            public: DecodingKey::from_ed_der(public.as_ref()),
            jwks: json!({"keys": [key]}),
        })
    }

    /// Ed25519 is deterministic, so a retried login gets the same JWT.
    pub fn sign(&self, role: Role, user_id: u64, session: &str, at_ms: u64) -> Result<String, Problem> {
        let role = if role == Role::Buyer { "buyer" } else { "seller" };
        let (sub, iat) = (user_id.to_string(), (at_ms / 1000).saturating_sub(BACKDATED_S));
        let claims = json!({"sub": sub, "role": role, "sid": session, "iat": iat, "exp": iat + LIFETIME_S});
        jsonwebtoken::encode(&self.header, &claims, &self.private).map_err(unusable)
    }

    pub fn verifies(&self, jwt: &str) -> bool {
        jsonwebtoken::decode::<Claims>(jwt, &self.public, &Validation::new(Algorithm::EdDSA)).is_ok()
    }
}

fn unusable(error: impl std::fmt::Display) -> Problem {
    tracing::error!(%error, "the JWT signing key is unusable");
    Problem::internal()
}
