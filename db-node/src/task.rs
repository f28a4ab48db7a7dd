//! Spawns background tasks.

use futures::FutureExt;

/// Spawns a detached task. It is boxed, so that tokio's task code is compiled once for all of them.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(task.boxed());
}
