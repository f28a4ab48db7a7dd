//! The state: its tables, their ids on disk, and loading.

use agora_machine::{
    CorruptRecord, DEDUP_BYTES_MAX, DedupLoader, DedupTable, History, Record, System, Table, TableId,
    Timestamp,
};

use crate::keys::Role;
use crate::tables::accounts::Accounts;
use crate::tables::carts::Carts;
use crate::tables::feeds::Feeds;
use crate::tables::orders::Orders;
use crate::tables::purchases::Purchases;
use crate::tables::security::Security;
use crate::tables::sessions::Sessions;
use crate::tables::throttle::Throttle;

const CLOCK: TableId = TableId(1);
const ANSWERS: TableId = TableId(2);
/// The table of accounts, which loads without any other.
pub const ACCOUNTS: TableId = TableId(3);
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
const RETIRED_KEYS: TableId = TableId(15);
const LAST_BACKUP: TableId = TableId(16);
const ADDRESSES: TableId = TableId(17);
const LINES: TableId = TableId(18);
const REFUNDS: TableId = TableId(19);
const ERASURES: TableId = TableId(20);
const LINE_DETAILS: TableId = TableId(21);
const EVENTS: TableId = TableId(22);
const FEEDS: TableId = TableId(23);
const CART_LOCKS: TableId = TableId(24);
const CART_COPIES: TableId = TableId(25);

/// The history tables whose removed or overwritten rows must leave the disk soon. Stored answers show carts.
pub const PERSONAL_HISTORY: [TableId; 2] = [ANSWERS, ADDRESSES];

/// The customer database.
#[derive(Clone, Debug)]
pub struct CustomerDb {
    pub(crate) clock: Clock,
    pub(crate) answers: DedupTable,
    pub(crate) accounts: Accounts,
    pub(crate) sessions: Sessions,
    pub(crate) carts: Carts,
    pub(crate) purchases: Purchases,
    pub(crate) orders: Orders,
    pub(crate) feeds: Feeds,
    pub(crate) security: Security,
    pub(crate) last_backup_ms: Table<(), u64>,
    pub(crate) system: System,
    /// The sellers who got an event or lost a session in the last batch. It is not stored.
    pub(crate) news: Vec<u64>,
}

impl Default for CustomerDb {
    fn default() -> Self {
        CustomerDb::with_answers_bytes_max(DEDUP_BYTES_MAX)
    }
}

impl CustomerDb {
    pub(crate) fn with_answers_bytes_max(max: u64) -> Self {
        CustomerDb::new(max, &History::default())
    }

    fn new(max: u64, history: &History) -> Self {
        CustomerDb {
            clock: Clock::new(CLOCK),
            answers: DedupTable::new(ANSWERS, max),
            accounts: Accounts::new(ACCOUNTS),
            sessions: Sessions::new(SESSIONS),
            carts: Carts::new(ACTIVE_CARTS, SAVED_CARTS, CART_LOCKS, CART_COPIES),
            purchases: Purchases::new(PURCHASES, UNFINISHED, PURCHASE_DATES, history),
            orders: Orders::new([ADDRESSES, LINES, REFUNDS, ERASURES, LINE_DETAILS], history),
            feeds: Feeds::new(EVENTS, FEEDS, history),
            security: Security {
                throttle: Throttle::new(THROTTLE),
                sources: Table::new(SOURCES),
                disabled: Table::new(DISABLED),
                withdrawals: Table::new(WITHDRAWALS),
                signing_key: Table::new(SIGNING_KEY),
                retired_keys: Table::new(RETIRED_KEYS),
            },
            last_backup_ms: Table::new(LAST_BACKUP),
            system: System::default(),
            news: Vec::new(),
        }
    }

    pub(crate) fn from_records(
        records: impl Iterator<Item = Record>,
        history: &History,
    ) -> Result<Self, CorruptRecord> {
        let mut state = CustomerDb::new(DEDUP_BYTES_MAX, history);
        let mut answers = DedupLoader::with_history(ANSWERS, DEDUP_BYTES_MAX, history);
        for record in records {
            if record.table()? == ANSWERS { answers.load(&record)? } else { state.load_record(&record)? }
        }
        state.answers = answers.finish()?;
        state.accounts.index()?;
        state.sessions.index();
        state.security.throttle.index();
        state.system.index();
        state.purchases.index()?;
        state.orders.index()?;
        state.feeds.index()?;
        state.check()?;
        Ok(state)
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
            PURCHASE_DATES => self.purchases.load_date(record),
            THROTTLE => self.security.throttle.rows.load(record),
            SOURCES => self.security.sources.load(record),
            DISABLED => self.security.disabled.load(record),
            WITHDRAWALS => self.security.withdrawals.load(record),
            SIGNING_KEY => self.security.signing_key.load(record),
            RETIRED_KEYS => self.security.retired_keys.load(record),
            LAST_BACKUP => self.last_backup_ms.load(record),
            ADDRESSES => self.orders.load_address(record),
            LINES => self.orders.load_line(&mut self.purchases, record),
            REFUNDS => self.orders.refunds.load(record),
            ERASURES => self.orders.erasures.load(record),
            LINE_DETAILS => self.orders.load_details(record),
            EVENTS => self.feeds.load_event(record),
            FEEDS => self.feeds.rows.load(record),
            CART_LOCKS => self.carts.locks.load(record),
            CART_COPIES => self.carts.copies.load(record),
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
        let copies = self.carts.copies.iter().map(|(token, ())| token);
        for token in self.carts.active.iter().map(|(token, _)| token).chain(copies) {
            if !self.sessions.rows.contains_key(token) {
                return corrupt(ACTIVE_CARTS, &token.0, "a cart without a session");
            }
        }
        if let Some((id, ())) = self.carts.locks.iter().find(|(id, ())| !self.purchases.is_in_flight(**id)) {
            return corrupt(CART_LOCKS, &id.0, "a lock on a saved cart without a purchase in flight");
        }
        Ok(())
    }
}

/// The time of the last applied command. It is stored so that queries can use it, and so that it stays monotonic
/// across restarts.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    pub(crate) rows: Table<(), u64>,
}

impl Clock {
    pub(crate) fn new(id: TableId) -> Self {
        Clock { rows: Table::new(id) }
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp(self.rows.get(&()).copied().unwrap_or_default())
    }

    /// Moves the time forward, never back, and returns it.
    pub(crate) fn advance(&mut self, to: Timestamp) -> Timestamp {
        let now = self.now();
        if to > now {
            self.rows.insert((), to.0);
        }
        now.max(to)
    }
}
