use agora_proto::trace::Batch;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

/// The client, and three customer nodes whose tapes cover the first second.
struct Cluster(Vec<Tape>);

impl Cluster {
    fn new() -> Cluster {
        let tape = |process| Tape { span_us: 0..1_000_000, ..Tape::new(process, &Batch::default(), 0) };
        Cluster((1..=3).map(tape).collect())
    }

    fn record(&mut self, process: usize, at_us: u64, event: Event, key: u64) -> &mut Record {
        let records = &mut self.0[process - 1].records;
        records.push(Record { event: event.into(), at_us, key, ..Default::default() });
        records.last_mut().unwrap()
    }

    fn send(&mut self, from: usize, to: usize, at_us: u64, key: u64) -> &mut Record {
        let record = self.record(from, at_us, Event::Sent, key);
        (record.to, record.label) = (Some(To::Member(to as u32)), label(Class::Protocol));
        record
    }

    fn trace(self) -> Trace {
        let process = |id: u32| Process {
            name: format!("p{id}"),
            role: (id > 0).then_some(Role::Customer),
            member: (id > 0).then_some(id),
        };
        assemble((0..=3).map(process).collect(), self.0)
    }

    fn fates(self) -> Vec<(i64, Option<i64>)> {
        let fate = |step: &Step| match step.what {
            What::Message { received_us, .. } => Some((step.at_us, received_us)),
            _ => None,
        };
        self.trace().steps.iter().filter_map(fate).collect()
    }
}

fn label(class: Class) -> Option<Label> {
    Some(Label { class: class.into(), kind: "Ack".into(), ..Default::default() })
}

#[test]
fn no_arrow_runs_backwards_whatever_the_clocks_say() {
    for seed in 0..200 {
        let (mut random, mut cluster) = (StdRng::seed_from_u64(seed), Cluster::new());
        // Odd seeds repeat keys, which makes wrong pairs and even cycles.
        let keys = if seed % 2 == 0 { u64::MAX } else { 5 };
        let rates = [(); 4].map(|()| random.random_range(1..50));
        let (mut in_flight, mut received) = (Vec::new(), 0);
        for now in 0..300 {
            if in_flight.is_empty() || random.random() {
                let (from, key) = (random.random_range(1..=3), random.random_range(0..keys));
                let to = (from + random.random_range(0..2)) % 3 + 1;
                cluster.send(from, to, now * rates[from], key);
                in_flight.push((to, key));
            } else {
                let (to, key) = in_flight.swap_remove(random.random_range(0..in_flight.len()));
                cluster.record(to, now * rates[to], Event::Received, key);
                received += 1;
            }
        }
        cluster.0.iter_mut().for_each(|tape| tape.offset_us = random.random_range(-10_000_000..0));
        let fates = cluster.fates();
        assert!(fates.iter().all(|(sent, received)| received.is_none_or(|at| at > *sent)), "seed {seed}");
        if keys == u64::MAX {
            assert_eq!(fates.iter().filter(|(_, at)| at.is_some()).count(), received, "seed {seed}");
        }
    }
}

#[test]
fn of_equal_messages_the_one_without_a_receipt_is_lost() {
    let mut cluster = Cluster::new();
    [100, 200, 300].into_iter().for_each(|at_us| _ = cluster.send(1, 2, at_us, 7));
    [110, 310].into_iter().for_each(|at_us| _ = cluster.record(2, at_us, Event::Received, 7));
    assert_eq!(cluster.fates(), [(100, Some(110)), (200, None), (300, Some(310))]);
}

#[test]
fn a_message_is_lost_only_if_its_receipt_would_have_been_recorded() {
    let lost_at = |change: fn(&mut Tape)| {
        let mut cluster = Cluster::new();
        [100, 900_000].into_iter().for_each(|at_us| _ = cluster.send(1, 2, at_us, at_us));
        change(&mut cluster.0[1]);
        Vec::from_iter(cluster.fates().into_iter().map(|(sent, _)| sent))
    };
    assert_eq!(lost_at(|_| ()), [100, 900_000]);
    assert!(lost_at(|tape| tape.end = End::CutOff).is_empty());
    assert_eq!(lost_at(|tape| tape.span_us.start = 200), [900_000]);
    assert_eq!(lost_at(|tape| tape.gaps.push((500..600, 3))), [900_000]);
    assert_eq!(lost_at(|tape| (tape.span_us.end, tape.end) = (90, End::Broken(95))), [100]);
    assert_eq!(lost_at(|tape| (tape.span_us.end, tape.end) = (90, End::Silent)), [100, 900_000]);
}

#[test]
fn a_peer_outside_the_cluster_file_is_reported() {
    let mut cluster = Cluster::new();
    cluster.send(1, 9, 100, 7);
    let trace = cluster.trace();
    assert!(trace.steps.is_empty());
    assert_eq!(
        trace.warnings,
        ["m9 of the customer group is not traced: it was not in the cluster file at the start"]
    );
}

#[test]
fn a_read_round_stays_only_if_it_serves_a_query_of_the_trace() {
    let mut cluster = Cluster::new();
    cluster.send(1, 2, 100, 1).label = label(Class::ReadRound);
    cluster.record(1, 200, Event::Received, 5).label = label(Class::Query);
    cluster.send(1, 2, 300, 2).label = label(Class::ReadRound);
    cluster.record(1, 400, Event::Sent, !5).label = label(Class::Response);
    cluster.send(1, 2, 90_000, 3).label = label(Class::ReadRound);
    let mut trace = cluster.trace();
    drop_routine_reads(&mut trace);
    assert_eq!(
        Vec::from_iter(trace.steps.iter().map(|it| (it.at_us, it.process))),
        [(200, CLIENT), (300, 1), (400, 1)]
    );
    assert_eq!(trace.steps[2].what, What::Message { to: CLIENT, received_us: Some(400) });
}

#[test]
fn a_long_interval_between_batches_shows_as_silence() {
    let mut cluster = Cluster::new();
    for now_us in [1_100_000, 3_100_000, 3_200_000] {
        cluster.0[0].add(Batch { now_us, ..Default::default() }, 9_000_000);
    }
    let [step] = &cluster.trace().steps[..] else { panic!("one event") };
    assert_eq!((step.at_us, &*step.label.summary), (1_200_000, "Silent: its reports stop for 2000.00 ms"));
}

#[test]
fn a_member_is_called_by_its_name() {
    let process = |role, name: &str, id| Process { name: name.into(), role: Some(role), member: Some(id) };
    let processes = [process(Role::Product, "product-2", 1), process(Role::Customer, "customer-2", 1)];
    assert_eq!(
        with_names("epoch 3.m1: m1/1#7, m9 term1 m1x — m1", &processes, 1),
        "epoch 3.customer-2: customer-2/1#7, m9 term1 m1x — customer-2"
    );
    assert_eq!(with_names("TransferLeader to m1", &processes, 0), "TransferLeader to product-2");
}
