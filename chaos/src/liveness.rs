//! The progress check: a connected majority acknowledges a write at least every 10 s.
//!
//! Faults cut only their victims' links, so the nodes that no fault hits can talk to each other. What nodes say
//! of their own health excuses nothing, except that a restarted process counts as down until it is ready.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_checker::check::Check;
use agora_checker::history::{Action, Event, Recorder};
use agora_process::Role;
use agora_process::internal::ClusterConfig;
use agora_workload::gaps::Gaps;
use agora_workload::internal::{Canary, connect};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::faults::{Bar, Fault};
use crate::report::{is_customer_write, is_product_write};

pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);
/// Clients that think for longer may pause their writes by chance.
pub(crate) const THINK_TIME_MAX: Duration = Duration::from_millis(500);

/// When writes of one kind were acknowledged, and which tiers they need.
pub(crate) struct Writes {
    what: String,
    needs: Vec<Role>,
    successes: Vec<u64>,
}

impl Writes {
    pub fn direct(database: Role, successes: Vec<u64>) -> Self {
        Writes { what: format!("the {database} database"), needs: vec![database], successes }
    }

    /// Through a frontend, a write to either database may need the other one too.
    pub fn of_clients(history: &[Event]) -> [Self; 2] {
        let of = |database: Role, is_write: fn(&Action) -> bool| {
            let done = history.iter().filter(|event| event.is_ok() && is_write(&event.action));
            Writes {
                what: format!("the {database} database, through the frontends,"),
                needs: vec![Role::Customer, Role::Product, Role::Buyer, Role::Seller],
                successes: done.filter_map(|event| event.end_ns).collect(),
            }
        };
        [of(Role::Customer, is_customer_write), of(Role::Product, is_product_write)]
    }
}

/// An open loop, so that one lost write does not look like a stall. At most 40 are in flight for each database.
const WRITE_EVERY: Duration = Duration::from_millis(250);

type Successes = Arc<Mutex<Vec<u64>>>;

/// Canary writes to each database, past the frontends and the link proxies.
pub(crate) struct Canaries {
    successes: Vec<(Role, Successes)>,
    tasks: JoinSet<()>,
}

impl Canaries {
    pub fn start(config: &ClusterConfig, recorder: &Arc<Recorder>) -> anyhow::Result<Self> {
        let mut canaries = Canaries { successes: Vec::new(), tasks: JoinSet::new() };
        let (customer, product) = (Canary::Customer(connect(config)?), Canary::Product(connect(config)?));
        for (role, canary) in [(Role::Customer, customer), (Role::Product, product)] {
            let successes = Successes::default();
            canaries.tasks.spawn(write(canary, Arc::clone(recorder), Arc::clone(&successes)));
            canaries.successes.push((role, successes));
        }
        Ok(canaries)
    }

    pub fn stop(self) -> Vec<Writes> {
        self.successes.iter().map(|(role, times)| Writes::direct(*role, times.lock().clone())).collect()
    }
}

async fn write(canary: Canary, recorder: Arc<Recorder>, successes: Successes) {
    let mut in_flight = JoinSet::new();
    loop {
        let (canary, recorder, successes) = (canary.clone(), Arc::clone(&recorder), Arc::clone(&successes));
        in_flight.spawn(async move {
            if canary.write(Instant::now() + STALL_MAX).await.is_ok() {
                successes.lock().push(recorder.now_ns());
            }
        });
        tokio::time::sleep(WRITE_EVERY).await;
        while in_flight.try_join_next().is_some() {}
    }
}

pub(crate) fn check(config: &ClusterConfig, writes: &[Writes], bars: &[Bar], run: Range<u64>) -> Check {
    let (mut examined, mut wrong, mut longest) = (0, Vec::new(), 0);
    let seconds = |ns: u64| Duration::from_nanos(ns).as_secs_f64();
    for Writes { what, needs, successes } in writes {
        let gaps = Gaps::new(successes.iter().copied(), run.start, run.end);
        for span in connected(config, needs, bars, &run) {
            for (_, gap) in gaps.overlapping(span.start, span.end) {
                let (from, to) = (gap.from.max(span.start), gap.to.min(span.end));
                examined += 1;
                longest = longest.max(to - from);
                if Duration::from_nanos(to - from) >= STALL_MAX {
                    let active = bars.iter().filter(|bar| bar.from_ns < to && from < hit_until(bar));
                    let faults: String = active.map(|bar| format!("\n{bar}")).collect();
                    let (from, to) = (seconds(from), seconds(to));
                    wrong.push(format!("{what} acknowledged no write from {from:.1} s to {to:.1} s{faults}"));
                }
            }
        }
    }
    let note = Some(format!("the longest stall of a connected majority took {:.1} s", seconds(longest)));
    let guarantee = "a connected majority acknowledges a write at least every 10 s";
    Check { note, ..Check::told("progress", guarantee, examined, &wrong) }
}

fn hit_until(bar: &Bar) -> u64 {
    use Fault::{FullDisk, Kill, KillAll, KillEverything, Roll, Terminate, Wipe};
    match bar.fault {
        Kill | KillAll | KillEverything | Terminate | Roll | Wipe | FullDisk => bar.ready_ns,
        _ => bar.undone_ns,
    }
}

/// The spans in which faults spare a majority of each of these databases, and one of each of these frontends.
fn connected(config: &ClusterConfig, tiers: &[Role], bars: &[Bar], run: &Range<u64>) -> Vec<Range<u64>> {
    let (mut spare, mut changes) = (Vec::new(), Vec::new());
    for (index, tier) in tiers.iter().enumerate() {
        let names: Vec<_> =
            config.processes().filter(|(role, ..)| role == tier).map(|(_, name, _)| name).collect();
        let needed = if matches!(tier, Role::Customer | Role::Product) { names.len() / 2 + 1 } else { 1 };
        spare.push(names.len() as i64 - needed as i64);
        // A process has one fault at a time.
        for bar in bars.iter().filter(|bar| names.contains(&bar.process.as_str())) {
            changes.extend([(bar.from_ns, index, -1), (hit_until(bar), index, 1)]);
        }
    }
    changes.sort_unstable();
    let (mut spans, mut since) = (Vec::new(), Some(run.start));
    for (at, tier, change) in changes {
        spare[tier] += change;
        if spare.iter().all(|spare| *spare >= 0) {
            since.get_or_insert(at.max(run.start));
        } else {
            spans.extend(since.take().map(|since| since..at.min(run.end)));
        }
    }
    spans.extend(since.map(|since| since..run.end));
    spans.retain(|span| !span.is_empty());
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Hits `count` processes at 5 s. They are ready at 25 s.
    fn hit(fault: Fault, role: &str, count: usize, undone_s: u64) -> Vec<Bar> {
        let bar = |number| Bar {
            fault,
            process: format!("{role}-{number}"),
            part: String::new(),
            from_ns: 5 * SECOND,
            undone_ns: undone_s * SECOND,
            ready_ns: 25 * SECOND,
        };
        (1..=count).map(bar).collect()
    }

    fn is_violated(writes: &[Writes], bars: &[Bar]) -> bool {
        let config = agora_admin::internal::standard(7000, "data".into()).unwrap();
        check(&config, writes, bars, 0..30 * SECOND).broken()
    }

    fn product(seconds: &[u64]) -> [Writes; 1] {
        [Writes::direct(Role::Product, seconds.iter().map(|at| at * SECOND).collect())]
    }

    #[test]
    fn ten_seconds_without_a_write_fail_anywhere_in_the_run() {
        assert!(!is_violated(&product(&[9, 18, 27]), &[]));
        for successes in [&[10, 18, 27][..], &[9, 19, 27], &[9, 18, 20], &[]] {
            assert!(is_violated(&product(successes), &[]), "{successes:?}");
        }
    }

    #[test]
    fn only_the_loss_of_its_own_majority_excuses_a_database() {
        let stalled = product(&[5, 25]);
        assert!(!is_violated(&stalled, &hit(Fault::Isolate, "product", 3, 20)));
        assert!(is_violated(&stalled, &hit(Fault::Isolate, "product", 2, 20)));
        assert!(is_violated(&stalled, &hit(Fault::Isolate, "customer", 5, 20)));
    }

    #[test]
    fn the_clock_runs_once_links_heal_or_restarted_nodes_are_ready() {
        let stalled = product(&[5, 25]);
        assert!(is_violated(&stalled, &hit(Fault::Isolate, "product", 5, 6)));
        assert!(!is_violated(&stalled, &hit(Fault::KillAll, "product", 5, 6)));
    }

    #[test]
    fn clients_need_both_databases_and_one_frontend_of_each_kind() {
        let stalled = Writes::of_clients(&[]);
        assert!(is_violated(&stalled, &hit(Fault::Kill, "buyer", 3, 20)));
        assert!(!is_violated(&stalled, &hit(Fault::Kill, "buyer", 4, 20)));
        assert!(!is_violated(&stalled, &hit(Fault::Kill, "customer", 3, 20)));
    }
}
