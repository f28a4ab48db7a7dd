//! Runs a schedule, then stops the faults and checks liveness.

use std::time::Duration;

use agora_broadcast::{Config, Member, MemberId, Resize, Rule, Slot, Standing, Timing};
use bytes::Bytes;

use super::faults::Faults;
use super::marketplace;
use super::plan::{Action, Plan, Start, ms};
use super::trace::{Detail, To};
use super::{Node, World};

/// The time allowed to converge. It exceeds the maximum readmission backoff of 30 s.
const SETTLE: Duration = Duration::from_secs(60);

/// Runs the schedule of a seed, optionally with one rule disabled.
pub fn run(seed: u64, detail: Detail, broken: Option<Rule>) -> World {
    let plan = Plan::of(seed);
    let mut world = prepare(&plan, detail, broken);
    run_plan(&mut world, &plan);
    world
}

/// Builds the plan's initial world.
pub fn prepare(plan: &Plan, detail: Detail, broken: Option<Rule>) -> World {
    let profile = plan.profile;
    let configure = move |config: &mut Config| {
        config.broken = broken;
        profile.configure(config);
    };
    let mut world = match plan.start {
        Start::Bootstrapped => World::new(plan.members, plan.seed, configure),
        Start::Empty => World::empty(plan.members, plan.seed, configure),
        Start::Resizing(size) => {
            let mut world = World::resizable(size, plan.members, plan.seed, configure, plan.broken_resize);
            world.is_resizing = true;
            world
        }
    };
    if let Some(faults) = &plan.faults {
        world.faults = Faults::given(plan.seed, faults.clone());
    }
    world.trace.detail = detail;
    world.trace.to = To::Stdout;
    world.network.lost_permille = profile.lost_permille;
    world.network.duplicated_permille = profile.duplicated_permille;
    world.network.late_permille = profile.late_permille;
    world.network.delay.end += profile.delay;
    world.targeted_crash_permille = profile.targeted_crash_permille;
    world.snapshot_ms = profile.snapshot_ms;
    world
}

/// Executes the plan, and lets the group converge.
pub fn run_plan(world: &mut World, plan: &Plan) {
    let start = world.now;
    for (at, action) in &plan.actions {
        world.run_until(start + *at);
        act(world, action);
    }
    world.run_until(start + plan.end);
    settle(world, &plan.absent);
}

fn act(world: &mut World, action: &Action) {
    match action {
        Action::Propose { at, calls } => {
            world.propose(*at, calls.iter().copied().map(marketplace::command).collect());
        }
        Action::Read { at } => world.read(*at),
        Action::SyncStates => world.members().for_each(|member| world.sync_state(member)),
        Action::Crash { target, heard } => {
            world.crash(*target);
            heard.iter().for_each(|(peer, after)| world.lose_peer(*peer, *target, *after));
        }
        Action::Restart { target } => world.restart(*target),
        Action::Bounce { target } => world.bounce(*target),
        Action::LoseDisk { target } if world.may_lose_disk(*target) => world.lose_disk(*target),
        Action::ReturnDisk { target } if world.may_return_disk(*target) => world.return_disk(*target),
        Action::LoseDisk { .. } | Action::ReturnDisk { .. } => {}
        Action::Cut { links } => links.iter().for_each(|(from, to)| world.network.cut(*from, *to)),
        Action::Heal => world.network.heal(),
        Action::Pause { target, time } => world.node_mut(*target).paused_until = world.now + *time,
        Action::SlowDisk { target, sync } => world.node_mut(*target).sync_time = *sync,
        Action::WrongClock { target, ahead_ms } => world.node_mut(*target).clock_offset_ms = *ahead_ms,
        // A refusal is a valid outcome.
        Action::Enroll { at, target } => {
            world.restart(*target);
            let _ = world.resize(*at, Resize::Enroll(*target));
        }
        Action::Retire { at, target } if world.may_retire(*at, *target) => {
            let _ = world.resize(*at, Resize::Retire(*target));
        }
        Action::Retire { .. } => {}
        Action::Disconnect { target, from } => {
            if target != from {
                world.lose_peer(*target, *from, ms(0));
            }
        }
    }
}

/// Stops the faults and requires convergence, first without the `absent` members and then with them.
fn settle(world: &mut World, absent: &[MemberId]) {
    world.network.heal();
    world.network.delay.end = world.network.delay.start + ms(1);
    (world.network.lost_permille, world.network.duplicated_permille, world.network.late_permille) = (0, 0, 0);
    world.targeted_crash_permille = 0;
    world.faults.stop();
    for member in world.members() {
        let node = world.node_mut(member);
        node.sync_time = ms(1);
        node.clock_offset_ms = 0;
        node.paused_until = Duration::ZERO;
        // A paused member's wakeup was deferred to the end of its pause.
        node.wakeup = None;
        world.schedule_wakeup(member);
    }
    if world.is_resizing {
        // Requests for a change lapse, so that the absence is judged by the changes that were assigned.
        world.network.loses = Some(Box::new(|_, _, _| true));
        world.run_for(Timing::default().read_timeout);
        world.network.loses = None;
    }
    if world.may_be_absent(absent) {
        absent.iter().for_each(|member| world.crash(*member));
        let present: Vec<_> = world.members().filter(|member| !absent.contains(member)).collect();
        converge(world, &present);
    }
    let all: Vec<_> = world.members().collect();
    converge(world, &all);
    let disks = world.nodes.iter().map(Node::disks);
    for slot in 1..=world.checker.last_delivered().0 {
        world.checker.check_durable(Slot(slot), disks.clone());
    }
    let mut states =
        world.nodes.iter().filter(|node| world.checker.has(node.id)).map(|node| node.replica.records());
    let first = states.next();
    assert!(states.all(|state| Some(&state) == first.as_ref()), "replicas diverge");
}

/// Waits until these members are idle and in the roster, then again after a write and a read at each. Those that
/// are not in the member list keep running, but nothing is required of them.
fn converge(world: &mut World, present: &[MemberId]) {
    present.iter().for_each(|member| world.restart(*member));
    let deadline = world.now + SETTLE;
    let mut proposed = false;
    let refused = |world: &World| world.nodes.iter().map(|node| node.refused).sum::<u64>();
    let mut refused_before = 0;
    loop {
        world.run_for(ms(50));
        if !is_settled(world, present) {
            assert!(world.now < deadline, "liveness: the group does not settle\n{}", describe(world));
            continue;
        }
        if proposed {
            break;
        }
        (proposed, refused_before) = (true, refused(world));
        for member in listed(world, present) {
            world.propose(member, vec![Bytes::from_static(b"last")]);
            world.read(member);
        }
    }
    assert_eq!(refused(world), refused_before, "liveness: a group that has settled refuses writes or reads");
}

fn listed(world: &World, members: &[MemberId]) -> Vec<MemberId> {
    members.iter().copied().filter(|member| !world.is_resizing || world.checker.has(*member)).collect()
}

fn is_settled(world: &World, present: &[MemberId]) -> bool {
    let last = world.checker.last_delivered();
    listed(world, present).into_iter().map(|member| world.node(member)).all(|node| {
        let Some(member) = &node.member else { return false };
        let status = member.status();
        assert_eq!(status.counters.impossible, 0, "an initial log lacked a committed slot");
        let is_in_roster = status.roster.iter().any(|entry| entry.member == node.id);
        let has_all = node.unanswered.is_empty() && status.delivered == last && world.reads.is_empty();
        let is_list_committed = status.members.changed <= last;
        has_all && is_in_roster && is_list_committed && status.standing == Standing::Serving
    })
}

fn describe(world: &World) -> String {
    let members = world.nodes.iter().map(|node| {
        let status = node.member.as_ref().map(Member::status);
        format!("{} unanswered {:?} {status:#?}", node.id, node.unanswered)
    });
    members.collect::<Vec<_>>().join("\n")
}
