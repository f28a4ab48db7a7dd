//! The system tables that each database keeps beside its own: cluster settings, the shop's identity, deduplication and
//! the grant for repairs.
//!
//! They stay empty until the first control entry, so a log without one replays as it always did.

mod call;
pub(crate) mod cluster;
pub(crate) mod repair;
mod sessions;
mod shares;
pub(crate) mod shop;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};

use agora_proto::common::{Code, Refusal};
use agora_proto::limits::ANSWER_KEPT;
use agora_proto::repair::State as RepairState;
use agora_proto::shop::{State as ShopState, change};
use agora_proto::system::{Control, Header, Report, Sequence, control};
use agora_sabotage::Guarantee;
use bytes::Bytes;
use prost::Message;

pub use call::{Call, Lookup};
pub use cluster::{CLUSTER_VERSION, ClusterState, FIRST_CLUSTER_VERSION};
use sessions::{SessionId, Sessions};
use shares::HourlyUsage;

use crate::changes::Changes;
use crate::declaration::Effect;
use crate::dedup::{ANSWER_OVERHEAD_BYTES, DedupTable, Recorded};
use crate::record::{CorruptRecord, Record, TableId};
use crate::table::Table;
use crate::time::Timestamp;

/// Table ids are part of the format on disk. These sort after those of the databases.
const CLUSTER: TableId = TableId(240);
const TIME: TableId = TableId(241);
const SESSIONS: TableId = TableId(242);
const HORIZON: TableId = TableId(243);
const USAGE: TableId = TableId(244);
const SKIPPED: TableId = TableId(245);
const USER_SESSIONS: TableId = TableId(246);
const SHOP: TableId = TableId(247);
const REPAIRS: TableId = TableId(248);
/// The log's branches. The replica keeps these rows, and a state machine meets them only in a backup.
pub const LINEAGE: TableId = TableId(249);

/// Starts a control entry. No protobuf message starts with 0, so `check` refuses it from clients.
const CONTROL: &[u8] = b"\0control";
/// More ids than the lost part of a history can have given out.
const ID_GAP: u64 = 1_000_000_000;
/// The most that a gap between two entries counts for. A longer one is an outage, or a restart with clocks
/// ahead. This is enough to end logins and reservations, and spares idempotency keys.
const GAP_MAX_MS: u64 = 15 * 60_000;
/// An idle group writes a sweep this often, so that its time counts in full.
const IDLE_SWEEP_MS: u64 = 10 * 60_000;
/// Expired rows dropped with each new record, so that a busy table shrinks without sweeps.
const EXPIRED_PER_RECORD: usize = 2;
/// Memory for the accounting of the budget, whose entries are on disk.
const USAGE_BYTES_MAX: u64 = 2 << 30;
/// The share of each owner while there is no budget: thousands of logins.
const OWNER_BYTES_ON_FULL_DISK: u64 = 1 << 20;

/// The control entry for a member's report.
pub fn report_command(report: Report) -> Bytes {
    control_command(control::Body::Report(report))
}

/// The control entry that starts a new group on older data. Afterwards new account ids and item numbers
/// exceed `floor`, and the highest so far by a billion. The old members' reports are dropped.
pub fn raise_id_floor(floor: u64) -> Bytes {
    control_command(control::Body::IdFloor(floor))
}

fn control_command(body: control::Body) -> Bytes {
    [CONTROL, &Control { body: Some(body) }.encode_to_vec()].concat().into()
}

/// A cheap view of the system tables.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The group's settings.
    pub cluster: Arc<ClusterState>,
    /// The time of the last applied command; 0 before the first control entry.
    pub time: Timestamp,
    /// Space taken by keys that callers chose.
    pub dedup_bytes: u64,
    /// Client sessions on record.
    pub client_sessions: u64,
    /// Alive while a thread builds an index. That ends without a command, so a flag would go stale.
    pub indexer: Weak<()>,
}

/// The system tables.
#[derive(Clone, Debug)]
pub struct System {
    cluster_row: Table<(), ClusterState>,
    /// That row, or the default while there is none.
    cluster: Arc<ClusterState>,
    time: Table<(), u64>,
    /// Total log time excluded by [`GAP_MAX_MS`].
    skipped_ms: Table<(), u64>,
    sessions: Sessions,
    usage: HourlyUsage,
    /// In protobuf, so that it can gain fields.
    shop_row: Table<(), Vec<u8>>,
    /// That row, decoded.
    shop: Arc<ShopState>,
    /// A [`RepairState`] in protobuf, from the first repair on.
    repairs: Table<(), Vec<u8>>,
}

impl Default for System {
    fn default() -> Self {
        System {
            cluster_row: Table::new(CLUSTER),
            cluster: Arc::default(),
            time: Table::new(TIME),
            skipped_ms: Table::new(SKIPPED),
            sessions: Sessions::new(SESSIONS, USER_SESSIONS, HORIZON),
            usage: HourlyUsage::new(USAGE),
            shop_row: Table::new(SHOP),
            shop: Arc::default(),
            repairs: Table::new(REPAIRS),
        }
    }
}

impl System {
    /// Must see every entry first. Applies it and returns true if it is a control entry.
    ///
    /// # Panics
    /// The entry raises the cluster version beyond this build's. Continuing would fork the state.
    pub fn apply(&mut self, now: Timestamp, command: &[u8], highest_id: impl FnOnce() -> u64) -> bool {
        let control = command.strip_prefix(CONTROL).and_then(|bytes| Control::decode(bytes).ok()?.body);
        if self.time.get(&()).map_or(control.is_some(), |time| *time < now.0) {
            let skipped_ms = now.0 - self.uptime(now).0;
            if skipped_ms != self.skipped_ms() {
                self.skipped_ms.insert((), skipped_ms);
            }
            self.time.insert((), now.0);
        }
        let Some(control) = control else {
            return self.apply_to_repairs(now, command) || self.apply_to_shop(command);
        };
        let was_first = self.cluster.version == FIRST_CLUSTER_VERSION && self.cluster.id_floor == 0;
        let mut shop = ShopState::clone(&self.shop);
        let cluster = Arc::make_mut(&mut self.cluster);
        match control {
            control::Body::Report(report) => {
                cluster.record(&report);
                shop.is_new |= was_first && cluster.version >= cluster::IDENTITY && highest_id() == 0;
            }
            control::Body::IdFloor(floor) => {
                cluster.id_floor = floor.max(cluster.id_floor.max(highest_id()).saturating_add(ID_GAP));
                (cluster.members, cluster.members_since) = Default::default();
                shop.is_outdated = false;
            }
        }
        let unsupported = cluster.unsupported();
        assert!(unsupported.is_none(), "{}", unsupported.unwrap_or_default());
        self.cluster_row.insert((), cluster.clone());
        self.update_shop(|state| *state = shop);
        true
    }

    /// Returns true if the entry concerns the grant for repairs.
    fn apply_to_repairs(&mut self, now: Timestamp, command: &[u8]) -> bool {
        let Some(entry) = repair::parse(command).filter(|_| self.cluster.version >= cluster::REPAIRS) else {
            return false;
        };
        let row = self.repairs.get(&()).map_or(&[][..], Vec::as_slice);
        let mut state = RepairState::decode(row).unwrap_or_default();
        repair::apply(&mut state, now, &entry);
        self.repairs.insert((), state.encode_to_vec());
        true
    }

    /// The response to a control entry that was just applied, unless it is the database's plain acknowledgement.
    pub fn response(&self, command: &[u8]) -> Option<Bytes> {
        repair::parse(command).and(self.repairs.get(&())).map(|state| state.clone().into())
    }

    /// Returns true if the entry is a change of the shop's record.
    fn apply_to_shop(&mut self, command: &[u8]) -> bool {
        let has_identity = self.cluster.version >= cluster::IDENTITY;
        let Some(change) =
            shop::parse(command).filter(|it| has_identity || it.kind() == change::Kind::Restore)
        else {
            // Logs of these versions must replay as they did: every command counted, apart from the nodes' own entries.
            if has_identity && self.cluster.version < cluster::BRANCHES && !command.starts_with(&[0]) {
                self.note_new_writes();
            }
            return false;
        };
        let mut id_floor = self.cluster.id_floor;
        self.update_shop(|state| shop::apply(state, &mut id_floor, &change));
        if id_floor != self.cluster.id_floor {
            Arc::make_mut(&mut self.cluster).id_floor = id_floor;
            self.cluster_row.insert((), ClusterState::clone(&self.cluster));
        }
        true
    }

    /// Must see the effect of every command that the version in force admits, so that the other stores hear of its writes.
    pub fn note(&mut self, effect: Effect) {
        if effect == Effect::Write && self.cluster.version >= cluster::BRANCHES {
            self.note_new_writes();
        }
    }

    fn note_new_writes(&mut self) {
        if !self.shop.has_new_writes && self.shop.record.is_some() {
            self.update_shop(|shop| shop.has_new_writes = true);
        }
    }

    /// Writes no row unless something changes, because a build without identities can't load one.
    fn update_shop(&mut self, update: impl FnOnce(&mut ShopState)) {
        let mut shop = ShopState::clone(&self.shop);
        update(&mut shop);
        if shop != *self.shop {
            self.shop_row.insert((), shop.encode_to_vec());
            self.shop = Arc::new(shop);
        }
    }

    /// What the group knows about its shop.
    pub fn shop(&self) -> &Arc<ShopState> {
        &self.shop
    }

    /// The group's settings.
    pub fn cluster(&self) -> &ClusterState {
        &self.cluster
    }

    /// Whether the version in force has client sessions and the fair budget.
    pub fn has_client_sessions(&self) -> bool {
        self.cluster.version >= cluster::CLIENT_SESSIONS
    }

    /// Whether the version in force has edits of items and accounts, and the login rules that came with them.
    pub fn has_edits(&self) -> bool {
        self.cluster.version >= cluster::EDITS
    }

    /// Admits a call that needs this cluster version.
    pub fn require(&self, needed: u32) -> Result<(), Refusal> {
        if self.cluster.version >= needed { Ok(()) } else { Err(Refusal::needs_version(needed)) }
    }

    /// Log time without its long gaps. Everything expires by this, and the methods below take it as `now`.
    pub fn uptime(&self, log_time: Timestamp) -> Timestamp {
        let latest = self.time.get(&()).map_or(u64::MAX, |last| last.saturating_add(GAP_MAX_MS));
        Timestamp(log_time.0.min(latest).saturating_sub(self.skipped_ms()))
    }

    fn skipped_ms(&self) -> u64 {
        self.skipped_ms.get(&()).copied().unwrap_or(0)
    }

    /// The date, in ms since the Unix epoch.
    pub fn date_ms(&self, now: Timestamp) -> u64 {
        now.0.saturating_add(self.skipped_ms()).saturating_add_signed(self.cluster.clock_offset_ms)
    }

    /// Decodes a command's header. The owner defaults to `user`.
    pub fn header(command: &[u8], user: impl FnOnce() -> u64) -> Header {
        let header = Header::decode(command).unwrap_or_default();
        Header { owner: if header.owner == 0 { user() } else { header.owner }, ..header }
    }

    fn sequence(&self, call: &Call) -> Option<Sequence> {
        call.header
            .sequence
            .filter(|_| self.has_client_sessions() && !agora_sabotage::breaks(Guarantee::OnceOnly))
    }

    fn session_id(&self, call: &Call, sequence: Sequence) -> SessionId {
        let is_per_user = self.cluster.version >= cluster::USER_SESSIONS && !sequence.is_shared();
        SessionId { session: sequence.session(), user: is_per_user.then(|| call.user()) }
    }

    /// Looks up a call. `answers` holds the keys that callers chose.
    pub fn look_up(&self, answers: &mut DedupTable, now: Timestamp, call: &Call) -> Lookup {
        // A session's call is there too if it was first applied by version 2.
        match answers.look_up(&call.key, &call.fingerprint) {
            Recorded::Answered(response) => return Lookup::Answered(response),
            Recorded::Reused => return Lookup::Reused,
            Recorded::Full if !self.has_client_sessions() => return Lookup::Full,
            Recorded::New if !self.has_client_sessions() => return Lookup::New,
            Recorded::New | Recorded::Full => {}
        }
        if let Some(sequence) = self.sequence(call) {
            let id = self.session_id(call, sequence);
            return self.sessions.look_up(now, self.date_ms(now) / 1000, id, call, sequence);
        }
        // The state machine refuses new work then, and what it lets through, such as a login, must be recorded.
        if self.cluster.is_disk_full() {
            let is_light = self.usage.shares.held(call.header.owner) < OWNER_BYTES_ON_FULL_DISK;
            return if is_light { Lookup::New } else { Lookup::Full };
        }
        let (used, budget) = (self.dedup_bytes(answers), self.cluster.dedup_budget_bytes);
        let has_memory = !self.cluster.has_history_store() || self.usage.bytes() < USAGE_BYTES_MAX;
        let is_admitted = has_memory && self.usage.shares.admits(call.header.owner, used, budget);
        if is_admitted { Lookup::New } else { Lookup::Full }
    }

    /// Whether deduplicating a command with an idempotency key may read the history store. The calls of client
    /// sessions do not, as long as no caller has chosen a key.
    pub fn dedup_reads_history(&self, answers: &DedupTable, command: &[u8]) -> bool {
        !answers.is_empty() || !self.has_client_sessions() || System::header(command, || 0).sequence.is_none()
    }

    /// Admits a command that starts new work.
    ///
    /// # Errors
    /// The disks are nearly full.
    pub fn check_disk_space(&self) -> Result<(), Refusal> {
        let detail = "the database's disks are nearly full: it takes no new work until there is room";
        if self.cluster.is_disk_full() { Err(Refusal::new(Code::RateLimited, detail)) } else { Ok(()) }
    }

    /// Records the response to a call that was new.
    pub fn record(&mut self, answers: &mut DedupTable, now: Timestamp, call: &Call, response: &[u8]) {
        if let Some(sequence) = self.sequence(call) {
            self.sessions.record(now, self.session_id(call, sequence), call, sequence, response);
            return self.sessions.expire(now, self.date_ms(now) / 1000, EXPIRED_PER_RECORD);
        }
        answers.remember(now, call.key, call.fingerprint, response);
        if self.has_client_sessions() {
            let expires_ms = now.0.saturating_add(ANSWER_KEPT.as_millis() as u64);
            self.usage.charge(call.header.owner, response.len() as u64 + ANSWER_OVERHEAD_BYTES, expires_ms);
            self.usage.expire(now, EXPIRED_PER_RECORD);
        }
    }

    /// The refusal for [`Lookup::Expired`].
    pub fn expired() -> Refusal {
        let detail = "this idempotency key was acknowledged or has expired, or the client's clock is wrong; \
                      this attempt had no effect";
        Refusal::new(Code::IdempotencyKeyExpired, detail)
    }

    /// The refusal for [`Lookup::Full`].
    pub fn over_budget() -> Refusal {
        let detail =
            "the deduplication table is nearly full, and this caller has used its share: retry later";
        Refusal::new(Code::RateLimited, detail)
    }

    /// Whether [`System::sweep`] would drop anything, or the log has been idle for long.
    pub fn is_sweep_due(&self, now: Timestamp) -> bool {
        let idle_ms =
            self.time.get(&()).map_or(0, |last| now.0.saturating_sub(self.uptime(Timestamp(*last)).0));
        idle_ms >= IDLE_SWEEP_MS
            || self.sessions.first_expired(now).is_some()
            || self.usage.first_expired(now).is_some()
    }

    /// Drops up to `most` expired rows of each table.
    pub fn sweep(&mut self, now: Timestamp, most: usize) {
        self.sessions.expire(now, self.date_ms(now) / 1000, most);
        self.usage.expire(now, most);
    }

    fn dedup_bytes(&self, answers: &DedupTable) -> u64 {
        answers.bytes() + self.usage.bytes()
    }

    /// For [`StateMachine::system`](crate::StateMachine::system).
    pub fn summary(&self, answers: &DedupTable) -> Summary {
        Summary { dedup_bytes: self.dedup_bytes(answers), ..self.summary_without_answers() }
    }

    /// The same for a state machine whose commands are idempotent, and which has no deduplication table.
    pub fn summary_without_answers(&self) -> Summary {
        Summary {
            cluster: Arc::clone(&self.cluster),
            time: Timestamp(self.time.get(&()).copied().unwrap_or(0)),
            dedup_bytes: 0,
            client_sessions: (self.sessions.rows.len() + self.sessions.user_rows.len()) as u64,
            indexer: Weak::new(),
        }
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        self.cluster_row.take_changes(changes);
        self.time.take_changes(changes);
        self.sessions.rows.take_changes(changes);
        self.sessions.horizon_s.take_changes(changes);
        self.usage.rows.take_changes(changes);
        self.skipped_ms.take_changes(changes);
        self.sessions.user_rows.take_changes(changes);
        self.shop_row.take_changes(changes);
        self.repairs.take_changes(changes);
    }

    /// All records in key order.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let sessions = self.sessions.rows.records().chain(self.sessions.horizon_s.records());
        self.cluster_row
            .records()
            .chain(self.time.records())
            .chain(sessions)
            .chain(self.usage.rows.records())
            .chain(self.skipped_ms.records())
            .chain(self.sessions.user_rows.records())
            .chain(self.shop_row.records())
            .chain(self.repairs.records())
    }

    /// Whether `table` is a system table.
    pub fn owns(table: TableId) -> bool {
        (CLUSTER..=LINEAGE).contains(&table)
    }

    /// Loads a record. [`System::index`] must follow the last one.
    ///
    /// # Errors
    /// The record is unreadable, or of a cluster version beyond this build's.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        match record.table()? {
            CLUSTER => {
                self.cluster_row.load(record)?;
                self.cluster = Arc::new(self.cluster_row.get(&()).cloned().unwrap_or_default());
                self.cluster.unsupported().map_or(Ok(()), |why| Err(record.corrupt(why)))
            }
            TIME => self.time.load(record),
            SESSIONS => self.sessions.rows.load(record),
            HORIZON => self.sessions.horizon_s.load(record),
            USAGE => self.usage.rows.load(record),
            SKIPPED => self.skipped_ms.load(record),
            USER_SESSIONS => self.sessions.user_rows.load(record),
            SHOP => {
                self.shop_row.load(record)?;
                let shop = ShopState::decode(self.shop_row.get(&()).map_or(&[][..], Vec::as_slice));
                self.shop = Arc::new(shop.map_err(|error| record.corrupt(error.to_string()))?);
                Ok(())
            }
            REPAIRS => self.repairs.load(record),
            LINEAGE => Ok(()),
            _ => Err(record.corrupt("not a system table")),
        }
    }

    /// Builds the indexes over the loaded records.
    pub fn index(&mut self) {
        self.sessions.index();
        self.usage.index();
    }
}
