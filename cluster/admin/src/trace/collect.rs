//! Follows the recorders of a cluster's processes, also across their restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_net::Channel;
use agora_proto::trace::FollowRequest;
use agora_proto::trace::recorder_client::RecorderClient;
use agora_runtime::{ClusterConfig, Role};
use anyhow::bail;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::trace::assemble::{assemble, drop_routine_reads};
use crate::trace::steps::{Process, Trace};
use crate::trace::tape::{End, Tape};
use crate::{Access, describe_status};

/// Some hundred megabytes. A trace that reaches it ends early.
const RECORDS_MAX: usize = 1_000_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to call a process that has gone down, and one that has never answered.
const REDIAL: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
/// How long the last messages may take to arrive, before they count as lost.
const GRACE_US: i64 = 500_000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A process is silent after this many polls without a report. A count, because the tracer itself may stall.
const SILENT_POLLS: u32 = 200;

/// Whether a trace includes what an idle cluster does too: heartbeats and polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routine {
    Hidden,
    Shown,
}

/// The recorders of some of a cluster's processes.
#[derive(Clone)]
pub struct Tracer(Vec<(Process, RecorderClient<Channel>)>);

impl Tracer {
    /// The order of the roles is that of a picture.
    pub const ALL: [Role; 5] = [Role::Buyer, Role::Seller, Role::Customer, Role::Product, Role::Financial];

    pub fn new(config: &ClusterConfig, roles: &[Role]) -> anyhow::Result<Tracer> {
        let (access, mut recorders) = (Access::for_cluster(config)?, Vec::new());
        for &role in roles {
            for (id, endpoint) in config.members(role) {
                let member = role.is_group().then_some(id as u32);
                // The secret travels in the clear, and a frontend's address may be another machine's.
                let dialer = access.dialer(role);
                let dialer = if endpoint.address.is_loopback() { dialer } else { dialer.without_secret() };
                // Without keepalives, which would make a frozen process look like a dead one.
                let channel =
                    dialer.connect_lazy(&endpoint.address.endpoint()?.connect_timeout(CALL_TIMEOUT));
                let process = Process { name: endpoint.name.clone(), role: Some(role), member };
                recorders.push((process, RecorderClient::new(channel)));
            }
        }
        Ok(Tracer(recorders))
    }

    /// Returns once every process is being recorded, or has failed to answer. Fails if none is.
    pub async fn record(&self, routine: Routine) -> anyhow::Result<Recording> {
        let outside = Process { name: "client".into(), role: None, member: None };
        let (mut processes, mut tasks) = (vec![outside], JoinSet::new());
        let shared = Arc::new(Shared { start: Instant::now(), state: Mutex::default() });
        for (process, client) in &self.0 {
            tasks.spawn(follow(processes.len(), client.clone(), routine, Arc::clone(&shared)));
            processes.push(process.clone());
        }
        while shared.state.lock().failures.len() < self.0.len() {
            sleep(POLL_INTERVAL).await;
        }
        let recording = Recording { processes, routine, from_us: shared.now_us(), shared, tasks };
        if recording.shared.state.lock().tapes.is_empty() {
            let state = recording.shared.state.lock();
            let why = state.failures.values().flatten().next().map_or("", String::as_str);
            bail!(
                "no process can be traced ({why}). Does the cluster run, and with this file's TLS settings?"
            );
        }
        Ok(recording)
    }
}

struct Shared {
    start: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tapes: Vec<Tape>,
    /// For each process that has been called, why the first call failed, if it did.
    failures: BTreeMap<usize, Option<String>>,
    records: usize,
    /// When the records reached their limit.
    full_at_us: Option<i64>,
}

impl Shared {
    fn now_us(&self) -> i64 {
        self.start.elapsed().as_micros() as i64
    }
}

async fn follow(process: usize, mut client: RecorderClient<Channel>, routine: Routine, shared: Arc<Shared>) {
    let (request, mut has_answered) = (FollowRequest { routine: routine == Routine::Shown }, false);
    loop {
        let open = async {
            let mut batches = client.follow(request).await?.into_inner();
            Ok((batches.message().await?.unwrap_or_default(), batches))
        };
        match timeout(CALL_TIMEOUT, open).await.unwrap_or(Err(Status::unavailable("it does not answer"))) {
            Ok((greeting, mut batches)) => {
                let tape = {
                    let mut state = shared.state.lock();
                    state.failures.entry(process).or_default();
                    let earlier =
                        state.tapes.iter_mut().filter(|it| (it.process, it.run) == (process, greeting.run));
                    earlier.for_each(|tape| tape.end = End::CutOff);
                    state.tapes.push(Tape::new(process, &greeting, shared.now_us()));
                    state.tapes.len() - 1
                };
                while let Ok(Some(batch)) = batches.message().await {
                    let (now_us, mut state) = (shared.now_us(), shared.state.lock());
                    if state.records >= RECORDS_MAX {
                        state.full_at_us.get_or_insert(now_us);
                        return;
                    }
                    state.records += batch.records.len();
                    state.tapes[tape].add(batch, now_us);
                }
                shared.state.lock().tapes[tape].end = End::Broken(shared.now_us());
                has_answered = true;
            }
            Err(status) => {
                let why = describe_status(&status);
                shared.state.lock().failures.entry(process).or_insert(Some(why));
            }
        }
        sleep(REDIAL[usize::from(!has_answered)]).await;
    }
}

/// A trace in the making. Dropping it turns the recorders off.
pub struct Recording {
    processes: Vec<Process>,
    routine: Routine,
    from_us: i64,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Recording {
    /// The time in the trace.
    pub fn now_us(&self) -> i64 {
        self.shared.now_us() - self.from_us
    }

    /// Waits until it can hold no more.
    pub async fn until_full(&self) {
        while self.shared.state.lock().full_at_us.is_none() {
            sleep(POLL_INTERVAL * 10).await;
        }
    }

    /// The trace up to now.
    pub async fn finish(mut self) -> Trace {
        let end_us = self.shared.now_us();
        // Also gives a broken connection time to come back, which tells it from a crash.
        sleep(Duration::from_micros(GRACE_US as u64)).await;
        self.await_reports(end_us + GRACE_US).await;
        self.tasks.shutdown().await;
        let mut warnings = self.warnings();
        let State { mut tapes, full_at_us, .. } = std::mem::take(&mut *self.shared.state.lock());
        let open = tapes.iter_mut().filter(|tape| tape.end == End::Open);
        let end_us = if full_at_us.is_some() {
            warnings.push(format!("the trace ends early, at its limit of {RECORDS_MAX} records"));
            // A process that was silent by then does not shorten it.
            let reported = open.map(|tape| tape.reported_until_us() - GRACE_US);
            reported.filter(|until_us| Some(until_us + 10 * GRACE_US) > full_at_us).fold(end_us, i64::min)
        } else {
            open.filter(|tape| tape.reported_until_us() < end_us).for_each(|tape| tape.end = End::Silent);
            end_us
        };
        let mut trace = assemble(self.processes, tapes);
        if self.routine == Routine::Hidden {
            drop_routine_reads(&mut trace);
        }
        trace.cut(self.from_us, end_us);
        trace.warnings.splice(..0, warnings);
        trace
    }

    /// Waits for as long as a process that has not reported up to this time makes progress.
    async fn await_reports(&self, until_us: i64) {
        let (mut progress, mut idle_polls) = (Vec::new(), 0);
        while idle_polls < SILENT_POLLS {
            let behind = {
                let state = self.shared.state.lock();
                let open =
                    state.tapes.iter().filter(|tape| tape.end == End::Open && state.full_at_us.is_none());
                Vec::from_iter(open.map(Tape::reported_until_us).filter(|at_us| *at_us < until_us))
            };
            if behind.is_empty() {
                return;
            }
            idle_polls = if behind == progress { idle_polls + 1 } else { 0 };
            progress = behind;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn warnings(&self) -> Vec<String> {
        let (state, mut warnings) = (self.shared.state.lock(), Vec::new());
        for (&process, failure) in &state.failures {
            let name = &self.processes[process].name;
            let tapes = || state.tapes.iter().filter(|tape| tape.process == process);
            let when = if tapes().next().is_some() { "was not traced at first" } else { "is not traced" };
            warnings.extend(failure.iter().map(|why| format!("{name} {when}: {why}")));
            if tapes().any(|tape| tape.end == End::CutOff) {
                warnings.push(format!(
                    "{name} is missing for a while: the tracer stalled, or lost its connection"
                ));
            }
            let dropped: u64 = tapes().flat_map(|tape| &tape.gaps).map(|(_, count)| count).sum();
            if dropped > 0 {
                warnings
                    .push(format!("{name} dropped {dropped} records, which the tracer did not read in time"));
            }
        }
        warnings
    }
}
