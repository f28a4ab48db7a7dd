//! A key-value store replicated across three members.
//!
//! `cargo run -p agora-broadcast --example kv`
//!
//! A [`Member`] does no I/O: its driver supplies the network, the disk, the clock and the state machine. Here
//! they all live in memory, and the network drops one message in five. [`Cluster::step`] is the whole driver.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agora_broadcast::{
    Config, DiskId, Durable, Input, Member, MemberId, Now, Output, ProposalId, ReadId, RequestId, Write,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const MEMBERS: [MemberId; 3] = [MemberId(0), MemberId(1), MemberId(2)];
const LOSS_RATE: f64 = 0.2;
const TIMEOUT_MS: u64 = 10_000;

fn main() -> Result {
    run(1)
}

fn run(seed: u64) -> Result {
    let [a, b, c] = MEMBERS;
    let mut cluster = Cluster::new(seed);

    // Any member accepts writes. These three race, and every replica applies them in the same order.
    cluster.put(a, "color", "red")?;
    cluster.put(b, "color", "green")?;
    cluster.put(c, "color", "blue")?;
    cluster.wait()?;
    let color = cluster.get(a, "color")?.ok_or("no write was applied")?;
    println!("three concurrent writes: {color} was ordered last");

    // Two of three are a quorum. When c's turn comes, they time out and start an epoch without it.
    cluster.crash(c);
    for size in ["small", "medium", "large"] {
        cluster.put(a, "size", size)?;
        cluster.wait()?;
    }
    println!("{c} crashed: three more writes were committed without it");

    // c missed those writes, but reads are linearizable: this one waits until c has caught up.
    cluster.restart(c);
    let size = cluster.get(c, "size")?.ok_or("stale read")?;
    assert_eq!(size, "large");
    println!("{c} restarted: it reads size = {size}");

    let expected = BTreeMap::from([("color".to_owned(), color), ("size".to_owned(), size)]);
    for id in MEMBERS {
        assert_eq!(cluster.read(id)?, &expected);
    }
    println!("all replicas agree: {expected:?}");
    Ok(())
}

/// A running member and its state machine. A crash loses both.
struct Replica {
    member: Member,
    store: BTreeMap<String, String>,
}

struct Cluster {
    /// Indexed by member id; `None` while the member is down.
    replicas: [Option<Replica>; 3],
    disks: [Durable; 3],
    /// Messages and fsync completions, which arrive in the next millisecond.
    in_flight: Vec<(MemberId, Input)>,
    pending_writes: BTreeSet<RequestId>,
    pending_reads: BTreeSet<ReadId>,
    last_call: u64,
    now: Now,
    rng: StdRng,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        // This skips bootstrap. A real node starts from `Durable::empty`, with a random disk id.
        let disk_ids = [1, 2, 3].map(DiskId);
        let mut cluster = Cluster {
            replicas: [None, None, None],
            disks: MEMBERS.map(|id| Durable::founded(id, &disk_ids)),
            in_flight: Vec::new(),
            pending_writes: BTreeSet::new(),
            pending_reads: BTreeSet::new(),
            last_call: 0,
            now: Now { monotonic: Duration::ZERO, wall_ms: 0 },
            rng: StdRng::seed_from_u64(seed),
        };
        MEMBERS.into_iter().for_each(|id| cluster.start(id));
        cluster
    }

    /// `Durable::applied` stays 0, so the member rebuilds the store by delivering its whole log again.
    fn start(&mut self, id: MemberId) {
        let member = Member::new(Config::new(id, 3), self.disks[usize::from(id.0)].clone(), self.now);
        self.replicas[usize::from(id.0)] = Some(Replica { member, store: BTreeMap::new() });
    }

    fn crash(&mut self, id: MemberId) {
        self.replicas[usize::from(id.0)] = None;
        self.in_flight.retain(|(to, _)| *to != id);
    }

    fn restart(&mut self, id: MemberId) {
        // Required for safety: the old incarnation may have sent requests and slots that it never stored.
        self.disks[usize::from(id.0)].incarnation.0 += 1;
        self.start(id);
    }

    /// Starts a write. Commands are opaque bytes to the protocol.
    fn put(&mut self, id: MemberId, key: &str, value: &str) -> Result {
        self.last_call += 1;
        let commands = vec![format!("{key}={value}").into()];
        self.step(id, Input::Propose { proposal: ProposalId(self.last_call), commands })
    }

    fn get(&mut self, id: MemberId, key: &str) -> Result<Option<String>> {
        Ok(self.read(id)?.get(key).cloned())
    }

    /// Returns a member's store once it reflects every write that has completed anywhere.
    fn read(&mut self, id: MemberId) -> Result<&BTreeMap<String, String>> {
        self.last_call += 1;
        let read = ReadId(self.last_call);
        self.pending_reads.insert(read);
        self.step(id, Input::Read { read })?;
        self.wait()?;
        Ok(&self.replicas[usize::from(id.0)].as_ref().ok_or("the member is down")?.store)
    }

    /// Advances virtual time until all writes and reads have completed.
    fn wait(&mut self) -> Result {
        for _ in 0..TIMEOUT_MS {
            if self.pending_writes.is_empty() && self.pending_reads.is_empty() {
                return Ok(());
            }
            self.now.monotonic += Duration::from_millis(1);
            self.now.wall_ms += 1;
            // A real driver sleeps until `Member::next_wakeup` instead of ticking constantly.
            self.in_flight.extend(MEMBERS.map(|id| (id, Input::Tick)));
            for (id, input) in std::mem::take(&mut self.in_flight) {
                self.step(id, input)?;
            }
        }
        Err("timed out".into())
    }

    /// The driver: passes one input to a member, and executes its outputs in order.
    fn step(&mut self, id: MemberId, input: Input) -> Result {
        let Some(replica) = &mut self.replicas[usize::from(id.0)] else { return Ok(()) };
        let (mut outputs, mut outbox) = (Vec::new(), Vec::new());
        replica.member.step(self.now, input, &mut outputs);
        for output in outputs {
            match output {
                Output::Send { to, message } => outbox.push((to, message)),
                Output::SendAll { message, .. } => {
                    outbox.extend(MEMBERS.into_iter().filter(|to| *to != id).map(|to| (to, message.clone())));
                }
                Output::Persist { id: upto, writes, .. } => {
                    persist(&mut self.disks[usize::from(id.0)], writes);
                    self.in_flight.push((id, Input::Persisted { upto }));
                }
                Output::Proposed { request, .. } => {
                    self.pending_writes.insert(request);
                }
                Output::Deliver(delivery) => {
                    for request in delivery.requests {
                        for command in &request.commands {
                            let (key, value) = str::from_utf8(command)?.split_once('=').ok_or("no `=`")?;
                            replica.store.insert(key.to_owned(), value.to_owned());
                        }
                        // The sender would now respond to its client.
                        if request.id.sender == id {
                            self.pending_writes.remove(&request.id);
                        }
                    }
                }
                // Deliveries are applied synchronously here, so the store has reached the read's slot.
                Output::ReadReady { read, .. } => {
                    self.pending_reads.remove(&read);
                }
                // A real client would retry, perhaps on another member.
                Output::ProposalRefused { why, .. } | Output::ReadRefused { why, .. } => {
                    return Err(format!("{id} refused a call: {why:?}").into());
                }
                // Logs are only purged after `Input::StateDurable`, and no disk is lost here.
                Output::NeedSnapshot { .. } | Output::Incarnation(_) => unreachable!(),
            }
        }
        // The protocol detects lost messages and retransmits them.
        for (to, message) in outbox {
            if !self.rng.random_bool(LOSS_RATE) {
                self.in_flight.push((to, Input::Receive { from: id, message }));
            }
        }
        Ok(())
    }
}

/// A real driver appends the writes to a WAL as one record, fsyncs, and replays them like this at startup.
fn persist(disk: &mut Durable, writes: Vec<Write>) {
    for write in writes {
        match write {
            Write::Append(entries) => disk.entries.extend(entries),
            Write::TruncateAfter(slot) => disk.entries.retain(|entry| entry.sequence.slot <= slot),
            Write::Purge(base) => {
                disk.entries.retain(|entry| entry.sequence.slot > base.slot);
                disk.base = base;
            }
            Write::Promise(epoch) => disk.promised = epoch,
            Write::Accept { epoch, roster } => {
                (disk.promised, disk.accepted, disk.roster) = (disk.promised.max(epoch), epoch, roster);
            }
            Write::Bind(initiator) => disk.bound = Some(initiator),
            Write::Incarnation(incarnation) => disk.incarnation = incarnation,
        }
    }
}

#[test]
fn replicas_agree_despite_loss_and_a_crash() {
    for seed in 0..100 {
        println!("seed {seed}");
        run(seed).unwrap();
    }
}
