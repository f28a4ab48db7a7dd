//! The driver alone: one of three members whose peers are nowhere, with channels in place of its state.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_broadcast::{Config, DiskId, Durable, Incarnation, Slot};
use agora_storage::{Directory, Identity};
use bytes::Bytes;
use tokio::sync::oneshot;

use super::super::fatal::Fatal;
use super::super::faults::LinkFaults;
use super::super::handshake::Members;
use super::super::whereabouts::{Place, Whereabouts};
use super::*;
use crate::handle::Command;
use crate::peer::{self, Handshake, Links, NodeId, Tcp};
use crate::status::Publisher;
use crate::wal::Writer;

const ME: MemberId = MemberId(1);
const INCARNATION: Incarnation = Incarnation(4);

struct Alone {
    events: mpsc::Sender<Event>,
    commands: mpsc::Sender<Command>,
    stop: CancellationToken,
    /// The other ends, which keep the driver going.
    _ends: Box<dyn std::any::Any + Send>,
}

impl Alone {
    /// It takes this time until it knows that it hears nobody.
    fn start(first_contact: Duration) -> Alone {
        let nowhere = std::net::SocketAddr::from(([127, 0, 0, 1], 9));
        let place = Place { address: nowhere, moves: 0 };
        let whereabouts = Whereabouts::new(ME.0.into(), vec![place; 3]).unwrap();
        let hooks = Box::new(Members {
            me: 1,
            names: Vec::new(),
            whereabouts: whereabouts.clone(),
            events: mpsc::channel(1).0,
        });
        let handshake = Handshake {
            cluster: "test".into(),
            protocol: "broadcast",
            rules: 1,
            me: NodeId::new(1, 2),
            hooks,
        };
        let stop = CancellationToken::new();
        let (events_in, events) = mpsc::channel(16);
        let timing = peer::Timing { failure_timeout: Some(first_contact), ..peer::Timing::default() };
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
        let (publisher, status_out) = Publisher::new(links.clone(), String::new());
        let status = StatusReport::new(Vec::new(), whereabouts, publisher);
        let outbox = Outbox::new(links, 1, 3, &LinkFaults::default());
        let clock = Clock::start();
        let durable = founded();
        let member = Member::new(Config::new(ME, 3), durable, clock.now());
        let (commands, queries) = (Commands::new(commands), Queries::new(queries));
        let inputs = Inputs { events, commands, queries, state_durable };
        let log = Wal::new(Arc::new(writer), Fatal::new().0);
        let outlets = Outlets { log, applier, readers, direct: None, outbox, snapshots, status };
        let waiting = Waiting::new(ME, INCARNATION);
        let driver = Driver::new(member, waiting, clock, Applied::new(Slot(0)), inputs, outlets);
        tokio::spawn(driver.run(stop.clone()));
        let ends = (root, jobs, read_jobs, wanted, queries_in, state_report, status_out);
        Alone { events: events_in, commands: commands_in, stop, _ends: Box::new(ends) }
    }

    fn command(&self) -> oneshot::Receiver<Result<Bytes, Failure>> {
        let (answer, answered) = oneshot::channel();
        self.commands.try_send(Command { command: Bytes::from_static(b"x"), answer }).unwrap();
        answered
    }

    /// So many commands, each a request of its own.
    async fn requests(&self, count: usize) -> Vec<oneshot::Receiver<Result<Bytes, Failure>>> {
        let mut answers = Vec::new();
        for _ in 0..count {
            answers.push(self.command());
            while self.commands.capacity() < self.commands.max_capacity() {
                tokio::task::yield_now().await;
            }
        }
        answers
    }

    /// A snapshot that covers this member's requests up to this one is installed.
    async fn installed(&self, local_seq: u64) {
        let mut base = founded().base;
        base.slot = Slot(9);
        base.sequenced = BTreeMap::from([((ME, INCARNATION), local_seq)]);
        let event = Event::SnapshotInstalled { from: MemberId(0), epoch: base.epoch, base };
        assert!(self.events.send(event).await.is_ok());
    }
}

/// The disk of a member whose group was founded.
fn founded() -> Durable {
    let disks = [1, 2, 3].map(DiskId);
    Durable { incarnation: INCARNATION, ..Durable::founded(ME, &disks) }
}

impl Drop for Alone {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn is_unknown(answer: &Result<Result<Bytes, Failure>, oneshot::error::RecvError>) -> bool {
    matches!(answer, Ok(Err(Failure::OutcomeUnknown(_))))
}

#[tokio::test]
async fn requests_that_a_snapshot_covers_are_answered_and_make_way_for_others() {
    let alone = Alone::start(Duration::from_secs(3600));
    let mut answers = alone.requests(Pacing::WINDOW_MIN).await;
    let mut next = alone.command();
    alone.installed(Pacing::WINDOW_MIN as u64 - 1).await;
    let mut last = answers.pop().unwrap();
    for answer in answers {
        let answer = answer.await;
        assert!(is_unknown(&answer), "{answer:?}");
    }
    assert!(last.try_recv().is_err(), "it is not covered, and still under way");
    // There is room for the next one, so that the snapshot after it can cover both.
    while alone.commands.capacity() < alone.commands.max_capacity() {
        tokio::task::yield_now().await;
    }
    assert!(next.try_recv().is_err());
    alone.installed(Pacing::WINDOW_MIN as u64 + 1).await;
    let (last, next) = (last.await, next.await);
    assert!(is_unknown(&last) && is_unknown(&next), "{last:?}, {next:?}");
}

#[tokio::test]
async fn who_does_not_get_on_refuses_what_would_wait_behind_requests_under_way() {
    let alone = Alone::start(Duration::from_secs(3600));
    let mut under_way = alone.requests(Pacing::WINDOW_MIN).await;
    let next = alone.command();
    assert!(matches!(next.await, Ok(Err(Failure::Unavailable(_)))));
    assert!(under_way.iter_mut().all(|answer| answer.try_recv().is_err()), "these may come about yet");
}

#[tokio::test]
async fn who_is_cut_off_refuses_what_would_wait_behind_requests_under_way() {
    let alone = Alone::start(Duration::from_millis(700));
    let under_way = alone.requests(Pacing::WINDOW_MIN).await;
    let next = alone.command();
    // Nobody was heard within the time of first contact: now this member knows that it is cut off.
    assert!(matches!(next.await, Ok(Err(Failure::Unavailable(_)))));
    drop(under_way);
}
