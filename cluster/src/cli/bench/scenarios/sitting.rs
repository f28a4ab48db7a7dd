//! One sitting of a benchmark: makes the runs that are missing, one after the other, and shows how far they are.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_process::Shutdown;
use anyhow::ensure;
use indicatif::{HumanDuration, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::bench::rtt::Rtt;
use crate::bench::scenarios::{Counter, Run, Series, Setting, run};
use crate::bench::steal;
use crate::cli::out;

/// When so many runs after one another can't be made, no other one can.
const LOST_IN_A_ROW_MAX: usize = 3;
/// So many tries of a run are discarded for their steal time, at most. The next one counts, however it goes.
const DISCARDED_MAX: u32 = 10;

/// The runs of one build.
pub(super) struct OfBuild {
    /// Its `cluster` program, if it is not this one.
    pub program: Option<PathBuf>,
    pub series: Series,
    /// Its report's folder, which is nobody else's meanwhile.
    pub _held: File,
}

/// How long runs have taken, by their number of clients.
#[derive(Debug, Default)]
struct Durations(BTreeMap<usize, (Duration, u32)>);

impl Durations {
    fn add(&mut self, clients: usize, took: Duration) {
        let (sum, runs) = self.0.entry(clients).or_default();
        (*sum, *runs) = (*sum + took, *runs + 1);
    }

    /// For people: how long runs with so many clients each will take. Nothing as long as that is anybody's guess.
    fn of(&self, ahead: &VecDeque<usize>) -> String {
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

pub(super) struct Sitting<'a> {
    bar: ProgressBar,
    /// In percent.
    steal_max: Option<u8>,
    rtt: Rtt,
    shutdown: &'a Shutdown,
}

impl<'a> Sitting<'a> {
    pub fn new(
        settings: &[Setting],
        builds: &[OfBuild],
        steal_max: Option<u8>,
        rtt: Rtt,
        shutdown: &'a Shutdown,
    ) -> Self {
        let calls = settings.iter().map(|setting| calls(setting) * missing(setting, builds) as u64).sum();
        let bar = ProgressBar::with_draw_target(Some(calls), ProgressDrawTarget::stderr());
        if let Ok(style) = ProgressStyle::with_template("{msg}  {wide_bar} {pos}/{len} calls{prefix}") {
            bar.set_style(style);
        }
        Sitting { bar, steal_max, rtt, shutdown }
    }

    /// Makes all runs that are missing, until it is told to stop. One that can't be made does not keep the others from being made; in the
    /// end it is an error.
    pub async fn make(&self, settings: &[Setting], builds: &mut [OfBuild]) -> anyhow::Result<()> {
        let (mut lost, mut in_a_row) = (0, 0);
        let clients = |setting: &Setting| std::iter::repeat_n(setting.clients, missing(setting, builds));
        let mut ahead: VecDeque<usize> = settings.iter().flat_map(clients).collect();
        let mut durations = Durations::default();
        for setting in settings {
            let mut missing: Vec<_> = builds.iter_mut().filter(|build| !build.series.has(setting)).collect();
            // Which one comes first changes from run to run, so that neither always finds the warmer machine.
            if setting.run % 2 == 0 {
                missing.reverse();
            }
            for OfBuild { program, series, .. } in missing {
                self.bar.set_prefix(durations.of(&ahead));
                ahead.pop_front();
                let began = Instant::now();
                let ran = self.undisturbed(setting, program.as_deref()).await;
                let is_stopped = self.shutdown.stop.is_cancelled();
                match ran {
                    Ok(run) => {
                        series.add(run)?;
                        durations.add(setting.clients, began.elapsed());
                        in_a_row = 0;
                    }
                    Err(_) if is_stopped => {}
                    Err(error) => {
                        self.line(&format!("{}: skipped: {error:#}", name(setting)));
                        (lost, in_a_row) = (lost + 1, in_a_row + 1);
                        if in_a_row == LOST_IN_A_ROW_MAX {
                            return Err(error.context(format!("{in_a_row} runs in a row failed")));
                        }
                    }
                }
                if is_stopped {
                    return Ok(());
                }
            }
        }
        ensure!(lost == 0, "{lost} of the runs failed; retry them with the same command and --resume");
        Ok(())
    }

    /// The first try that the machine's neighbours have not disturbed, or the last one.
    async fn undisturbed(&self, setting: &Setting, program: Option<&Path>) -> anyhow::Result<Run> {
        let (before, mut discarded) = (self.bar.position(), 0);
        loop {
            let mut run = self.try_twice(setting, program).await?;
            let is_disturbed = self.steal_max.is_some_and(|max| run.report.is_disturbed(max.into()));
            if !is_disturbed || discarded == DISCARDED_MAX || self.shutdown.stop.is_cancelled() {
                run.report.discarded = discarded;
                return Ok(run);
            }
            self.line(&format!("{}: retrying: too much steal time", name(setting)));
            self.bar.set_position(before);
            discarded += 1;
        }
    }

    /// A cluster that does not start may do so the next time: the machine was too busy, or somebody took a port.
    async fn try_twice(&self, setting: &Setting, program: Option<&Path>) -> anyhow::Result<Run> {
        match self.measure(setting, program).await {
            Err(error) if !self.shutdown.stop.is_cancelled() => {
                self.line(&format!("{}: retrying: {error:#}", name(setting)));
                self.measure(setting, program).await
            }
            ran => ran,
        }
    }

    async fn measure(&self, setting: &Setting, program: Option<&Path>) -> anyhow::Result<Run> {
        let counter = Arc::new(Counter::default());
        self.bar.set_message(name(setting));
        let before = self.bar.position();
        let show = async || -> std::convert::Infallible {
            loop {
                tokio::time::sleep(Duration::from_millis(200)).await;
                self.bar.set_position(before + (counter.done() as u64).min(calls(setting)));
            }
        };
        let began = Instant::now();
        let ran = tokio::select! {
            ran = run(*setting, program, self.rtt, &counter, self.shutdown) => ran,
            never = show() => match never {},
        };
        self.bar.set_position(before + if ran.is_ok() { calls(setting) } else { 0 });
        let ran = ran?;
        let report = &ran.report;
        let flaw = match report.complete {
            true => "",
            false if self.shutdown.stop.is_cancelled() => "  interrupted",
            false => "  not complete: processes died only after the last call",
        };
        self.line(&format!(
            "{:<26} {:>3} + {:<3} run {:<2}  {:>6.0} calls/s  longest gap {:>5.0} ms  {} errors  ({:.0} s){}{flaw}",
            setting.scenario.to_string(),
            setting.clients,
            setting.clients,
            setting.run,
            report.throughput,
            report.max_gap_ms,
            report.errors,
            began.elapsed().as_secs_f64(),
            steal::told(report.steal_percent),
        ));
        Ok(ran)
    }

    /// A line that stays, above the bar if there is one.
    fn line(&self, text: &str) {
        if self.bar.is_hidden() { out::note(text) } else { self.bar.println(text) }
    }
}

impl Drop for Sitting<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// How many builds have not made this run.
fn missing(setting: &Setting, builds: &[OfBuild]) -> usize {
    builds.iter().filter(|build| !build.series.has(setting)).count()
}

/// Those of all clients.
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
    fn what_is_left_takes_as_long_as_runs_with_as_many_clients_have_taken() {
        let (mut durations, ahead) = (Durations::default(), VecDeque::from([1, 1, 100]));
        assert_eq!(durations.of(&ahead), "");
        for seconds in [20, 40] {
            durations.add(1, Duration::from_secs(seconds));
        }
        assert_eq!(durations.of(&ahead), ", more than 60 seconds left");
        durations.add(100, Duration::from_secs(240));
        assert_eq!(durations.of(&ahead), ", 5 minutes left");
    }
}
