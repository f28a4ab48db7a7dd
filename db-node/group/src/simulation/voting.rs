//! Leader stickiness, and the votes of disks that were rolled back.

use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use tokio::time::{sleep, timeout};

use super::disks::Disks;
use super::executor::{self, QUIET};
use super::faulty_peer::Stream;
use super::scenario::{TIMEOUT, with_a_leader, write_within};
use super::world::World;
use crate::Protocol;

const SECOND: Duration = Duration::from_secs(1);

/// Asks for a vote in the next term, in the name of a candidate with the longest log.
async fn grants_vote(world: &World, candidate: usize, voter: usize) -> bool {
    let (_, node) = Stream::open(world, u64::MAX, candidate).await;
    let term = world.term(voter).unwrap() + 1;
    let request = pb::VoteRequest {
        vote: Some(pb::Vote { term, node, committed: false }),
        last: Some(pb::LogId { term, node, index: 1000 }),
        transfer_from: None,
    };
    let reply = Stream::open(world, node, voter).await.0.ask(Request::Vote(request)).await;
    matches!(reply, Some(Reply::Vote(reply)) if reply.granted)
}

#[test]
fn one_voter_with_a_higher_vote_does_not_veto_reads() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(5).await;
        let [candidate, reader, others @ ..] = [1, 2, 3, 4].map(|next| (leader + next) % 5);
        let deny = |reply: &mut Reply| {
            if let Reply::ConfirmLeader(reply) = reply {
                reply.confirmed = false;
            }
        };
        world.network.forge(candidate, Some(Box::new(deny)));
        // The denial always comes first.
        others.into_iter().for_each(|at| world.network.throttle(at, 4000));
        let read = timeout(SECOND, world.handle(reader).unwrap().query("a".into())).await;
        assert!(matches!(read, Ok(Ok(_))), "{read:?}");
    });
}

#[test]
fn a_follower_that_hears_its_leader_again_grants_no_vote() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let ([voter, candidate], term) = ([1, 2].map(|next| (leader + next) % 3), world.term(leader));
        world.network.cut(leader, voter);
        sleep(SECOND / 2).await;
        world.network.heal();
        sleep(SECOND).await;
        assert!(!grants_vote(&world, candidate, voter).await);
        sleep(SECOND).await;
        assert_eq!((world.leads(leader), world.term(leader)), (true, term));
    });
}

/// Restarts a follower on a copy of its disk from before a write.
async fn roll_back(world: &World, leader: usize, follower: usize) {
    let old = {
        let member = &world.members.borrow()[follower];
        (member.log.copy(), member.state.copy())
    };
    write_within(world, leader, TIMEOUT).await;
    sleep(SECOND).await;
    world.kill(follower);
    {
        let member = &mut world.members.borrow_mut()[follower];
        (member.log, member.state) = old;
    }
    world.start(follower).await;
}

#[test]
fn a_follower_whose_disk_was_rolled_back_rejoins_as_a_learner() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let follower = (leader + 1) % 3;
        roll_back(&world, leader, follower).await;
        let is_learner = || {
            let protocol = world.handle(leader).unwrap().status().protocol;
            matches!(protocol, Some(Protocol::Raft { learners, .. }) if learners == [follower])
        };
        let demoted = async {
            while !is_learner() {
                sleep(SECOND / 100).await;
            }
        };
        timeout(3 * SECOND, demoted).await.unwrap();
        assert!(world.network.take_lost_ack().is_some());
        world.settle().await;
        assert!(!is_learner());
    });
}

#[test]
fn a_rolled_back_follower_rejects_candidates_that_lack_committed_entries() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let [follower, stale] = [1, 2].map(|next| (leader + next) % 3);
        world.kill(stale);
        roll_back(&world, leader, follower).await;
        world.network.withhold_entries(leader, follower);
        sleep(SECOND / 2).await;
        assert!(world.network.take_lost_ack().is_some());
        world.kill(leader);
        world.start(stale).await;
        sleep(5 * SECOND).await;
        assert!(!world.leads(follower) && !world.leads(stale), "an acknowledged write is lost");
        world.network.heal();
        world.network.take_lost_ack();
        world.start(leader).await;
        world.settle().await;
    });
}

#[test]
fn a_disk_that_was_rolled_back_completes_no_quorum_until_the_leader_is_restarted() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let [follower, lost] = [1, 2].map(|next| (leader + next) % 3);
        world.kill(lost);
        roll_back(&world, leader, follower).await;
        sleep(SECOND / 2).await;
        let handle = world.handle(leader).unwrap();
        assert!(handle.query("a".into()).await.is_err());
        assert!(handle.execute("b 1".into()).await.is_err());
        world.kill(leader);
        world.start(leader).await;
        write_within(&world, leader, 5 * SECOND).await;
    });
}

/// On a busy machine, the first heartbeat can come long before the first entries.
#[test]
fn a_new_node_whose_first_leader_is_slow_is_not_called_removed() {
    executor::run(QUIET, async {
        let world = World::new(3, Disks::Honest).await;
        // This keeps the other two empty.
        world.kill(0);
        sleep(SECOND).await;
        let (_, node) = Stream::open(&world, u64::MAX, 1).await;
        let heartbeat = pb::AppendEntries {
            vote: Some(pb::Vote { term: 1, node, committed: true }),
            leader_commit: Some(pb::LogId { term: 1, node, index: 1 }),
            ..pb::AppendEntries::default()
        };
        assert!(Stream::open(&world, node, 2).await.0.ask(Request::Append(heartbeat)).await.is_some());
        sleep(3 * SECOND).await;
        let why = world.handle(2).unwrap().status().not_ready_because;
        assert_eq!(why.as_deref(), Some("this node is new in the group and catching up"));
    });
}
