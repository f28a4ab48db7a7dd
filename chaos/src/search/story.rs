//! A story: rounds of disk faults in one store, drawn from a seed. It knows no process or file.
#![allow(missing_docs)]

use std::fmt;

use agora_runtime::Role;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

/// The size of the group that a story is about.
pub(super) const MEMBERS: usize = 3;
pub(super) const ALL: [bool; MEMBERS] = [true; MEMBERS];

/// What happens to the directory of a member while it is down. A number picks the file, the bit or the length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    FlippedBit(u32),
    /// It has found corruption once, and its data reads well again.
    Marked,
    /// The next start meets EIO once.
    PassingEio,
    LastingEio(u32),
    ZeroedTail(u32),
    CutTail(u32),
    Emptied,
    /// To the end of this round.
    RolledBack(usize),
    /// It gets the directory back that the last fault of these three took away.
    PutBack,
    /// With the next member's.
    Swapped,
    /// For one round.
    Full,
    /// Its clock is 15 s behind from now on, as after a virtual machine's snapshot.
    ClockBack,
    /// For one round, it scrubs all the time, and so purges its log without waiting for the members that are down.
    Purges,
    /// The file `position` is gone, as it may be after a power cut.
    LostPosition,
    /// That file is as it was at the end of round 0.
    StalePosition,
}

/// What runs after a round's faults. Every round ends with a kill of all processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run {
    /// These members get writes, and run for so many ms more.
    Writes([bool; MEMBERS], u64),
    /// These members run for so many ms without the other stores.
    Alone([bool; MEMBERS], u64),
    /// These members start and are killed so many times, without the other stores.
    Restarts([bool; MEMBERS], usize),
    /// All run until a repair begins, and for so many ms more.
    UntilRepair(u64),
    /// All start, and an operator does what `health` says.
    Operator,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// It stays the same when the story shrinks.
    pub number: usize,
    pub faults: Vec<(usize, Fault)>,
    pub run: Run,
}

/// It follows a round 0, in which all members take writes, and its last round is the operator's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Story {
    pub store: Role,
    pub rounds: Vec<Round>,
}

impl Story {
    /// Each story has only a few kinds of faults, so that they meet each other more often than in an even mix.
    pub fn draw(seed: u64) -> Story {
        let random = &mut StdRng::seed_from_u64(seed);
        let kinds = Vec::from_iter((0..random.random_range(1..=2)).map(|_| random.random_range(0..15)));
        let (mut rounds, last) = (Vec::<Round>::new(), random.random_range(3..=4));
        // The member that was last down has missed writes, so the other two matter most.
        let mut behind = None;
        for number in 1..=last {
            let mut members = [0, 1, 2];
            members.shuffle(random);
            let is_aimed = random.random_bool(0.8);
            members.sort_by_key(|member| is_aimed && behind == Some(*member));
            let hit = if random.random_bool(if number == 1 { 0.7 } else { 0.15 }) {
                0
            } else {
                pick(random, &[1, 1, 1, 2, 2, 3, 3])
            };
            let fault = draw_fault(pick(random, &kinds), number, random);
            let mut faults = Vec::from_iter(members[..hit].iter().map(|member| (*member, fault)));
            // People undo what they regret.
            let moved = rounds.iter().flat_map(|round| &round.faults).filter(|(_, fault)| fault.replaces());
            if let Some((member, _)) =
                Vec::from_iter(moved).choose(random).filter(|_| random.random_bool(0.5))
            {
                faults = vec![(*member, Fault::PutBack)];
            }
            // These do no harm by themselves, but may hide a rollback.
            if random.random_bool(0.4) {
                let cover = pick(
                    random,
                    &[Fault::ClockBack, Fault::Purges, Fault::LostPosition, Fault::StalePosition],
                );
                faults.extend(members[..pick(random, &[1, 2, 3])].iter().map(|member| (*member, cover)));
            }
            // A quorum without the member that knows best, or any.
            let down = if is_aimed && hit < 2 { members[1] } else { random.random_range(0..2 * MEMBERS) };
            let up = [0, 1, 2].map(|member| member != down);
            let run = match random.random_range(0..10) {
                _ if number == last => Run::Operator,
                0..=6 if hit == 1 && fault.corrupts() => Run::UntilRepair(pick(random, &[0, 0, 30, 200])),
                0..=4 if hit == MEMBERS => Run::Operator,
                0..=4 if hit == 2 => Run::Alone(up, pick(random, &[100, 2500, 2500])),
                9 if number > 1 => Run::Restarts(up, pick(random, &[3, 3, 35])),
                _ => Run::Writes(up, pick(random, &[400, 1500])),
            };
            behind = if matches!(run, Run::UntilRepair(_)) { Some(members[0]) } else { Some(down) };
            rounds.push(Round { number, faults, run });
        }
        Story { store: pick(random, &Role::GROUPS), rounds }
    }

    /// The stories that lack one round or one fault.
    pub fn shorter(&self) -> Vec<Story> {
        let mut stories = Vec::new();
        let mut add = |change: &dyn Fn(&mut Vec<Round>)| {
            let mut story = self.clone();
            change(&mut story.rounds);
            stories.push(story);
        };
        for round in 0..self.rounds.len() - 1 {
            add(&|rounds| drop(rounds.remove(round)));
        }
        for (round, Round { faults, .. }) in self.rounds.iter().enumerate() {
            (0..faults.len()).for_each(|fault| add(&|rounds| _ = rounds[round].faults.remove(fault)));
        }
        stories
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

fn draw_fault(kind: u32, round: usize, random: &mut StdRng) -> Fault {
    match kind {
        0 => Fault::FlippedBit(random.random()),
        1 => Fault::Marked,
        2 => Fault::PassingEio,
        3 => Fault::LastingEio(random.random()),
        4 => Fault::CutTail(random.random_range(1..4000)),
        5 => Fault::Swapped,
        6 => Fault::Full,
        // A node can't see the others by itself, so they come more often.
        7 | 8 => Fault::ZeroedTail(random.random_range(1..4000)),
        9 | 10 => Fault::Emptied,
        _ => Fault::RolledBack(random.random_range(0..round.saturating_sub(1).max(1))),
    }
}

impl Fault {
    pub fn replaces(self) -> bool {
        matches!(self, Fault::Emptied | Fault::RolledBack(_))
    }

    fn corrupts(self) -> bool {
        matches!(self, Fault::FlippedBit(_) | Fault::Marked | Fault::PassingEio | Fault::LastingEio(_))
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |member: usize| ["A", "B", "C"][member];
        let names =
            |up: [bool; MEMBERS]| Vec::from_iter((0..MEMBERS).filter(|it| up[*it]).map(name)).join(", ");
        write!(f, "  0. A, B and C of the {} group take writes.", self.store)?;
        for Round { number, faults, run } in &self.rounds {
            write!(f, "\n  {number}. ")?;
            faults.iter().try_for_each(|(member, fault)| write!(f, "{}: {fault:?}. ", name(*member)))?;
            match *run {
                Run::Writes(up, ms) => write!(f, "{} get writes, and run {ms} ms more.", names(up)),
                Run::Alone(up, ms) => write!(f, "{} run {ms} ms without the other stores.", names(up)),
                Run::Restarts(up, count) => write!(f, "{} restart {count} times.", names(up)),
                Run::UntilRepair(ms) => write!(f, "All run until {ms} ms into a repair."),
                Run::Operator => write!(f, "All start, and the operator follows `health`."),
            }?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_one_story_which_shrinks_to_the_operators_round() {
        for seed in 0..200 {
            let mut story = Story::draw(seed);
            assert_eq!(story, Story::draw(seed));
            while let Some(shorter) = story.shorter().pop() {
                story = shorter;
            }
            assert!(
                matches!(&story.rounds[..], [Round { faults, run: Run::Operator, .. }] if faults.is_empty())
            );
        }
    }
}
