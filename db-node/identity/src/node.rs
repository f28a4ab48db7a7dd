//! A node's decisions: whether its group is the shop's, and what the group should commit.
//!
//! In every function, `own` has a quorum and was read after all the gossip had arrived. So a node that merely lags
//! never takes its group for an old copy.

use crate::first_record::Candidates;
use crate::gossip::{Gossip, Report};
use crate::group::{ClusterId, Generation, Group, Store};
use crate::record::{Change, Entry, Record, Standing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Serving,
    /// Nothing speaks for the group or against it.
    Waiting,
    Foreign(Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Both other stores belong to another shop.
    OtherShop,
    /// One database belongs to another shop, and this third store has not said which of the two is right.
    Tie(Store),
    /// The shop had another group all along: this one was started empty.
    Emptied,
    /// A recovery has replaced it.
    Fenced,
    /// It is an old copy, or is being rebuilt.
    Outdated,
}

impl Verdict {
    pub fn standing(self) -> Standing {
        match self {
            Verdict::Serving => Standing::Serving,
            Verdict::Waiting => Standing::Waiting,
            Verdict::Foreign(_) => Standing::Foreign,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub verdict: Verdict,
    /// The best knowledge of the shop.
    pub record: Option<Record>,
    /// What the group should commit before it is judged again.
    pub change: Option<Change>,
}

/// The decision table of `docs/identity.md`, from top to bottom.
pub fn judge(own: &Report, gossip: &Gossip) -> Judgement {
    debug_assert!(own.has_quorum);
    let unchanged = |verdict, record| Judgement { verdict, record, change: None };
    if let Some((cause, theirs)) = other_shop(own, gossip) {
        return unchanged(Verdict::Foreign(cause), Some(gossip.update(theirs.clone())));
    }
    let (store, record) = (own.group.store, best_record(own, gossip));
    let Some((known, entry)) = record.as_ref().and_then(|it| Some((it, it.entry(store)?))) else {
        return unchanged(without_entry(own, gossip), record);
    };
    if own.record.is_none() && !entry.is_of(&own.group) {
        // It commits nothing, so that a recovery from its directory does not make it the shop's.
        return unchanged(Verdict::Foreign(Cause::Emptied), record);
    }
    let id = recorded_id(&own.group, known);
    let change = (own.can_record() && own.record != record).then(|| Change::Merge(store, id, known.clone()));
    let own_progress = own.record.as_ref().and_then(|it| it.progress(store, id, own.group.generation));
    let verdict = if !entry.is_of(&own.group) {
        Verdict::Foreign(Cause::Fenced)
    } else if own.is_outdated || entry.progress > own_progress.unwrap_or(0) {
        Verdict::Foreign(Cause::Outdated)
    } else if own.group.is_new && own.record.is_none() && change.is_some() {
        Verdict::Waiting
    } else {
        Verdict::Serving
    };
    Judgement { verdict, record, change }
}

/// The record of a database whose quorum belongs to another shop, unless some quorum belongs to this node's.
/// A ledger alone stops no database.
fn other_shop<'a>(own: &Report, gossip: &'a Gossip) -> Option<(Cause, &'a Record)> {
    let shop = own.record.as_ref()?.shop;
    let quorums = gossip.quorums().filter_map(|report| Some((report, report.record.as_ref()?)));
    if quorums.clone().any(|(_, record)| record.shop == shop) {
        return None;
    }
    let others = quorums.filter(|(report, _)| !gossip.is_minority(report));
    let (_, theirs) = others.clone().rfind(|(report, _)| report.group.store != Store::Ledger)?;
    let agrees =
        |store| others.clone().any(|(it, record)| it.group.store == store && record.shop == theirs.shop);
    let undecided = own.group.store.others().into_iter().find(|store| !agrees(*store));
    Some((undecided.map_or(Cause::OtherShop, Cause::Tie), theirs))
}

/// The group's own record or else another store's, with all news, and with the entries that this group may make.
fn best_record(own: &Report, gossip: &Gossip) -> Option<Record> {
    let candidates = Candidates { own, gossip };
    let record = own.record.as_ref().or_else(|| offered(own, gossip)).cloned();
    let mut record = gossip.update(record.or_else(|| candidates.create())?);
    // A restored or recovered group has a higher generation than the one that it replaces. It has also inherited the
    // record, unless the former group never committed that.
    if let Some(former) = record.entry(own.group.store)
        && own.group.generation > former.generation
        && (own.record.is_some() || former.progress == 0 && !own.group.is_new)
    {
        record.set(own.group.store, Entry::new(&own.group, Some(former)));
    }
    candidates.admit_ledger(&mut record);
    Some(record)
}

/// The record by which a group without one is judged. A committed record outranks an empty group's bare claim, even if
/// a node without a quorum passes it on. Against a group with data of its own, it takes a quorum.
fn offered<'a>(own: &Report, gossip: &'a Gossip) -> Option<&'a Record> {
    let is_overruled = |lone: &Report| {
        own.is_upgraded()
            || gossip.quorums().any(|it| it.group.store == lone.group.store && !gossip.is_stray(it))
    };
    let records = gossip.reports().filter_map(|report| Some((report, report.record.as_ref()?)));
    let credible = records.filter(|(report, record)| {
        let speaks = report.has_quorum || !is_overruled(report);
        // A group that is older than cluster ids fits the record of any shop, so that proves nothing.
        match record.names(&own.group) {
            true => !gossip.is_stray(report) && (speaks || own.group.cluster_id.is_some()),
            false => !gossip.is_minority(report) && speaks,
        }
    });
    let rank = |(report, record): &(&Report, &Record)| {
        (record.names(&own.group), report.has_quorum, report.group.store != Store::Ledger)
    };
    credible.max_by_key(rank).map(|(_, record)| record)
}

/// The verdict for as long as no record names any group for this store.
fn without_entry(own: &Report, gossip: &Gossip) -> Verdict {
    let (candidates, partner) = (Candidates { own, gossip }, own.group.store.partner());
    let may_be_emptied = own.is_empty && !gossip.is_partner_mute && candidates.of(partner).is_none();
    if own.is_outdated {
        Verdict::Foreign(Cause::Outdated)
    } else if candidates.is_emptied(own) {
        Verdict::Foreign(Cause::Emptied)
    } else if gossip.listed(partner) > 0 && (own.group.is_new || may_be_emptied) {
        Verdict::Waiting
    } else {
        Verdict::Serving
    }
}

/// The id under which the record knows this group. It differs only where [`Entry::is_of`] allows that.
fn recorded_id(group: &Group, record: &Record) -> Option<ClusterId> {
    record.entry(group.store).filter(|it| it.is_of(group)).map_or(group.cluster_id, |it| it.cluster_id)
}

/// Raises the progress of a serving group that has new writes or members, and nothing else to commit. It first hears
/// its partner's quorum, or else an old copy could count up to the real group's progress unnoticed.
pub fn advance(own: &Report, gossip: &Gossip) -> Option<Change> {
    let (store, mut record) = (own.group.store, own.record.clone().filter(|_| own.can_record())?);
    let former = record.entry(store)?;
    let is_due = own.has_new_writes || own.group.members.iter().any(|name| !former.names.contains(name));
    let is_partner =
        |it: &Report| it.group.store == store.partner() && record.names(&it.group) && !it.is_outdated;
    if !is_due || !gossip.quorums().any(is_partner) {
        return None;
    }
    let (cluster_id, progress) = (former.cluster_id, former.progress.saturating_add(1));
    record.set(store, Entry { cluster_id, progress, ..Entry::new(&own.group, Some(former)) });
    Some(Change::Advance(store, cluster_id, record))
}

/// Whether a quorum of each other store has a record that names this group. A shop may have no ledger of its own.
pub fn is_confirmed(own: &Report, gossip: &Gossip) -> bool {
    let has_joined = |store| own.record.as_ref().is_some_and(|record| record.entry(store).is_some());
    let is_asked =
        |store: &Store| gossip.listed(*store) > 0 && (*store != Store::Ledger || has_joined(*store));
    let names_it =
        |it: &Report| it.confirms(own) && it.record.as_ref().is_some_and(|record| record.names(&own.group));
    let mut others = own.group.store.others().into_iter().filter(is_asked);
    others.all(|store| gossip.quorums().any(|it| it.group.store == store && names_it(it)))
}

/// Whether another group has a better claim to this node than its own. `callers` counts the nodes that have called it
/// as their member, that serve with a quorum, and whose member ids its own group lacks.
///
/// Empty nodes with a stale cluster file may bootstrap a whole shop, whose records name each other. Only such calls
/// tell them of the real one. Of two quorums the larger group wins, since groups grow. A restored or recovered group
/// is called by the one that it has fenced.
pub fn is_claimed(generation: Generation, members: usize, callers: usize) -> bool {
    generation == Generation::default() && callers >= members
}

/// Why an operator can't make a foreign group the shop's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "its group may have given out ids that the shop has used: move its directories aside, and start it on empty ones"
    )]
    UsedIds,
    /// New databases repeat purchase ids, which it would take for paid.
    #[error("this ledger belongs to another shop")]
    OtherShopsLedger,
    #[error("its group needs cluster version 9: upgrade its members, and lift their `max_cluster_version`")]
    OldVersion,
    #[error("not all its members have started")]
    Bootstrapping,
    #[error("both databases must answer, and be the shop's")]
    NoRecord,
}

/// Makes a foreign group the shop's, at the loss of what it lacks. `after` gives a generation far above another.
pub fn recover(
    own: &Report,
    gossip: &Gossip,
    after: impl FnOnce(Generation) -> Generation,
) -> Result<Change, Obstacle> {
    let (Group { store, is_new, generation, .. }, judgement) = (&own.group, judge(own, gossip));
    let is_of_other_shop = matches!(judgement.verdict, Verdict::Foreign(Cause::OtherShop | Cause::Tie(_)));
    let was_never_ours = is_of_other_shop || judgement.verdict == Verdict::Foreign(Cause::Emptied);
    match store {
        Store::Ledger if is_of_other_shop => return Err(Obstacle::OtherShopsLedger),
        Store::Customer | Store::Product if was_never_ours && *is_new && !own.is_empty => {
            return Err(Obstacle::UsedIds);
        }
        _ if !own.can_record() => {
            return Err(if *is_new { Obstacle::Bootstrapping } else { Obstacle::OldVersion });
        }
        _ => {}
    }
    let record = judgement.record.or_else(|| Candidates { own, gossip }.first_record());
    let mut record = record.ok_or(Obstacle::NoRecord)?;
    let former = record.entry(*store);
    let generation = after(former.map_or(*generation, |former| former.generation.max(*generation)));
    record.set(*store, Entry { generation, ..Entry::new(&own.group, former) });
    Ok(Change::Recover(*store, record))
}
