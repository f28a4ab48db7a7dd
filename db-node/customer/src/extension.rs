//! Decodes and dispatches the calls of `customer_extension.proto`. They are idempotent, and need no deduplication.

use agora_machine::Timestamp;
use agora_proto::common::{Code, Refusal};
use agora_proto::customer_extension::command::Body as Change;
use agora_proto::customer_extension::query::Body as Question;
use agora_proto::customer_extension::response::Body;
use agora_proto::customer_extension::{Command, Query, Response};
use agora_proto::limits::COMMAND_BYTES;
use bytes::Bytes;
use prost::Message;

use crate::state::CustomerDb;

pub(crate) fn parse(command: &[u8]) -> Option<Change> {
    if command.len() > COMMAND_BYTES { None } else { Command::decode(command).ok()?.body }
}

pub(crate) fn reads_history(query: &[u8]) -> bool {
    matches!(Query::decode(query).ok().and_then(|query| query.body), Some(Question::GetAnyPurchase(_)))
}

impl CustomerDb {
    pub(crate) fn apply_extension(&mut self, now: Timestamp, change: Change) -> Bytes {
        respond(self.system.require_operations().and_then(|()| match change {
            Change::RotateSigningKey(rotation) => {
                self.rotate_signing_key(now, rotation)?;
                Ok(Body::SigningKeys(self.signing_keys(now)))
            }
            Change::RecordBackup(_) => {
                self.last_backup_ms.insert((), self.system.date_ms(now));
                Ok(self.last_backup())
            }
            _ => Err(Refusal::new(Code::MalformedRequest, "a command of a later version")),
        }))
    }

    pub(crate) fn answer_extension(&self, local_now: Timestamp, query: &[u8]) -> Option<Bytes> {
        Some(respond(match Query::decode(query).ok()?.body? {
            // The log's own time stands still in an idle group.
            Question::GetSigningKeys(_) => {
                Ok(Body::SigningKeys(self.signing_keys(self.clock.now().max(local_now))))
            }
            Question::GetLastBackup(_) => self.system.require_operations().map(|()| self.last_backup()),
            Question::GetAnyPurchase(_) => {
                let id = self.purchases.any_completed();
                Ok(Body::PurchaseId(id.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default()))
            }
            _ => return None,
        }))
    }

    fn last_backup(&self) -> Body {
        Body::LastBackupMs(self.last_backup_ms.get(&()).copied().unwrap_or(0))
    }
}

fn respond(outcome: Result<Body, Refusal>) -> Bytes {
    let mut response = Response::default();
    response.body = Some(outcome.unwrap_or_else(Body::Refusal));
    response.encode_to_vec().into()
}
