//! Real Raft members, on the simulated network and disks.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;

use super::{Bug, Group, Report, Setup, Writes, writes_in};
use crate::simulation::disks::{Disks, MemoryLog, MemoryState};
use crate::simulation::executor;
use crate::simulation::workload::Workload;
use crate::simulation::world::{World, serves};

pub(super) struct Raft {
    world: Rc<World>,
    setup: Setup,
}

impl Group for Raft {
    type Disk = (MemoryLog, MemoryState, u128);

    async fn new(setup: Setup) -> Raft {
        let world = World::stopped(Workload::Counters, setup.members, Disks::Honest);
        // Stamps expose most old copies early, and would hide what the branches alone must find.
        world.has_stamps.set(executor::draw(|random| random.random_ratio(1, 3)).unwrap());
        if setup.bug == Some(Bug::WritesAreChores) {
            let mut kind = world.kind.get();
            kind.is_write = |_| false;
            world.kind.set(kind);
        }
        for at in 0..setup.members {
            world.start(at).await;
        }
        Raft { world, setup }
    }

    async fn start(&mut self, at: usize) {
        if !self.world.is_up(at) {
            self.world.start(at).await;
        }
    }

    fn kill(&mut self, at: usize) {
        self.world.kill(at);
    }

    fn disk(&self, at: usize) -> Self::Disk {
        let member = &self.world.members.borrow()[at];
        (member.log.copy(), member.state.copy(), member.disk)
    }

    fn set_disk(&mut self, at: usize, disk: Option<Self::Disk>) {
        self.world.lose_disk(at);
        if let Some((log, state, disk)) = disk {
            let member = &mut self.world.members.borrow_mut()[at];
            (member.log, member.state, member.disk) = (log.copy(), state.copy(), disk);
        }
    }

    fn set_clock_ahead(&mut self, at: usize, ms: i64) {
        executor::set_clock_ahead(at, ms);
    }

    fn purge(&mut self, at: usize) {
        self.world.compact(at);
    }

    fn isolate(&mut self, at: usize) {
        for other in (0..self.setup.members).filter(|other| *other != at) {
            self.world.network.cut(at, other);
            self.world.network.cut(other, at);
        }
    }

    fn heal(&mut self) {
        self.world.network.heal();
    }

    fn submit(&mut self, at: usize, command: Bytes) {
        let Some(handle) = self.world.handle(at) else { return };
        let (write, acknowledged) = (writes_in(&command).next(), Rc::clone(&self.setup.acknowledged));
        executor::spawn_on(Some(at), async move {
            let answer =
                if write.is_some() { handle.execute(command) } else { handle.execute_unchecked(command) };
            if answer.await.is_ok() {
                acknowledged.borrow_mut().extend(write);
            }
        });
    }

    async fn pass(&mut self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn applied(&self, at: usize) -> Writes {
        let keys = match self.world.handle(at).and_then(|handle| handle.snapshot()) {
            Some((_, state)) => state.records().flat_map(|record| record.key).collect(),
            None => self.world.members.borrow()[at].state.keys(),
        };
        writes_in(&keys).collect()
    }

    fn logged(&self, at: usize) -> Writes {
        writes_in(&self.world.members.borrow()[at].log.bytes()).collect()
    }

    fn report(&self, at: usize) -> Option<Report> {
        let handle = self.world.handle(at)?;
        let has_left = handle.trail().has_left();
        Some(Report { position: handle.trail().position(), has_left, serves: serves(&handle) && !has_left })
    }
}
