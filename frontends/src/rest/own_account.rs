//! `PUT /password` and `POST /account/close`.
//!
//! Success invalidates the password that a retry sends. So the command goes out even if the check fails, and the
//! database either replays its first answer or refuses.

use agora_proto::common::Role;
use agora_proto::v1::customer::{ChangePassword, CloseAccount, Proof, command};
use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::passwords::Password;
use crate::auth::token::{Token, invalid_session};
use crate::idempotency::{IdempotencyKey, Scope};
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::arrived;
use crate::rest::credentials::{challenge, change_session, check_policy, password, prove};
use crate::rest::fields::Fields;
use crate::withdrawals::withdraw;

/// A change of password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    #[schema(min_length = 1, max_length = 128, value_type = String, format = Password)]
    #[serde(deserialize_with = "password")]
    current_password: Password,
    #[schema(min_length = 1, max_length = 128, value_type = String, format = Password)]
    #[serde(deserialize_with = "password")]
    new_password: Password,
}

/// Confirms that the account is to be closed.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccountClosure {
    #[schema(min_length = 1, max_length = 128, value_type = String, format = Password)]
    #[serde(deserialize_with = "password")]
    password: Password,
}

/// Change your password, and end your other sessions.
#[utoipa::path(put, path = "/v1/password", tag = "accounts", security(("session" = [])),
    request_body = PasswordChange, responses(
    (status = 204, description = "The password is changed"),
    (status = 401, description = "`bad_credentials`", body = ProblemBody),
))]
pub async fn change_password(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<StatusCode, Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (key, change) = (key?, fields?.parse::<PasswordChange>()?);
    check_policy(&context, "new_password", &change.new_password)?;
    let scope = Scope::logins(context.role, user.id);
    // The fingerprint is stored, so it is made of slow hashes only. The salts are the same for a retry.
    let hash =
        |password, purpose| context.passwords.hash(context.address, password, key.derive(&scope, purpose));
    let proof = Some(check(&context, &key, user.id, change.current_password.clone()).await?);
    let (current, new) =
        tokio::try_join!(hash(change.current_password, b"current"), hash(change.new_password, b"new"))?;
    let (context, keyed) = (
        context.renew_deadline(),
        key.idempotency(&scope, &[b"change password", current.as_bytes(), new.as_bytes()]),
    );
    let claim = context.claim_for_session(&key, user.id, &keyed).await?;
    let change = ChangePassword { token_hash: token.hash(), proof, new_password_hash: new };
    change_session(&context, keyed, claim, command::Body::ChangePassword(change)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Close your account for good. A seller's items go off sale. The username stays taken.
#[utoipa::path(post, path = "/v1/account/close", tag = "accounts", security(("session" = [])),
    request_body = AccountClosure, responses(
    (status = 204, description = "The account is closed"),
    (status = 401, description = "`bad_credentials`", body = ProblemBody),
))]
pub async fn close_account(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<StatusCode, Problem> {
    let request = arrived(fields)?.and_then(|fields| {
        let closure: AccountClosure = fields.parse()?;
        Ok((key?, closure.password))
    });
    let may_be_retry = request.as_ref().is_ok_and(|(key, _)| key.is_given());
    let user = match context.renew_deadline().user(&token).await {
        Err(problem) if may_be_retry && problem == invalid_session() => None,
        user => Some(user?.id),
    };
    let ((key, password), scope) = (request?, Scope::session(&token));
    let hash =
        context.passwords.hash(context.address, password.clone(), key.derive(&scope, b"close")).await?;
    let keyed = key.idempotency(&scope, &[b"close account", hash.as_bytes()]);
    let (mut proof, mut claim) = (None, None);
    if let Some(user) = user {
        proof = Some(check(&context, &key, user, password).await?);
        claim = context.renew_deadline().claim_for_session(&key, user, &keyed).await?;
    }
    let (context, close) = (context.renew_deadline(), CloseAccount { token_hash: token.hash(), proof });
    change_session(&context, keyed, claim, command::Body::CloseAccount(close)).await?;
    if let Some(seller) = user.filter(|_| context.role == Role::Seller)
        && let Err(error) = withdraw(&context.databases, context.halve_deadline().deadline, seller).await
    {
        tracing::info!(%error, seller, "a closed seller's items will be withdrawn later");
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn check(
    context: &Context,
    key: &IdempotencyKey,
    user: u64,
    password: Password,
) -> Result<Proof, Problem> {
    Ok(prove(context, key, &challenge(context, "", user).await?, password).await?.0)
}
