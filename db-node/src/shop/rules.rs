//! Decides whether a group is the shop's, and what it should record. It knows no network, disk or clock.
//!
//! `own` is always a current note, read after everything in the hearsay.

use agora_machine::internal::{IDENTITY, change_shop, merge_records};
use agora_proto::shop::change::Kind;
use agora_proto::shop::{Change, Description, Holder, Note, Record, Standing, Store};
use agora_proto::{key_hash, message};

use super::hearsay::{Hearsay, is_inherited, is_new, record_of};

/// The most names or addresses in a list: all members of a group, and as many former ones.
pub(super) const NAMES_MAX: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Serving,
    /// Nothing speaks for the group or against it.
    Waiting,
    Foreign(Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The shop had another group all along: this one was emptied, or is a stray.
    Stranger,
    /// A recovery has replaced it.
    Superseded,
    /// It is an old copy, or is being rebuilt.
    Outdated,
    /// The other stores belong to another shop.
    OtherShop,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Judgement {
    pub verdict: Verdict,
    /// The best knowledge of the shop.
    pub record: Option<Record>,
    /// What the group should commit before it is judged again.
    pub change: Option<Change>,
}

/// The database whose word a store depends on.
pub(super) fn partner(store: Store) -> Store {
    if store == Store::Customer { Store::Product } else { Store::Customer }
}

pub(super) fn judge(own: &Note, heard: &Hearsay) -> Judgement {
    let unchanged = |verdict, record| Judgement { verdict, record, change: None };
    let stored = record_of(own);
    if let Some(rival) = stored.and_then(|stored| other_shop(stored, heard)) {
        return unchanged(Verdict::Foreign(Cause::OtherShop), Some(with_news(rival.clone(), heard)));
    }
    let known = stored.or_else(|| offered(own, heard)).cloned();
    let is_founder = decides(own, heard) && !is_lost(own, own, heard);
    let Some(record) = known.or_else(|| first_record(own, heard).filter(|_| is_founder)) else {
        return unchanged(without_holder(own, heard), None);
    };
    let mut record = with_news(record, heard);
    claim(own, &mut record);
    admit_ledger(own, heard, &mut record);
    let Some(holder) = record.holder(own.store()) else {
        return unchanged(without_holder(own, heard), Some(record));
    };
    let is_holder = holds(own, holder);
    if !is_holder && stored.is_none() {
        // It stores nothing, so that a recovery from its directory does not make it the shop's.
        return unchanged(Verdict::Foreign(Cause::Stranger), Some(record));
    }
    let merge = change(Kind::Merge, own, Some(record.clone()));
    let (mut state, mut id_floor) = (own.state.clone().unwrap_or_default(), own.generation);
    change_shop(&mut state, &mut id_floor, &merge);
    let change = (can_record(own) && stored != Some(&record)).then_some(merge);
    let verdict = if !is_holder {
        Verdict::Foreign(Cause::Superseded)
    } else if state.is_outdated {
        Verdict::Foreign(Cause::Outdated)
    } else if is_new(own) && stored.is_none() && change.is_some() {
        Verdict::Waiting
    } else {
        Verdict::Serving
    };
    Judgement { verdict, record: Some(record), change }
}

pub(super) fn can_record(note: &Note) -> bool {
    note.cluster_version >= IDENTITY
}

/// A Raft group with early data has no id, or one that only its later members know.
fn holds(note: &Note, holder: &Holder) -> bool {
    let lacks_id = !is_new(note) && (note.group == 0 || holder.group == 0);
    note.generation == holder.generation && (note.group == holder.group || lacks_id)
}

fn is_named(note: &Note, record: &Record) -> bool {
    record.holder(note.store()).is_some_and(|holder| holds(note, holder))
}

fn is_outdated(note: &Note) -> bool {
    note.state.as_ref().is_some_and(|state| state.is_outdated)
}

fn with_news(mut record: Record, heard: &Hearsay) -> Record {
    heard.notes().filter_map(record_of).for_each(|news| merge_records(&mut record, news));
    record
}

/// The shop of the other database, unless any store sides with this one. A ledger alone stops no database.
fn other_shop<'a>(stored: &Record, heard: &'a Hearsay) -> Option<&'a Record> {
    let has_ally = heard.notes().filter_map(record_of).any(|record| record.id == stored.id);
    let databases = heard.notes().filter(|note| note.store() != Store::Financial && heard.is_majority(note));
    databases.filter_map(record_of).next_back().filter(|_| !has_ally)
}

/// The record by which a group without one is judged.
fn offered<'a>(own: &Note, heard: &'a Hearsay) -> Option<&'a Record> {
    let records = heard.notes().filter_map(|note| Some((note, record_of(note)?)));
    let credible =
        records.filter(|(note, record)| heard.is_majority(note) || !is_new(note) && is_named(own, record));
    let best =
        credible.max_by_key(|(note, record)| (is_named(own, record), note.store() != Store::Financial));
    best.map(|(_, record)| record)
}

fn note_of<'a>(store: Store, own: &'a Note, heard: &'a Hearsay) -> Option<&'a Note> {
    if own.store() == store { Some(own) } else { heard.candidate(store) }
}

/// The customer database creates the record and admits the ledger, so that its log settles any race. While an upgrade
/// keeps it from that, a new group does it, which could not serve otherwise.
fn decides(own: &Note, heard: &Hearsay) -> bool {
    let is_held_back = |customer: &Note| is_inherited(customer) && !can_record(customer);
    can_record(own)
        && (own.store() == Store::Customer
            || is_new(own) && heard.candidate(Store::Customer).is_some_and(is_held_back))
}

/// Whether the data of a shop without a record shows that `note`'s store has had another group.
fn is_lost(note: &Note, own: &Note, heard: &Hearsay) -> bool {
    let Some(partner) = note_of(partner(note.store()), own, heard) else { return false };
    let is_missed = partner.refers_to.contains(&note.store) && (is_new(note) || note.is_empty);
    match note.store() {
        Store::Financial => is_missed,
        _ => is_inherited(partner) && (is_missed || is_new(note) && !partner.is_empty),
    }
}

/// The record of two databases that have none. Group ids are random, and whoever creates it derives the same id.
fn first_record(own: &Note, heard: &Hearsay) -> Option<Record> {
    let database = |store| {
        let note = note_of(store, own, heard).filter(|note| record_of(note).is_none())?;
        (store == own.store() || !is_lost(note, own, heard)).then(|| holder_of(note, None))
    };
    let (customer, product) = (database(Store::Customer)?, database(Store::Product)?);
    let hash = key_hash(&[&customer.group.to_be_bytes(), &product.group.to_be_bytes()]);
    let id = u64::from_be_bytes(*hash.first_chunk()?).max(1);
    Some(message!(Record { id, customer: Some(customer), product: Some(product) }))
}

/// The record that a restore gives to all three stores. Each group claims its place with its id floor.
pub(crate) fn restored_record(id: u64) -> Record {
    let vacant = || Some(message!(Holder { generation: 1, progress: 1 }));
    message!(Record { id: id.max(1), customer: vacant(), product: vacant(), financial: vacant() })
}

/// A restored or recovered group has a higher id floor than the one that it replaces. It must also have inherited the
/// record, unless the former group never had that.
fn claim(own: &Note, record: &mut Record) {
    if let Some(former) = record.holder(own.store())
        && own.generation > former.generation
        && (record_of(own).is_some() || former.progress == 0 && !is_new(own))
    {
        record.set_holder(own.store(), holder_of(own, Some(former)));
    }
}

fn admit_ledger(own: &Note, heard: &Hearsay, record: &mut Record) {
    let may_decide = match own.store() {
        Store::Customer => is_named(own, record) && !is_outdated(own),
        store => store == Store::Financial,
    };
    if record.financial.is_none() && may_decide && decides(own, heard) {
        let ledger = note_of(Store::Financial, own, heard);
        let ledger =
            ledger.filter(|it| record_of(it).is_none() && !is_outdated(it) && !is_lost(it, own, heard));
        record.financial = ledger.map(|ledger| holder_of(ledger, None));
    }
}

/// The verdict for as long as no record names a group for this store.
fn without_holder(own: &Note, heard: &Hearsay) -> Verdict {
    let partner = partner(own.store());
    let is_vouched_for = !own.is_empty || heard.is_partner_mute || heard.candidate(partner).is_some();
    if is_outdated(own) {
        Verdict::Foreign(Cause::Outdated)
    } else if is_lost(own, own, heard) {
        Verdict::Foreign(Cause::Stranger)
    } else if !is_new(own) && is_vouched_for || !heard.lists(partner) {
        Verdict::Serving
    } else {
        Verdict::Waiting
    }
}

fn holder_of(note: &Note, former: Option<&Holder>) -> Holder {
    let gone =
        former.into_iter().flat_map(|former| &former.names).filter(|name| !note.members.contains(name));
    let names = note.members.iter().chain(gone).take(NAMES_MAX).cloned().collect();
    message!(Holder {
        group: note.group,
        generation: note.generation,
        addresses: note.addresses.clone(),
        names
    })
}

pub(super) fn change(kind: Kind, own: &Note, record: Option<Record>) -> Change {
    let holder = record.as_ref().and_then(|record| record.holder(own.store()));
    let group = holder.filter(|holder| holds(own, holder)).map_or(own.group, |holder| holder.group);
    message!(Change { kind: kind.into(), store: own.store, group, record })
}

/// Raises the progress of a serving group that has nothing else to record, if it has new writes or members.
pub(super) fn advance(own: &Note, heard: &Hearsay) -> Option<Change> {
    let mut record = record_of(own).filter(|_| can_record(own))?.clone();
    let former = record.holder(own.store())?;
    let is_due =
        own.state.as_ref()?.has_new_writes || own.members.iter().any(|it| !former.names.contains(it));
    let is_partner = |note: &Note| {
        note.store() == partner(own.store())
            && note.is_current
            && is_named(note, &record)
            && !is_outdated(note)
    };
    if !is_due || !heard.notes().any(is_partner) {
        return None;
    }
    let mut holder = holder_of(own, Some(former));
    (holder.group, holder.progress) = (former.group, former.progress.saturating_add(1));
    record.set_holder(own.store(), holder);
    Some(change(Kind::Advance, own, Some(record)))
}

/// Whether another node is of the group that should serve instead of this foreign one.
pub(super) fn is_rival(own: &Note, holder: Option<&Holder>, other: &Description) -> bool {
    let is_holder = match holder {
        Some(holder) => (other.group, other.generation) == (holder.group, holder.generation),
        None => !other.is_new,
    };
    // An old copy from before a change of members has the same group id.
    let is_apart =
        other.group != own.group || other.standing() == Standing::Serving && other.members != own.members;
    other.store == own.store
        && !other.members.is_empty()
        && other.standing() != Standing::Foreign
        && is_holder
        && is_apart
}

/// Makes a foreign group the shop's. `next_floor` gives an id floor far above another. `None` if the shop has no record,
/// and a database is missing for one.
pub(super) fn recover(own: &Note, heard: &Hearsay, next_floor: impl FnOnce(u64) -> u64) -> Option<Change> {
    let mut record = judge(own, heard).record.or_else(|| first_record(own, heard))?;
    let former = record.holder(own.store());
    let mut holder = holder_of(own, former);
    holder.generation = next_floor(own.generation.max(former.map_or(0, |former| former.generation)));
    record.set_holder(own.store(), holder);
    Some(change(Kind::Recover, own, Some(record)))
}
