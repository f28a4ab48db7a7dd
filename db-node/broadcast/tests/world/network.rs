//! A network that drops, duplicates, delays and reorders messages. Links can be cut in one direction.

use std::ops::Range;
use std::time::Duration;

use agora_broadcast::{Body, MemberId};
use rand::Rng;
use rand::rngs::SmallRng;

use super::faults::{Fault, Faults, Site};

/// Returns true for the messages to drop, given sender, receiver and body.
pub type DropFilter = Box<dyn FnMut(MemberId, MemberId, &Body) -> bool>;

pub struct Network {
    members: u16,
    pub delay: Range<Duration>,
    pub lost_permille: u32,
    pub duplicated_permille: u32,
    /// The share of messages delayed up to a hundredfold.
    pub late_permille: u32,
    /// The maximum extra delay for each sender.
    pub late: Vec<Duration>,
    /// Whether messages in flight survive their sender's crash.
    pub are_buffers_kept: bool,
    cut: Vec<bool>,
    /// How many messages each link has carried.
    carried: Vec<u64>,
    pub loses: Option<DropFilter>,
}

impl Network {
    pub fn new(members: u16) -> Self {
        let links = usize::from(members) * usize::from(members);
        Network {
            members,
            delay: Duration::from_micros(100)..Duration::from_micros(300),
            lost_permille: 0,
            duplicated_permille: 0,
            late_permille: 0,
            late: vec![Duration::ZERO; usize::from(members)],
            are_buffers_kept: false,
            cut: vec![false; links],
            carried: vec![0; links],
            loses: None,
        }
    }

    fn link(&self, from: MemberId, to: MemberId) -> usize {
        usize::from(from.0) * usize::from(self.members) + usize::from(to.0)
    }

    pub fn is_open(&self, from: MemberId, to: MemberId) -> bool {
        !self.cut[self.link(from, to)]
    }

    /// Cuts one direction.
    pub fn cut(&mut self, from: MemberId, to: MemberId) {
        let link = self.link(from, to);
        self.cut[link] = true;
    }

    pub fn heal(&mut self) {
        self.cut.fill(false);
    }

    /// Returns the delay of each copy that will arrive.
    pub fn carry(&mut self, from: MemberId, to: MemberId, body: &Body, faults: &mut Faults) -> Vec<Duration> {
        let link = self.link(from, to);
        self.carried[link] += 1;
        let site = Site::Message { from, to, number: self.carried[link] };
        let is_chosen = self.loses.as_mut().is_some_and(|loses| loses(from, to, body));
        if is_chosen || self.cut[link] {
            return Vec::new();
        }
        let copies = match faults.at(site, |rng| self.draw(rng)) {
            Some(Fault::Copies(copies)) => copies,
            _ => vec![1],
        };
        let mut rng = faults.rng(site);
        copies
            .into_iter()
            .map(|times| self.usual_delay(&mut rng) * times + self.lateness(from, &mut rng))
            .collect()
    }

    fn usual_delay(&self, rng: &mut SmallRng) -> Duration {
        if self.delay.is_empty() { self.delay.start } else { rng.random_range(self.delay.clone()) }
    }

    fn lateness(&self, from: MemberId, rng: &mut SmallRng) -> Duration {
        let late = self.late[usize::from(from.0)];
        if late.is_zero() { late } else { rng.random_range(Duration::ZERO..=late) }
    }

    fn draw(&self, rng: &mut SmallRng) -> Option<Fault> {
        let mut is_one_of = |permille: u32| rng.random_ratio(permille.min(1000), 1000);
        let copies = match (is_one_of(self.lost_permille), is_one_of(self.duplicated_permille)) {
            (true, _) => 0,
            (false, true) => 2,
            (false, false) => 1,
        };
        let lateness = |_| {
            let is_late = rng.random_ratio(self.late_permille.min(1000), 1000);
            if is_late { rng.random_range(1..100) } else { 1 }
        };
        let copies: Vec<u32> = (0..copies).map(lateness).collect();
        (copies != [1]).then_some(Fault::Copies(copies))
    }
}
