//! The simulator's driver: executes and checks a member's outputs.

use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{Delivery, MemberId, Message, Output, ReadId, Request, Slot, Write};
use bytes::Bytes;
use rand::Rng;

use super::events::Event;
use super::faults::{Fault, Site};
use super::resize::{NOTE, NOTE_PROPOSAL, check_note};
use super::{Node, World};

impl World {
    pub(super) fn execute(&mut self, id: MemberId, output: Output, proposed: &[Bytes]) {
        match output {
            Output::Send { to, message } => {
                assert_ne!(to, id, "a member sends to itself");
                self.checker.check_message(&message);
                self.trace.sends(self.now, id, Some(to), &message);
                self.send(id, to, message);
            }
            Output::SendAll { message, .. } => {
                self.checker.check_message(&message);
                self.trace.sends(self.now, id, None, &message);
                for to in self.members().filter(|to| *to != id) {
                    self.send(id, to, message.clone());
                }
            }
            Output::Persist { id: persist, writes, patience } => {
                self.trace.persists(self.now, id, &writes, patience);
                self.targeted_crash(id, &writes);
                self.node_mut(id).disk.waiting.push_back((persist, writes));
                self.sync_if_needed(id);
            }
            Output::Deliver(delivery) => self.delivered(id, &delivery),
            Output::Proposed { proposal, request } => {
                let commands = if proposal == NOTE_PROPOSAL { vec![NOTE] } else { proposed.to_vec() };
                let body = Request { id: request, commands };
                let member = self.node(id).member.as_ref();
                let group = member.map(|member| member.status().members.group).unwrap_or_default();
                self.checker.sent(group, Arc::new(body));
                self.node_mut(id).unanswered.insert(request);
            }
            Output::ProposalRefused { why, .. } => {
                self.trace.note(self.now, || format!("{id} refuses the proposal: {why:?}"));
                self.node_mut(id).refused += 1;
            }
            Output::ReadReady { read, slot } => self.read_is_ready(id, read, slot),
            Output::ReadRefused { read, why } => {
                self.trace.note(self.now, || format!("{id} refuses the read: {why:?}"));
                self.reads.remove(&read);
                self.node_mut(id).refused += 1;
            }
            Output::Incarnation(incarnation) => {
                self.trace.note(self.now, || format!("{id} switches to incarnation {}", incarnation.0));
                self.node_mut(id).unanswered.clear();
            }
            Output::NeedSnapshot { from } => self.send_snapshot(id, from),
        }
    }

    fn delivered(&mut self, id: MemberId, delivery: &Delivery) {
        self.trace.delivers(self.now, id, delivery);
        let node = &mut self.nodes[usize::from(id.0)];
        assert_eq!(delivery.slot, node.disk.applied.next(), "no holes at {id}");
        node.disk.apply(delivery.slot, delivery.epoch);
        for request in &delivery.requests {
            node.unanswered.remove(&request.id);
        }
        let responses = node.replica.apply(delivery);
        let disks = self.nodes.iter().map(Node::disks);
        self.checker.delivered(delivery, disks);
        check_note(delivery);
        self.responses.check(delivery, responses);
    }

    fn read_is_ready(&mut self, id: MemberId, read: ReadId, slot: Slot) {
        self.trace.note(self.now, || format!("{id} answers the read from slot {slot}"));
        let (_, at_start) = self.reads.remove(&read).expect("a read is answered once");
        assert!(slot >= at_start, "a read from slot {slot} began when {at_start} was delivered");
        assert!(self.node(id).disk.applied >= slot, "a read is answered before its slot is applied");
        self.reads_answered += 1;
    }

    fn send_snapshot(&mut self, id: MemberId, from: MemberId) {
        self.trace.note(self.now, || format!("{id} needs a snapshot from {from}"));
        let donor = self.node(from);
        let given = donor.member.as_ref().and_then(|member| member.base_at(donor.disk.applied));
        if let Some((epoch, base)) = given.filter(|_| self.network.is_open(from, id)) {
            let start = self.node(id).start;
            let time = Duration::from_millis(self.rng(id).random_range(1..self.snapshot_ms));
            let state = self.node(from).replica.records();
            self.gives_snapshot(from, id, base.slot);
            self.schedule(time, Event::SnapshotArrives { node: id, start, from, epoch, base, state });
        }
    }

    /// May schedule a crash around a promise or an acceptance, where it is most likely to expose a bug.
    fn targeted_crash(&mut self, id: MemberId, writes: &[Write]) {
        let is_epoch_write =
            writes.iter().any(|write| matches!(write, Write::Promise(_) | Write::Accept { .. }));
        if !is_epoch_write {
            return;
        }
        let (permille, sync_time) = (self.targeted_crash_permille, self.node(id).sync_time);
        let node = self.node_mut(id);
        node.epoch_writes += 1;
        let site = Site::EpochWrite { node: id, number: node.epoch_writes };
        let targeted_crash = self.faults.at(site, |rng| {
            let after = (sync_time + Duration::from_millis(1)).mul_f64(rng.random_range(0.0..2.0));
            let with_disk = rng.random_ratio(1, 8);
            let targeted_crash = if with_disk { Fault::LoseDisk(after) } else { Fault::Crash(after) };
            rng.random_ratio(permille, 1000).then_some(targeted_crash)
        });
        let start = self.node(id).start;
        match targeted_crash {
            Some(Fault::Crash(after)) => self.schedule(after, Event::Crash { node: id, start }),
            Some(Fault::LoseDisk(after)) => self.schedule(after, Event::LoseDisk { node: id, start }),
            _ => {}
        }
    }

    /// Crashes a member and restarts it shortly after.
    pub fn bounce(&mut self, id: MemberId) {
        let start = self.node(id).start;
        self.schedule(Duration::ZERO, Event::Crash { node: id, start });
    }

    pub(super) fn sync_if_needed(&mut self, id: MemberId) {
        let node = self.node_mut(id);
        if !node.is_syncing && !node.disk.waiting.is_empty() {
            node.is_syncing = true;
            let (start, time) = (node.start, node.sync_time);
            self.schedule(time, Event::Synced { node: id, start });
        }
    }

    fn send(&mut self, from: MemberId, to: MemberId, message: Message) {
        self.highest_epoch = self.highest_epoch.max(message.envelope.epoch);
        for delay in self.network.carry(from, to, &message.body, &mut self.faults) {
            let message = message.clone();
            let from_start = self.node(from).start;
            self.schedule(delay, Event::Arrive { from, from_start, to, message });
        }
    }
}
