//! The [`StateMachine`] implementation.

use agora_machine::{Changes, CorruptRecord, Malformed, Record, StateMachine, Summary, Timestamp};
use bytes::Bytes;

use crate::commands;
use crate::state::CustomerDb;

impl StateMachine for CustomerDb {
    const RULES: u32 = 3;
    const REPLAYS_FROM: u32 = 2;

    fn system(&self) -> Option<Summary> {
        Some(self.system.summary(&self.answers))
    }

    fn check(command: &[u8]) -> Result<(), Malformed> {
        commands::parse(command).map(drop)
    }

    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        self.apply_command(now, command)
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
        self.purchases.rows.take_changes(&mut changes);
        self.purchases.unfinished.rows.take_changes(&mut changes);
        self.purchases.dates.take_changes(&mut changes);
        self.security.take_changes(&mut changes);
        self.system.take_changes(&mut changes);
        changes
    }

    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let clock = self.clock.rows.records();
        let carts = self.carts.active.records().chain(self.carts.saved.records());
        Box::new(
            clock
                .chain(self.answers.records())
                .chain(self.accounts.rows.records())
                .chain(self.sessions.rows.records())
                .chain(carts)
                .chain(self.purchases.rows.records())
                .chain(self.purchases.unfinished.rows.records())
                .chain(self.purchases.dates.records())
                .chain(self.security.records())
                .chain(self.system.records()),
        )
    }

    fn load(records: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord> {
        CustomerDb::from_records(records)
    }
}
