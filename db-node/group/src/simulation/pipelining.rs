//! Pipelining and follower reads: their latency, and their safety.

use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft::raft_reply::Body as Reply;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::executor::{self, QUIET};
use super::history::{Call, Outcome};
use super::scenario::{TIMEOUT, with_a_leader, write_within};
use super::world::World;

/// Shorter than the leader lease.
const SHORT_WAIT: Duration = Duration::from_millis(200);

/// `None` if the read fails or exceeds [`SHORT_WAIT`].
async fn read_latency(world: &World, at: usize) -> Option<Duration> {
    let (handle, begun) = (world.handle(at).unwrap(), Instant::now());
    timeout(SHORT_WAIT, handle.query("a".into())).await.ok()?.ok().map(|_| begun.elapsed())
}

/// The members of a group of five other than the leader and the reader, which precedes it.
fn others(leader: usize) -> [usize; 3] {
    [1, 2, 3].map(|behind| (leader + behind) % 5)
}

#[test]
fn a_follower_reads_after_one_round_trip() {
    const LATENCY: Duration = Duration::from_millis(10);
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(5).await;
        world.network.set_latency(LATENCY);
        // Some wait behind a heartbeat.
        let mut times = Vec::new();
        for _ in 0..9 {
            times.push(read_latency(&world, (leader + 4) % 5).await.unwrap());
        }
        times.sort();
        assert!(times[4] < LATENCY * 3, "{times:?}");
    });
}

#[test]
fn reads_ask_a_bare_quorum_and_replace_a_silent_voter() {
    const READS: usize = 20;
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(5).await;
        read_latency(&world, leader).await.unwrap();
        sleep(SHORT_WAIT).await;
        let asked = Arc::new(Mutex::new(Vec::new()));
        for voter in 0..5 {
            let asked = Arc::clone(&asked);
            let record = move |reply: &mut Reply| {
                if matches!(reply, Reply::ConfirmLeader(_)) {
                    asked.lock().push(voter);
                }
            };
            world.network.forge(voter, Some(Box::new(record)));
        }
        for _ in 0..READS {
            read_latency(&world, leader).await.unwrap();
        }
        let asked = asked.lock().clone();
        // Jitter may widen some rounds.
        assert!((2 * READS..3 * READS).contains(&asked.len()), "{asked:?}");
        world.network.cut(leader, asked[asked.len() - 1]);
        // Sooner than the fallback to openraft's own round.
        assert!(read_latency(&world, leader).await.unwrap() < Duration::from_millis(50));
    });
}

#[test]
fn a_follower_read_falls_back_to_the_leaders_quorum() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(5).await;
        let reader = (leader + 4) % 5;
        others(leader).into_iter().for_each(|other| world.network.cut(other, reader));
        assert!(read_latency(&world, reader).await.is_some());
    });
}

#[test]
fn a_follower_read_needs_a_quorum() {
    for are_silent in [true, false] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(5).await;
            let reader = (leader + 4) % 5;
            assert!(read_latency(&world, reader).await.is_some());
            let refuse = |reply: &mut Reply| {
                if let Reply::ConfirmLeader(reply) = reply {
                    reply.confirmed = false;
                }
            };
            for other in others(leader) {
                match are_silent {
                    true => [leader, reader].into_iter().for_each(|at| world.network.cut(other, at)),
                    false => world.network.forge(other, Some(Box::new(refuse))),
                }
            }
            assert_eq!(read_latency(&world, reader).await, None, "silent: {are_silent}");
            assert!(world.leads(leader));
        });
    }
}

#[test]
fn a_follower_applies_what_is_committed_while_its_disk_writes_the_next_entry() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        // Nothing is committed without the follower.
        let (follower, handle) = ((leader + 1) % 3, world.handle(leader).unwrap());
        world.kill((leader + 2) % 3);
        write_within(&world, leader, TIMEOUT).await;
        world.members.borrow()[follower].log.stall_disk(SHORT_WAIT * 2);
        let look = async {
            sleep(SHORT_WAIT).await;
            [leader, follower].map(|at| world.handle(at).unwrap().status())
        };
        let writes = join_all((0..20).map(|_| world.call(&handle, "a", Call::Add)));
        let (outcomes, [leaders, followers]) = futures::join!(writes, look);
        assert!(leaders.applied < leaders.last, "{leaders:?}");
        assert_eq!(followers.applied, leaders.applied);
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Answered(_))), "{outcomes:?}");
    });
}

#[test]
fn on_a_lan_an_entry_waits_for_the_previous_one_unless_that_is_stuck() {
    executor::run(QUIET, async {
        let (world, _) = with_a_leader(3).await;
        world.timing.set(crate::Timing { rtt: Some(Duration::ZERO), ..crate::Timing::default() });
        for at in 0..3 {
            world.stop(at).await;
            world.start(at).await;
        }
        world.settle().await;
        let handle = world.handle((0..3).find(|at| world.leads(*at)).unwrap()).unwrap();
        sleep(SHORT_WAIT).await;
        let write = async |delay| {
            sleep(delay).await;
            assert!(matches!(world.call(&handle, "a", Call::Add).await, Outcome::Answered(_)));
        };
        // A long stall fills the window of four.
        for (stall, entries) in [(Duration::from_millis(20), 2), (SHORT_WAIT, 5)] {
            let before = handle.status().last;
            (0..3).for_each(|at| world.stall_disk(at, stall));
            join_all((0..15).map(|number| write(stall / 20 * number))).await;
            sleep(SHORT_WAIT).await;
            assert_eq!(handle.status().last - before, entries, "{stall:?}");
        }
    });
}

/// With one batch in flight, a call would wait half a round trip for it on average.
#[test]
#[ignore = "slow"]
fn writes_and_reads_are_pipelined() {
    const ROUND_TRIP: Duration = Duration::from_millis(60);
    const CALLS: u32 = 200;
    for (call, behind_leader) in [(Call::Add, 0), (Call::Read, 0), (Call::Read, 1)] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(5).await;
            world.network.set_latency(ROUND_TRIP / 2);
            // Until the links have measured it.
            sleep(Duration::from_secs(5)).await;
            let handle = world.handle((leader + behind_leader) % 5).unwrap();
            let timed = async |number: u32| {
                sleep(Duration::from_millis(3) * number).await;
                let begun = Instant::now();
                assert!(matches!(world.call(&handle, "a", call).await, Outcome::Answered(_)));
                begun.elapsed()
            };
            let mut times = join_all((0..CALLS).map(timed)).await;
            times.sort();
            let median = times[times.len() / 2];
            println!("{call:?}: {median:?}");
            assert!(median < ROUND_TRIP.mul_f32(1.4), "{call:?} took {median:?}");
        });
    }
}
