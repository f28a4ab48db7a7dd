//! A majority whose members all hear each other commits, whichever other links are cut in whichever
//! direction.

use std::time::Duration;

use agora_broadcast::{MemberId, Timing};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use crate::world::World;

const STEP: Duration = Duration::from_millis(50);
/// Leaves time for the transport to find the fault first.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The worst write latency within the connected majority, under load from a random set of members.
fn longest_wait(seed: u64) -> Duration {
    let (mut random, size) = (StdRng::seed_from_u64(seed), [3, 5, 5][(seed % 3) as usize]);
    let mut world =
        World::new(size, seed, |config| config.timing = Timing::for_network(Duration::ZERO, STEP, 5 * STEP));
    let mut members: Vec<MemberId> = world.members().collect();
    members.shuffle(&mut random);
    let majority = &members[..=members.len() / 2];
    let writers = &members[..random.random_range(1..=members.len())];
    let (mut idle_at, mut longest) = (vec![world.now; majority.len()], Duration::ZERO);
    for step in 0..140_u32 {
        if step == 20 {
            let share = random.random_range(0.1..0.8);
            for (from, to) in members.iter().flat_map(|from| members.iter().map(move |to| (from, to))) {
                if from != to
                    && !(majority.contains(from) && majority.contains(to))
                    && random.random_bool(share)
                {
                    world.network.cut(*from, *to);
                }
            }
        }
        for (index, writer) in writers.iter().enumerate() {
            if world.node(*writer).unanswered.is_empty() {
                world.propose(*writer, vec![Bytes::copy_from_slice(&step.to_be_bytes())]);
                if index < majority.len() && !world.node(*writer).unanswered.is_empty() {
                    idle_at[index] = world.now;
                }
            }
            longest = longest.max(idle_at.get(index).map_or(Duration::ZERO, |at| world.now - *at));
        }
        world.run_for(STEP);
    }
    if longest > WAIT_MAX {
        println!("seed {seed}: majority {majority:?}, writers {writers:?}");
        for id in world.members() {
            let deaf_to: Vec<_> = world.members().filter(|from| !world.network.is_open(*from, id)).collect();
            println!(
                "{id} does not hear {deaf_to:?}: {:?}",
                world.node(id).member.as_ref().unwrap().status()
            );
        }
    }
    longest
}

#[test]
#[ignore = "slow"]
fn a_connected_majority_commits_whatever_other_links_are_cut() {
    let number = |name| std::env::var(name).ok().map(|number| number.parse::<u64>().unwrap());
    let first = number("AGORA_SEED").unwrap_or(0);
    let seeds = number("AGORA_SEEDS").unwrap_or(if number("AGORA_SEED").is_some() { 1 } else { 200 });
    let waits = (first..first + seeds).map(|seed| (seed, longest_wait(seed)));
    let stalled: Vec<_> = waits.filter(|(_, wait)| *wait > WAIT_MAX).collect();
    assert!(stalled.is_empty(), "seeds and waits: {stalled:?}");
}
