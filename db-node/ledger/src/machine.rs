//! The [`StateMachine`] implementation: dispatch and records.

use std::sync::Arc;

use agora_machine::{
    Changes, CorruptRecord, History, HistoryRows, Malformed, Record, StateMachine, Summary, System,
    Timestamp, encode,
};
use agora_proto::common::{Code, Refusal};
use agora_proto::internal::CallMessage;
use agora_proto::ledger::response::Body;
use agora_proto::ledger::{Empty, Query, Response, command, query};
use agora_proto::shop;
use bytes::Bytes;
use prost::Message;

use crate::call::parse_command;
use crate::refunds::{self, REFUND_TOTAL, REFUNDS};
use crate::state::{BOOKS, Ledger, TRANSACTIONS};

impl StateMachine for Ledger {
    const RULES: u32 = 1;

    fn system(&self) -> Option<Summary> {
        Some(self.system.summary_without_answers())
    }

    fn shop(&self) -> Option<&Arc<shop::State>> {
        Some(self.system.shop())
    }

    fn check(command: &[u8]) -> Result<(), Malformed> {
        parse_command(command).map(drop)
    }

    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        let done = Body::Done(Empty::default());
        if self.system.apply(now, command, || 0) {
            return self.system.response(command).unwrap_or_else(|| respond(Ok(done)));
        }
        respond(match parse_command(command) {
            Ok(command::Body::Authorize(authorize)) => {
                let card = authorize.card_fingerprint.to_be_bytes();
                self.authorize(authorize.charge.unwrap_or_default(), card).map(Body::AuthorizationId)
            }
            Ok(command::Body::Void(id)) => {
                Ok(if self.void(id) { done } else { Body::NotVoided(Empty::default()) })
            }
            Ok(command::Body::Refund(refund)) => self.refund(refund).map(Body::Refunded),
            Ok(command::Body::Import(import)) => self.import(&import.charges).map(Body::Imported),
            _ => Err(Refusal::new(Code::MalformedRequest, "not a command of this version")),
        })
    }

    fn query(&self, _: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        let query = Query::decode_call(query).map_err(|error| Malformed(format!("no query: {error}")))?;
        Ok(respond(match query.body {
            Some(query::Body::GetTotals(_)) => Ok(Body::Totals(encode(&self.books().totals))),
            Some(query::Body::GetRefundTotal(_)) => Ok(Body::Totals(encode(&self.refunds.total()))),
            Some(query::Body::VerifyWitness(id)) => {
                self.verify_witness(&id).map(|()| Body::Done(Empty::default()))
            }
            _ => return Err(Malformed("a query without a body, or of a later version".into())),
        }))
    }

    fn maintenance(&self, _: Timestamp) -> Option<Bytes> {
        None
    }

    fn take_changes(&mut self) -> Changes {
        let mut changes = Changes::default();
        self.books.take_changes(&mut changes);
        self.refunds.total.take_changes(&mut changes);
        self.history_rows().into_iter().for_each(|rows| rows.take_changes(&mut changes));
        self.system.take_changes(&mut changes);
        changes
    }

    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let refunds = self.refunds.total.records().chain(self.refunds.decisions.records());
        Box::new(
            self.books
                .records()
                .chain(self.transactions.records())
                .chain(refunds)
                .chain(self.system.records()),
        )
    }

    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(self.books.records().chain(self.refunds.total.records()).chain(self.system.records()))
    }

    fn load(records: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord> {
        Ledger::load_with(records, &History::default())
    }

    fn load_with(records: impl Iterator<Item = Record>, history: &History) -> Result<Self, CorruptRecord> {
        let mut ledger = Ledger::new(history);
        for record in records {
            match record.table()? {
                BOOKS => ledger.books.load(&record),
                TRANSACTIONS => ledger.load_transaction(&record),
                REFUND_TOTAL => ledger.refunds.total.load(&record),
                REFUNDS => ledger.load_refund(refunds::decode(&record)?).map_err(|why| record.corrupt(why)),
                table if System::owns(table) => ledger.system.load(&record),
                _ => Err(record.corrupt("there is no such table")),
            }?;
        }
        ledger.system.index();
        Ok(ledger)
    }

    fn history_rows(&mut self) -> Vec<&mut HistoryRows> {
        vec![self.transactions.rows(), self.refunds.decisions.rows(), self.refunds.by_transaction.rows()]
    }

    fn command_reads_history(&self, _: &[u8]) -> bool {
        true
    }

    fn query_reads_history(&self, query: &[u8]) -> bool {
        matches!(
            Query::decode_call(query).ok().and_then(|query| query.body),
            Some(query::Body::VerifyWitness(_))
        )
    }
}

fn respond(outcome: Result<Body, Refusal>) -> Bytes {
    Response::from(outcome.unwrap_or_else(Body::Refusal)).encode_to_vec().into()
}
