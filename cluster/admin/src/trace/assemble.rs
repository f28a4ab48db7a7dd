//! Joins the processes' tapes into one trace.
//!
//! A message is in the trace if its sender recorded it, and if its fate is known: it was received, or dropped, or
//! its receiver's tape would show a receipt and has none.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use agora_proto::trace::record::To;
use agora_proto::trace::{Class, Event, Label, Record};
use agora_runtime::Role;

use crate::trace::steps::{Fault, Process, Step, Trace, What, ms};
use crate::trace::tape::{End, Tape};

/// The slower members' answers to a read round come after the response.
const READ_ROUND_TAIL_US: i64 = 20_000;

/// Silence begins when the next batch is due.
const REPORT_DUE_US: i64 = 100_000;

/// A tape, and a record on it.
type Place = (usize, usize);

/// The first process stands for all callers outside the trace.
pub(crate) const CLIENT: usize = 0;

pub(crate) fn assemble(processes: Vec<Process>, mut tapes: Vec<Tape>) -> Trace {
    let mut partners = pair(&tapes);
    let times = order(&tapes, &mut partners);
    let records: Vec<_> = tapes.iter_mut().map(|tape| std::mem::take(&mut tape.records)).collect();
    let mut callers = HashMap::new();
    for (tape, records) in records.iter().enumerate() {
        for (record, partner) in records.iter().zip(&partners[tape]).filter(|(it, _)| is_received_call(it)) {
            callers.insert(record.key, partner.map_or(CLIENT, |(sender, _)| tapes[sender].process));
        }
    }
    let (mut steps, mut strangers) = (Vec::new(), BTreeSet::new());
    for (tape, records) in records.into_iter().enumerate() {
        for ((record, partner), &at_us) in records.into_iter().zip(&partners[tape]).zip(&times[tape]) {
            let (event, key, mut process) = (record.event(), record.key, tapes[tape].process);
            let Some(mut label) = record.label else { continue };
            label.summary = with_names(&label.summary, &processes, process);
            let what = match (event, *partner) {
                (Event::Local, _) => What::Local { took_us: record.took_us },
                (Event::Impaired, _) => What::Fault(Fault::Impaired),
                (Event::Healed, _) => What::Fault(Fault::Healed),
                (Event::Sent, Some((receiver, receipt))) => {
                    What::Message { to: tapes[receiver].process, received_us: Some(times[receiver][receipt]) }
                }
                (Event::Received, None) => {
                    What::Message { to: std::mem::replace(&mut process, CLIENT), received_us: Some(at_us) }
                }
                (Event::Sent | Event::Dropped, None) => {
                    let to = match &record.to {
                        Some(to) => find(&processes, process, to).map_err(|name| strangers.insert(name)).ok(),
                        None => callers.get(&!key).copied(),
                    };
                    let would_show =
                        |to| tapes.iter().any(|tape| tape.process == to && tape.would_show(at_us));
                    match to {
                        Some(CLIENT) => What::Message { to: CLIENT, received_us: Some(at_us) },
                        Some(to) if event == Event::Dropped || would_show(to) => {
                            What::Message { to, received_us: None }
                        }
                        _ => continue,
                    }
                }
                _ => continue,
            };
            steps.push(Step {
                key,
                parent: record.parent,
                why_dropped: record.why_dropped,
                ..Step::new(at_us, process, label, what)
            });
        }
        steps.extend(faults(&tapes[tape], times[tape].last().copied()));
    }
    steps.sort_by_key(|step| step.at_us);
    let warnings = strangers
        .iter()
        .map(|name| format!("{name} is not traced: it was not in the cluster file at the start"));
    Trace { processes, steps, warnings: warnings.collect() }
}

/// A protocol knows a member only by its id, which it writes as the word `m2`.
fn with_names(summary: &str, processes: &[Process], writer: usize) -> String {
    let named = summary.split_inclusive(|it: char| !it.is_alphanumeric()).flat_map(|piece| {
        let (word, rest) = piece.split_at(piece.trim_end_matches(|it: char| !it.is_alphanumeric()).len());
        let id = word.strip_prefix('m').and_then(|id| id.parse().ok());
        let member = id.and_then(|id| find(processes, writer, &To::Member(id)).ok());
        [member.map_or(word, |member| &processes[member].name), rest]
    });
    named.collect()
}

fn is_received_call(record: &Record) -> bool {
    record.event() == Event::Received && record.label.is_some()
}

/// The addressee, or else what to call it.
fn find(processes: &[Process], sender: usize, to: &To) -> Result<usize, String> {
    let (role, id) = match to {
        To::Process(name) => {
            return processes.iter().position(|it| it.name == *name).ok_or_else(|| name.clone());
        }
        To::Member(id) => (processes[sender].role, *id),
        To::LedgerMember(id) => (Some(Role::Financial), *id),
    };
    let found = processes.iter().position(|it| it.role == role && it.member == Some(id));
    found.ok_or_else(|| format!("m{id} of the {} group", role.map(|it| it.to_string()).unwrap_or_default()))
}

/// For each record, the other end of its message.
fn pair(tapes: &[Tape]) -> Vec<Vec<Option<Place>>> {
    let mut ends = Vec::new();
    for (tape, Tape { records, offset_us, .. }) in tapes.iter().enumerate() {
        let messages =
            records.iter().enumerate().filter(|(_, it)| matches!(it.event(), Event::Sent | Event::Received));
        ends.extend(
            messages.map(|(index, it)| (it.key, it.at_us as i64 + offset_us, it.event(), (tape, index))),
        );
    }
    ends.sort_unstable();
    let mut partners: Vec<_> = tapes.iter().map(|tape| vec![None; tape.records.len()]).collect();
    let mut join = |a: Place, b: Place| (partners[a.0][a.1], partners[b.0][b.1]) = (Some(b), Some(a));
    // Equal messages on one link share a key.
    for equal in ends.chunk_by(|a, b| a.0 == b.0) {
        let places = |event| equal.iter().filter(move |end| end.2 == event).map(|end| end.3);
        if places(Event::Sent).count() * 2 == equal.len() {
            places(Event::Sent).zip(places(Event::Received)).for_each(|(send, receipt)| join(send, receipt));
            continue;
        }
        // Some are lost or were not recorded, so each receipt takes the latest send before it.
        let mut sends = Vec::new();
        for &(_, _, event, place) in equal {
            if event == Event::Sent {
                sends.push(place);
            } else if let Some(send) = sends.pop() {
                join(send, place);
            }
        }
    }
    partners
}

/// The time of each record, by Lamport's rule: a process whose clock would have it receive a message before that
/// was sent sets its clock forward.
fn order(tapes: &[Tape], partners: &mut [Vec<Option<Place>>]) -> Vec<Vec<i64>> {
    let mut times = vec![Vec::<i64>::new(); tapes.len()];
    let mut offsets: Vec<i64> = tapes.iter().map(|tape| tape.offset_us).collect();
    loop {
        let mut has_advanced = false;
        for (tape, Tape { records, .. }) in tapes.iter().enumerate() {
            while let Some(record) = records.get(times[tape].len()) {
                if let (Event::Received, Some((sender, send))) =
                    (record.event(), partners[tape][times[tape].len()])
                {
                    let Some(sent_us) = times[sender].get(send) else { break };
                    offsets[tape] = offsets[tape].max(sent_us + 1 - record.at_us as i64);
                }
                let after_last = times[tape].last().map_or(i64::MIN, |last| last + 1);
                times[tape].push(after_last.max(record.at_us as i64 + offsets[tape]));
                has_advanced = true;
            }
        }
        let Some(tape) = (0..tapes.len()).find(|tape| times[*tape].len() < tapes[*tape].records.len()) else {
            return times;
        };
        // Only a wrong pair of equal messages can make the tapes wait for each other.
        if !has_advanced && let Some((sender, send)) = partners[tape][times[tape].len()].take() {
            partners[sender][send] = None;
        }
    }
}

/// What the tracer has seen of a process, besides its records.
fn faults(tape: &Tape, last_record_us: Option<i64>) -> impl Iterator<Item = Step> {
    let after_records = |at_us: i64| at_us.max(last_record_us.map_or(at_us, |last| last + 1));
    let end = match tape.end {
        End::Open => None,
        End::CutOff => Some((tape.reported_until_us(), Fault::Unrecorded, "the tracer lost it".to_owned())),
        End::Broken(at_us) => Some((after_records(at_us), Fault::Down, "its connection broke".to_owned())),
        End::Silent => Some((
            after_records(tape.reported_until_us() + REPORT_DUE_US),
            Fault::Silent,
            "its reports stop".into(),
        )),
    };
    let gaps = (tape.gaps.iter()).map(|(gap, count)| {
        (gap.start + tape.offset_us, Fault::Overflow, format!("{count} records dropped"))
    });
    let pause = |it: &Range<i64>| {
        (
            it.start + tape.offset_us + REPORT_DUE_US,
            Fault::Silent,
            format!("its reports stop for {}", ms(it.end - it.start)),
        )
    };
    gaps.chain(tape.pauses.iter().map(pause)).chain(end).map(|(at_us, fault, details)| {
        let label = Label {
            kind: format!("{fault:?}"),
            summary: format!("{fault:?}: {details}"),
            ..Default::default()
        };
        Step::new(at_us, tape.process, label, What::Fault(fault))
    })
}

/// Leaves out the read rounds during which no query of the trace was in flight in their group: they serve polls.
pub(crate) fn drop_routine_reads(Trace { processes, steps, .. }: &mut Trace) {
    let mut groups = HashMap::<Option<Role>, (HashSet<u64>, i64)>::new();
    steps.retain(|step| {
        let at = match step.what {
            What::Message { to, .. } if step.label.class() == Class::Query => to,
            _ => step.process,
        };
        let (in_flight, tail_until_us) =
            groups.entry(processes[at].role).or_insert((HashSet::new(), i64::MIN));
        match step.label.class() {
            Class::Query if !step.is_lost() => _ = in_flight.insert(step.key),
            Class::Response if in_flight.remove(&!step.key) => {
                *tail_until_us = step.at_us + READ_ROUND_TAIL_US
            }
            Class::ReadRound => return !in_flight.is_empty() || step.at_us < *tail_until_us,
            _ => {}
        }
        true
    });
}

#[cfg(test)]
#[path = "assemble_tests.rs"]
mod tests;
