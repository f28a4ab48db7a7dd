//! CPU, memory, disk and network use of a cluster and of the load generator.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use agora_admin::{Prober, ProcessStatus, out};
use agora_runtime::{ClusterConfig, Role};
use anyhow::Result;
use futures::future::join_all;
use serde::Serialize;

use crate::host::{self, Ticks};
use crate::report::stats::round;
use crate::runner::Site;

const GENERATOR: &str = "load generator";
/// A cluster is idle once it uses at most this share of one CPU for [`IDLE_TIME`]. Heartbeats alone take
/// a quarter of a slow one.
const IDLE_CPU_SHARE: f64 = 0.4;
/// Longer than the interval at which a node considers compaction.
const IDLE_TIME: Duration = Duration::from_millis(1200);

/// Cumulative counters at one moment.
#[derive(Default)]
pub struct Snapshot {
    /// By kind of process, and pid.
    processes: BTreeMap<(&'static str, u32), Counters>,
    disk_bytes: Option<u64>,
    ticks: Option<Ticks>,
}

#[derive(Default)]
struct Counters {
    cpu_ms: u64,
    memory_bytes: u64,
    syncs: u64,
    /// By thread.
    switches: BTreeMap<u32, u64>,
    entries: Option<u64>,
    peer_messages: Option<u64>,
}

/// The cost of a run.
#[derive(Clone, Default, Serialize)]
pub struct Costs {
    pub resources: Vec<Usage>,
    /// The CPU time of the server process that used the most. It bounds the rate once each has its own machine.
    pub busiest_cpu_us_per_op: Option<f64>,
    /// Of the whole machine.
    pub disk_bytes_per_op: Option<f64>,
    pub steal_percent: Option<f64>,
}

/// The total of all processes of one kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Usage {
    pub part: &'static str,
    pub processes: usize,
    pub cpu_us_per_op: f64,
    /// The busiest process's share of the CPU time, which shows how evenly work is spread.
    pub busiest_percent: u64,
    /// Resident memory at the end.
    pub memory_bytes: u64,
    /// Calls of fsync and fdatasync.
    pub syncs_per_op: f64,
    pub context_switches_per_op: f64,
    /// Raft entries or broadcast slots, counted once for the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries_per_op: Option<f64>,
    /// Heartbeats included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_messages_per_op: Option<f64>,
}

impl Snapshot {
    pub async fn take(site: &Site) -> Result<Snapshot> {
        let mut known = vec![(GENERATOR, std::process::id(), Counters::default())];
        let processes = site.processes().await?;
        for (process, peer_messages) in processes.iter().zip(peer_messages(&site.config(), &processes).await?)
        {
            let is_stateless = matches!(process.role, Role::Seller | Role::Buyer);
            // Taking a missing fsync count for zero would charge all earlier fsyncs to this run.
            if let Some(pid) = process.pid.filter(|_| is_stateless || process.syncs.is_some()) {
                let (syncs, entries) = (process.syncs.unwrap_or(0), process.applied);
                known.push((
                    part(process.role),
                    pid,
                    Counters { syncs, entries, peer_messages, ..Counters::default() },
                ));
            }
        }
        let processes = known.into_iter().filter_map(|(part, pid, counters)| {
            let cpu_ms = host::cpu_time(pid)?.as_millis() as u64;
            let (memory_bytes, switches) =
                (host::resident_bytes(pid).unwrap_or(0), host::context_switches(pid));
            Some(((part, pid), Counters { cpu_ms, memory_bytes, switches, ..counters }))
        });
        let read = || Snapshot {
            processes: processes.collect(),
            disk_bytes: host::disk_bytes_written(),
            ticks: Ticks::now(),
        };
        Ok(tokio::task::spawn_blocking(read).await?)
    }

    /// Adds the last counters of processes that have exited since `earlier`.
    pub(crate) fn add_exited(&mut self, earlier: Snapshot) {
        for (process, counters) in earlier.processes {
            self.processes.entry(process).or_insert(Counters { memory_bytes: 0, ..counters });
        }
    }

    /// Ignores processes that are missing from either snapshot.
    pub fn since(&self, earlier: &Snapshot, ops: u64) -> Costs {
        let per_op = |amount: u64| if ops == 0 { 0.0 } else { round(amount as f64 / ops as f64, 2) };
        let mut parts = BTreeMap::<_, Vec<Counters>>::new();
        for (process @ (part, _), now) in &self.processes {
            let Some(before) = earlier.processes.get(process) else { continue };
            let (cpu_ms, syncs) =
                (now.cpu_ms.saturating_sub(before.cpu_ms), now.syncs.saturating_sub(before.syncs));
            let [entries, peer_messages] =
                [(now.entries, before.entries), (now.peer_messages, before.peer_messages)]
                    .map(|(now, before)| now?.checked_sub(before?));
            let switches = now.switches.iter().map(|(thread, count)| {
                (*thread, count.saturating_sub(before.switches.get(thread).copied().unwrap_or(0)))
            });
            let delta =
                Counters { cpu_ms, syncs, switches: switches.collect(), entries, peer_messages, ..*now };
            parts.entry(*part).or_default().push(delta);
        }
        let servers = parts.iter().filter(|(part, _)| **part != GENERATOR).flat_map(|(_, deltas)| deltas);
        let busiest_cpu_us_per_op = servers.map(|delta| per_op(1000 * delta.cpu_ms)).reduce(f64::max);
        let resources = parts.into_iter().map(|(part, deltas)| {
            let cpu_ms = || deltas.iter().map(|delta| delta.cpu_ms);
            Usage {
                part,
                processes: deltas.len(),
                cpu_us_per_op: per_op(1000 * cpu_ms().sum::<u64>()),
                busiest_percent: (100 * cpu_ms().max().unwrap_or(0)).checked_div(cpu_ms().sum()).unwrap_or(0),
                memory_bytes: deltas.iter().map(|delta| delta.memory_bytes).sum(),
                syncs_per_op: per_op(deltas.iter().map(|delta| delta.syncs).sum()),
                context_switches_per_op: per_op(
                    deltas.iter().flat_map(|delta| delta.switches.values()).sum(),
                ),
                entries_per_op: deltas.iter().filter_map(|delta| delta.entries).max().map(per_op),
                peer_messages_per_op: deltas
                    .iter()
                    .map(|delta| delta.peer_messages)
                    .sum::<Option<_>>()
                    .map(per_op),
            }
        });
        let written = self.disk_bytes.and_then(|bytes| bytes.checked_sub(earlier.disk_bytes?));
        Costs {
            resources: resources.collect(),
            busiest_cpu_us_per_op,
            disk_bytes_per_op: written.filter(|_| ops > 0).map(|bytes| per_op(bytes).round()),
            steal_percent: host::steal_percent(earlier.ticks, self.ticks),
        }
    }
}

/// From each node's metrics, where they are reachable and have the counter.
async fn peer_messages(config: &ClusterConfig, processes: &[ProcessStatus]) -> Result<Vec<Option<u64>>> {
    let prober = &Prober::for_cluster(config)?;
    let counts = processes.iter().map(|process| async move {
        let metrics = prober.metrics(config, process.applied.map(|_| &process.name)?).await?;
        let line = metrics.lines().find(|line| line.starts_with("agora_peer_messages_total"))?;
        line.rsplit(' ').next()?.parse().ok()
    });
    Ok(join_all(counts).await)
}

/// The CPU use of a cluster over the next `time`, in percent of one core. `None` if its processes run elsewhere.
pub async fn idle_cpu_percent(site: &Site, time: Duration) -> Result<Option<f64>> {
    // A snapshot would not do: it asks every process, which is work for them.
    let pids: Vec<u32> = site.processes().await?.iter().filter_map(|process| process.pid).collect();
    let cpu_time = || pids.iter().filter_map(|pid| host::cpu_time(*pid)).reduce(Duration::saturating_add);
    let (began, Some(before)) = (Instant::now(), cpu_time().filter(|_| !time.is_zero())) else {
        return Ok(None);
    };
    tokio::time::sleep(time).await;
    let used = cpu_time().and_then(|after| after.checked_sub(before));
    Ok(used.map(|used| round(100.0 * used.div_duration_f64(began.elapsed()), 1)))
}

/// Waits for deferred work such as compaction to finish. Warns if it takes longer than `timeout`.
pub async fn wait_until_idle(site: &Site, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout;
    let mut before = Snapshot::take(site).await?;
    while Instant::now() < deadline {
        tokio::time::sleep(IDLE_TIME).await;
        let after = Snapshot::take(site).await?;
        let parts = after.since(&before, 1).resources.into_iter().filter(|usage| usage.part != GENERATOR);
        if parts.map(|usage| usage.cpu_us_per_op).sum::<f64>()
            <= IDLE_TIME.as_micros() as f64 * IDLE_CPU_SHARE
        {
            return Ok(());
        }
        before = after;
    }
    out::note(&format!(
        "warning: the other cluster is still busy after {timeout:?} and competes with this run for CPU"
    ));
    Ok(())
}

fn part(role: Role) -> &'static str {
    match role {
        Role::Customer => "customer nodes",
        Role::Product => "product nodes",
        Role::Financial => "financial service",
        Role::Seller => "seller frontends",
        Role::Buyer => "buyer frontends",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(processes: &[(&'static str, u32, u64, u64)]) -> Snapshot {
        let entry = |&(part, pid, cpu_ms, syncs)| {
            let (entries, peer_messages) = (Some(cpu_ms), Some(cpu_ms));
            // One thread lasts, and another is replaced.
            let switches = [(0, 2 * cpu_ms), (1 + cpu_ms as u32, 3)].into();
            ((part, pid), Counters { cpu_ms, memory_bytes: 10, syncs, switches, entries, peer_messages })
        };
        Snapshot { processes: processes.iter().map(entry).collect(), ..Snapshot::default() }
    }

    #[test]
    fn usage_is_summed_over_the_processes_in_both_snapshots() {
        let before = snapshot(&[("a", 1, 5, 7), ("a", 2, 1, 0), ("b", 3, 0, 0)]);
        let mut after = snapshot(&[("a", 1, 9, 8), ("a", 2, 2, 0), ("b", 4, 9, 9)]);
        let expected = Usage {
            part: "a",
            processes: 2,
            cpu_us_per_op: 500.0,
            busiest_percent: 80,
            memory_bytes: 20,
            syncs_per_op: 0.1,
            context_switches_per_op: 1.6,
            entries_per_op: Some(0.4),
            peer_messages_per_op: Some(0.5),
        };
        assert_eq!(after.since(&before, 10).resources, [expected]);
        assert_eq!(after.since(&before, 0).resources[0].cpu_us_per_op, 0.0);
        after.add_exited(snapshot(&[("a", 1, 6, 7), ("b", 3, 2, 0)]));
        let figures = |usage: Usage| (usage.cpu_us_per_op, usage.memory_bytes);
        assert!(after.since(&before, 10).resources.into_iter().map(figures).eq([(500.0, 20), (200.0, 0)]));
    }

    #[test]
    fn the_busiest_process_is_a_server() {
        let at = |ms| {
            snapshot(&[("a", 1, ms, 0), ("a", 2, ms, 0), ("b", 3, 2 * ms, 0), (GENERATOR, 4, 9 * ms, 0)])
        };
        assert_eq!(at(5).since(&at(0), 10).busiest_cpu_us_per_op, Some(1000.0));
    }

    #[test]
    fn disk_writes_need_both_readings_and_a_call() {
        let at = |disk_bytes| Snapshot { disk_bytes, ..Snapshot::default() };
        let per_op = |(bytes, ops)| at(bytes).since(&at(Some(1000)), ops).disk_bytes_per_op;
        assert_eq!([(Some(5000), 10), (None, 10), (Some(5000), 0)].map(per_op), [Some(400.0), None, None]);
    }
}
