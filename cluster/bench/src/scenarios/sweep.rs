//! Performs the missing runs one after another, with retries and a progress bar.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_admin::out;
use agora_launcher::StartOptions;
use anyhow::{Result, ensure};
use indicatif::{HumanDuration, ProgressBar};

use super::report::{Run, RunReport};
use super::run::run;
use super::scenario::Setting;
use super::series::Series;
use crate::report::{progress_bar, steal};
use crate::runner::{Rtt, Runner};

const CONSECUTIVE_FAILURES_MAX: usize = 3;
/// After this many attempts with too much steal time, the next one counts regardless.
const DISCARDED_MAX: u32 = 10;

pub struct Build {
    /// `None` for this program.
    pub program: Option<PathBuf>,
    pub series: Series,
    /// On the report directory.
    pub _lock: File,
}

/// Total time and number of the finished runs, by client count.
#[derive(Debug, Default)]
struct Durations(BTreeMap<usize, (Duration, u32)>);

impl Durations {
    fn add(&mut self, clients: usize, took: Duration) {
        let (sum, runs) = self.0.entry(clients).or_default();
        (*sum, *runs) = (*sum + took, *runs + 1);
    }

    /// Estimates the time left from the client counts of the pending runs. Empty without any data.
    fn estimate(&self, ahead: &VecDeque<usize>) -> String {
        let known = ahead.iter().filter_map(|clients| self.0.get(clients));
        let (sum, count) =
            known.fold((Duration::ZERO, 0), |(total, count), (sum, runs)| (total + *sum / *runs, count + 1));
        match count {
            0 => String::new(),
            _ if count < ahead.len() => format!(", more than {} left", HumanDuration(sum)),
            _ => format!(", {} left", HumanDuration(sum)),
        }
    }
}

pub struct Sweep<'a> {
    runner: &'a Runner,
    steal_percent_max: Option<u8>,
    rtt: Rtt,
    bar: ProgressBar,
}

impl<'a> Sweep<'a> {
    pub fn new(runner: &'a Runner, steal_percent_max: Option<u8>, rtt: Rtt) -> Self {
        let bar = progress_bar(0, "{msg}  {wide_bar} {pos}/{len} calls{prefix}");
        Sweep { runner, steal_percent_max, rtt, bar }
    }

    /// A run that fails is skipped, and makes the result an error at the end.
    pub async fn run(self, settings: &[Setting], builds: &mut [Build]) -> Result<()> {
        let (mut failed, mut in_a_row) = (0, 0);
        let (mut ahead, mut durations) = (VecDeque::new(), Durations::default());
        for setting in settings {
            for _ in builds.iter().filter(|build| !build.series.has(setting)) {
                ahead.push_back(setting.clients);
                self.bar.inc_length(calls(setting));
            }
        }
        for setting in settings {
            let mut missing: Vec<_> = builds.iter_mut().filter(|build| !build.series.has(setting)).collect();
            // Alternate the order, so that neither build always gets the warmer machine.
            if setting.run % 2 == 0 {
                missing.reverse();
            }
            for Build { program, series, .. } in missing {
                self.bar.set_prefix(durations.estimate(&ahead));
                ahead.pop_front();
                let began = Instant::now();
                match self.with_retries(setting, program.as_deref()).await {
                    Ok(run) => {
                        series.add(run)?;
                        durations.add(setting.clients, began.elapsed());
                        in_a_row = 0;
                    }
                    Err(_) if self.runner.is_interrupted() => {}
                    Err(error) => {
                        self.line(&format!("{}: skipped: {error:#}", name(setting)));
                        (failed, in_a_row) = (failed + 1, in_a_row + 1);
                        if in_a_row == CONSECUTIVE_FAILURES_MAX {
                            return Err(error.context(format!("{in_a_row} runs in a row failed")));
                        }
                    }
                }
                if self.runner.is_interrupted() {
                    return Ok(());
                }
            }
        }
        ensure!(failed == 0, "{failed} of the runs failed; retry them with the same command and --resume");
        Ok(())
    }

    /// Retries an error once, since the machine may have been busy or a port taken, and applies
    /// `--steal-max`.
    async fn with_retries(&self, setting: &Setting, program: Option<&Path>) -> Result<Run> {
        let is_disturbed =
            |run: &Run| self.steal_percent_max.is_some_and(|max| run.report.is_disturbed(max.into()));
        let (position, mut discarded, mut has_failed) = (self.bar.position(), 0, false);
        self.bar.set_message(name(setting));
        loop {
            let result = self.attempt(setting, program).await;
            self.runner.stop_clusters().await;
            self.bar.set_position(position);
            let may_retry = !self.runner.is_interrupted();
            match result {
                Err(error) if may_retry && !has_failed => {
                    self.line(&format!("{}: retrying: {error:#}", name(setting)));
                    has_failed = true;
                }
                Ok(run) if may_retry && discarded < DISCARDED_MAX && is_disturbed(&run) => {
                    self.line(&format!("{}: retrying: too much steal time", name(setting)));
                    (discarded, has_failed) = (discarded + 1, false);
                }
                result => {
                    let mut run = result?;
                    run.report.discarded = discarded;
                    self.bar.inc(calls(setting));
                    return Ok(run);
                }
            }
        }
    }

    async fn attempt(&self, setting: &Setting, program: Option<&Path>) -> Result<Run> {
        let (position, began, samples) = (self.bar.position(), Instant::now(), Arc::default());
        let configure = |options: &mut StartOptions| {
            options.program = program.map(Path::to_owned);
            options.config.links.loss = setting.scenario.loss();
        };
        let cluster = self.runner.start(self.rtt, &configure).await?;
        let mut running = pin!(run(self.runner, &cluster, *setting, &samples));
        let finished = loop {
            if let Ok(result) = tokio::time::timeout(Duration::from_millis(200), &mut running).await {
                break result?;
            }
            let done = samples.lock().len() as u64;
            self.bar.set_position(position + done.min(calls(setting)));
        };
        let RunReport { clients, run, throughput, max_gap_ms, errors, steal_percent, .. } = finished.report;
        let (scenario, seconds) = (setting.scenario.to_string(), began.elapsed().as_secs_f64());
        let flaw = match finished.report.complete {
            true => "",
            false if self.runner.is_interrupted() => "  interrupted",
            false => "  not complete: processes died only after the last call",
        };
        self.line(&format!(
            "{scenario:<26} {clients:>3} + {clients:<3} run {run:<2}  {throughput:>6.0} calls/s  \
             longest gap {max_gap_ms:>5.0} ms  {errors} errors  ({seconds:.0} s){}{flaw}",
            steal(steal_percent),
        ));
        Ok(finished)
    }

    fn line(&self, text: &str) {
        self.bar.suspend(|| out::note(text));
    }
}

fn calls(setting: &Setting) -> u64 {
    2 * (setting.clients * setting.calls) as u64
}

fn name(setting: &Setting) -> String {
    format!("{} · {} + {} · run {}", setting.scenario, setting.clients, setting.clients, setting.run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_uses_runs_with_the_same_client_count() {
        let (mut durations, ahead) = (Durations::default(), VecDeque::from([1, 1, 100]));
        assert_eq!(durations.estimate(&ahead), "");
        for seconds in [20, 40] {
            durations.add(1, Duration::from_secs(seconds));
        }
        assert_eq!(durations.estimate(&ahead), ", more than 60 seconds left");
        durations.add(100, Duration::from_secs(240));
        assert_eq!(durations.estimate(&ahead), ", 5 minutes left");
    }
}
