//! The phases of a run: setup, faults under load, recovery, final reads and checks.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_checker::check::{Check, check_final_feeds, check_final_state, check_history};
use agora_checker::history::{Recorder, feed};
use agora_checker::people::People;
use agora_runtime::{ClusterConfig, Role, Shutdown};
use anyhow::Context;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::arguments::RunArguments;
use crate::collect::{Collector, FinalState};
use crate::faults::{Bar, Happening, Injector, Kind, Plan, Reach, Timeline, bars, observe};
use crate::liveness::{self, Canaries, Writes};
use crate::report::{Availability, Course, Ending, Program, Report, doubts};
use crate::subject::Subject;
use crate::workload::{Place, Workload};
use backups::Backups;
use progress::Progress;
use testbed::{Data, Testbed};

mod backups;
mod progress;
mod testbed;

/// Time limit for calls in flight if a process did not recover.
const FINISH_BROKEN_WITHIN: Duration = Duration::from_secs(5);
/// Time limits for replicas to converge: normally, and if a process did not recover.
const CONVERGE_WITHIN: Duration = Duration::from_secs(60);
const CONVERGE_BROKEN_WITHIN: Duration = Duration::from_secs(15);

/// Performs a run. A cluster that it started is always stopped.
pub(crate) async fn run(
    arguments: &RunArguments,
    plan: &Plan,
    history: Option<File>,
) -> anyhow::Result<Report> {
    let shutdown = Shutdown::listen().context("can't listen for signals")?;
    let seed = plan.seed;
    let limits = plan.limits();
    anyhow::ensure!(
        !plan.steps.is_empty(),
        "no fault of this plan can be injected; {}",
        limits.as_deref().unwrap_or_default()
    );
    say!("Seed {seed}: {}", plan.announcement());
    say!("{}", Program::THIS);
    if let Some(limits) = &limits {
        say!("Note: {limits}");
    }
    match &arguments.cluster {
        Some(data) => {
            let ready = shutdown.stop.run_until_cancelled(Testbed::attach(data)).await;
            let testbed = ready.context("interrupted before any fault")??;
            let mut recording = record(arguments, plan, &testbed, history, &shutdown).await?;
            let violations = testbed.cluster.leave().await;
            recording.record_bad_exits(&testbed.cluster, &violations);
            evaluate(recording, arguments, plan.clone(), &shutdown).await
        }
        None => run_on_new_cluster(arguments, plan, history, &shutdown).await,
    }
}

async fn run_on_new_cluster(
    arguments: &RunArguments,
    plan: &Plan,
    history: Option<File>,
    shutdown: &Shutdown,
) -> anyhow::Result<Report> {
    let data = Data::new(arguments.data.as_deref())?;
    // A violation may be known before the final checks, which can be interrupted.
    let mut is_broken = false;
    let running = async {
        let testbed = Testbed::start(data.path(), plan, arguments, shutdown).await?;
        let recording = record(arguments, plan, &testbed, history, shutdown).await;
        // Stop the cluster before the slow checks, which do not need it.
        let violations = testbed.cluster.leave().await;
        let mut recording = recording?;
        // A second signal kills every process, so their exits mean nothing.
        if !shutdown.hurry.is_cancelled() {
            recording.record_bad_exits(&testbed.cluster, &violations);
        }
        is_broken = recording.checks.iter().any(Check::broken);
        evaluate(recording, arguments, plan.clone(), shutdown).await
    };
    let outcome = running.await;
    // An interrupted run keeps its data only as evidence of a violation.
    let keeps = match &outcome {
        Ok(Report { ending: Ending::Held, .. }) => false,
        Ok(Report { ending: Ending::Violation, .. }) => true,
        Ok(_) | Err(_) => is_broken || !shutdown.stop.is_cancelled(),
    };
    if keeps {
        say!("The cluster's data and logs are kept in {}", data.keep().display());
    }
    outcome
}

/// Runs the checks, which are slow. A second signal abandons them.
async fn evaluate(
    mut recording: Recording,
    arguments: &RunArguments,
    plan: Plan,
    shutdown: &Shutdown,
) -> anyhow::Result<Report> {
    if let Some(backups) = &mut recording.backups {
        backups.verify(arguments, shutdown).await;
    }
    let arguments = arguments.clone();
    let evaluating = tokio::task::spawn_blocking(move || recording.evaluate(&arguments, plan));
    let report = shutdown.hurry.run_until_cancelled(evaluating).await;
    Ok(report.context("interrupted before the run was checked")??)
}

/// Runs the workload and the faults, and reads the final state. A second signal abandons it.
async fn record(
    arguments: &RunArguments,
    plan: &Plan,
    testbed: &Testbed,
    history: Option<File>,
    shutdown: &Shutdown,
) -> anyhow::Result<Recording> {
    let recording = record_phases(arguments, plan, testbed, history, &shutdown.stop);
    let gave_up = match arguments.reach() {
        Reach::Everything => "interrupted",
        Reach::Processes => "interrupted: some faults may still be active",
    };
    shutdown.hurry.run_until_cancelled(recording).await.context(gave_up)?
}

async fn record_phases(
    arguments: &RunArguments,
    plan: &Plan,
    testbed: &Testbed,
    history: Option<File>,
    interrupt: &CancellationToken,
) -> anyhow::Result<Recording> {
    let cluster = &testbed.cluster;
    say!("{} processes are ready; logs in {}", cluster.names().len(), cluster.logs().display());
    let origin = Instant::now();
    let recorder = Arc::new(Recorder::new(origin, arguments.operations, history));
    let endpoints = testbed.endpoints.clone();
    let place = Place {
        buyer_servers: endpoints.buyer,
        seller_servers: endpoints.seller,
        seed: plan.seed,
        run: testbed.run.clone(),
    };
    let size = arguments.size();
    let set_up = Workload::set_up(&place, &size, &recorder, cluster.ca_cert());
    let set_up =
        interrupt.run_until_cancelled(set_up).await.context("interrupted before the faults began")?;
    let workload = match set_up {
        Ok(workload) => workload.with_operator(cluster.database(Role::Customer)?),
        Err(error) => return Ok(Recording::without_faults(cluster.config(), origin, recorder, &error)),
    };
    let people = workload.people();
    let mut backups = (plan.kind == Kind::Backup).then(Backups::new).transpose()?;

    let canaries = Canaries::start(cluster, &recorder)?;
    let progress = Progress::start(plan.takes(), Arc::clone(&recorder));
    let (show, history) = (progress.listener(), Arc::clone(&recorder));
    let timeline = Arc::new(Timeline::new(origin, move |entry| {
        show(entry);
        if let Some(victim) = entry.happening.victim() {
            history.add_fault(entry.at_ns, victim, serde_json::json!(entry.happening));
        }
    }));
    let from_ns = recorder.now_ns();
    let injector = Injector::new(
        cluster.clone(),
        testbed.network.clone(),
        Arc::clone(&timeline),
        arguments.ready_within(),
    )
    .with_disks(testbed.mounted.0.clone())
    .with_stalls(canaries.stalls(&recorder, size.pause_max, arguments.progress_within));
    if let Some(ails) = plan.background() {
        timeline.add(Happening::Background { ails });
    }
    let watching = CancellationToken::new();
    let observing = tokio::spawn(observe(cluster.clone(), Arc::clone(&timeline), watching.clone()));
    let backing_up = async {
        let (backups, config) = (backups.as_mut()?, cluster.config());
        interrupt.run_until_cancelled(backups.take(&config, arguments.length(), &recorder)).await
    };
    let injecting = run_fault_phase(cluster, &injector, plan, workload, arguments, interrupt, &recorder);
    let (phase, _) = tokio::join!(injecting, backing_up);
    watching.cancel();
    // A failed observer only leaves the timeline incomplete.
    observing.await.ok();
    progress.finish();

    let FaultPhase { workload, checks, failure, until_ns } = phase;
    let mut recording = Recording {
        recorder,
        timeline,
        people,
        config: cluster.config(),
        writes: canaries.stop(),
        checks,
        backups,
        state: None,
        has_final_feeds: false,
        failure,
        from_ns,
        until_ns,
    };
    if interrupt.is_cancelled() {
        say!("Interrupted: stopping the cluster");
    } else if recording.failure.is_none() {
        say!("Waiting for recovery, then checking");
        interrupt.run_until_cancelled(recording.read_final_state(testbed, workload, arguments)).await;
    }
    Ok(recording)
}

/// The input to the final checks.
struct Recording {
    recorder: Arc<Recorder>,
    timeline: Arc<Timeline>,
    people: People,
    config: Arc<ClusterConfig>,
    /// The canaries' acknowledged writes.
    writes: Vec<Writes>,
    /// Checks made during the run.
    checks: Vec<Check>,
    backups: Option<Backups>,
    state: Option<FinalState>,
    /// Whether the history ends with a reading of every whole feed.
    has_final_feeds: bool,
    /// The chaos tool's own failure.
    failure: Option<String>,
    /// The interval of the fault phase.
    from_ns: u64,
    until_ns: u64,
}

impl Recording {
    /// For a failed workload setup. Its history is still checked, since a violation may be the cause.
    fn without_faults(
        config: Arc<ClusterConfig>,
        origin: Instant,
        recorder: Arc<Recorder>,
        why: &anyhow::Error,
    ) -> Self {
        let now_ns = recorder.now_ns();
        Recording {
            recorder,
            timeline: Arc::new(Timeline::new(origin, |_| {})),
            people: People::default(),
            config,
            writes: Vec::new(),
            checks: Vec::new(),
            backups: None,
            state: None,
            has_final_feeds: false,
            failure: Some(format!("{why:#}")),
            from_ns: now_ns,
            until_ns: now_ns,
        }
    }

    /// Waits for recovery, then reads the final state. Reads it even without recovery, to show what was lost.
    async fn read_final_state(
        &mut self,
        testbed: &Testbed,
        mut workload: Option<Workload>,
        arguments: &RunArguments,
    ) {
        let is_broken = self.checks.iter().any(Check::broken);
        let within = if is_broken { FINISH_BROKEN_WITHIN } else { arguments.finish_within() };
        let mut unhealthy = match testbed.cluster.wait_ready(within).await {
            Ok(()) => None,
            Err(error) if error.is_of_process() => Some(error.to_string()),
            Err(error) => {
                self.failure = Some(error.to_string());
                return;
            }
        };
        if let (Some(workload), None) = (&mut workload, &unhealthy)
            && !workload.look_back_within(arguments.ready_within()).await
        {
            unhealthy = Some("all processes are ready, but a client's final reads get no answer".into());
        }
        let converge_within =
            if is_broken || unhealthy.is_some() { CONVERGE_BROKEN_WITHIN } else { CONVERGE_WITHIN };
        let state = match Collector::new(testbed.cluster.clone(), converge_within) {
            Ok(collector) => collector.read(&self.people).await,
            Err(error) => {
                self.failure = Some(format!("{error:#}"));
                return;
            }
        };
        // Only now have the purchases in doubt settled, and written their events.
        if let (Some(workload), None) = (&mut workload, &unhealthy) {
            self.has_final_feeds = workload.read_feeds_within(arguments.ready_within()).await;
            if !self.has_final_feeds {
                unhealthy = Some("all processes are ready, but a feed can't be read to its end".into());
            }
        }
        let unread = state
            .readings
            .unread
            .iter()
            .map(|unread| format!("{} can't be read: {}", unread.part, unread.why));
        let violations: Vec<String> = unhealthy.into_iter().chain(unread).collect();
        if !violations.is_empty() {
            let guarantee = "the marketplace is available again after the faults";
            self.checks.push(Check::told("recovery", guarantee, 1, &violations));
        }
        let state = state.since(&testbed.before);
        if violations.is_empty() {
            self.failure = state.readings.unread.first().map(|unread| unread.why.clone());
        }
        self.state = Some(state);
    }

    /// Records bad exits after the fault phase.
    fn record_bad_exits(&mut self, cluster: &Subject, violations: &[String]) {
        if !violations.is_empty() {
            let guarantee = "no process exits unexpectedly up to the end, and shutdown is graceful";
            self.checks.push(Check::told("stop", guarantee, cluster.names().len() as u64, violations));
        }
    }

    fn evaluate(mut self, arguments: &RunArguments, plan: Plan) -> Report {
        let Recording { recorder, people, mut checks, state, mut failure, from_ns, until_ns, .. } = self;
        let call_errors = recorder.errors();
        let (mut history, written) = recorder.finish();
        if let Err(error) = written {
            failure.get_or_insert(format!("the history could not be written: {error}"));
        }
        // If an existing cluster's owner stopped it, unanswered calls are no violation.
        let kept_running = arguments.cluster.is_none() || failure.is_none();
        if plan.kind == Kind::Frontends && kept_running {
            checks.push(answers(history.len(), &call_errors));
        }
        checks.extend(self.backups.map(|backups| backups.check(&history)));
        checks.extend(check_history(&history));
        if let Some(FinalState { readings, orders }) = &state {
            checks.extend(check_final_state(&history, readings, orders, &people));
            if self.has_final_feeds {
                checks.extend(check_final_feeds(&history, readings, orders));
            }
        }
        // A long poll is slow on purpose, so it says nothing about availability or progress.
        history.retain(|event| feed::seller_of(event).is_none());
        let readings = state.map(|state| state.readings);
        let timeline = self.timeline.entries();
        let ends = history.iter().filter_map(|event| event.end_ns);
        let end_ns = ends.chain(timeline.last().map(|entry| entry.at_ns)).max().unwrap_or_default();
        let bars = bars(&timeline, end_ns);
        self.writes.extend(Writes::of_workload(&history, arguments.size().pause_max));
        if kept_running {
            let limit = arguments.progress_within;
            checks.push(liveness::check(&self.config, &self.writes, &bars, from_ns..until_ns, limit));
        }
        let availability = Availability::of(&history, &bars, from_ns, until_ns);
        // The final power cut does not count: the workload has stopped by then.
        let is_fault = |bar: &&Bar| bar.from_ns < until_ns;
        let doubts = doubts(&checks, bars.iter().filter(is_fault).count(), availability.ok);
        let seconds = until_ns.saturating_sub(from_ns) as f64 / 1e9;
        let cut_short = recorder.full().is_cancelled().then(|| {
            format!(
                "reached the operation limit after {seconds:.0} s ({} operations): no further calls or \
                 faults were started",
                arguments.operations
            )
        });
        Report {
            ending: Ending::of(&checks, failure.as_ref(), readings.is_some(), &doubts),
            failure,
            doubts,
            program: Program::THIS,
            again: arguments.reproduction_command(plan.seed),
            limits: plan.limits(),
            cut_short,
            customer_nodes: plan.customer_nodes(),
            plan,
            seconds,
            clients: people.sellers.len() + people.buyers.len(),
            availability,
            course: Course::of(&history, end_ns),
            bars,
            timeline,
            call_errors,
            checks,
            readings,
        }
    }
}

/// Checks that clients saw only latency. Failover can hide a frontend's failure completely, whereas a
/// database election may outlast a call's deadline.
fn answers(operations: usize, call_errors: &BTreeMap<String, u64>) -> Check {
    let violations: Vec<String> =
        call_errors.iter().map(|(error, count)| format!("{count} × {error}")).collect();
    let guarantee = "every call is answered despite frontend failures";
    Check::told("answers", guarantee, operations as u64, &violations)
}

struct FaultPhase {
    /// `None` if calls in flight were abandoned, and have unknown outcomes.
    workload: Option<Workload>,
    checks: Vec<Check>,
    /// The chaos tool's own failure.
    failure: Option<String>,
    until_ns: u64,
}

/// Runs the workload and the faults until the time limit, the operation limit or an interrupt.
async fn run_fault_phase(
    cluster: &Subject,
    injector: &Injector,
    plan: &Plan,
    workload: Workload,
    arguments: &RunArguments,
    interrupt: &CancellationToken,
    recorder: &Recorder,
) -> FaultPhase {
    let (stop_work, stop_watch) = (CancellationToken::new(), CancellationToken::new());
    let (stop, give_up) = (stop_work.clone(), workload.give_up());
    let work = tokio::spawn(async move { workload.run(&stop).await });
    let watcher = injector.clone();
    let watched = stop_watch.clone();
    let watch = tokio::spawn(async move { watcher.inspect(&watched).await });

    let injecting = async {
        let time_limit = tokio::time::sleep(arguments.length());
        let faults = injector.carry_out(plan, recorder.full(), interrupt);
        let outcome = match plan.kind {
            Kind::Mishaps => injector.carry_out_mishaps(plan, recorder, interrupt).await,
            Kind::Membership => {
                tokio::join!(faults, injector.resize_groups(plan.seed, arguments.length(), interrupt))
            }
            _ => (faults.await, None),
        };
        interrupt.run_until_cancelled(recorder.full().run_until_cancelled(time_limit)).await;
        if outcome.0.is_ok() {
            interrupt.run_until_cancelled(injector.wait_out_stalls()).await;
        }
        stop_work.cancel();
        outcome
    };
    let ((faults, own_check), until_ns) = tokio::join!(injecting, async {
        // At the operation limit, clients stop while the last faults are still being reverted.
        stop_work.run_until_cancelled(recorder.full().cancelled()).await;
        recorder.now_ns()
    });
    // If a process did not recover, the verdict is settled and clients may never finish.
    let within = if faults.is_ok() { arguments.finish_within() } else { FINISH_BROKEN_WITHIN };
    let workload = finish(work, within, &give_up, interrupt).await;
    let is_drained = workload.is_some();
    // No call is in flight, so anything missing afterwards was acknowledged but not durable.
    let faults = match faults {
        Ok(()) if arguments.power_cut() && is_drained => injector.cut_power(interrupt).await,
        faults => faults,
    };
    stop_watch.cancel();
    let inspection = watch.await.unwrap_or_default();
    let (mut violations, mut failure) = (inspection.died, inspection.failure);
    violations.extend(injector.unruly());
    if !is_drained && faults.is_ok() && !interrupt.is_cancelled() {
        let waited = humantime::format_duration(arguments.finish_within());
        violations.push(format!("clients still had no answer {waited} after the faults"));
    }
    match faults {
        Err(error) if error.is_of_process() => violations.push(format!("a process did not recover: {error}")),
        Err(error) => failure = Some(format!("a fault could not be injected or reverted: {error}")),
        Ok(()) => {}
    }
    let guarantee = "no process exits unexpectedly; shutdown is graceful; killed processes recover; clients get responses";
    let processes = Check::told("processes", guarantee, cluster.names().len() as u64, &violations);
    FaultPhase { workload, checks: [processes].into_iter().chain(own_check).collect(), failure, until_ns }
}

/// Waits for calls in flight. On a timeout or interrupt, abandons them so that the history still records
/// them.
async fn finish(
    mut work: JoinHandle<Workload>,
    within: Duration,
    give_up: &CancellationToken,
    interrupt: &CancellationToken,
) -> Option<Workload> {
    let finishing = tokio::time::timeout(within, &mut work);
    match interrupt.run_until_cancelled(finishing).await {
        Some(Ok(finished)) => finished.ok(),
        Some(Err(_)) | None => {
            give_up.cancel();
            // The task neither panics nor is aborted.
            work.await.ok();
            None
        }
    }
}
