//! Schedules of client calls and faults, generated from a seed. Any subset is valid, which allows shrinking.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use agora_broadcast::{Config, MemberId, ResizeRule};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::faults::{Fault, Site};
use super::marketplace::CALLS;

pub fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A schedule.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seeds all decisions that the plan leaves open.
    pub seed: u64,
    /// The number of member ids.
    pub members: u16,
    pub start: Start,
    /// A rule for resizing to disable.
    pub broken_resize: Option<ResizeRule>,
    pub profile: Profile,
    /// Sorted by time since the start.
    pub actions: Vec<(Duration, Action)>,
    /// Faults of individual messages and writes. If `None`, they are drawn at the profile's rates.
    pub faults: Option<BTreeMap<Site, Fault>>,
    /// When the faults stop.
    pub end: Duration,
    /// Members that stay down for a while after `end`, if a quorum remains.
    pub absent: Vec<MemberId>,
}

/// Fault rates and member configuration.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub lost_permille: u32,
    pub duplicated_permille: u32,
    pub late_permille: u32,
    pub delay: Duration,
    pub targeted_crash_permille: u32,
    pub snapshot_ms: u64,
    pub small_bounds: SmallBounds,
    pub timeouts: Timeouts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmallBounds {
    /// The defaults.
    No,
    /// Small enough that every bound is reached.
    Yes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeouts {
    /// The default timeouts.
    Default,
    /// A tenth of the defaults, for more events per run.
    Short,
}

/// How a schedule begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With an existing group.
    Bootstrapped,
    /// With empty disks.
    Empty,
    /// With an existing group of this size, which leaves ids unused and is resized.
    Resizing(u16),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Proposes these calls as one request.
    Propose {
        at: MemberId,
        calls: Vec<u16>,
    },
    Read {
        at: MemberId,
    },
    /// All make their state durable, so that logs may be purged.
    SyncStates,
    /// A crash, and the peers that see the connection break after a delay.
    Crash {
        target: MemberId,
        heard: Vec<(MemberId, Duration)>,
    },
    Restart {
        target: MemberId,
    },
    /// A crash and a quick restart.
    Bounce {
        target: MemberId,
    },
    /// A restart with an empty disk, if the fault model allows it.
    LoseDisk {
        target: MemberId,
    },
    /// A restart with the disk that was lost last.
    ReturnDisk {
        target: MemberId,
    },
    /// Links are cut, each in one direction.
    Cut {
        links: Vec<(MemberId, MemberId)>,
    },
    Heal,
    Pause {
        target: MemberId,
        time: Duration,
    },
    SlowDisk {
        target: MemberId,
        sync: Duration,
    },
    WrongClock {
        target: MemberId,
        ahead_ms: i64,
    },
    Disconnect {
        target: MemberId,
        from: MemberId,
    },
    /// Starts `target`, and asks a member to enroll it.
    Enroll {
        at: MemberId,
        target: MemberId,
    },
    /// Asks a member to retire `target`, if three members remain.
    Retire {
        at: MemberId,
        target: MemberId,
    },
}

impl Plan {
    /// The schedule of a seed.
    pub fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let members = *[1, 2, 3, 3, 4, 5, 5, 5].choose(&mut random).unwrap();
        let faults_per_second: u32 = *[0, 5, 20, 50].choose(&mut random).unwrap();
        let actions_per_second: u32 = *[10, 20, 100, 400].choose(&mut random).unwrap();
        let faults_permille = (faults_per_second * 1000 / actions_per_second).min(1000);
        let profile = Profile::draw(&mut random);
        let end = ms(random.random_range(500..6000));
        let start = *[Start::Bootstrapped, Start::Bootstrapped, Start::Empty].choose(&mut random).unwrap();
        let mut generator = Generator { random, members };
        let (mut actions, mut at) = (Vec::new(), Duration::ZERO);
        if start == Start::Empty {
            actions = generator.starts();
        }
        while at < end {
            let pause = 2_000_000 / u64::from(actions_per_second);
            at += Duration::from_micros(generator.random.random_range(0..pause));
            actions.push((at, generator.client_action()));
            if generator.random.random_ratio(faults_permille, 1000) {
                actions.extend(generator.fault().into_iter().map(|action| (at, action)));
            }
        }
        actions.sort_by_key(|(at, _)| *at);
        let absent = generator.absent();
        Plan { seed, members, start, broken_resize: None, profile, actions, faults: None, end: at, absent }
    }

    /// A schedule in which the group grows and shrinks. Many requests are followed at once by a fault, so that
    /// the change races with crashes and epoch changes.
    pub fn resizing(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let (size, members) =
            *[(1, 4), (2, 5), (3, 5), (3, 7), (4, 5), (4, 6), (5, 7), (7, 9)].choose(&mut random).unwrap();
        let faults_percent: u32 = *[0, 2, 5, 15].choose(&mut random).unwrap();
        let profile = Profile::draw(&mut random);
        let end = ms(random.random_range(1000..5000));
        let mut generator = Generator { random, members };
        let (mut actions, mut at) = (Vec::new(), Duration::ZERO);
        while at < end {
            at += Duration::from_micros(generator.random.random_range(0..20_000));
            actions.push((at, generator.client_action()));
            let resizes = generator.random.random_ratio(1, 3);
            if resizes {
                actions.push((at, generator.resize()));
            }
            if generator.random.random_ratio(faults_percent * if resizes { 4 } else { 1 }, 100) {
                let after = Duration::from_micros(generator.random.random_range(0..3000));
                let repair = at + ms(generator.random.random_range(0..400));
                actions.extend(generator.fault().into_iter().map(|action| (at + after, action)));
                actions.extend(generator.repair().into_iter().map(|action| (repair, action)));
            }
        }
        actions.sort_by_key(|(at, _)| *at);
        let (start, absent) = (Start::Resizing(size), generator.absent());
        Plan { seed, members, start, broken_resize: None, profile, actions, faults: None, end: at, absent }
    }
}

impl Profile {
    fn draw(random: &mut impl Rng) -> Profile {
        Profile {
            lost_permille: *[0, 0, 10, 100, 300].choose(random).unwrap(),
            duplicated_permille: *[0, 0, 20, 200].choose(random).unwrap(),
            late_permille: *[0, 10, 200].choose(random).unwrap(),
            delay: *[ms(0), ms(1), ms(10)].choose(random).unwrap(),
            targeted_crash_permille: *[0, 100, 500].choose(random).unwrap(),
            snapshot_ms: *[2, 50, 1000].choose(random).unwrap(),
            small_bounds: *[SmallBounds::No, SmallBounds::Yes].choose(random).unwrap(),
            timeouts: *[Timeouts::Default, Timeouts::Short, Timeouts::Short].choose(random).unwrap(),
        }
    }

    pub fn configure(&self, config: &mut Config) {
        if self.timeouts == Timeouts::Short {
            let timing = &mut config.timing;
            for time in [
                &mut timing.heartbeat,
                &mut timing.silence,
                &mut timing.first_contact,
                &mut timing.stall_timeout,
                &mut timing.change_timeout,
                &mut timing.join_delay,
                &mut timing.excluded,
                &mut timing.put_out_most,
                &mut timing.snapshot_retry,
            ] {
                *time /= 10;
            }
        }
        if self.small_bounds == SmallBounds::Yes {
            config.bounds.max_unsequenced_requests = 8;
            config.bounds.max_slot_requests = 3;
            config.bounds.max_uncommitted_slots = 16;
            config.bounds.max_future_slots = 4;
            config.bounds.max_roster_lag_slots = 8;
            config.bounds.keep_log_slots = 8;
            config.bounds.hold_log_slots = 400;
            config.bounds.max_resend_bytes = 500;
            config.bounds.max_waiting_reads = 4;
            config.bounds.max_read_rounds = 1;
        }
    }
}

struct Generator {
    random: StdRng,
    members: u16,
}

impl Generator {
    fn all(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..self.members).map(MemberId)
    }

    fn any(&mut self) -> MemberId {
        MemberId(self.random.random_range(0..self.members))
    }

    /// Up to half of the members.
    fn absent(&mut self) -> Vec<MemberId> {
        let count = self.random.random_range(0..=usize::from(self.members / 2));
        let all: Vec<_> = self.all().collect();
        all.choose_multiple(&mut self.random, count).copied().collect()
    }

    /// Starts all members in random order.
    fn starts(&mut self) -> Vec<(Duration, Action)> {
        let late = *[0, 20, 1000].choose(&mut self.random).unwrap();
        let start = |target| (ms(self.random.random_range(0..=late)), Action::Restart { target });
        (0..self.members).map(MemberId).map(start).collect()
    }

    /// A proposal, a read or a state sync.
    fn client_action(&mut self) -> Action {
        let at = self.any();
        match self.random.random_range(0..10) {
            0..6 => {
                let count = self.random.random_range(1..4);
                Action::Propose {
                    at,
                    calls: (0..count).map(|_| self.random.random_range(0..CALLS)).collect(),
                }
            }
            6..9 => Action::Read { at },
            _ => Action::SyncStates,
        }
    }

    fn resize(&mut self) -> Action {
        let (at, target) = (self.any(), self.any());
        if self.random.random() { Action::Enroll { at, target } } else { Action::Retire { at, target } }
    }

    /// Ends faults, because a group that is down most of the time is never resized.
    fn repair(&mut self) -> Vec<Action> {
        match self.random.random_range(0..3) {
            0 => vec![Action::Heal],
            1 => self.all().map(|target| Action::Restart { target }).collect(),
            _ => self.all().map(|target| Action::SlowDisk { target, sync: ms(1) }).collect(),
        }
    }

    fn fault(&mut self) -> Vec<Action> {
        let target = self.any();
        let action = match self.random.random_range(0..18) {
            0 | 1 => self.crash(target),
            2..5 => return vec![Action::Restart { target }, Action::Read { at: target }],
            5 => return self.all().map(|target| self.crash(target)).collect(),
            6 | 7 => Action::Cut { links: self.partition() },
            8 | 9 => Action::Heal,
            10 => Action::Pause { target, time: ms(self.random.random_range(0..1500)) },
            11 => {
                let sync = ms(*[0, 1, 1, 20, 300, 1500].choose(&mut self.random).unwrap());
                Action::SlowDisk { target, sync }
            }
            12 => {
                let ahead_ms = *[0, 0, -500, 3000, -100_000, 1_000_000].choose(&mut self.random).unwrap();
                Action::WrongClock { target, ahead_ms }
            }
            13 => Action::Disconnect { target, from: self.any() },
            14 | 15 => Action::LoseDisk { target },
            16 => Action::ReturnDisk { target },
            _ => Action::Bounce { target },
        };
        vec![action]
    }

    /// A crash that most peers detect by a broken connection.
    fn crash(&mut self, target: MemberId) -> Action {
        let mut heard = Vec::new();
        for peer in self.all().filter(|peer| *peer != target) {
            if self.random.random_ratio(3, 4) {
                heard.push((peer, Duration::from_micros(self.random.random_range(100..2000))));
            }
        }
        Action::Crash { target, heard }
    }

    /// Some links are cut, in one direction or in both.
    fn partition(&mut self) -> Vec<(MemberId, MemberId)> {
        let side: Vec<bool> = self.all().map(|_| self.random.random()).collect();
        let style = self.random.random_range(0..5);
        let alone = self.any();
        let links = self.all().flat_map(|from| self.all().map(move |to| (from, to)));
        let links: Vec<_> = links.filter(|(from, to)| from != to).collect();
        let mut is_cut = |(from, to): &(MemberId, MemberId)| {
            let crosses = side[usize::from(from.0)] != side[usize::from(to.0)];
            match style {
                0 => crosses,
                1 => crosses && side[usize::from(from.0)],
                2 => *from == alone,
                3 => *from == alone || *to == alone,
                _ => self.random.random_ratio(1, 4),
            }
        };
        links.into_iter().filter(|link| is_cut(link)).collect()
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Propose { at, calls } => write!(f, "{at} proposes the calls {calls:?}"),
            Action::Read { at } => write!(f, "{at} reads"),
            Action::SyncStates => write!(f, "all sync their states"),
            Action::Crash { target, heard } => {
                write!(f, "{target} crashes")?;
                let mut separator = "; noticed by ";
                for (peer, after) in heard {
                    write!(f, "{separator}{peer} after {after:?}")?;
                    separator = ", ";
                }
                Ok(())
            }
            Action::Restart { target } => write!(f, "{target} restarts"),
            Action::Bounce { target } => write!(f, "{target} crashes, and soon restarts"),
            Action::LoseDisk { target } => write!(f, "{target} loses its disk, if not too many are lost"),
            Action::ReturnDisk { target } => {
                write!(f, "{target} gets back the disk that it lost last, if it may")
            }
            Action::Cut { links } => {
                write!(f, "cut:")?;
                links.iter().try_for_each(|(from, to)| write!(f, " {from}→{to}"))
            }
            Action::Heal => write!(f, "all links heal"),
            Action::Pause { target, time } => write!(f, "{target} is paused for {time:?}"),
            Action::SlowDisk { target, sync } => write!(f, "{target}'s disk takes {sync:?}"),
            Action::WrongClock { target, ahead_ms } => write!(f, "{target}'s clock is {ahead_ms} ms ahead"),
            Action::Disconnect { target, from } => write!(f, "{target} loses its connection to {from}"),
            Action::Enroll { at, target } => write!(f, "{target} starts, and {at} is asked to enroll it"),
            Action::Retire { at, target } => write!(f, "{at} is asked to retire {target}, if three remain"),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seed, members, start) = (self.seed, self.members, self.start);
        writeln!(f, "seed {seed}, {members} members, {start:?}, {:?}", self.profile)?;
        for (at, action) in &self.actions {
            writeln!(f, "{:>9.3} ms  {action}", at.as_secs_f64() * 1e3)?;
        }
        for target in &self.absent {
            writeln!(
                f,
                "{:>9.3} ms  {target} stays down for a while, if a quorum remains",
                self.end.as_secs_f64() * 1e3
            )?;
        }
        for (site, fault) in self.faults.iter().flatten() {
            writeln!(f, "{:>12}  {}", "by chance", describe_fault(site, fault))?;
        }
        Ok(())
    }
}

fn describe_fault(site: &Site, fault: &Fault) -> String {
    match (site, fault) {
        (Site::Message { from, to, number }, Fault::Copies(copies)) => match &copies[..] {
            [] => format!("message {number} {from}→{to} is lost"),
            [times] => format!("message {number} {from}→{to} takes {times} times as long"),
            times => {
                format!("message {number} {from}→{to} arrives {} times, {times:?} times as late", times.len())
            }
        },
        (Site::EpochWrite { node, number }, Fault::Crash(after)) => {
            format!("{node} crashes {after:?} after its epoch write {number}")
        }
        (Site::EpochWrite { node, number }, Fault::LoseDisk(after)) => {
            format!("{node} loses its disk {after:?} after its epoch write {number}, if it may")
        }
        (site, fault) => format!("{site:?}: {fault:?}"),
    }
}
