//! The reservation tables. A reservation is live while it is held, and moves to history when it ends.

use std::sync::Arc;

use agora_machine::{
    Changes, CorruptRecord, History, HistoryQueue, HistoryRows, HistoryTable, Order, Record, Table, TableId,
    merge_by_key,
};
use imbl::OrdSet;

use crate::rows::details::Details;
use crate::rows::reservation::{PurchaseId, Reservation, Status};

/// The ids of the indexes in the history store.
const RELEASED: TableId = TableId(140);
const SOLD: TableId = TableId(141);

type Ended = HistoryTable<PurchaseId, Reservation>;
/// A reservation by its `due_ms`.
pub type Due = (u64, PurchaseId);

#[derive(Clone, Debug)]
pub struct Reservations {
    /// Shares its id with `ended`.
    pub held: Table<PurchaseId, Arc<Reservation>>,
    expiring: OrdSet<Due>,
    ended: Ended,
    /// Exact only if all records were loaded, as they are before cluster version 6.
    ended_count: usize,
    released: HistoryQueue<Due>,
    sold: HistoryQueue<Due>,
    /// What each line was reserved with, for the reservations made from cluster version 10 on.
    pub details: HistoryTable<PurchaseId, Vec<Details>>,
}

impl Reservations {
    pub fn new(id: TableId, details: TableId, history: &History) -> Self {
        Reservations {
            held: Table::new(id),
            expiring: OrdSet::new(),
            ended: HistoryTable::new(id, history),
            ended_count: 0,
            released: HistoryQueue::new(RELEASED, history),
            sold: HistoryQueue::new(SOLD, history),
            details: HistoryTable::new(details, history),
        }
    }

    /// The number of reservations, for the limit before cluster version 6.
    pub fn count(&self) -> usize {
        self.held.len() + self.ended_count
    }

    pub fn get(&self, id: PurchaseId) -> Option<Arc<Reservation>> {
        self.held.get(&id).cloned().or_else(|| self.ended.get(&id).map(Arc::new))
    }

    /// Adds a reservation, or ends a held one.
    pub fn put(&mut self, id: PurchaseId, reservation: Reservation) -> Arc<Reservation> {
        if let Some(held) = self.held.remove(&id) {
            self.expiring.remove(&(held.due_ms(), id));
        }
        let (due, reservation) = ((reservation.due_ms(), id), Arc::new(reservation));
        match self.queue(reservation.standing) {
            None => {
                self.expiring.insert(due);
                self.held.insert(id, Arc::clone(&reservation));
            }
            Some(queue) => {
                queue.insert(due);
                self.ended.insert(&id, &reservation);
                self.ended_count += 1;
            }
        }
        reservation
    }

    /// Deletes a reservation that has ended.
    pub fn remove(&mut self, due: Due, standing: Status) {
        let Some(queue) = self.queue(standing) else { return };
        queue.remove(due);
        self.ended.remove(&due.1);
        // Before cluster version 10, even a tombstone would keep an earlier release from opening the store.
        if self.details.get(&due.1).is_some() {
            self.details.remove(&due.1);
        }
        self.ended_count = self.ended_count.saturating_sub(1);
    }

    fn queue(&mut self, standing: Status) -> Option<&mut HistoryQueue<Due>> {
        match standing {
            Status::Held => None,
            Status::Released => Some(&mut self.released),
            Status::Committed => Some(&mut self.sold),
        }
    }

    /// The held or released reservation that is due first.
    pub(crate) fn first_due(&self) -> Option<Due> {
        self.expiring.get_min().copied().into_iter().chain(self.released.first()).min()
    }

    /// The committed reservations that are due at this time, oldest first.
    pub(crate) fn sold_due(&self, now_ms: u64) -> impl Iterator<Item = PurchaseId> + '_ {
        let is_due = move |(due_ms, _): &Due| *due_ms <= now_ms;
        let any = self.sold.first().filter(is_due);
        any.into_iter().flat_map(|_| self.sold.iter()).take_while(is_due).map(|(_, id)| id)
    }

    /// All reservations, by id.
    pub fn scan(&self) -> impl Iterator<Item = (PurchaseId, Reservation)> + '_ {
        let held = self.held.iter().map(|(id, held)| (*id, Reservation::clone(held)));
        merge_by_key(held, self.ended.range(.., Order::Ascending), |(id, _)| id)
    }

    pub fn history_rows(&mut self) -> [&mut HistoryRows; 4] {
        [self.ended.rows(), self.details.rows(), self.released.rows(), self.sold.rows()]
    }

    pub fn history_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.ended.records()
    }

    pub fn take_changes(&mut self, changes: &mut Changes) {
        self.held.take_changes(changes);
        self.history_rows().into_iter().for_each(|rows| rows.take_changes(changes));
    }

    pub fn load_details(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        HistoryTable::decode(record).map(|(id, details)| self.details.load(&id, Some(&details)))
    }

    /// Loads a reservation and indexes it.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let (id, reservation) = Ended::decode(record)?;
        if !reservation.has_valid_lines() {
            return Err(record.corrupt("a line, or their number, is beyond its limits"));
        }
        let due = (reservation.due_ms(), id);
        let Some(queue) = self.queue(reservation.standing) else {
            self.expiring.insert(due);
            return self.held.load(record);
        };
        queue.load(due);
        self.ended.load(&id, Some(&reservation));
        self.ended_count += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use agora_machine::{StateMachine, Timestamp, report_command};
    use agora_proto::common::Code;
    use agora_proto::system::Report;

    use super::*;
    use crate::ProductDb;
    use crate::bounds::{MARKS_MAX, RESERVATIONS_MAX};

    #[test]
    fn ended_reservations_count_against_the_limit_only_before_version_6() {
        let (mut db, now) = (ProductDb::default(), Timestamp(1));
        db.reservations.ended_count = RESERVATIONS_MAX + MARKS_MAX;
        let lines = [agora_proto::v1::product::ReserveLine { item: Some(Default::default()), quantity: 1 }];
        let codes = [5, 6].map(|max_version| {
            let report = Report { members: vec![0], max_version, dedup_budget_bytes: 1, ..Report::default() };
            db.apply(now, &report_command(report));
            let reserved = db.reserve(now, PurchaseId([1; 16]), 1, &lines, None);
            let released = db.release_reservation(now, PurchaseId([2; 16]));
            [reserved, released].map(|outcome| outcome.err().map(|refusal| refusal.code()))
        });
        assert_eq!(codes, [[Some(Code::RateLimited); 2], [Some(Code::InsufficientStock), None]]);
    }
}
