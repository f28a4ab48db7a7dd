//! The progress check: a connected majority acknowledges a write at least every 10 s.
//!
//! Faults cut only their victims' links, so the nodes that no fault hits can talk to each other. What nodes say
//! of their own health excuses nothing, except that a restarted process counts as down until it is ready.
//!
//! A slow host needs a higher limit, which short faults and short runs would never reach. So they go on while writes
//! are stalled: a slow cluster resumes, and one that hangs exceeds any limit. See [`Stalls`].

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_admin::tier_name;
use agora_checker::check::Check;
use agora_checker::history::{Action, Answer, Event, Recorder};
use agora_frontends::payment::{PaymentClient, PaymentTimeouts};
use agora_runtime::{ClusterConfig, Role};
use agora_workload::Canary;
use agora_workload::gaps::Gaps;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::faults::{Bar, Fault};
use crate::report::{is_customer_write, is_product_write};
use crate::subject::Subject;

/// The default limit, and the lowest.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);
/// Clients that think for longer may pause their writes by chance.
const THINK_TIME_MAX: Duration = Duration::from_millis(500);
const REFUSALS_BEFORE_PAYMENT: [&str; 5] =
    ["cart_empty", "insufficient_stock", "item_not_found", "price_changed", "purchase_conflict"];

/// When writes of one kind were acknowledged, and which tiers they need.
pub(crate) struct Writes {
    what: String,
    needs: Vec<Role>,
    successes: Vec<u64>,
    /// When each was in flight, for writes so rare that they may pause by chance.
    attempts: Option<Vec<Range<u64>>>,
}

impl Writes {
    pub fn direct(group: Role, successes: Vec<u64>) -> Self {
        Writes { what: format!("the {}", tier_name(group)), needs: vec![group], successes, attempts: None }
    }

    /// The clients' writes that must progress, if they pause for at most `think_time`.
    pub(crate) fn of_workload(history: &[Event], think_time: Duration) -> Vec<Self> {
        if think_time > THINK_TIME_MAX {
            return Vec::new();
        }
        Writes::of_clients(history).into_iter().chain([Writes::of_purchases(history)]).collect()
    }

    /// Through a frontend, a write to either database may need the other one too.
    fn of_clients(history: &[Event]) -> [Self; 2] {
        let of = |database: Role, is_write: fn(&Action) -> bool| {
            let done = history.iter().filter(|event| event.is_ok() && is_write(&event.action));
            Writes {
                what: format!("the {database} database, through the frontends,"),
                needs: vec![Role::Customer, Role::Product, Role::Buyer, Role::Seller],
                successes: done.filter_map(|event| event.end_ns).collect(),
                attempts: None,
            }
        };
        [of(Role::Customer, is_customer_write), of(Role::Product, is_product_write)]
    }

    /// A payment progresses if it is approved or declined. A purchase that is refused before it pays does not count,
    /// unless it stalled first: while it is retried, its price may change or its stock run out.
    fn of_purchases(history: &[Event]) -> Self {
        let (mut successes, mut attempts) = (Vec::new(), Vec::new());
        for event in history.iter().filter(|event| matches!(event.action, Action::MakePurchase(_))) {
            let attempt = event.start_ns..event.end_ns.unwrap_or(u64::MAX);
            let is_prompt = Duration::from_nanos(attempt.end - attempt.start) < STALL_MAX;
            match &event.answer {
                Answer::Refused { code } if is_prompt && REFUSALS_BEFORE_PAYMENT.contains(&code.as_str()) => {
                    continue;
                }
                Answer::Refused { code } if code == "payment_declined" => successes.extend(event.end_ns),
                _ => successes.extend(event.end_ns.filter(|_| event.is_ok())),
            }
            attempts.push(attempt);
        }
        let what = "the financial service, through the frontends,".into();
        Writes {
            what,
            needs: [&Role::GROUPS[..], &[Role::Buyer]].concat(),
            successes,
            attempts: Some(attempts),
        }
    }

    /// The part of a gap from its first attempt to its last. The search is spared for gaps too short to matter.
    fn attempted(&self, from: u64, to: u64) -> (u64, u64) {
        let is_long = Duration::from_nanos(to - from) >= STALL_MAX / 10;
        let Some(attempts) = self.attempts.as_ref().filter(|_| is_long) else { return (from, to) };
        let during = attempts.iter().filter(|attempt| attempt.start < to && from < attempt.end);
        let clipped = during.map(|attempt| (attempt.start.max(from), attempt.end.min(to)));
        clipped.reduce(|all, one| (all.0.min(one.0), all.1.max(one.1))).unwrap_or((to, to))
    }
}

/// An open loop, so that one lost write does not look like a stall. About 40 can be in flight for each group.
const WRITE_EVERY: Duration = Duration::from_millis(250);

type Successes = Arc<Mutex<Vec<u64>>>;

/// Starts one write, which yields whether it was acknowledged.
type Writer = Box<dyn FnMut() -> BoxFuture<'static, bool> + Send>;

/// Canary writes to each group, past the frontends and the link proxies.
pub(crate) struct Canaries {
    successes: Vec<(Role, Successes)>,
    tasks: JoinSet<()>,
}

impl Canaries {
    pub fn start(cluster: &Subject, recorder: &Arc<Recorder>) -> anyhow::Result<Self> {
        let mut canaries = Canaries { successes: Vec::new(), tasks: JoinSet::new() };
        for role in Role::GROUPS {
            let writer = match role {
                Role::Customer => database_writer(Canary::Customer(cluster.database(role)?)),
                Role::Product => database_writer(Canary::Product(cluster.database(role)?)),
                _ => ledger_writer(cluster.clone())?,
            };
            let successes = Successes::default();
            canaries.tasks.spawn(write(writer, Arc::clone(recorder), Arc::clone(&successes)));
            canaries.successes.push((role, successes));
        }
        Ok(canaries)
    }

    pub fn stalls(&self, recorder: &Arc<Recorder>, think_time: Duration, limit: Duration) -> Stalls {
        let canaries = self.successes.iter().map(|(_, successes)| Arc::clone(successes)).collect();
        Stalls { canaries, recorder: Arc::clone(recorder), think_time, limit }
    }

    pub fn stop(self) -> Vec<Writes> {
        self.successes.iter().map(|(role, times)| Writes::direct(*role, times.lock().clone())).collect()
    }
}

/// A live view of the writes that [`check`] judges afterwards.
#[derive(Clone, Debug)]
pub(crate) struct Stalls {
    canaries: Vec<Successes>,
    recorder: Arc<Recorder>,
    think_time: Duration,
    limit: Duration,
}

impl Stalls {
    /// Waits until each stall that has lasted [`STALL_MAX`] ends or reaches the limit. With the default limit, that is now.
    pub(crate) async fn wait_out(&self) {
        let since_ns = self.recorder.now_ns().saturating_sub(STALL_MAX.as_secs() * 1_000_000_000);
        let resumed = async {
            while !self.has_progressed(since_ns) {
                sleep(WRITE_EVERY).await;
            }
        };
        let resumed = timeout(self.limit.saturating_sub(STALL_MAX), resumed);
        // Clients stop at the operation limit.
        self.recorder.full().run_until_cancelled(resumed).await;
    }

    fn has_progressed(&self, since_ns: u64) -> bool {
        let is_recent = |successes: &[u64]| successes.last().is_some_and(|at| *at >= since_ns);
        let of_clients = self.recorder.inspect(|history| {
            let earlier = history.iter().rposition(|event| event.end_ns.is_some_and(|end| end < since_ns));
            Writes::of_workload(&history[earlier.unwrap_or(0)..], self.think_time)
        });
        of_clients.iter().all(|writes| is_recent(&writes.successes))
            && self.canaries.iter().all(|successes| is_recent(&successes.lock()))
    }
}

fn database_writer(canary: Canary) -> Writer {
    Box::new(move || {
        let canary = canary.clone();
        Box::pin(async move { canary.write(Instant::now() + STALL_MAX).await.is_ok() })
    })
}

/// Voids the same unpaid transaction over and over, which goes through the log and moves no money.
fn ledger_writer(cluster: Subject) -> anyhow::Result<Writer> {
    let mut known = cluster.config();
    let dialer = known.dialer(Role::Financial)?;
    let timeouts = PaymentTimeouts { request: STALL_MAX, ..PaymentTimeouts::default() };
    let mut client = PaymentClient::for_cluster(&known, timeouts, &dialer)?;
    Ok(Box::new(move || {
        // The plan `membership` may replace every member that the client knows.
        let config = cluster.config();
        if config.financial != known.financial
            && let Ok(newer) = PaymentClient::for_cluster(&config, timeouts, &dialer)
        {
            (known, client) = (config, newer);
        }
        let client = client.clone();
        Box::pin(async move { client.void("chaos-canary").await.is_ok() })
    }))
}

async fn write(mut writer: Writer, recorder: Arc<Recorder>, successes: Successes) {
    let mut in_flight = JoinSet::new();
    loop {
        let (write, recorder, successes) = (writer(), Arc::clone(&recorder), Arc::clone(&successes));
        in_flight.spawn(async move {
            if write.await {
                successes.lock().push(recorder.now_ns());
            }
        });
        sleep(WRITE_EVERY).await;
        while in_flight.try_join_next().is_some() {}
    }
}

pub(crate) fn check(
    config: &ClusterConfig,
    writes: &[Writes],
    bars: &[Bar],
    run: Range<u64>,
    limit: Duration,
) -> Check {
    let (mut examined, mut wrong, mut longest) = (0, Vec::new(), 0);
    let seconds = |ns: u64| Duration::from_nanos(ns).as_secs_f64();
    for kind @ Writes { what, needs, successes, .. } in writes {
        let gaps = Gaps::new(successes.iter().copied(), run.start, run.end);
        for span in connected(config, needs, bars, &run) {
            for (_, gap) in gaps.overlapping(span.start, span.end) {
                let (from, to) = kind.attempted(gap.from.max(span.start), gap.to.min(span.end));
                examined += 1;
                longest = longest.max(to - from);
                if Duration::from_nanos(to - from) >= limit {
                    let active = bars.iter().filter(|bar| bar.from_ns < to && from < hit_until(bar));
                    let faults: String = active.map(|bar| format!("\n{bar}")).collect();
                    let (from, to) = (seconds(from), seconds(to));
                    wrong.push(format!("{what} acknowledged no write from {from:.1} s to {to:.1} s{faults}"));
                }
            }
        }
    }
    let note = Some(format!("the longest stall of a connected majority took {:.1} s", seconds(longest)));
    let guarantee = match limit {
        STALL_MAX => "a connected majority acknowledges a write at least every 10 s",
        _ => "a connected majority acknowledges a write within the time of --progress-within",
    };
    Check { note, ..Check::told("progress", guarantee, examined, &wrong) }
}

fn hit_until(bar: &Bar) -> u64 {
    use Fault::{FullDisk, Kill, KillAll, KillEverything, Roll, Terminate, Wipe};
    match bar.fault {
        Kill | KillAll | KillEverything | Terminate | Roll | Wipe | FullDisk => bar.ready_ns,
        _ => bar.undone_ns,
    }
}

/// The spans in which faults spare a majority of each of these groups, and one of each of these frontends.
fn connected(config: &ClusterConfig, tiers: &[Role], bars: &[Bar], run: &Range<u64>) -> Vec<Range<u64>> {
    let (mut spare, mut changes) = (Vec::new(), Vec::new());
    for (index, tier) in tiers.iter().enumerate() {
        let names: Vec<_> =
            config.processes().filter(|(role, ..)| role == tier).map(|(_, name, _)| name).collect();
        let needed = if tier.is_group() { names.len() / 2 + 1 } else { 1 };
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
    use agora_checker::history::Outcome;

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
        exceeds(STALL_MAX, writes, bars)
    }

    fn exceeds(limit: Duration, writes: &[Writes], bars: &[Bar]) -> bool {
        let mut config = agora_admin::addresses::standard(7000, "data".into()).unwrap();
        agora_admin::addresses::set_ledger_members(&mut config, 3);
        config.financial.members[0].name = "financial-1".into();
        check(&config, writes, bars, 0..30 * SECOND, limit).broken()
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
    fn a_higher_limit_allows_only_shorter_stalls() {
        assert!(!exceeds(2 * STALL_MAX, &product(&[5, 24]), &[]));
        assert!(exceeds(2 * STALL_MAX, &product(&[5, 25]), &[]));
    }

    /// How long `wait_out` waits if the canary resumes after `resumes_s`, and clients never write.
    async fn waited_s(limit_s: u64, think_time: Duration, resumes_s: u64) -> u64 {
        let (recorder, canary) = (Arc::new(Recorder::new(Instant::now(), 1, None)), Successes::default());
        let (canaries, limit) = (vec![Arc::clone(&canary)], Duration::from_secs(limit_s));
        tokio::spawn(async move {
            sleep(Duration::from_secs(resumes_s)).await;
            canary.lock().push(u64::MAX);
        });
        let began = tokio::time::Instant::now();
        Stalls { canaries, recorder, think_time, limit }.wait_out().await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_waited_out_until_writes_resume_or_it_reaches_the_limit() {
        let only_canaries = 2 * THINK_TIME_MAX;
        assert_eq!(waited_s(60, only_canaries, 0).await, 0);
        assert_eq!(waited_s(60, only_canaries, 20).await, 20);
        assert_eq!(waited_s(60, only_canaries, 1_000).await, 50);
        assert_eq!(waited_s(60, THINK_TIME_MAX, 0).await, 50, "the clients' writes count too");
        assert_eq!(waited_s(10, THINK_TIME_MAX, 1_000).await, 0, "the default limit delays nothing");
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

    /// Purchases that begin at these times, and are refused a second later.
    fn purchases(code: &str, seconds: &[u64]) -> [Writes; 1] {
        purchases_that_take(1, code, seconds)
    }

    fn purchases_that_take(takes_s: u64, code: &str, seconds: &[u64]) -> [Writes; 1] {
        let purchase = |at: &u64| Event {
            client: 0,
            session: None,
            action: Action::MakePurchase(Vec::new()),
            key: String::new(),
            answer: Answer::Refused { code: code.into() },
            outcome: Outcome::Fail,
            start_ns: at * SECOND,
            end_ns: Some((at + takes_s) * SECOND),
        };
        [Writes::of_purchases(&seconds.iter().map(purchase).collect::<Vec<_>>())]
    }

    #[test]
    fn payments_must_progress_while_the_ledger_has_a_majority() {
        let failing = || purchases("purchase_failed", &[6, 12, 18]);
        for stalled in [[Writes::direct(Role::Financial, Vec::new())], failing()] {
            assert!(is_violated(&stalled, &hit(Fault::Kill, "financial", 1, 20)));
            assert!(!is_violated(&stalled, &hit(Fault::Kill, "financial", 2, 20)));
        }
        assert!(!is_violated(&failing(), &hit(Fault::Kill, "product", 3, 20)));
    }

    #[test]
    fn payments_do_not_stall_while_nobody_tries_to_pay() {
        assert!(!is_violated(&purchases("payment_declined", &[2, 28]), &[]));
        assert!(!is_violated(&purchases("insufficient_stock", &[6, 12, 18]), &[]));
        assert!(!is_violated(&purchases("purchase_failed", &[6, 8]), &[]));
    }

    #[test]
    fn a_refusal_does_not_excuse_the_stall_before_it() {
        assert!(is_violated(&purchases_that_take(10, "price_changed", &[6]), &[]));
        assert!(!is_violated(&purchases_that_take(9, "price_changed", &[6, 18]), &[]));
    }

    #[test]
    fn clients_need_both_databases_and_one_frontend_of_each_kind() {
        let stalled = Writes::of_clients(&[]);
        assert!(is_violated(&stalled, &hit(Fault::Kill, "buyer", 3, 20)));
        assert!(!is_violated(&stalled, &hit(Fault::Kill, "buyer", 4, 20)));
        assert!(!is_violated(&stalled, &hit(Fault::Kill, "customer", 3, 20)));
    }
}
