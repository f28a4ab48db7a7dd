//! Runs the golden scripts in `tests/scenarios`. Each traces one behaviour, message by message.
//!
//! To regenerate the traces, run this command and review the diff:
//! `UPDATE_GOLDENFILES=1 cargo test -p agora-broadcast --example simulate scenarios::`

use std::error::Error;
use std::fmt::Write as _;
use std::str::FromStr;
use std::time::Duration;

use agora_broadcast::{Body, Config, MemberId, Resize};
use bytes::Bytes;

use crate::world::World;
use crate::world::trace::Detail;
use crate::world::voters::Voters;

#[derive(goldenscript::Command)]
enum Command {
    /// Starts a group. A message takes `delay`, a sync `sync`.
    Group {
        members: u16,
        /// The number of member ids, if some are unused.
        #[arg(key)]
        ids: Option<u16>,
        #[arg(key)]
        delay: Option<Time>,
        #[arg(key)]
        sync: Option<Time>,
        #[arg(key)]
        max_unsequenced: Option<usize>,
        #[arg(key)]
        max_uncommitted: Option<u64>,
        #[arg(key)]
        max_reads: Option<usize>,
        #[arg(key)]
        keep_slots: Option<u64>,
        #[arg(key)]
        max_resend: Option<usize>,
    },
    /// Members with empty disks, none of which is started yet. A message takes 1 ms, a sync 2 ms.
    EmptyGroup { members: u16 },
    /// Clients propose commands at a member; they become one request.
    Propose(Id, Vec<String>),
    /// A client reads at a member.
    Read(Id),
    /// Lets time pass.
    Run(Time),
    /// Drops messages on a link, optionally only of one `kind` or only the next `count`.
    Lose {
        from: Id,
        to: Id,
        #[arg(key)]
        kind: Option<String>,
        #[arg(key)]
        count: Option<usize>,
    },
    /// Sets the random loss rate, in permille.
    LoseSome(u32),
    /// Sets the duplication rate, in permille.
    Duplicate(u32),
    /// Reorders messages by multiplying their delay by a random factor up to this one.
    Reorder(u32),
    /// Cuts all links of a member.
    Isolate(Id),
    /// Restores all links, and stops loss, duplication and reordering.
    Heal,
    /// Kills a member, losing its unsynced writes.
    Crash(Id),
    /// Restarts a member from its disk.
    Restart(Id),
    /// A member loses its disk, and starts with an empty one.
    LoseDisk(Id),
    /// Restarts a member from the disk that it lost last.
    ReturnDisk(Id),
    /// Reports a broken connection to all of a member's peers.
    Disconnect(Id),
    /// Freezes a member.
    Pause(Id, Time),
    /// Adds a random delay, up to this long, to the messages of one member or all.
    Late(Target, Time),
    /// Writes continuously at all members, and prints only epoch changes.
    Write(Time),
    /// Sets a member's fsync latency.
    Disk(Id, Time),
    /// Sets how many milliseconds a member's clock is ahead.
    Clock(Id, i64),
    /// All members make their state durable, so that logs may be purged.
    SyncState,
    /// Asks the first member to enroll the second.
    Enroll(Id, Id),
    /// Asks the first member to retire the second.
    Retire(Id, Id),
    /// Prints each running member's list, at the end of its log.
    Members,
    /// Prints each member's status.
    Status,
}

#[derive(Clone, Copy)]
struct Id(MemberId);

impl FromStr for Id {
    type Err = Box<dyn Error>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Id(MemberId(text.strip_prefix('m').ok_or("a member is called m0, m1, …")?.parse()?)))
    }
}

/// One member, or all.
#[derive(Clone, Copy)]
struct Target(Option<MemberId>);

impl FromStr for Target {
    type Err = Box<dyn Error>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Target(if text == "all" { None } else { Some(text.parse::<Id>()?.0) }))
    }
}

#[derive(Clone, Copy, Default)]
struct Time(Duration);

impl FromStr for Time {
    type Err = Box<dyn Error>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.strip_suffix("ms").ok_or("a time is in ms")?;
        Ok(Time(Duration::from_secs_f64(text.parse::<f64>()? / 1e3)))
    }
}

#[derive(Default)]
struct Script {
    world: Option<World>,
    losses: Vec<Loss>,
}

#[derive(Clone)]
struct Loss {
    from: MemberId,
    to: MemberId,
    kind: Option<String>,
    count: usize,
}

impl Loss {
    fn takes(&mut self, from: MemberId, to: MemberId, body: &Body) -> bool {
        let is_kind = self.kind.as_ref().is_none_or(|kind| format!("{body:?}").starts_with(kind.as_str()));
        let takes = self.count > 0 && (self.from, self.to) == (from, to) && is_kind;
        self.count -= usize::from(takes);
        takes
    }
}

impl Script {
    fn group(&mut self, members: u16, ids: u16, configure: impl Fn(&mut Config) + 'static) -> &mut World {
        let mut world = World::resizable(members, ids, 1, configure, None);
        world.sync_takes_all = true;
        world.network.are_buffers_kept = true;
        world.network.delay = Duration::from_millis(1)..Duration::from_millis(1);
        self.world.insert(world)
    }

    fn world(&mut self) -> Result<&mut World, Box<dyn Error>> {
        self.world.as_mut().ok_or_else(|| "there is no group yet".into())
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &goldenscript::Context) -> Result<String, Box<dyn Error>> {
        match command {
            Command::Group {
                members,
                ids,
                delay,
                sync,
                max_unsequenced,
                max_uncommitted,
                max_reads,
                keep_slots,
                max_resend,
            } => {
                let (max_unsequenced, max_uncommitted) = (*max_unsequenced, *max_uncommitted);
                let (max_reads, keep_slots, max_resend) = (*max_reads, *keep_slots, *max_resend);
                let world = self.group(*members, ids.unwrap_or(*members), move |config| {
                    let bounds = &mut config.bounds;
                    bounds.max_unsequenced_requests =
                        max_unsequenced.unwrap_or(bounds.max_unsequenced_requests);
                    bounds.max_uncommitted_slots = max_uncommitted.unwrap_or(bounds.max_uncommitted_slots);
                    bounds.max_waiting_reads = max_reads.unwrap_or(bounds.max_waiting_reads);
                    bounds.keep_log_slots = keep_slots.unwrap_or(bounds.keep_log_slots);
                    bounds.max_resend_bytes = max_resend.unwrap_or(bounds.max_resend_bytes);
                });
                let delay = delay.map_or(Duration::from_millis(1), |delay| delay.0);
                world.network.delay = delay..delay;
                for node in &mut world.nodes {
                    node.sync_time = sync.map_or(Duration::from_millis(2), |sync| sync.0);
                }
                world.run_for(Duration::from_millis(100));
                world.trace.detail = Detail::Protocol;
            }
            Command::Propose(id, commands) => {
                let commands = commands.iter().map(|command| Bytes::from(command.clone())).collect();
                self.world()?.propose(id.0, commands);
            }
            Command::Read(id) => self.world()?.read(id.0),
            Command::Run(time) => self.world()?.run_for(time.0),
            Command::Lose { from, to, kind, count } => {
                let count = count.unwrap_or(usize::MAX);
                self.losses.push(Loss { from: from.0, to: to.0, kind: kind.clone(), count });
                let mut losses = self.losses.clone();
                let loses =
                    move |from, to, body: &Body| losses.iter_mut().any(|loss| loss.takes(from, to, body));
                self.world()?.network.loses = Some(Box::new(loses));
            }
            Command::LoseSome(permille) => self.world()?.network.lost_permille = *permille,
            Command::Duplicate(permille) => self.world()?.network.duplicated_permille = *permille,
            Command::Reorder(times) => {
                let network = &mut self.world()?.network;
                network.delay = network.delay.start..network.delay.start * *times;
            }
            Command::Isolate(id) => {
                let world = self.world()?;
                for other in world.members().filter(|other| *other != id.0) {
                    world.network.cut(id.0, other);
                    world.network.cut(other, id.0);
                }
            }
            Command::Heal => {
                self.losses.clear();
                let network = &mut self.world()?.network;
                network.heal();
                (network.loses, network.lost_permille, network.duplicated_permille) = (None, 0, 0);
                network.delay.end = network.delay.start;
            }
            Command::Crash(id) => {
                let world = self.world()?;
                let applied = world.node(id.0).disk.applied;
                world.crash_keeping(id.0, 0, applied);
            }
            Command::Restart(id) => self.world()?.restart(id.0),
            Command::EmptyGroup { members } => {
                let mut world = World::empty(*members, 1, |_| {});
                world.sync_takes_all = true;
                world.network.are_buffers_kept = true;
                world.network.delay = Duration::from_millis(1)..Duration::from_millis(1);
                for node in &mut world.nodes {
                    node.sync_time = Duration::from_millis(2);
                }
                world.trace.detail = Detail::Protocol;
                self.world = Some(world);
            }
            Command::LoseDisk(id) => self.world()?.lose_disk(id.0),
            Command::ReturnDisk(id) => self.world()?.return_disk(id.0),
            Command::Disconnect(id) => {
                let world = self.world()?;
                for other in world.members().filter(|other| *other != id.0) {
                    world.lose_peer(other, id.0, Duration::ZERO);
                }
            }
            Command::Pause(id, time) => {
                let world = self.world()?;
                world.node_mut(id.0).paused_until = world.now + time.0;
            }
            Command::Late(target, time) => {
                let late = &mut self.world()?.network.late;
                match target.0 {
                    Some(id) => late[usize::from(id.0)] = time.0,
                    None => late.fill(time.0),
                }
            }
            Command::Write(time) => return Ok(write_for(self.world()?, time.0)),
            Command::Disk(id, time) => self.world()?.node_mut(id.0).sync_time = time.0,
            Command::Clock(id, ahead) => self.world()?.node_mut(id.0).clock_offset_ms = *ahead,
            Command::SyncState => {
                let world = self.world()?;
                world.members().for_each(|id| world.sync_state(id));
            }
            // The trace shows a refusal.
            Command::Enroll(at, id) => _ = self.world()?.resize(at.0, Resize::Enroll(id.0)),
            Command::Retire(at, id) => _ = self.world()?.resize(at.0, Resize::Retire(id.0)),
            Command::Members => return Ok(members(self.world()?)),
            Command::Status => return status(self.world()?),
        }
        Ok(self.world()?.trace.take().into_iter().map(|line| line + "\n").collect())
    }

    fn end_script(&mut self) -> Result<(), Box<dyn Error>> {
        // Invariants are checked at every step, so only verify that the script started a group.
        self.world().map(|_| ())
    }
}

fn write_for(world: &mut World, time: Duration) -> String {
    let (begun, mut epochs) = (world.now, String::new());
    let mut known = world.highest_epoch;
    while world.now < begun + time {
        world.members().for_each(|id| world.propose(id, vec![Bytes::from_static(b"x")]));
        world.run_for(Duration::from_millis(2));
        if world.highest_epoch > known {
            let statuses = world.nodes.iter().filter_map(|node| Some(node.member.as_ref()?.status()));
            let Some(status) = statuses.max_by_key(|status| status.epoch) else { continue };
            known = status.epoch;
            let roster: Vec<_> = status.roster.iter().map(|entry| entry.member.to_string()).collect();
            let why = status.why.as_ref().map_or("unknown reason".to_owned(), crate::world::trace::reason);
            let after = (world.now - begun).as_millis();
            let _ = writeln!(epochs, "after {after} ms: epoch {known}, roster {}: {why}", roster.join(" "));
        }
    }
    world.trace.take();
    epochs
}

fn members(world: &World) -> String {
    let describe = |status: agora_broadcast::Status| {
        let list = Voters::of(&status.members);
        let active = list.active.keys().map(|member| format!(" {member}"));
        let joining = list.joining.iter().map(|member| format!(" ({member})"));
        format!(
            "{}:{}, since slot {}\n",
            status.me,
            active.chain(joining).collect::<String>(),
            status.members.changed
        )
    };
    world.nodes.iter().filter_map(|node| Some(describe(node.member.as_ref()?.status()))).collect()
}

fn status(world: &World) -> Result<String, Box<dyn Error>> {
    let mut table = String::new();
    for node in &world.nodes {
        let Some(member) = &node.member else {
            writeln!(table, "{}: down", node.id)?;
            continue;
        };
        let status = member.status();
        let roster: Vec<_> =
            status.roster.iter().map(|entry| format!("{}/{}", entry.member, entry.incarnation.0)).collect();
        writeln!(
            table,
            "{}/{}: {:?}, epoch {}, roster {}, log {}–{}, committed {}, delivered {}, next owner {}",
            status.me,
            status.incarnation.0,
            status.standing,
            status.epoch,
            roster.join(" "),
            status.base.next(),
            status.last,
            status.committed,
            status.delivered,
            status.next_owner,
        )?;
    }
    Ok(table)
}

macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        $(
            #[test]
            fn $name() {
                let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/", stringify!($name));
                goldenscript::run(&mut Script::default(), script).unwrap();
            }
        )*

        #[test]
        fn every_script_is_run() {
            let known = [$(stringify!($name)),*];
            for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios")).unwrap() {
                let name = file.unwrap().file_name().into_string().unwrap();
                assert!(known.contains(&name.as_str()), "{name} is not run");
            }
        }
    };
}

scenarios![
    backpressure_on_pending_reads,
    backpressure_on_uncommitted_slots,
    backpressure_on_unsequenced_requests,
    bootstrap_binding_ends_when_a_quorum_is_in_a_group,
    bootstrap_binding_ends_when_the_initiator_joins_a_group,
    bootstrap_is_not_repeated_after_the_initiator_loses_its_disk,
    bootstrap_succeeds_once_all_members_are_empty,
    bootstrap_waits_for_a_missing_member,
    catch_up_discards_fetched_slots_that_diverge,
    catch_up_from_a_snapshot,
    catch_up_from_peer_logs,
    catch_up_resumes_across_epoch_changes,
    clock_jump_is_clamped_to_the_median,
    commit_needs_a_majority_of_all_members,
    disk_loss_during_an_epoch_change,
    disk_losses_are_repaired_one_change_at_a_time,
    disk_that_returns_after_its_removal_is_a_learner,
    duplicated_and_reordered_messages_are_harmless,
    empty_member_abandons_an_epoch_lost_with_its_coordinator,
    epoch_change_completes_on_a_slow_network,
    epoch_change_completes_with_slow_disks,
    epoch_change_drops_a_slot_that_only_its_dead_owner_had,
    epoch_change_survives_a_coordinator_crash,
    epoch_change_survives_losing_the_only_copy_of_the_initial_log,
    idle_group_sends_only_heartbeats,
    isolated_member_refuses_reads_and_writes,
    learner_does_not_count_in_a_quorum,
    learner_is_promoted_after_a_disk_loss,
    learner_resumes_after_a_crash,
    nack_backs_off_exponentially,
    nack_recovers_a_request_from_its_sender,
    nack_recovers_a_sequence_from_its_owner,
    owner_relays_requests_from_outside_the_roster,
    paused_owner_cannot_commit_in_a_superseded_epoch,
    pre_vote_backoff_resets_when_the_reason_passes,
    pre_vote_is_granted_to_an_apparent_learner_with_a_longer_log,
    pre_vote_stops_a_disruptive_member,
    read_hedges_when_an_answer_is_late,
    read_sees_every_acknowledged_write,
    reads_share_a_round,
    requests_are_sequenced_in_rotation,
    resize_adds_a_learner_and_promotes_it,
    resize_adds_a_retired_id_again,
    resize_is_dropped_with_its_crashed_owner,
    resize_is_refused_without_a_remaining_quorum,
    resize_retires_a_sequencer,
    resize_survives_a_crash_and_an_epoch_change,
    restart_of_all_members_keeps_committed_slots,
    restarted_owner_assigns_nothing_until_readmitted,
    roster_excludes_a_disconnected_owner_immediately,
    roster_excludes_a_live_owner_that_stalls_its_slot,
    roster_excludes_a_member_that_cannot_send,
    roster_excludes_a_member_with_a_skewed_clock,
    roster_excludes_a_member_with_a_slow_disk,
    roster_excludes_a_persistently_slow_owner,
    roster_excludes_a_silent_owner_after_a_timeout,
    roster_is_unaffected_by_a_dead_senders_request,
    roster_tolerates_occasional_loss,
    roster_tolerates_one_slow_fsync_during_an_epoch_change,
    roster_tolerates_uniform_latency,
    write_at_another_member_takes_one_more_hop,
    write_at_the_owner_takes_one_round_trip_and_one_fsync,
];
