//! Tests of one driver with two unreachable peers, and channels in place of its workers.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_broadcast::{Config, DiskId, Durable, Incarnation, Slot};
use agora_group_replica::handle::Command;
use agora_group_replica::peer::{self, Handshake, Links, NodeId, Tcp};
use agora_group_replica::status::Publisher;
use agora_group_replica::wal::Writer;
use agora_net::faults::LinkFaults;
use agora_storage::{Directory, Identity};
use bytes::Bytes;
use tokio::sync::oneshot;

use super::*;
use crate::address_book::{AddressBook, Location};
use crate::fatal::Fatal;
use crate::handshake::Members;
use crate::membership::{SharedView, View};
use crate::support::TIMEOUT;

const ME: MemberId = MemberId(1);
const INCARNATION: Incarnation = Incarnation(4);
const DISKS: [DiskId; 3] = [DiskId(1), DiskId(2), DiskId(3)];

struct Harness {
    events: mpsc::Sender<Event>,
    commands: mpsc::Sender<Command>,
    stop: CancellationToken,
    /// Channel ends that must stay open for the driver to run.
    _ends: Box<dyn std::any::Any + Send>,
}

impl Harness {
    /// No timeout makes the member suspect its peers.
    fn start() -> Harness {
        let nowhere = agora_net::HostPort::from(([127, 0, 0, 1], 9));
        let location = Location { address: nowhere, moves: 0 };
        let address_book = AddressBook::new(ME, [(ME, location)].into()).unwrap();
        let view = SharedView::new(View::new(ME, BTreeMap::new()));
        let hooks = Box::new(Members {
            view: view.clone(),
            address_book: address_book.clone(),
            events: mpsc::channel(1).0,
        });
        let handshake = Handshake {
            cluster: "test".into(),
            protocol: "broadcast",
            rules: 1,
            me: NodeId::new(1, 2),
            hooks,
            notes: Default::default(),
        };
        let stop = CancellationToken::new();
        let (events_in, events) = mpsc::channel(16);
        let timing = peer::Timing { failure_timeout: Some(10 * TIMEOUT), ..peer::Timing::default() };
        let links = Links::new(handshake, Arc::new(Tcp(Default::default())), timing, stop.clone());
        let (commands_in, commands) = mpsc::channel(64);
        let (queries_in, queries) = mpsc::channel(64);
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let writer = Writer::spawn(Arc::new(Directory::open(root.path(), &identity).unwrap().log())).unwrap();
        let (applier, jobs) = mpsc::channel(64);
        let (readers, read_jobs) = mpsc::channel(64);
        let (snapshots, wanted) = mpsc::channel(1);
        let (state_report, state_durable) = watch::channel(Slot(0));
        let publisher = Publisher::new(links.clone(), String::new(), Default::default(), Default::default());
        let status = StatusReport::new(view.clone(), address_book, publisher);
        let outbox = Outbox::new(links, 1, &LinkFaults::default());
        let clock = Clock::start();
        let durable = bootstrapped();
        let member = Member::new(Config::new(ME, 3), durable, clock.now());
        let (commands, queries) = (Commands::new(commands), Queries::new(queries));
        let inputs = Inputs { events, commands, queries, state_durable, retention: Retention::default() };
        let log = Wal::new(Arc::new(writer), Default::default(), Fatal::new().0);
        let tracker = Tracker::new(view, None, &member);
        let sinks = Sinks { log, applier, readers, inline: None, outbox, snapshots, status, tracker };
        let pending = Pending::new(ME, INCARNATION);
        let driver = Driver::new(member, pending, clock, Applied::new(Slot(0)), inputs, sinks);
        tokio::spawn(driver.run(stop.clone()));
        let ends = (root, jobs, read_jobs, wanted, queries_in, state_report);
        Harness { events: events_in, commands: commands_in, stop, _ends: Box::new(ends) }
    }

    fn command(&self) -> oneshot::Receiver<Result<Bytes, Failure>> {
        let (answer, answered) = oneshot::channel();
        self.commands.try_send(Command { command: Bytes::from_static(b"x"), answer }).unwrap();
        answered
    }

    /// Submits `count` commands, each as a separate request.
    async fn requests(&self, count: usize) -> Vec<oneshot::Receiver<Result<Bytes, Failure>>> {
        let mut answers = Vec::new();
        for _ in 0..count {
            answers.push(self.command());
            self.until_proposed().await;
        }
        answers
    }

    /// Waits until the driver has the queued commands, and its pacer has let them go.
    async fn until_proposed(&self) {
        while self.commands.capacity() < self.commands.max_capacity() {
            tokio::task::yield_now().await;
        }
        // The driver shares this thread. Its timer may fire together with the first of these, but not with the second.
        tokio::time::sleep(agora_group_replica::pacer::WAIT_MAX).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }

    /// Delivers a peer's first heartbeat, and then breaks its connection.
    async fn lose(&self, peer: MemberId) {
        let (now, mut outputs) = (Clock::start().now(), Vec::new());
        let mut member = Member::new(Config::new(peer, 3), Durable::founded(peer, &DISKS), now);
        member.step(now, Input::Tick, &mut outputs);
        for output in outputs {
            if let Output::SendAll { message, .. } = output {
                assert!(self.events.send(Event::Received { from: peer, message }).await.is_ok());
            }
        }
        assert!(self.events.send(Event::PeerLost(peer)).await.is_ok());
    }

    /// Reports a snapshot that covers this member's requests up to `local_seq`.
    async fn installed(&self, local_seq: u64) {
        let mut base = bootstrapped().base;
        base.slot = Slot(9);
        base.sequenced = BTreeMap::from([((ME, INCARNATION), local_seq)]);
        let event = Event::SnapshotInstalled { from: MemberId(0), epoch: base.epoch, base };
        assert!(self.events.send(event).await.is_ok());
    }
}

fn bootstrapped() -> Durable {
    Durable { incarnation: INCARNATION, ..Durable::founded(ME, &DISKS) }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn is_unknown(answer: &Result<Result<Bytes, Failure>, oneshot::error::RecvError>) -> bool {
    matches!(answer, Ok(Err(Failure::OutcomeUnknown(_))))
}

#[tokio::test]
async fn a_snapshot_fails_the_requests_it_covers_and_frees_the_window() {
    let harness = Harness::start();
    let mut answers = harness.requests(Pacing::WINDOW_MIN).await;
    let mut next = harness.command();
    harness.installed(Pacing::WINDOW_MIN as u64 - 1).await;
    let mut last = answers.pop().unwrap();
    for answer in answers {
        let answer = answer.await;
        assert!(is_unknown(&answer), "{answer:?}");
    }
    assert!(last.try_recv().is_err(), "it is not covered, and still in flight");
    // The window now admits the next request, so a second snapshot covers both.
    harness.until_proposed().await;
    assert!(next.try_recv().is_err());
    harness.installed(Pacing::WINDOW_MIN as u64 + 1).await;
    let (last, next) = (last.await, next.await);
    assert!(is_unknown(&last) && is_unknown(&next), "{last:?}, {next:?}");
}

#[tokio::test]
async fn a_stalled_member_rejects_commands_when_its_window_is_full() {
    let harness = Harness::start();
    let mut in_flight = harness.requests(Pacing::WINDOW_MIN).await;
    let next = harness.command();
    assert!(matches!(next.await, Ok(Err(Failure::Unavailable(_)))));
    assert!(in_flight.iter_mut().all(|answer| answer.try_recv().is_err()), "these may still commit");
}

#[tokio::test]
async fn a_partitioned_member_rejects_queued_commands_and_releases_those_in_flight() {
    let harness = Harness::start();
    let in_flight = harness.requests(Pacing::WINDOW_MIN).await;
    let next = harness.command();
    for peer in [0, 2] {
        harness.lose(MemberId(peer)).await;
    }
    assert!(matches!(next.await, Ok(Err(Failure::Unavailable(_)))));
    for answer in in_flight {
        let answer = tokio::time::timeout(TIMEOUT, answer).await.expect("no answer");
        assert!(is_unknown(&answer), "{answer:?}");
    }
}

#[test]
fn the_protocol_and_the_replica_agree_on_log_time() {
    for offset_ms in [i64::MIN, -7, 0, 7, i64::MAX] {
        let base = TimeBase { offset_ms, earliest_ms: 10, latest_ms: 20 };
        for wall_ms in (0..40).chain([u64::MAX]) {
            assert_eq!(
                time_base(base).log_time_ms(wall_ms),
                base.log_time_ms(wall_ms),
                "{base:?} at {wall_ms}"
            );
        }
    }
}
