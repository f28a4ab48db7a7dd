use agora_proto::trace::Entries;

use super::*;
use crate::trace::steps::Process;

const FRONTEND: usize = 6;
const COMMAND: u64 = 77;

/// Each line is `TIME FROM TO ARRIVAL KIND IDS…`. A step to its own process is local, and ARRIVAL is then its duration.
/// A `*` says that it should be marked. Processes 1 to 5 are a group.
fn trace(role: Role, script: &str) -> (Trace, Vec<String>) {
    let (mut steps, mut marked) = (Vec::new(), Vec::new());
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words = Vec::from_iter(line.split_whitespace());
        let [at_us, from, to, arrival] = [0, 1, 2, 3].map(|at| words[at].parse::<i64>().unwrap());
        let what = match from == to {
            true => What::Local { took_us: arrival as u64 },
            false => What::Message { to: to as usize, received_us: (arrival > 0).then_some(arrival) },
        };
        let label = Label { kind: words[4].into(), summary: words[4].into(), ..Label::default() };
        let mut step = Step::new(at_us, from as usize, label, what);
        for word in &words[5..] {
            let (name, id) =
                word.split_once('=').map_or((*word, 0), |(name, id)| (name, id.parse().unwrap()));
            match name {
                "*" => marked.push(format!("{} from {from} at {at_us}", words[4])),
                "call" => (step.key, step.label.class) = (id, Class::Call.into()),
                "answers" => (step.key, step.label.class) = (!id, Class::Response.into()),
                "parent" => step.parent = id,
                "command" => step.label.commands = vec![COMMAND + id],
                "entry" => step.label.entries = Some(Entries { first: id, last: id }),
                "stored" => step.label.stored = id,
                "requested" => step.label.requested = id,
                "lacks_entry" => step.label.missing = Some(Missing::Entry(id)),
                "lacks_request" => step.label.missing = Some(Missing::Request(id)),
                "routine" => step.label.set_class(Class::Routine),
                other => panic!("{other}"),
            }
        }
        steps.push(step);
    }
    let process =
        |id| Process { name: format!("p{id}"), role: (1..=5).contains(&id).then_some(role), member: None };
    (Trace { processes: (0..=FRONTEND).map(process).collect(), steps, warnings: vec![] }, marked)
}

fn marks(trace: &Trace) -> Vec<String> {
    let marked = trace.steps.iter().filter(|step| step.is_waited_for);
    marked.map(|step| format!("{} from {} at {}", step.label.kind, step.process, step.at_us)).collect()
}

/// Another write, a late acknowledgement, a repeated append and a call in the background all come later than the true
/// causes.
const RAFT: &str = "
    0 0 6 1 POST call=1 *
    2 6 5 0 Reserve call=2 parent=1 command *
    5 6 2 6 Reserve call=3 parent=1 command *
    7 2 1 8 Forward command *
    9 0 1 9 Other call=9 command=1
    10 1 2 20 Append entry=4
    11 1 3 30 Append entry=4 *
    12 1 4 31 Append entry=4
    13 1 3 33 Append entry=5
    14 1 3 34 Append entry=4
    40 1 1 25 Fsync entry=4
    50 2 2 25 Fsync entry=4
    51 2 1 55 AppendReply stored=4
    56 2 1 57 AppendReply stored=5
    60 3 3 25 Fsync entry=4 *
    61 3 3 1 Fsync entry=5
    62 3 1 65 AppendReply stored=4 *
    63 4 1 68 AppendReply stored=4
    70 1 1 0 Commit entry=4 command *
    71 1 1 0 Commit entry=5 command=1
    72 1 2 75 ForwardReply command *
    76 2 2 0 Commit entry=4 command
    80 2 6 85 Response answers=3 command *
    86 6 1 87 Touch call=4 parent=1
    88 6 1 89 Another call=5 parent=8
    90 1 6 91 Response answers=5
    95 6 0 95 Response answers=1 *";

#[test]
fn the_chain_follows_the_ids_through_raft() {
    let (mut trace, expected) = trace(Role::Product, RAFT);
    assert_eq!(trace.focus_on_call("POST"), Some(95));
    assert_eq!(marks(&trace), expected);
}

#[test]
fn a_chain_with_a_missing_link_is_not_marked() {
    for missing in ["60 3 3 25 Fsync entry=4 *", "7 2 1 8 Forward command *"] {
        let (mut trace, _) = trace(Role::Product, &RAFT.replace(missing, ""));
        assert_eq!((trace.focus_on_call("POST"), marks(&trace)), (None, vec![]));
    }
}

#[test]
fn the_broadcast_waits_for_its_own_disk_and_for_both_halves_of_an_entry() {
    let script = "
        0 0 6 1 POST call=1 *
        2 6 1 3 Begin call=2 parent=1 command *
        4 1 2 5 Request command *
        6 2 1 9 Sequence entry=7 *
        20 2 1 21 Ack stored=7
        22 3 1 23 Heartbeat stored=7 routine
        24 4 1 25 Ack stored=7
        30 1 1 15 Fsync entry=7 *
        31 1 1 0 Commit entry=7 command *
        32 1 6 33 Response answers=2 command *
        34 6 0 34 Response answers=1 *";
    let (mut slow_disk, expected) = trace(Role::Customer, script);
    slow_disk.focus_on_call("POST").unwrap();
    assert_eq!(marks(&slow_disk), expected);

    let script = script.replace(
        "20 2 1 21",
        "7 2 3 8 Sequence entry=7\n 10 1 3 11 Request command\n 18 3 3 5 Fsync entry=7\n 20 2 1 21",
    );
    let (mut quick_disk, _) = trace(Role::Customer, &script.replace("30 1 1 15", "19 1 1 5"));
    quick_disk.steps.sort_by_key(|step| step.at_us);
    quick_disk.focus_on_call("POST").unwrap();
    quick_disk.hide_routine();
    assert_eq!(
        marks(&quick_disk)[2..5],
        ["Request from 1 at 10", "Fsync from 3 at 18", "Heartbeat from 3 at 22"]
    );
}

#[test]
fn the_heartbeat_that_reveals_a_gap_is_the_only_one_shown() {
    let script = "
        0 2 1 0 Sequence entry=7
        1 3 1 2 Heartbeat stored=6 requested=5 routine
        3 4 1 6 Heartbeat stored=7 routine
        4 3 1 5 Heartbeat stored=7 routine *
        9 1 2 10 AskEntries lacks_entry=7
        11 5 1 12 Heartbeat requested=4 routine
        13 5 1 14 Heartbeat requested=5 routine
        15 1 5 16 AskRequests lacks_request=5";
    let (mut trace, expected) = trace(Role::Customer, script);
    assert_eq!((trace.mark_revealer(4), marks(&trace)), (Some("Heartbeat".into()), expected));
    trace.hide_routine();
    assert_eq!(Vec::from_iter(trace.steps.iter().map(|step| step.at_us)), [0, 4, 9, 13, 15]);
}
