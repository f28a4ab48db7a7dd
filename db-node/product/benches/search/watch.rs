//! A stopwatch for wall time and for CPU time, which is less sensitive to other load.

use std::time::{Duration, Instant};

use nix::time::ClockId;

pub struct Watch {
    wall: Instant,
    clock: ClockId,
    cpu: Duration,
}

#[derive(Clone, Copy, Default)]
pub struct Elapsed {
    pub wall: Duration,
    pub cpu: Duration,
}

impl Watch {
    pub fn of_thread() -> Self {
        Watch::start(ClockId::CLOCK_THREAD_CPUTIME_ID)
    }

    pub fn of_process() -> Self {
        Watch::start(ClockId::CLOCK_PROCESS_CPUTIME_ID)
    }

    fn start(clock: ClockId) -> Self {
        let cpu = clock.now().expect("a CPU clock").into();
        Watch { wall: Instant::now(), clock, cpu }
    }

    pub fn elapsed(&self) -> Elapsed {
        let cpu = Duration::from(self.clock.now().expect("a CPU clock"));
        Elapsed { wall: self.wall.elapsed(), cpu: cpu.saturating_sub(self.cpu) }
    }
}

impl Elapsed {
    pub fn add(&mut self, more: Elapsed) {
        self.wall += more.wall;
        self.cpu += more.cpu;
    }

    pub fn report(&self, what: &str, count: usize) {
        let Elapsed { wall, cpu } = *self;
        let each = cpu.as_secs_f64() * 1e6 / count as f64;
        println!("{what:<44} {wall:>10.2?} {cpu:>10.2?} of cpu, {each:>8.2} µs each of {count}");
    }
}
