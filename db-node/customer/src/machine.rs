//! The [`StateMachine`] implementation.

use std::sync::Arc;

use agora_machine::{
    Changes, CorruptRecord, Effect, History, HistoryRows, Malformed, QueryRow, Reads, Record, Sender,
    StateMachine, Summary, Timestamp, merge_by_key,
};
use agora_proto::v1::customer::{Command, Query};
use agora_proto::{CallMessage, shop};
use bytes::Bytes;

use crate::calls::{command_row, query_row};
use crate::codec::{Parsed, parse_command};
use crate::state::CustomerDb;

impl StateMachine for CustomerDb {
    const RULES: u32 = 3;

    fn system(&self) -> Option<Summary> {
        Some(self.system.summary(&self.answers))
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
        parse_command(command).map_or(Sender::Frontend, |parsed| command_row(&parsed.change).sender)
    }

    fn query_sender(query: &[u8]) -> Sender {
        peek_row(query).map_or(Sender::Frontend, |row| row.sender)
    }

    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        self.news.clear();
        self.apply_command(now, command)
    }

    fn apply_all(&mut self, commands: &[(Timestamp, Bytes)]) -> Vec<Bytes> {
        self.news.clear();
        commands.iter().map(|(now, command)| self.apply_command(*now, command)).collect()
    }

    fn news(&self) -> &[u64] {
        &self.news
    }

    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        self.answer(self.system.uptime(local_now), query)
    }

    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        self.sweep_due(self.system.uptime(local_now))
    }

    fn take_changes(&mut self) -> Changes {
        let mut changes = Changes::default();
        self.clock.rows.take_changes(&mut changes);
        self.answers.take_changes(&mut changes);
        self.accounts.rows.take_changes(&mut changes);
        self.sessions.rows.take_changes(&mut changes);
        self.carts.active.take_changes(&mut changes);
        self.carts.saved.take_changes(&mut changes);
        self.carts.locks.take_changes(&mut changes);
        self.carts.copies.take_changes(&mut changes);
        self.purchases.take_changes(&mut changes);
        self.security.take_changes(&mut changes);
        self.last_backup_ms.take_changes(&mut changes);
        self.orders.take_changes(&mut changes);
        self.feeds.take_changes(&mut changes);
        self.system.take_changes(&mut changes);
        changes
    }

    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let history = self
            .answers
            .records()
            .chain(self.purchases.history_records())
            .chain(self.orders.history_records())
            .chain(self.feeds.history_records());
        Box::new(merge_by_key(self.live_records(), history, |record| &record.key))
    }

    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let clock = self.clock.rows.records();
        let carts = self.carts.active.records().chain(self.carts.saved.records());
        Box::new(
            clock
                .chain(self.accounts.rows.records())
                .chain(self.sessions.rows.records())
                .chain(carts)
                .chain(self.purchases.live_records())
                .chain(self.security.records())
                .chain(self.last_backup_ms.records())
                .chain(self.orders.live_records())
                .chain(self.feeds.rows.records())
                .chain(self.carts.locks.records().chain(self.carts.copies.records()))
                .chain(self.system.records()),
        )
    }

    fn load(records: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord> {
        CustomerDb::from_records(records, &History::default())
    }

    fn load_with(records: impl Iterator<Item = Record>, history: &History) -> Result<Self, CorruptRecord> {
        CustomerDb::from_records(records, history)
    }

    fn history_rows(&mut self) -> Vec<&mut HistoryRows> {
        self.answers
            .history_rows()
            .into_iter()
            .chain(self.purchases.history_rows())
            .chain(self.orders.history_rows())
            .chain([self.feeds.history_rows()])
            .collect()
    }

    fn command_reads_history(&self, command: &[u8]) -> bool {
        parse_command(command).is_ok_and(|Parsed { once, change, .. }| {
            command_row(&change).reads == Reads::History
                || once.is_some() && self.system.dedup_reads_history(&self.answers, command)
        })
    }

    fn is_long(&self, query: &[u8]) -> bool {
        peek_row(query).is_some_and(|row| row.reads != Reads::Memory)
    }
}

fn peek_row(query: &[u8]) -> Option<QueryRow> {
    Query::peek(query)?.body.as_ref().map(query_row)
}
