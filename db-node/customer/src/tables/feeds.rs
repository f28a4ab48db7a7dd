//! The sellers' feeds of order events. The events are history, and the two ends of each feed are live.

use agora_machine::{
    Changes, CorruptRecord, History, HistoryRows, HistoryTable, Order, Record, Table, TableId, Timestamp,
};
use agora_proto::limits::EVENT_KEPT;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::keys::{ItemKey, LineKey};
use crate::limits::ms;
use crate::tables::order_rows::Status;

/// The place after an event. Like an index and a term in Raft's log, the pair identifies all events up to there: a
/// restore reuses the numbers of the events that it lost, but at later dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub number: u64,
    pub date_ms: u64,
}

/// A feed holds the events after `start`, up to `end`, with consecutive numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeedRow {
    pub start: Position,
    pub end: Position,
    /// The log time of the oldest event, if there is one.
    oldest_ms: Option<u64>,
}

/// A line got a status. Nothing in it is personal data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventRow {
    /// The log time, by which it expires.
    pub time_ms: u64,
    pub date_ms: u64,
    pub status: Status,
    pub line: LineKey,
    pub item: ItemKey,
    pub quantity: u32,
    pub price_cents: u64,
}

/// By seller and number.
type Events = HistoryTable<(u64, u64), EventRow>;

#[derive(Clone, Debug)]
pub(crate) struct Feeds {
    /// The sellers who ever had an event.
    pub(crate) rows: Table<u64, FeedRow>,
    events: Events,
    /// The sellers who have one now, by the time of their oldest.
    by_age: OrdSet<(u64, u64)>,
}

impl Feeds {
    pub(crate) fn new(events: TableId, feeds: TableId, history: &History) -> Self {
        Feeds { rows: Table::new(feeds), events: HistoryTable::new(events, history), by_age: OrdSet::new() }
    }

    pub(crate) fn of(&self, seller: u64) -> FeedRow {
        self.rows.get(&seller).copied().unwrap_or_default()
    }

    pub(crate) fn append(&mut self, seller: u64, event: &EventRow) {
        let mut feed = self.of(seller);
        feed.end = Position { number: feed.end.number + 1, date_ms: event.date_ms };
        if feed.oldest_ms.is_none() {
            feed.oldest_ms = Some(event.time_ms);
            self.by_age.insert((event.time_ms, seller));
        }
        self.events.insert(&(seller, feed.end.number), event);
        self.rows.insert(seller, feed);
    }

    /// Whether the position is in the feed, or at one of its ends.
    pub(crate) fn has(&self, seller: u64, position: Position) -> bool {
        let feed = self.of(seller);
        let is_event = |event: EventRow| event.date_ms == position.date_ms;
        [feed.start, feed.end].contains(&position)
            || self.events.get(&(seller, position.number)).is_some_and(is_event)
    }

    /// Up to `most` events after a position that the feed has.
    pub(crate) fn after(&self, seller: u64, after: Position, most: u32) -> Vec<(Position, EventRow)> {
        let last = self.of(seller).end.number.min(after.number.saturating_add(most.into()));
        // Most reads find nothing new, and need no disk.
        if last == after.number {
            return Vec::new();
        }
        let found = self.events.range((seller, after.number + 1)..=(seller, last), Order::Ascending);
        let events =
            Vec::from_iter(found.map(|((_, number), it)| (Position { number, date_ms: it.date_ms }, it)));
        assert_eq!(
            events.len() as u64,
            last - after.number,
            "seller {seller}'s feed has a gap after {after:?}"
        );
        events
    }

    pub(crate) fn any_expired(&self, now: Timestamp) -> bool {
        self.by_age.get_min().is_some_and(|(oldest_ms, _)| oldest_ms.saturating_add(ms(EVENT_KEPT)) < now.0)
    }

    /// Deletes up to `most` expired events, oldest first.
    pub(crate) fn expire(&mut self, now: Timestamp, most: usize) {
        for _ in 0..most {
            let expired = if self.any_expired(now) { self.by_age.remove_min() } else { None };
            let Some((_, seller)) = expired else { return };
            let feed = self.of(seller);
            let mut oldest = self.after(seller, feed.start, 2).into_iter();
            let start = oldest.next().map_or(feed.start, |(position, _)| position);
            let oldest_ms = oldest.next().map(|(_, event)| event.time_ms);
            self.events.remove(&(seller, start.number));
            self.by_age.extend(oldest_ms.map(|oldest_ms| (oldest_ms, seller)));
            self.rows.insert(seller, FeedRow { start, oldest_ms, ..feed });
        }
    }

    pub(crate) fn history_rows(&mut self) -> &mut HistoryRows {
        self.events.rows()
    }

    pub(crate) fn take_changes(&mut self, changes: &mut Changes) {
        self.events.take_changes(changes);
        self.rows.take_changes(changes);
    }

    pub(crate) fn history_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.events.records()
    }

    pub(crate) fn load_event(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        Events::decode(record).map(|(key, event)| self.events.load(&key, Some(&event)))
    }

    /// Checks and indexes the loaded feeds.
    pub(crate) fn index(&mut self) -> Result<(), CorruptRecord> {
        for (seller, feed) in self.rows.iter() {
            match feed.oldest_ms {
                Some(oldest_ms) if feed.start.number < feed.end.number => {
                    self.by_age.insert((oldest_ms, *seller));
                }
                None if feed.start == feed.end => {}
                _ => {
                    let why = "a feed whose ends do not fit its events".into();
                    return Err(CorruptRecord { key: self.rows.record_key(seller).into(), why });
                }
            }
        }
        Ok(())
    }
}
