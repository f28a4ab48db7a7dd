//! Checking a password against an account, under the customer database's throttle.

use agora_proto::limits::PASSWORD_CHARS;
use agora_proto::v1::customer::{Challenge, Command, GetChallenge, Proof, command, query, response};
use serde::Deserializer;

use crate::app::Context;
use crate::auth::passwords::{Password, Proven};
use crate::databases::{Failure, Keyed, expected};
use crate::idempotency::IdempotencyKey;
use crate::problem::Problem;
use crate::rest::fields;

pub fn password<'de, D: Deserializer<'de>>(field: D) -> Result<Password, D::Error> {
    fields::text::<D, { *PASSWORD_CHARS.end() }>(field).map(Password::new)
}

/// Applies the cluster's policy for new passwords.
pub fn check_policy(context: &Context, field: &str, password: &Password) -> Result<(), Problem> {
    let min = context.min_password_length;
    if password.char_count() < min {
        return Err(Problem::field(field, format!("{field} must have at least {min} characters")));
    }
    Ok(())
}

/// For the account of this username or, if that is empty, of this id.
pub async fn challenge(context: &Context, username: &str, user_id: u64) -> Result<Challenge, Failure> {
    let (role, source) = (context.role.into(), context.address.owner());
    let query = query::Body::GetChallenge(GetChallenge { role, username: username.into(), user_id, source });
    expected!(
        customer::Challenge,
        context.databases.query_customer(context.renew_deadline().deadline, query).await?
    )
}

/// Runs Argon2. The caller must not reveal the result before the database has seen the proof.
pub async fn prove(
    context: &Context,
    key: &IdempotencyKey,
    challenge: &Challenge,
    password: Password,
) -> Result<(Proof, Option<Proven>), Problem> {
    let stored = challenge.credentials.as_ref().map(|known| known.password_hash.clone());
    let proven = context.passwords.prove(context.address, password, stored.clone(), key.bytes()).await?;
    let password_hash = stored.filter(|_| proven.is_some()).unwrap_or_default();
    Ok((Proof { attempt: challenge.attempt, password_hash }, proven))
}

/// Sends a command that opens or ends sessions, with the claim of its key.
pub async fn change_session(
    context: &Context,
    keyed: Keyed,
    claim: Option<Keyed>,
    body: command::Body,
) -> Result<response::Body, Failure> {
    let command = Command { claim: claim.map(|claim| claim.hashes), body: Some(body), ..Default::default() };
    context.databases.command_customer(context.deadline, &keyed, command).await
}
