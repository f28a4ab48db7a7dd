//! Group commit for the ledger, on a dedicated thread so that no async worker blocks on the disk.
//!
//! The thread applies a batch of jobs, syncs once, and only then responds. After a disk error it exits
//! without responding, because the last batch may or may not be durable.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::decision::Decisions;
use super::ledger::{Decision, Ledger, LedgerError, Snapshot, Totals};
use super::operations::AuthorizePayment;

/// Jobs beyond this are rejected at once.
const QUEUE_MAX: usize = 4096;
/// Jobs per fsync.
const BATCH_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WriterError {
    /// Nothing was done.
    #[error("too many payments are waiting: try again in a moment")]
    Overloaded,
    /// The service is stopping or its disk failed. The job may have been applied.
    #[error("the ledger is closed")]
    Closed,
    #[error(transparent)]
    Ledger(#[from] LedgerError),
}

enum Job {
    Authorize(AuthorizePayment, oneshot::Sender<Result<Decision, LedgerError>>),
    Void(String, oneshot::Sender<Result<(), LedgerError>>),
    /// Exits after the current batch.
    Stop,
    Fail(LedgerError),
}

pub(crate) type Thread = JoinHandle<Result<(), LedgerError>>;

/// A handle to the writer thread.
#[derive(Clone)]
pub(crate) struct Writer {
    jobs: mpsc::Sender<Job>,
    durable: Arc<Mutex<Durable>>,
}

/// The state at the last fsync.
struct Durable {
    snapshot: Snapshot,
    syncs: u64,
}

impl Writer {
    /// Opens the ledger, which blocks, and starts the thread. It runs until [`Self::stop`] or a disk error.
    pub(crate) fn start(path: &Path, decisions: Decisions) -> Result<(Writer, Thread), LedgerError> {
        let ledger = Ledger::open(path, decisions)?;
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let durable = Arc::new(Mutex::new(Durable { snapshot: ledger.snapshot(), syncs: 0 }));
        let writer = Writer { jobs, durable: Arc::clone(&durable) };
        let thread =
            std::thread::Builder::new().name("ledger".into()).spawn(move || run(ledger, queue, &durable));
        let why =
            |error: std::io::Error| LedgerError::Storage { path: path.to_owned(), why: error.to_string() };
        Ok((writer, thread.map_err(why)?))
    }

    /// See [`Ledger::authorize`]; durable when answered.
    pub(crate) async fn authorize(&self, payment: AuthorizePayment) -> Result<Decision, WriterError> {
        self.submit(|answer| Job::Authorize(payment, answer)).await
    }

    /// See [`Ledger::void`]; durable when answered.
    pub(crate) async fn void(&self, transaction_id: String) -> Result<(), WriterError> {
        self.submit(|answer| Job::Void(transaction_id, answer)).await
    }

    async fn submit<T>(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<T, LedgerError>>) -> Job,
    ) -> Result<T, WriterError> {
        let (answer, answered) = oneshot::channel();
        self.jobs.try_send(job(answer)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => WriterError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => WriterError::Closed,
        })?;
        Ok(answered.await.map_err(|_| WriterError::Closed)??)
    }

    /// The totals at the last fsync.
    pub(crate) fn totals(&self) -> Totals {
        self.durable.lock().snapshot.totals
    }

    /// Everything acknowledged so far, and only what is durable. Does not wait for the disk.
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.durable.lock().snapshot.clone()
    }

    /// Stops the service because a reader found the ledger corrupt.
    pub(crate) async fn fail(&self, error: LedgerError) {
        drop(self.jobs.send(Job::Fail(error)).await);
    }

    /// The number of group commits.
    pub(crate) fn syncs(&self) -> u64 {
        self.durable.lock().syncs
    }

    /// Asks the thread to finish the queued jobs and exit.
    pub(crate) async fn stop(&self) {
        // Sending fails only if the thread has already exited.
        drop(self.jobs.send(Job::Stop).await);
    }

    /// Waits until the thread has ended.
    pub(crate) async fn ended(&self) {
        self.jobs.closed().await;
    }

    /// Whether the thread still takes jobs.
    pub(crate) fn is_working(&self) -> bool {
        !self.jobs.is_closed()
    }
}

/// Sends a response. Called after the fsync.
type Reply = Box<dyn FnOnce()>;

fn run(
    mut ledger: Ledger,
    mut queue: mpsc::Receiver<Job>,
    durable: &Mutex<Durable>,
) -> Result<(), LedgerError> {
    let mut syncs = 0;
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while queue.blocking_recv_many(&mut batch, BATCH_MAX) > 0 {
        let stop = batch.iter().any(|job| matches!(job, Job::Stop));
        let answers: Result<Vec<Reply>, LedgerError> =
            batch.drain(..).map(|job| apply(&mut ledger, job)).collect();
        // On error, dropping the senders tells the callers that the outcome is unknown.
        let answers = answers?;
        ledger.sync()?;
        syncs += 1;
        *durable.lock() = Durable { snapshot: ledger.snapshot(), syncs };
        answers.into_iter().for_each(|answer| answer());
        if stop {
            break;
        }
    }
    ledger.close()
}

/// Applies a job and defers its response. Fails only on a storage error.
fn apply(ledger: &mut Ledger, job: Job) -> Result<Reply, LedgerError> {
    fn defer<T: 'static>(
        answer: oneshot::Sender<Result<T, LedgerError>>,
        outcome: Result<T, LedgerError>,
    ) -> Result<Reply, LedgerError> {
        match outcome {
            Err(error @ LedgerError::Storage { .. }) => Err(error),
            // A caller that has gone will retry.
            outcome => Ok(Box::new(move || drop(answer.send(outcome)))),
        }
    }
    match job {
        Job::Authorize(payment, answer) => defer(answer, ledger.authorize(&payment)),
        Job::Void(transaction_id, answer) => defer(answer, ledger.void(&transaction_id)),
        Job::Fail(error) => Err(error),
        Job::Stop => Ok(Box::new(|| ())),
    }
}
