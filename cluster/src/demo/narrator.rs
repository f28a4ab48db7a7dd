//! Prints the demo's chapters and steps, with results and durations.

use std::fmt::Display;
use std::time::{Duration, Instant};

use agora_admin::out;
use anyhow::Context;

const WIDTH: usize = 84;

#[derive(Debug, Default)]
pub(crate) struct Narrator {
    steps: usize,
}

impl Narrator {
    pub(crate) fn chapter(&mut self, title: &str) {
        out::line(&format!("\n{title}"));
    }

    /// Runs a step and prints whether it succeeded.
    pub async fn step<T, W: Display>(
        &mut self,
        what: W,
        action: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        self.step_with(what, action, |_| String::new()).await
    }

    /// Like `step`, and also prints the result.
    pub async fn step_with<T, W: Display>(
        &mut self,
        what: W,
        action: impl Future<Output = anyhow::Result<T>>,
        result: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<T> {
        let started = Instant::now();
        match action.await {
            Ok(value) => {
                let result = result(&value);
                let text = if result.is_empty() { what.to_string() } else { format!("{what}: {result}") };
                self.done(&text, started.elapsed());
                Ok(value)
            }
            Err(error) => {
                out::line(&format!("  ✗ {what}"));
                Err(error).with_context(|| format!("failed: {what}"))
            }
        }
    }

    /// The number of successful steps.
    pub fn steps(&self) -> usize {
        self.steps
    }

    fn done(&mut self, text: &str, took: Duration) {
        self.steps += 1;
        let took = format!("{:.0} ms", took.as_secs_f64() * 1000.0);
        out::line(&format!("  ✓ {text:<WIDTH$} {took:>8}"));
    }
}
