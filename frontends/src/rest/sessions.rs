//! `POST /sessions`, `DELETE /session` and `DELETE /sessions`: login, logout, and logout everywhere.

use std::time::Instant;

use agora_proto::common::{Code, Role};
use agora_proto::customer::{
    CloseSession, Command, Credentials, GetCredentials, OpenSession, SessionOpened, command, query, response,
};
use agora_proto::limits::{PASSWORD_CHARS, USERNAME_CHARS};
use axum::Json;
use axum::http::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::Context;
use crate::databases::{Failure, Keyed, expected};
use crate::passwords::{Password, Proven, Ticket};
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::{Fields, NoFields, arrived};
use crate::rest::key::{IdempotencyKey, Scope};
use crate::rest::query::NoQuery;
use crate::rest::token::Token;

/// Login credentials.
#[derive(ToSchema)]
pub struct Login {
    #[schema(min_length = 1, max_length = 32)]
    username: String,
    #[schema(min_length = 1, max_length = 128, value_type = String, format = Password)]
    password: Password,
    /// What the last login of this account gave, or its creation. With it this one takes no run of argon2id; without it, or with one of
    /// another account, some 15 ms more.
    #[schema(min_length = 43, max_length = 43, value_type = Option<String>)]
    ticket: Option<Ticket>,
}

impl Login {
    fn read(mut fields: Fields) -> Result<Self, Problem> {
        let login = Login {
            username: fields.text("username", 1..=USERNAME_CHARS)?,
            password: Password::new(fields.text("password", PASSWORD_CHARS)?),
            ticket: fields.optional_text("ticket", Ticket::read, "must be the ticket of an earlier login")?,
        };
        fields.finish()?;
        Ok(login)
    }
}

/// A buyer's new session.
#[derive(Serialize, ToSchema)]
pub struct BuyerSession {
    /// Proves, in every later call, who is calling: `Authorization: Bearer TOKEN`. A secret.
    token: String,
    buyer_id: u64,
    /// The session ends when it is not used for this long.
    #[schema(example = 300)]
    idle_timeout_s: u32,
    /// With it the next login is quick. A secret, though it is worth nothing without the password.
    ticket: String,
}

/// A seller's new session.
#[derive(Serialize, ToSchema)]
pub struct SellerSession {
    /// Proves, in every later call, who is calling: `Authorization: Bearer TOKEN`. A secret.
    token: String,
    seller_id: u64,
    /// The session ends when it is not used for this long.
    #[schema(example = 300)]
    idle_timeout_s: u32,
    /// With it the next login is quick. A secret, though it is worth nothing without the password.
    ticket: String,
}

/// Log in as a buyer. The saved cart becomes the new session's cart.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = Login, responses(
    (status = 201, description = "A session was opened", body = BuyerSession),
    (status = 401, description = "`bad_credentials`", body = ProblemBody),
))]
pub async fn open_buyer_session(
    context: Context,
    key: IdempotencyKey,
    fields: Fields,
) -> Result<(StatusCode, Json<BuyerSession>), Problem> {
    let Opened { token, ticket, user_id: buyer_id, idle_timeout_s } =
        open(&context, &key, Login::read(fields)?).await?;
    Ok((StatusCode::CREATED, Json(BuyerSession { token, buyer_id, idle_timeout_s, ticket })))
}

/// Log in as a seller.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = Login, responses(
    (status = 201, description = "A session was opened", body = SellerSession),
    (status = 401, description = "`bad_credentials`", body = ProblemBody),
))]
pub async fn open_seller_session(
    context: Context,
    key: IdempotencyKey,
    fields: Fields,
) -> Result<(StatusCode, Json<SellerSession>), Problem> {
    let Opened { token, ticket, user_id: seller_id, idle_timeout_s } =
        open(&context, &key, Login::read(fields)?).await?;
    Ok((StatusCode::CREATED, Json(SellerSession { token, seller_id, idle_timeout_s, ticket })))
}

/// A new session, whoever's.
struct Opened {
    token: String,
    ticket: String,
    user_id: u64,
    idle_timeout_s: u32,
}

async fn open(context: &Context, key: &IdempotencyKey, login: Login) -> Result<Opened, Problem> {
    let credentials = credentials(&context.afresh(), &login.username).await?;
    let expected = credentials.as_ref().map(|known| known.password_hash.clone());
    let Login { password, ticket, .. } = login;
    let proven = context.passwords.prove(context.address, password, ticket, expected, key.bytes()).await?;
    let (Some(credentials), Some(Proven { secret, ticket })) = (credentials, proven) else {
        return Err(Problem::new(Code::BadCredentials, "wrong username or password"));
    };
    let context = &context.afresh();
    let token = Token::of(secret);
    // Neither the name, which is the scope's, nor the password: a wrong one does not get here.
    let scope = Scope::logins(context.role, credentials.user_id);
    let idempotency = key.idempotency(&scope, &[b"log in"]);
    let claim = context.claim_along(key, credentials.user_id, &idempotency).await?;
    let open = command::Body::OpenSession(OpenSession {
        role: context.role.into(),
        user_id: credentials.user_id,
        token_hash: token.hash(),
    });
    let opened = change_session(context, idempotency, claim, open).await?;
    // If this is a repeat, it was no recorded use.
    context.sessions.saw(&token, None, Instant::now());
    let SessionOpened { user_id, idle_timeout_s, .. } = expected!(customer::SessionOpened, opened)?;
    Ok(Opened { token: token.reveal(), ticket: ticket.reveal(), user_id, idle_timeout_s })
}

async fn credentials(context: &Context, username: &str) -> Result<Option<Credentials>, Problem> {
    let role = Role::into(context.role);
    let question = query::Body::GetCredentials(GetCredentials { role, username: username.to_owned() });
    match context.databases.ask_customer(context.deadline, question).await {
        Ok(known) => Ok(Some(expected!(customer::Credentials, known)?)),
        Err(Failure::Refused(refusal)) if refusal.code() == Code::BadCredentials => Ok(None),
        Err(failure) => Err(failure.into()),
    }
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
    // Where a seller's key needs a claim, that is made elsewhere, and only by who has a session.
    let is_claimed = context.role == Role::Seller && key.as_ref().is_ok_and(IdempotencyKey::may_serve_others);
    let known = context.sessions.user(&token, Instant::now()).filter(|_| !is_claimed);
    let (user, key) = match (known, key) {
        // Whether it has ended since, the command finds out.
        (Some(user), Ok(key)) => (Some(user), key),
        (_, key) => match (context.user(&token).await, key) {
            (Ok(user), key) => (Some(user.id), key?),
            // It may be this very call that ended the session, and now it is repeated.
            (Err(problem), Ok(key)) if problem.code() == "invalid_session" && key.is_given() => (None, key),
            (Err(problem), _) => return Err(problem),
        },
    };
    let scope = Scope::session(&token);
    let claim = match user {
        Some(user) => {
            let of_this_session = key.idempotency(&scope, &[request, &token.hash()]);
            context.claim_along(&key, user, &of_this_session).await?
        }
        None => None,
    };
    let idempotency = key.idempotency(&scope, &[request]);
    let close = command::Body::CloseSession(CloseSession { token_hash: token.hash(), everywhere });
    match change_session(&context, idempotency, claim, close).await {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        Err(Failure::Refused(refusal)) if refusal.code() == Code::IdempotencyKeyReused => {
            Err(context.unless_ended(&token, refusal.into()).await)
        }
        Err(failure) => Err(failure.into()),
    }
}

async fn change_session(
    context: &Context,
    keyed: Keyed,
    claim: Option<Keyed>,
    body: command::Body,
) -> Result<response::Body, Failure> {
    let command = Command { claim: claim.map(|claim| claim.hashes), body: Some(body), ..Command::default() };
    context.databases.command_customer(context.deadline, &keyed, command).await
}
