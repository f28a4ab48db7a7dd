//! What happens to a group, drawn from a seed.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Writes,
    /// Entries that no user wrote.
    Chores,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// For so many ms. Commands may still be in flight at the end.
    Run(Load, u64),
    Wait(u64),
    Kill(usize),
    Start(usize),
    Isolate(usize),
    Heal,
    Purge(usize),
    ClockAhead(usize, i64),
    /// All members that run restart so many times, with some load in between.
    Restarts(Load, usize),
    /// Copies the member's disk, even while it runs.
    Copy(usize),
    /// Swaps the member's disk for its copy. A second swap undoes that.
    Swap(usize),
    /// Takes a snapshot of the member's machine, with its memory and its clock. A story has at most one.
    Snapshot(usize),
    /// Takes that machine back to the snapshot. The other members are down afterwards.
    Revert,
}

#[derive(Clone, Debug)]
pub(super) struct Story {
    pub(super) members: usize,
    pub(super) events: Vec<Event>,
}

impl Story {
    pub(super) fn has_rollback(&self) -> bool {
        self.events.iter().any(|event| matches!(event, Event::Swap(_) | Event::Revert))
    }

    /// Random faults rarely fork a log, so each story is built around the steps that do. A quarter then leave out the
    /// rollback itself.
    pub(super) fn draw(seed: u64) -> Story {
        let random = &mut StdRng::seed_from_u64(seed);
        let (members, rolls_back) = (pick(random, &[3, 3, 3, 5]), random.random_ratio(3, 4));
        let mut plot = vec![Event::Run(Load::Writes, 300)];
        for round in 0..pick(random, &[1, 1, 2]) {
            let with_memory = round == 0 && random.random_ratio(1, 3);
            plot.extend(fork(random, members, with_memory));
        }
        let mut events = Vec::new();
        for event in plot {
            if rolls_back || !matches!(event, Event::Swap(_) | Event::Snapshot(_) | Event::Revert) {
                events.push(event);
            }
            if random.random_ratio(1, 6) {
                events.push(noise(random, members));
            }
        }
        Story { members, events }
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

fn run(random: &mut StdRng) -> Event {
    Event::Run(pick(random, &[Load::Writes, Load::Writes, Load::Chores]), pick(random, &[5, 30, 300, 1200]))
}

/// A bare majority takes writes. One of it is rolled back, and goes on with the members that were away.
fn fork(random: &mut StdRng, members: usize, with_memory: bool) -> Vec<Event> {
    let mut order = Vec::from_iter(0..members);
    order.shuffle(random);
    let (old, (away, witnesses)) = (order[0], order[1..].split_at(members / 2));
    let remove = |random: &mut StdRng, at| pick(random, &[Event::Kill(at), Event::Isolate(at)]);
    let mut events = Vec::from_iter(away.iter().map(|at| remove(random, *at)));
    events.extend([
        run(random),
        if with_memory { Event::Snapshot(old) } else { Event::Copy(old) },
        run(random),
    ]);
    events.extend(random.random_bool(0.5).then_some(Event::Wait(1200)));
    events.extend(witnesses.iter().map(|at| Event::Kill(*at)));
    events.push(if with_memory { Event::Revert } else { Event::Swap(old) });
    events.extend(random.random_ratio(1, 3).then_some(Event::ClockAhead(old, -15_000)));
    // A machine that was reverted takes writes before it notices that its connections are gone.
    events.extend([Event::Run(Load::Writes, pick(random, &[0, 0, 20])), Event::Heal, Event::Start(old)]);
    events.extend(away.iter().map(|at| Event::Start(*at)));
    events.extend([run(random), run(random)]);
    if random.random_ratio(1, 3) {
        events.extend(away.iter().chain([&old]).map(|at| Event::Purge(*at)).chain([Event::Wait(100)]));
    }
    let restarts = pick(random, &[[0; 96].as_slice(), &[3, 3, 40, 300]].concat());
    events.extend(
        (restarts > 0).then(|| Event::Restarts(pick(random, &[Load::Writes, Load::Chores]), restarts)),
    );
    events.extend(random.random_ratio(1, 6).then_some(Event::Swap(old)));
    events.extend(order.iter().map(|at| Event::Start(*at)).chain([run(random), Event::Wait(1500)]));
    events
}

fn noise(random: &mut StdRng, members: usize) -> Event {
    let at = random.random_range(0..members);
    match random.random_range(0..8) {
        0 => Event::Kill(at),
        1 => Event::Start(at),
        2 => Event::Isolate(at),
        3 => Event::Heal,
        4 => Event::Purge(at),
        5 => Event::ClockAhead(at, random.random_range(-60_000..60_000)),
        6 => Event::Restarts(Load::Writes, 1),
        _ => run(random),
    }
}
