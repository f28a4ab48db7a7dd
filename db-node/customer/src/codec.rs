//! Decodes commands and queries, checks their structure, and encodes responses.

use std::ops::RangeInclusive;

use agora_machine::{Call, Malformed};
use agora_proto::CallMessage;
use agora_proto::common::{Idempotency, Refusal};
use agora_proto::limits::COMMAND_BYTES;
use agora_proto::system::Header;
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::{Command, Query, Response, query, response};
use bytes::Bytes;
use prost::Message;

use crate::calls::{Dedup, command_row};
use crate::keys::TokenHash;
use crate::validate;

/// The fields of the commands that are [`Dedup::Standalone`]. Logs were applied by this rule.
const STANDALONE: RangeInclusive<u32> = 200..=201;

/// A well-formed command.
pub(crate) struct Parsed {
    pub session: Option<TokenHash>,
    pub once: Option<DedupKeys>,
    pub change: Change,
}

pub(crate) fn parse_command(bytes: &[u8]) -> Result<Parsed, Malformed> {
    check_size("command", bytes)?;
    let change = match parse_all_fields(bytes) {
        Ok(Parsed { change, .. }) if matches!(command_row(&change).dedup, Dedup::Standalone) => change,
        Ok(parsed) => return Ok(parsed),
        Err(malformed) => {
            let standalone = Command::decode_fields(bytes, &|field| STANDALONE.contains(&field));
            standalone.ok().and_then(|command| command.body).ok_or(malformed)?
        }
    };
    Ok(Parsed { session: None, once: None, change })
}

fn parse_all_fields(bytes: &[u8]) -> Result<Parsed, Malformed> {
    let command = Command::decode_call(bytes).map_err(|error| Malformed(format!("no command: {error}")))?;
    let malformed = |refusal: Refusal| Malformed(format!("{} {}", refusal.field, refusal.detail));
    let once = command.idempotency.as_ref().map(|key| DedupKeys::new(key, command.claim.as_ref()));
    let once = once.transpose().map_err(malformed)?;
    if once.is_none() && command.claim.is_some() {
        return Err(Malformed("a claim without an idempotency key".into()));
    }
    let session = Some(&command.session).filter(|session| !session.is_empty());
    let session = session.map(validate::token_hash).transpose().map_err(malformed)?;
    Ok(Parsed { session, once, change: command.body.ok_or_else(|| no_body("command"))? })
}

pub(crate) fn parse_query(bytes: &[u8]) -> Result<query::Body, Malformed> {
    check_size("query", bytes)?;
    let query = Query::decode_call(bytes).map_err(|error| Malformed(format!("no query: {error}")))?;
    query.body.ok_or_else(|| no_body("query"))
}

fn check_size(kind: &str, bytes: &[u8]) -> Result<(), Malformed> {
    if bytes.len() > COMMAND_BYTES {
        return Err(Malformed(format!("a {kind} has at most {COMMAND_BYTES} bytes, not {}", bytes.len())));
    }
    Ok(())
}

fn no_body(kind: &str) -> Malformed {
    Malformed(format!("a {kind} without a body, or of a later version"))
}

pub(crate) fn respond(outcome: Result<response::Body, Refusal>) -> Bytes {
    Response::from(outcome.unwrap_or_else(response::Body::Refusal)).encode_to_vec().into()
}

/// A validated idempotency key and request fingerprint.
pub(crate) struct Key {
    pub key: [u8; 32],
    pub fingerprint: [u8; 32],
}

impl Key {
    pub(crate) fn call(&self, header: Header) -> Call {
        Call { key: self.key, fingerprint: self.fingerprint, header }
    }

    pub(crate) fn new(idempotency: &Idempotency) -> Result<Self, Refusal> {
        let hash = |field: &'static str, bytes: &Bytes| {
            <[u8; 32]>::try_from(&bytes[..]).map_err(|_| Refusal::field(field, "must have 32 bytes"))
        };
        Ok(Key {
            key: hash("idempotency.key", &idempotency.key)?,
            fingerprint: hash("idempotency.fingerprint", &idempotency.fingerprint)?,
        })
    }
}

/// A command's own key, and another that it claims.
pub(crate) struct DedupKeys {
    pub own: Key,
    pub claim: Option<Key>,
}

impl DedupKeys {
    pub(crate) fn new(own: &Idempotency, claim: Option<&Idempotency>) -> Result<Self, Refusal> {
        Ok(DedupKeys { own: Key::new(own)?, claim: claim.map(Key::new).transpose()? })
    }
}
