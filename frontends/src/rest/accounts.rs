//! `POST /buyers` and `POST /sellers`: new accounts.

use agora_proto::common::Role;
use agora_proto::limits::{DISPLAY_NAME_CHARS, USERNAME_CHARS};
use agora_proto::v1::customer::{CreateAccount, command};
use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::passwords::Password;
use crate::databases::expected;
use crate::idempotency::{IdempotencyKey, Scope};
use crate::problem::{Problem, ProblemBody};
use crate::rest::credentials::{check_policy, password};
use crate::rest::fields::{self, Fields};

/// An account to be created.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAccount {
    /// Unique within the role, ignoring case, width and spacing.
    #[schema(min_length = 1, max_length = 32)]
    #[serde(deserialize_with = "fields::name::<_, _, USERNAME_CHARS>")]
    username: String,
    /// Stored only as a hash (Argon2id and SHA-256).
    #[schema(min_length = 1, max_length = 128, value_type = String, format = Password)]
    #[serde(deserialize_with = "password")]
    password: Password,
    /// The name that others see.
    #[schema(min_length = 1, max_length = 32)]
    #[serde(deserialize_with = "fields::name::<_, _, DISPLAY_NAME_CHARS>")]
    display_name: String,
}

/// The new buyer.
#[derive(Serialize, ToSchema)]
pub struct BuyerCreated {
    buyer_id: u64,
}

/// The new seller.
#[derive(Serialize, ToSchema)]
pub struct SellerCreated {
    seller_id: u64,
}

/// Create a buyer's account.
#[utoipa::path(post, path = "/v1/buyers", tag = "accounts", request_body = NewAccount, responses(
    (status = 201, description = "The account was created", body = BuyerCreated),
    (status = 409, description = "`username_taken`", body = ProblemBody),
))]
pub async fn create_buyer(
    context: Context,
    key: IdempotencyKey,
    fields: Fields,
) -> Result<(StatusCode, Json<BuyerCreated>), Problem> {
    let buyer_id = create(&context, &key, fields.parse()?).await?;
    Ok((StatusCode::CREATED, Json(BuyerCreated { buyer_id })))
}

/// Create a seller's account.
#[utoipa::path(post, path = "/v1/sellers", tag = "accounts", request_body = NewAccount, responses(
    (status = 201, description = "The account was created", body = SellerCreated),
    (status = 409, description = "`username_taken`", body = ProblemBody),
))]
pub async fn create_seller(
    context: Context,
    key: IdempotencyKey,
    fields: Fields,
) -> Result<(StatusCode, Json<SellerCreated>), Problem> {
    let seller_id = create(&context, &key, fields.parse()?).await?;
    Ok((StatusCode::CREATED, Json(SellerCreated { seller_id })))
}

async fn create(context: &Context, key: &IdempotencyKey, account: NewAccount) -> Result<u64, Problem> {
    check_policy(context, "password", &account.password)?;
    let scope = Scope::new_accounts(context.role, context.address);
    // A retry derives the same salt, so its hash and its fingerprint match.
    let salt = key.derive(&scope, format!("salt:{}", account.username).as_bytes());
    let password_hash = context.passwords.hash(context.address, account.password, salt).await?;
    let context = &context.renew_deadline();
    let (username, display_name) = (account.username, account.display_name);
    let idempotency = key.idempotency(
        &scope,
        &[b"create account", username.as_bytes(), display_name.as_bytes(), password_hash.as_bytes()],
    );
    let role = Role::into(context.role);
    let command = command::Body::CreateAccount(CreateAccount { role, username, display_name, password_hash });
    let created =
        context.databases.change_customer(context.deadline, Some(idempotency.clone()), command).await?;
    let user = expected!(customer::AccountCreated, created)?.user_id;
    // The key can be claimed only once the user exists.
    context.claim_if_possible(key, user, &idempotency).await?;
    Ok(user)
}
