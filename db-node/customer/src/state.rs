//! The state: its tables, their ids on disk, and loading.

use agora_machine::{
    ANSWERS_BYTES_MAX, Answers, AnswersLoader, Changes, CorruptRecord, Malformed, Record, StateMachine,
    Summary, System, Table, TableId, Timestamp,
};
use bytes::Bytes;

use crate::accounts::Accounts;
use crate::carts::Carts;
use crate::clock::Clock;
use crate::commands;
use crate::keys::Role;
use crate::purchase_records::Purchases;
use crate::security::Security;
use crate::sessions::Sessions;
use crate::throttle::Throttle;

const CLOCK: TableId = TableId(1);
const ANSWERS: TableId = TableId(2);
const ACCOUNTS: TableId = TableId(3);
const SESSIONS: TableId = TableId(4);
const ACTIVE_CARTS: TableId = TableId(5);
const SAVED_CARTS: TableId = TableId(6);
const PURCHASES: TableId = TableId(7);
const UNFINISHED: TableId = TableId(8);
const PURCHASE_DATES: TableId = TableId(9);
const THROTTLE: TableId = TableId(10);
const SOURCES: TableId = TableId(11);
const DISABLED: TableId = TableId(12);
const WITHDRAWALS: TableId = TableId(13);
const SIGNING_KEY: TableId = TableId(14);

/// The customer database.
#[derive(Clone, Debug)]
pub struct CustomerDb {
    pub(crate) clock: Clock,
    pub(crate) answers: Answers,
    pub(crate) accounts: Accounts,
    pub(crate) sessions: Sessions,
    pub(crate) carts: Carts,
    pub(crate) purchases: Purchases,
    pub(crate) security: Security,
    pub(crate) system: System,
}

impl Default for CustomerDb {
    fn default() -> Self {
        CustomerDb::with_answers_bytes_max(ANSWERS_BYTES_MAX)
    }
}

impl CustomerDb {
    pub(crate) fn with_answers_bytes_max(max: u64) -> Self {
        CustomerDb {
            clock: Clock::new(CLOCK),
            answers: Answers::new(ANSWERS, max),
            accounts: Accounts::new(ACCOUNTS),
            sessions: Sessions::new(SESSIONS),
            carts: Carts::new(ACTIVE_CARTS, SAVED_CARTS),
            purchases: Purchases::new(PURCHASES, UNFINISHED, PURCHASE_DATES),
            security: Security {
                throttle: Throttle::new(THROTTLE),
                sources: Table::new(SOURCES),
                disabled: Table::new(DISABLED),
                withdrawals: Table::new(WITHDRAWALS),
                signing_key: Table::new(SIGNING_KEY),
            },
            system: System::default(),
        }
    }

    /// Loads a record of any table but the deduplication table.
    fn load_record(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        match record.table()? {
            CLOCK => self.clock.rows.load(record),
            ACCOUNTS => self.accounts.load(record),
            SESSIONS => self.sessions.load(record),
            ACTIVE_CARTS => self.carts.load_active(record),
            SAVED_CARTS => self.carts.load_saved(record),
            PURCHASES => self.purchases.load(record),
            UNFINISHED => self.purchases.unfinished.load(record),
            PURCHASE_DATES => self.purchases.dates.load(record),
            THROTTLE => self.security.throttle.rows.load(record),
            SOURCES => self.security.sources.load(record),
            DISABLED => self.security.disabled.load(record),
            WITHDRAWALS => self.security.withdrawals.load(record),
            SIGNING_KEY => self.security.signing_key.load(record),
            table if System::owns(table) => self.system.load(record),
            TableId(other) => {
                Err(record.corrupt(format!("there is no table {other} in the customer database")))
            }
        }
    }

    /// Checks the invariants between tables.
    fn check(&self) -> Result<(), CorruptRecord> {
        let corrupt = |table: TableId, key: &[u8], why: &str| {
            Err(CorruptRecord { key: [&[table.0], key].concat(), why: why.to_owned() })
        };
        for (token, session) in self.sessions.rows.iter() {
            if !self.accounts.exists(session.user) {
                return corrupt(SESSIONS, &token.0, "a session without an account");
            }
            if (session.user.role == Role::Buyer) != self.carts.active.contains_key(token) {
                return corrupt(
                    SESSIONS,
                    &token.0,
                    "a buyer's session without a cart, or a seller's with one",
                );
            }
        }
        for (token, _) in self.carts.active.iter() {
            if !self.sessions.rows.contains_key(token) {
                return corrupt(ACTIVE_CARTS, &token.0, "a cart without a session");
            }
        }
        Ok(())
    }
}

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
        let mut state = CustomerDb::default();
        let mut answers = AnswersLoader::new(ANSWERS, ANSWERS_BYTES_MAX);
        for record in records {
            if record.table()? == ANSWERS { answers.load(&record)? } else { state.load_record(&record)? }
        }
        state.answers = answers.finish()?;
        state.accounts.index()?;
        state.sessions.index();
        state.security.throttle.index();
        state.system.index();
        state.purchases.index()?;
        state.check()?;
        Ok(state)
    }
}
