//! The customer database's calls for operating a shop. Each returns its result or the refusal, and fails as
//! [`Database::execute`] does.

use std::time::{Duration, Instant};

use agora_proto::common::{Idempotency, Refusal};
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::query::Body as Question;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{
    Account, Command, Empty, ResetPassword, Response, RotateSigningKey, SetDisabled, SigningKey, SigningKeys,
};
use prost::Message;

use crate::attempts::CallError;
use crate::database::Database;
use crate::schema::Customer;

pub(crate) type Outcome<T> = Result<Result<T, Refusal>, CallError>;

/// Disables an account, which ends its sessions, or enables it. Retry an unknown outcome with the same key.
pub async fn set_disabled(
    database: &Database<Customer>,
    change: SetDisabled,
    key: &[u8],
    deadline: Instant,
) -> Outcome<Account> {
    let request = change.encode_to_vec();
    change_account(
        database,
        Change::SetDisabled(change),
        Idempotency::new("operator", key, &[&request]),
        deadline,
    )
    .await
}

/// Replaces an account's password, which ends its sessions. Retry an unknown outcome with the same key.
pub async fn reset_password(
    database: &Database<Customer>,
    reset: ResetPassword,
    key: &[u8],
    deadline: Instant,
) -> Outcome<Account> {
    let idempotency = Idempotency::new("operator", key, &[b"reset password", &reset.encode_to_vec()]);
    change_account(database, Change::ResetPassword(reset), idempotency, deadline).await
}

async fn change_account(
    database: &Database<Customer>,
    change: Change,
    idempotency: Idempotency,
    deadline: Instant,
) -> Outcome<Account> {
    let command = Command { idempotency: Some(idempotency), body: Some(change), ..Default::default() };
    match database.execute(&command, deadline).await?.body {
        Some(Body::Account(account)) => Ok(Ok(account)),
        other => refused(other),
    }
}

/// The keys that sign and verify JWTs.
pub async fn signing_keys(database: &Database<Customer>, deadline: Instant) -> Outcome<SigningKeys> {
    keys(database.query(&Question::GetSigningKeys(Empty::default()).into(), deadline).await?)
}

/// Replaces the signing key, if it is still `old`. All earlier keys stop verifying within `overlap`.
pub async fn rotate_signing_key(
    database: &Database<Customer>,
    old: Option<SigningKey>,
    new: SigningKey,
    overlap: Duration,
    deadline: Instant,
) -> Outcome<SigningKeys> {
    let overlap_ms = overlap.as_millis().try_into().unwrap_or(u64::MAX);
    let rotation = RotateSigningKey { old, new: Some(new), overlap_ms };
    keys(database.execute(&Change::RotateSigningKey(rotation).into(), deadline).await?)
}

/// When the last backup finished, since the Unix epoch. Zero if there was none.
pub async fn last_backup(database: &Database<Customer>, deadline: Instant) -> Outcome<Duration> {
    date(database.query(&Question::GetLastBackup(Empty::default()).into(), deadline).await?)
}

/// Sets the date of the last backup to now, and returns it.
pub async fn record_backup(database: &Database<Customer>, deadline: Instant) -> Outcome<Duration> {
    date(database.execute(&Change::RecordBackup(Empty::default()).into(), deadline).await?)
}

fn keys(response: Response) -> Outcome<SigningKeys> {
    match response.body {
        Some(Body::SigningKeys(keys)) => Ok(Ok(keys)),
        other => refused(other),
    }
}

fn date(response: Response) -> Outcome<Duration> {
    match response.body {
        Some(Body::LastBackupMs(date_ms)) => Ok(Ok(Duration::from_millis(date_ms))),
        other => refused(other),
    }
}

fn refused<T>(body: Option<Body>) -> Outcome<T> {
    match body {
        Some(Body::Refusal(refusal) | Body::UnknownCall(refusal)) => Ok(Err(refusal)),
        _ => Err(CallError::OutcomeUnknown("unexpected response from the customer database".into())),
    }
}
