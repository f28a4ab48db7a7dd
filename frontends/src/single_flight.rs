//! Request coalescing.

use std::time::Instant;

use tokio::sync::Mutex;

/// Coalesces concurrent calls, so that only one runs at a time.
pub struct SingleFlight<T>(Mutex<Option<(Instant, T)>>);

impl<T> Default for SingleFlight<T> {
    fn default() -> Self {
        SingleFlight(Mutex::new(None))
    }
}

impl<T: Clone> SingleFlight<T> {
    /// Returns a result that completed after this call began. Runs `work` if there is none.
    pub async fn run(&self, work: impl Future<Output = T>) -> T {
        let started = Instant::now();
        let mut last = self.0.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(completed, _)| *completed > started) {
            return answer.clone();
        }
        let answer = work.await;
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_a_fresh_result() {
        let (shared, runs) = (SingleFlight::default(), AtomicUsize::new(0));
        let run = || {
            shared.run(async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                runs.fetch_add(1, Ordering::Relaxed)
            })
        };
        let answers = join_all((0..100).map(|_| run())).await;
        assert_eq!(answers, [0; 100]);
        let before = runs.load(Ordering::Relaxed);
        assert_eq!(run().await, before, "a new question gets a new answer");
    }
}
