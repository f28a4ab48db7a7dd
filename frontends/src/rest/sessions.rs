//! `POST /sessions`, `DELETE /session` and `DELETE /sessions`: login, logout, and logout everywhere.

use std::collections::BTreeSet;
use std::time::Instant;

use agora_db_client::CallError;
use agora_proto::common::{Code, Role};
use agora_proto::limits::{SESSION_IDLE, USERNAME_CHARS};
use agora_proto::v1::customer::{CloseSession, Credentials, LogIn, OpenSession, command, response};
use axum::Json;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::passwords::{Password, Proven};
use crate::auth::token::{Token, TokenFormat};
use crate::databases::{Failure, expected};
use crate::idempotency::{IdempotencyKey, Scope};
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::{NoFields, arrived};
use crate::rest::credentials::{challenge, change_session, password, prove};
use crate::rest::fields::{self, Fields};
use crate::rest::query::NoQuery;

const IDLE_TIMEOUT_S: u32 = SESSION_IDLE.as_secs() as u32;

/// Login credentials.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    #[schema(min_length = 1, max_length = 32)]
    #[serde(deserialize_with = "fields::text::<_, USERNAME_CHARS>")]
    username: String,
    #[schema(min_length = 1, max_length = 128, value_type = String, format = Password)]
    #[serde(deserialize_with = "password")]
    password: Password,
    /// `jwt` for a signed token; its keys are at `/.well-known/jwks.json`.
    #[schema(value_type = String, required = false)]
    #[serde(default, deserialize_with = "token_format")]
    token_format: Option<TokenFormat>,
}

fn token_format<'de, D: Deserializer<'de>>(field: D) -> Result<Option<TokenFormat>, D::Error> {
    fields::either(field, [("opaque", TokenFormat::Opaque), ("jwt", TokenFormat::Jwt)]).map(Some)
}

/// A buyer's new session.
#[derive(Serialize, ToSchema)]
pub struct BuyerSession {
    /// The secret to send with later calls, as `Authorization: Bearer TOKEN`.
    token: String,
    buyer_id: u64,
    /// The session ends when it is not used for this long.
    #[schema(example = 300)]
    idle_timeout_s: u32,
    /// The frontends at which the token is valid. Empty behind a proxy.
    frontends: BTreeSet<String>,
}

/// A seller's new session.
#[derive(Serialize, ToSchema)]
pub struct SellerSession {
    /// The secret to send with later calls, as `Authorization: Bearer TOKEN`.
    token: String,
    seller_id: u64,
    /// The session ends when it is not used for this long.
    #[schema(example = 300)]
    idle_timeout_s: u32,
    /// The frontends at which the token is valid. Empty behind a proxy.
    frontends: BTreeSet<String>,
}

/// Log in as a buyer. The saved cart becomes the new session's cart.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = Login, responses(
    (status = 201, description = "A session was opened", body = BuyerSession),
    (status = 401, description = "`bad_credentials`", body = ProblemBody),
))]
pub async fn open_buyer_session(
    context: Context,
    key: IdempotencyKey,
    headers: HeaderMap,
    fields: Fields,
) -> Result<Response, Problem> {
    let (buyer_id, token) = open(&context, &key, fields.parse()?).await?;
    let frontends = context.origins.siblings_for(&headers);
    Ok(created(BuyerSession { token, buyer_id, idle_timeout_s: IDLE_TIMEOUT_S, frontends }))
}

/// Log in as a seller.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = Login, responses(
    (status = 201, description = "A session was opened", body = SellerSession),
    (status = 401, description = "`bad_credentials`", body = ProblemBody),
))]
pub async fn open_seller_session(
    context: Context,
    key: IdempotencyKey,
    headers: HeaderMap,
    fields: Fields,
) -> Result<Response, Problem> {
    let (seller_id, token) = open(&context, &key, fields.parse()?).await?;
    let frontends = context.origins.siblings_for(&headers);
    Ok(created(SellerSession { token, seller_id, idle_timeout_s: IDLE_TIMEOUT_S, frontends }))
}

fn created(session: impl Serialize) -> Response {
    (StatusCode::CREATED, [(header::CACHE_CONTROL, "no-store")], Json(session)).into_response()
}

/// Returns the user's id and the token.
async fn open(context: &Context, key: &IdempotencyKey, login: Login) -> Result<(u64, String), Problem> {
    let format = login.token_format.unwrap_or(TokenFormat::Opaque);
    let wants_jwt = format == TokenFormat::Jwt;
    if wants_jwt && context.jwt_keys.stale().is_none() {
        // Creates the first key. If that fails, the caller learns that no session was opened.
        context.renew_deadline().fetch_jwt_keys().await?;
    }
    let challenge = challenge(context, &login.username, 0).await?;
    let (proof, proven) = prove(context, key, &challenge, login.password).await?;
    let context = &context.renew_deadline();
    let (Some(Credentials { user_id, .. }), Some(Proven { secret })) = (challenge.credentials, proven) else {
        if let Some(failed) = challenge.attempt.map(command::Body::FailLogin) {
            context
                .databases
                .change_customer(context.deadline, None, failed)
                .await
                .map_err(Failure::harmless)?;
        }
        return Err(Problem::new(Code::BadCredentials, "wrong username or password"));
    };
    // The fingerprint needs no credentials: the scope identifies the user, and the password was verified.
    let request: &[u8] = if wants_jwt { b"log in for a JWT" } else { b"log in" };
    let idempotency = key.idempotency(&Scope::logins(context.role, user_id), &[request]);
    let claim = context.claim_for_session(key, user_id, &idempotency).await?;
    let nonce = rand::random::<[u8; 16]>().to_vec();
    let token_hash = Token::with_nonce(secret, &nonce, format).hash();
    let session = Some(OpenSession { role: context.role.into(), user_id, token_hash });
    let open = command::Body::LogIn(LogIn { session, proof: Some(proof), nonce: nonce.into() });
    let (token, at_ms) = token_of(change_session(context, idempotency, claim, open).await?, secret, format)?;
    // Don't cache the user: a replayed login does not touch the session.
    context.sessions.insert(&token, None, Instant::now());
    if !wants_jwt {
        return Ok((user_id, token.reveal()));
    }
    // Only keys read after the login are sure to include the one that was in force at it.
    let keys = context.renew_deadline().fetch_jwt_keys().await;
    let keys =
        keys.map_err(|_| CallError::OutcomeUnknown("can't read the signing keys after a login".into()))?;
    Ok((user_id, keys.sign(context.role, user_id, &token.reveal(), at_ms)?))
}

/// The token and the date of the attempt that took effect.
fn token_of(
    response: response::Body,
    secret: [u8; 16],
    format: TokenFormat,
) -> Result<(Token, u64), Problem> {
    let login = expected!(customer::LoggedIn, response)?;
    let token = Token::with_nonce(secret, &login.nonce, format);
    if token.hash() != login.token_hash {
        return Err(Problem::new(Code::IdempotencyKeyReused, "the key was used with an earlier password"));
    }
    Ok((token, login.at_ms))
}

/// Log out. The session's cart is dropped; the saved cart stays.
#[utoipa::path(delete, path = "/v1/session", tag = "sessions", security(("session" = [])), responses(
    (status = 204, description = "The session has ended"),
))]
pub async fn close_session(
    context: Context,
    token: Token,
    query: Result<NoQuery, Problem>,
    key: Result<IdempotencyKey, Problem>,
    body: Result<NoFields, Problem>,
) -> Result<StatusCode, Problem> {
    close(context, token, query.and(arrived(body)?).and(key), false).await
}

/// Log out everywhere: ends all sessions of this user, for example after losing a device or a token.
#[utoipa::path(delete, path = "/v1/sessions", tag = "sessions", security(("session" = [])), responses(
    (status = 204, description = "This session has ended, and so have all others of this user in this role"),
))]
pub async fn close_all_sessions(
    context: Context,
    token: Token,
    query: Result<NoQuery, Problem>,
    key: Result<IdempotencyKey, Problem>,
    body: Result<NoFields, Problem>,
) -> Result<StatusCode, Problem> {
    close(context, token, query.and(arrived(body)?).and(key), true).await
}

async fn close(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    everywhere: bool,
) -> Result<StatusCode, Problem> {
    let request: &[u8] = if everywhere { b"log out everywhere" } else { b"log out" };
    // A seller's claim goes to the product database, which can't check the session. So bypass the cache.
    let is_claimed = context.role == Role::Seller && key.as_ref().is_ok_and(IdempotencyKey::needs_claim);
    let known = context.sessions.user(&token, Instant::now()).filter(|_| !is_claimed);
    let (user, key) = match (known, key) {
        // The command checks that the session is still valid.
        (Some(user), Ok(key)) => (Some(user), key),
        (_, key) => match (context.user(&token).await, key) {
            (Ok(user), key) => (Some(user.id), key?),
            // This may be a retry of the logout that ended the session.
            (Err(problem), Ok(key)) if problem.code() == "invalid_session" && key.is_given() => (None, key),
            (Err(problem), _) => return Err(problem),
        },
    };
    let scope = Scope::session(&token);
    let claim = match user {
        Some(user) => {
            let of_this_session = key.idempotency(&scope, &[request, &token.hash()]);
            context.claim_for_session(&key, user, &of_this_session).await?
        }
        None => None,
    };
    let idempotency = key.idempotency(&scope, &[request]);
    let close = command::Body::CloseSession(CloseSession { token_hash: token.hash(), everywhere });
    match change_session(&context, idempotency, claim, close).await {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        Err(Failure::Refused(refusal)) if refusal.code() == Code::IdempotencyKeyReused => {
            Err(context.auth_error_or(&token, refusal.into()).await)
        }
        Err(failure) => Err(failure.into()),
    }
}
