//! The nemesis: injects a random sequence of faults, then heals them.

use std::rc::Rc;
use std::time::Duration;

use rand::Rng;
use tokio::time::sleep;

use super::executor;
use super::network::DELAYS_MAX;
use super::world::World;

/// The longest interval between two faults.
const PAUSE_MAX: Duration = Duration::from_millis(2500);
const STALL_MAX: Duration = Duration::from_secs(5);
const CLOCK_MS_MAX: i64 = 7_200_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill(usize),
    KillAll,
    Stop(usize),
    Start(usize),
    LoseDisk(usize),
    FailDisk(usize),
    StallDisk(usize, Duration),
    Pause(usize),
    Resume(usize),
    /// Cuts one direction of a link.
    Cut(usize, usize),
    /// Cuts a member's incoming links, its outgoing links, or both.
    Isolate {
        at: usize,
        to_it: bool,
        from_it: bool,
    },
    Heal,
    Compact(usize),
    Jitter(usize),
    Clock(usize, i64),
    Add,
    Remove(usize),
}

fn random_fault(count: usize) -> Fault {
    executor::draw(|random| {
        let (at, other) = (random.random_range(0..count), random.random_range(1..count));
        match random.random_range(0..36) {
            0..=3 => Fault::Kill(at),
            4 => Fault::KillAll,
            5 => Fault::Stop(at),
            6..=9 => Fault::Start(at),
            10 => Fault::LoseDisk(at),
            11 => Fault::Pause(at),
            12..=13 => Fault::Resume(at),
            14 => Fault::Cut(at, (at + other) % count),
            15..=16 => {
                let (to_it, from_it) =
                    [(true, true), (true, false), (false, true)][random.random_range(0..3)];
                Fault::Isolate { at, to_it, from_it }
            }
            17..=19 => Fault::Heal,
            20..=25 => Fault::Compact(at),
            26 => Fault::Jitter(random.random_range(0..DELAYS_MAX.len())),
            27 => Fault::Clock(at, random.random_range(-CLOCK_MS_MAX..CLOCK_MS_MAX)),
            28..=29 => Fault::Add,
            30..=31 => Fault::Remove(at),
            32..=33 => Fault::FailDisk(at),
            _ => Fault::StallDisk(at, random.random_range(Duration::ZERO..STALL_MAX)),
        }
    })
    .unwrap_or(Fault::Heal)
}

pub(super) async fn inject_and_heal(world: &Rc<World>, faults: usize) {
    for _ in 0..faults {
        sleep(executor::random_below(PAUSE_MAX).unwrap_or(PAUSE_MAX)).await;
        let fault = random_fault(world.count());
        tracing::info!(?fault, "injecting a fault");
        inject(world, fault).await;
        world.stop_failed().await;
        world.compare_states().await;
    }
    world.network.heal();
    world.network.set_jitter(0);
    for at in 0..world.count() {
        executor::resume(at);
        executor::set_clock_ahead(at, 0);
        world.stall_disk(at, Duration::ZERO);
        world.arm_failure(at, false);
    }
    world.until_failed_have_exited().await;
    for at in 0..world.count() {
        if !world.is_up(at) {
            world.start(at).await;
        }
    }
}

async fn inject(world: &Rc<World>, fault: Fault) {
    let others = |at: usize| (0..world.count()).filter(move |other| *other != at);
    let may_purge = world.all_are_recorded();
    match fault {
        Fault::Kill(at) => world.kill(at),
        Fault::KillAll => (0..world.count()).for_each(|at| world.kill(at)),
        Fault::Stop(at) if executor::is_paused(at) => {}
        Fault::Stop(at) => world.stop(at).await,
        Fault::Start(at) if world.is_up(at) => {}
        Fault::Start(at) => world.start(at).await,
        // The guarantee covers one lost disk at a time, while all other members are voters.
        Fault::LoseDisk(at) if world.is_member(at) && world.all_serve() => world.lose_disk(at),
        Fault::LoseDisk(_) => {}
        Fault::FailDisk(at) if !world.is_up(at) => {}
        Fault::FailDisk(at) => world.arm_failure(at, true),
        Fault::StallDisk(at, time) => world.stall_disk(at, time),
        Fault::Pause(at) if !world.is_up(at) => {}
        Fault::Pause(at) => executor::pause(at),
        Fault::Resume(at) => executor::resume(at),
        Fault::Cut(from, to) => world.network.cut(from, to),
        Fault::Isolate { at, to_it, from_it } => {
            others(at).filter(|_| to_it).for_each(|other| world.network.cut(other, at));
            others(at).filter(|_| from_it).for_each(|other| world.network.cut(at, other));
        }
        Fault::Heal => world.network.heal(),
        Fault::Compact(at) if may_purge => world.compact(at),
        Fault::Compact(_) => {}
        Fault::Jitter(jitter) => world.network.set_jitter(jitter),
        Fault::Clock(at, ms) => executor::set_clock_ahead(at, ms),
        Fault::Add => world.add().await,
        Fault::Remove(at) => world.remove(at),
    }
}
