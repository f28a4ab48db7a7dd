//! The benchmark's scenarios 1 to 4, and a sequencer's crash, under the demo's load: kill, measure, restart.

use std::time::{Duration, Instant};

use agora_runtime::Role;
use agora_workload::shoppers::Profile;
use agora_workload::timeline::Timeline;
use anyhow::{Context, bail, ensure};
use futures::future::{join_all, try_join_all};

use crate::backend::{Finding, Launcher, Signal};
use crate::load::Load;
use crate::probes::State;
use crate::topology::Topology;

/// What must happen before a scenario starts, so that it measures one fault only.
pub fn awaited(topology: &Topology) -> Option<String> {
    let all = || topology.processes.iter();
    if let Some(process) = all().find(|it| !matches!(it.state, State::Up | State::Slow)) {
        return Some(format!("{} to come back", process.name));
    }
    let (Some(ring), Some(_)) = (&topology.ring, &topology.leader) else {
        return Some("an election to end".into());
    };
    let outside = all().find(|it| it.role == Role::Customer && !ring.roster.contains(&it.name))?;
    Some(format!("{} to rejoin the roster", outside.name))
}

/// The processes that a scenario kills. Fails unless the cluster is healthy.
pub fn victims(number: u8, topology: &Topology) -> anyhow::Result<Vec<String>> {
    let first = |role| {
        let mut others = topology.processes.iter().filter(|it| topology.leader.as_ref() != Some(&it.name));
        others.find(|process| process.role == role).map(|process| process.name.clone())
    };
    let victims = match number {
        1 => vec![],
        2 => vec![first(Role::Seller), first(Role::Buyer)],
        3 => vec![topology.leader.as_ref().and(first(Role::Product))],
        4 => vec![topology.leader.clone()],
        5 => vec![topology.ring.as_ref().map(|ring| ring.next_owner.clone())],
        _ => bail!("there are scenarios 1 to 5"),
    };
    if let Some(awaited) = awaited(topology) {
        bail!("a scenario needs every process: waiting for {awaited}");
    }
    victims.into_iter().collect::<Option<_>>().context("an election is in progress: try again")
}

pub async fn play(victims: &[String], launcher: &dyn Launcher, load: &Load) -> anyhow::Result<Finding> {
    let killed = Instant::now();
    try_join_all(victims.iter().map(|name| launcher.signal(name, Signal::Kill))).await?;
    // By then every call of the first second has succeeded or failed.
    tokio::time::sleep(Duration::from_secs(1) + Profile::Demo.deadline()).await;
    let until = Instant::now();
    let samples = load.samples(killed, until);
    for restarted in join_all(victims.iter().map(|name| launcher.signal(name, Signal::Restart))).await {
        restarted?;
    }
    ensure!(!samples.is_empty(), "no call was made");
    let timeline = Timeline::around(&samples, killed, killed, until);
    let errors = samples.iter().filter(|sample| sample.error.is_some()).count();
    Ok(Finding {
        passed: errors == 0,
        headline: format!("Gap {:.0} ms", timeline.gap_ms()),
        detail: format!(
            "slowest call {:.0} ms, {errors} of {} failed",
            timeline.slowest_call_ms,
            samples.len()
        ),
    })
}
