//! Fail-stop handling of disk errors and panics.
//!
//! A member without a working disk cannot keep its guarantees, and a panicked thread would leave its callers
//! waiting forever. The first such failure therefore stops the node.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::JoinHandle;

use agora_group_replica::replica::history::HistoryFailure;
use tokio::sync::watch;

/// Reports a fatal error. Clones share one channel.
#[derive(Clone)]
pub(crate) struct Fatal {
    error: watch::Sender<Option<String>>,
}

impl Fatal {
    pub(crate) fn new() -> (Self, watch::Receiver<Option<String>>) {
        let (error, errors) = watch::channel(None);
        (Fatal { error }, errors)
    }

    /// Only the first error is kept.
    pub(crate) fn raise(&self, why: String) {
        tracing::error!(why, "fatal error: this node is stopping");
        self.error.send_if_modified(|current| {
            let first = current.is_none();
            current.get_or_insert(why);
            first
        });
    }

    /// Waits for the first error.
    pub(crate) async fn raised(&self) {
        // Cannot fail, because `self` holds a sender.
        let _ = self.error.subscribe().wait_for(Option::is_some).await;
    }

    /// Runs `body` on this thread, and treats a panic as fatal.
    pub(crate) fn guard<T>(&self, what: &str, body: impl FnOnce() -> T) -> Option<T> {
        // Unwind safety: nothing that `body` captures is used after a panic.
        let done = catch_unwind(AssertUnwindSafe(body));
        done.inspect_err(|panic| self.raise(format!("{what} panicked: {}", message(&**panic)))).ok()
    }

    /// Spawns a thread whose error or panic is fatal.
    pub(crate) fn thread(
        &self,
        name: &'static str,
        body: impl FnOnce() -> Result<(), String> + Send + 'static,
    ) -> std::io::Result<JoinHandle<()>> {
        let fatal = self.clone();
        // Unwind safety: after a panic, the captured values are only dropped.
        let run = move || match catch_unwind(AssertUnwindSafe(body)) {
            Ok(Ok(())) => {}
            Ok(Err(why)) => fatal.raise(why),
            Err(panic) => fatal.raise(match panic.downcast_ref::<HistoryFailure>() {
                Some(failure) => failure.describe(),
                None => format!("its {name} thread panicked: {}", message(&*panic)),
            }),
        };
        std::thread::Builder::new().name(name.into()).spawn(run)
    }
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref().copied()).unwrap_or("without a message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_error_or_panic_is_reported_and_a_clean_exit_is_not() {
        let (fatal, errors) = Fatal::new();
        fatal.thread("one", || Ok(())).unwrap().join().unwrap();
        assert_eq!(*errors.borrow(), None);
        fatal.thread("two", || panic!("number {}", 2)).unwrap().join().unwrap();
        assert_eq!(errors.borrow().as_deref(), Some("its two thread panicked: number 2"));
        fatal.thread("three", || Err("disk".into())).unwrap().join().unwrap();
        assert!(errors.borrow().as_deref().unwrap().contains("two"), "the first error is kept");
    }
}
