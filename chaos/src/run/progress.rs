//! Live terminal output: timeline events above a progress bar.

use std::sync::Arc;
use std::time::Duration;

use agora_checker::history::Recorder;
use indicatif::{ProgressBar, ProgressStyle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::faults::Entry;

const REFRESH: Duration = Duration::from_millis(200);

pub(super) struct Progress {
    bar: ProgressBar,
    _ticking: DropGuard,
}

impl Progress {
    /// Shows the bar until it is finished or dropped.
    pub fn start(length: Duration, recorder: Arc<Recorder>) -> Self {
        let bar = ProgressBar::new(u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
        // Falls back to the default style.
        if let Ok(style) = ProgressStyle::with_template("{wide_bar} {elapsed} {msg}") {
            bar.set_style(style);
        }
        let stop = CancellationToken::new();
        let (ticks, stopped) = (bar.clone(), stop.clone());
        tokio::spawn(async move {
            while stopped.run_until_cancelled(tokio::time::sleep(REFRESH)).await.is_some() {
                let counts = recorder.counts();
                ticks.set_position(u64::try_from(ticks.elapsed().as_millis()).unwrap_or(u64::MAX));
                ticks.set_message(format!(
                    "{} done, {} refused or failed, {} unknown",
                    counts.ok, counts.fail, counts.info
                ));
            }
        });
        Progress { bar, _ticking: stop.drop_guard() }
    }

    /// A timeline listener that prints events, even if the bar is hidden for lack of a terminal.
    pub fn listener(&self) -> impl Fn(&Entry) + Send + Sync + 'static {
        let bar = self.bar.clone();
        move |entry| {
            let line = format!("{:8.3} s  {}", entry.at().as_secs_f64(), entry.happening);
            if bar.is_hidden() { say!("{line}") } else { bar.println(line) }
        }
    }

    pub fn finish(self) {
        self.bar.finish_and_clear();
    }
}
