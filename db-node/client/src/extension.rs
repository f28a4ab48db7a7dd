//! The calls of `customer_extension.proto`. Each returns its result or the refusal, and fails as
//! [`Database::execute`] does.

use std::time::{Duration, Instant};

use agora_proto::common::Refusal;
use agora_proto::customer::SigningKey;
use agora_proto::customer_extension::response::Body;
use agora_proto::customer_extension::{
    Command, Empty, Query, Response, RotateSigningKey, SigningKeys, command, query,
};

use crate::{CallError, Commands, Customer, Database, Schema};

type Outcome<T> = Result<Result<T, Refusal>, CallError>;

enum Extension {}

impl Schema for Extension {
    const DATABASE: &'static str = Customer::DATABASE;
    const COMMANDS: Commands = Customer::COMMANDS;
    type Command = Command;
    type Query = Query;
    type Response = Response;

    fn refusal(response: &Response) -> Option<&Refusal> {
        if let Some(Body::Refusal(refusal)) = &response.body { Some(refusal) } else { None }
    }
}

impl Database<Customer> {
    /// The keys that sign and verify JWTs.
    pub async fn signing_keys(&self, deadline: Instant) -> Outcome<SigningKeys> {
        keys(self.query_extension(query::Body::GetSigningKeys(Empty::default()), deadline).await?)
    }

    /// Replaces the signing key, if it is still `old`. All earlier keys stop verifying within `overlap`.
    pub async fn rotate_signing_key(
        &self,
        old: Option<SigningKey>,
        new: SigningKey,
        overlap: Duration,
        deadline: Instant,
    ) -> Outcome<SigningKeys> {
        let mut rotation = RotateSigningKey::default();
        (rotation.old, rotation.new) = (old, Some(new));
        rotation.overlap_ms = overlap.as_millis().try_into().unwrap_or(u64::MAX);
        keys(self.execute_extension(command::Body::RotateSigningKey(rotation), deadline).await?)
    }

    /// When the last backup finished, since the Unix epoch. Zero if there was none.
    pub async fn last_backup(&self, deadline: Instant) -> Outcome<Duration> {
        date(self.query_extension(query::Body::GetLastBackup(Empty::default()), deadline).await?)
    }

    /// Sets [`Database::last_backup`] to now, and returns it.
    pub async fn record_backup(&self, deadline: Instant) -> Outcome<Duration> {
        date(self.execute_extension(command::Body::RecordBackup(Empty::default()), deadline).await?)
    }

    /// The id of some completed purchase, if there is one.
    pub async fn any_purchase(&self, deadline: Instant) -> Outcome<Option<[u8; 16]>> {
        let response = self.query_extension(query::Body::GetAnyPurchase(Empty::default()), deadline).await?;
        match &response.body {
            Some(Body::PurchaseId(id)) => Ok(Ok(id[..].try_into().ok())),
            _ => refused(&response),
        }
    }

    async fn query_extension(&self, body: query::Body, deadline: Instant) -> Result<Response, CallError> {
        let mut query = Query::default();
        query.body = Some(body);
        self.cast::<Extension>().query(&query, deadline).await.or_else(refuse_if_old)
    }

    async fn execute_extension(&self, body: command::Body, deadline: Instant) -> Result<Response, CallError> {
        let mut command = Command::default();
        command.body = Some(body);
        self.cast::<Extension>().execute(&command, deadline).await.or_else(refuse_if_old)
    }
}

/// A node that predates these calls gives the same refusal as a group that waits for it.
fn refuse_if_old(error: CallError) -> Result<Response, CallError> {
    if !matches!(&error, CallError::Malformed(why) if why.contains("of a later version")) {
        return Err(error);
    }
    let mut response = Response::default();
    response.body = Some(Body::Refusal(Refusal::needs_version(7)));
    Ok(response)
}

fn keys(response: Response) -> Outcome<SigningKeys> {
    match response.body {
        Some(Body::SigningKeys(keys)) => Ok(Ok(keys)),
        _ => refused(&response),
    }
}

fn date(response: Response) -> Outcome<Duration> {
    match response.body {
        Some(Body::LastBackupMs(date_ms)) => Ok(Ok(Duration::from_millis(date_ms))),
        _ => refused(&response),
    }
}

fn refused<T>(response: &Response) -> Outcome<T> {
    let unexpected = || CallError::OutcomeUnknown("unexpected response from the customer database".into());
    Extension::refusal(response).cloned().map(Err).ok_or_else(unexpected)
}
