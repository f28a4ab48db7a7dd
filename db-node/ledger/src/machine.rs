//! The [`StateMachine`] implementation: dispatch and records.

use std::sync::Arc;

use agora_machine::{
    Changes, CorruptRecord, Effect, History, HistoryRows, Malformed, OnFullDisk, QueryRow, Reads, Record,
    Sender, StateMachine, Summary, System, TableId, Timestamp, encode,
};
use agora_proto::common::{Code, Refusal};
use agora_proto::ledger::response::Body;
use agora_proto::ledger::{Command, Empty, Query, Response, command, query};
use agora_proto::{CallMessage, shop};
use bytes::Bytes;
use prost::Message;

use crate::calls::{command_row, query_row};
use crate::refunds::{self, REFUND_TOTAL, REFUNDS};
use crate::requests::parse_command;
use crate::state::{BOOKS, Ledger, TRANSACTIONS};

impl StateMachine for Ledger {
    fn system(&self) -> Option<Summary> {
        Some(self.system.summary_without_answers())
    }

    fn shop(&self) -> Option<&Arc<shop::State>> {
        Some(self.system.shop())
    }

    fn check(command: &[u8]) -> Result<(), Malformed> {
        parse_command(command).map(drop)
    }

    fn is_write(command: &[u8]) -> bool {
        let call = Command::peek(command);
        call.is_some_and(|call| call.body.is_none_or(|body| command_row(&body).effect == Effect::Write))
    }

    fn command_sender(command: &[u8]) -> Sender {
        parse_command(command).map_or(Sender::Operator, |command| command_row(&command).sender)
    }

    fn query_sender(query: &[u8]) -> Sender {
        peek_row(query).map_or(Sender::Operator, |row| row.sender)
    }

    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        if self.system.apply(now, command, || 0) {
            return self.system.response(command).unwrap_or_else(|| respond(Ok(Body::Done(Empty {}))));
        }
        let unknown = |_| Refusal::new(Code::MalformedRequest, "not a command of this version");
        respond(parse_command(command).map_err(unknown).and_then(|command| self.execute(command)))
    }

    fn query(&self, _: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        let query = Query::decode_call(query).map_err(|error| Malformed(format!("no query: {error}")))?;
        let query =
            query.body.ok_or_else(|| Malformed("a query without a body, or of a later version".into()))?;
        Ok(respond(self.answer(query)))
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

    fn table(&self, id: TableId) -> Box<dyn Iterator<Item = Record> + '_> {
        if id == REFUNDS { Box::new(self.refunds.decisions.records()) } else { self.records() }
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

    fn command_reads_history(&self, command: &[u8]) -> bool {
        parse_command(command).is_ok_and(|command| command_row(&command).reads == Reads::History)
    }

    fn is_long(&self, query: &[u8]) -> bool {
        peek_row(query).is_some_and(|row| row.reads != Reads::Memory)
    }
}

impl Ledger {
    fn execute(&mut self, command: command::Body) -> Result<Body, Refusal> {
        let row = command_row(&command);
        self.system.require(row.since)?;
        self.system.note(row.effect);
        if row.on_full_disk == OnFullDisk::Refused {
            self.system.check_disk_space()?;
        }
        match command {
            command::Body::Authorize(authorize) => {
                let card = authorize.card_fingerprint.to_be_bytes();
                self.authorize(authorize.charge.unwrap_or_default(), card).map(Body::AuthorizationId)
            }
            command::Body::Void(id) => {
                Ok(if self.void(id) { Body::Done(Empty {}) } else { Body::NotVoided(Empty {}) })
            }
            command::Body::Refund(refund) => self.refund(refund).map(Body::Refunded),
            command::Body::Import(import) => self.import(&import.charges).map(Body::Imported),
        }
    }

    fn answer(&self, query: query::Body) -> Result<Body, Refusal> {
        self.system.require(query_row(&query).since)?;
        match query {
            query::Body::GetTotals(_) => Ok(Body::Totals(encode(&self.books().totals))),
            query::Body::GetRefundTotal(_) => Ok(Body::Totals(encode(&self.refunds.total()))),
            query::Body::VerifyWitness(id) => self.verify_witness(&id).map(|()| Body::Done(Empty {})),
        }
    }
}

fn peek_row(query: &[u8]) -> Option<QueryRow> {
    Query::peek(query)?.body.as_ref().map(query_row)
}

fn respond(outcome: Result<Body, Refusal>) -> Bytes {
    Response::from(outcome.unwrap_or_else(Body::Refusal)).encode_to_vec().into()
}
