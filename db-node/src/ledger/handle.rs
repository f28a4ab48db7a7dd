//! Typed calls to the ledger's group.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use agora_group::{Failure, GroupHandle, RaftMember, catch_history_failure};
use agora_ledger::{Total, Totals, requests, snapshot};
use agora_machine::ORDERS;
use agora_machine::TableId;
use agora_proto::common::{Code, Refusal};
use agora_proto::ledger::response::Body;
use agora_proto::ledger::{Charge, Command, Query, Response};
use agora_proto::shop::{Description, Wanted};
use bytes::Bytes;
use prost::Message;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};

use crate::shop::Guard;

/// For how long a command with an unknown outcome is sent again: longer than an election.
const RETRY_FOR: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Snapshots in flight. Each has a thread.
const SNAPSHOTS_MAX: usize = 4;

/// Why a call to the ledger has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LedgerError {
    /// The state machine refused it.
    #[error("{}", .0.detail)]
    Refused(Refusal),
    /// It had no effect, and may succeed later or at another member.
    #[error("{0}")]
    NotDone(String),
    /// It may have taken effect, or still may.
    #[error("{0}")]
    Unknown(String),
}

impl From<Failure> for LedgerError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::OutcomeUnknown(_) => LedgerError::Unknown(failure.to_string()),
            failure => LedgerError::NotDone(failure.to_string()),
        }
    }
}

/// The ledger at one member. All calls are linearizable. Cheap to clone.
#[derive(Clone)]
pub struct LedgerHandle {
    group: GroupHandle,
    guard: Guard,
    wanted: Wanted,
    snapshots: Arc<Semaphore>,
}

impl LedgerHandle {
    pub(super) fn new(group: GroupHandle, guard: Guard) -> Self {
        LedgerHandle { group, guard, wanted: Wanted::Any, snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)) }
    }

    /// The same ledger for a caller that says which one it wants. A rebuild gets past the alarm only with reads.
    pub fn wanted(&self, wanted: Wanted) -> LedgerHandle {
        LedgerHandle { wanted, ..self.clone() }
    }

    /// Checks that this is the ledger that the caller wants, as every call does.
    pub async fn admit(&self) -> Result<(), LedgerError> {
        Ok(self.guard.admit(self.wanted).await?)
    }

    /// Its place in the shop.
    pub fn describe(&self) -> Description {
        self.guard.describe()
    }

    /// Why this member takes no new payments.
    pub(crate) fn refuses_payments_because(&self) -> Option<String> {
        let is_full = self.group.system().is_some_and(|it| it.cluster.is_disk_full());
        self.not_ready_because()
            .or_else(|| is_full.then(|| "the ledger's disks are nearly full: make room on a majority".into()))
            .or_else(|| self.guard.refuses_because())
    }

    /// Records a decision, unless the transaction has one. Returns the authorization id, which is empty if the payment
    /// is declined.
    pub async fn authorize(
        &self,
        decision: Charge,
        card_fingerprint: [u8; 4],
    ) -> Result<String, LedgerError> {
        match self.execute(requests::authorize(decision, card_fingerprint)).await? {
            Body::AuthorizationId(id) => Ok(id),
            _ => Err(unexpected()),
        }
    }

    /// Ensures that nothing is charged for a transaction, now or later. Returns false if it has refunds, and so stays.
    pub async fn void(&self, transaction_id: String) -> Result<bool, LedgerError> {
        Ok(matches!(self.execute(requests::void(transaction_id)).await?, Body::Done(_)))
    }

    /// Pays back part of a charge, once for each refund id. Returns false if there is no such charge left.
    pub async fn refund(
        &self,
        transaction_id: String,
        refund_id: String,
        cents: u64,
    ) -> Result<bool, LedgerError> {
        let command = requests::refund(transaction_id, refund_id, cents);
        let mut outcome = self.execute(command.clone()).await;
        if matches!(&outcome, Err(LedgerError::Refused(refusal)) if refusal.code() == Code::Unavailable) {
            self.wait_for_cluster_version().await;
            outcome = self.execute(command).await;
        }
        match outcome? {
            Body::Refunded(refunded) => Ok(refunded),
            _ => Err(unexpected()),
        }
    }

    /// The count and the sum of the refunds that were paid.
    pub async fn refund_total(&self) -> Result<Total, LedgerError> {
        match self.query(requests::get_refund_total()).await? {
            Body::Totals(total) => agora_machine::decode(&total).map_err(LedgerError::Unknown),
            _ => Err(unexpected()),
        }
    }

    /// The counts and sums of all transactions.
    pub async fn totals(&self) -> Result<Totals, LedgerError> {
        match self.query(requests::get_totals()).await? {
            Body::Totals(totals) => agora_machine::decode(&totals).map_err(LedgerError::Unknown),
            _ => Err(unexpected()),
        }
    }

    /// Pins the ledger, and streams its [snapshot] with backpressure.
    pub async fn snapshot(
        &self,
        only: Option<TableId>,
    ) -> Result<mpsc::Receiver<io::Result<Vec<u8>>>, LedgerError> {
        let busy = |_| LedgerError::NotDone("too many snapshots are in flight: try again in a moment".into());
        let permit = Arc::clone(&self.snapshots).try_acquire_owned().map_err(busy)?;
        self.totals().await?;
        let group = self.group.clone();
        let pinned = tokio::task::spawn_blocking(move || group.snapshot()).await.ok().flatten();
        let (_, state) = pinned.ok_or_else(|| LedgerError::NotDone("this member is stopping".into()))?;
        let (chunks, stream) = mpsc::channel(1);
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let records = || only.map_or_else(|| state.records(), |id| state.table(id));
            let send = || snapshot::chunks(records()).try_for_each(|chunk| chunks.blocking_send(chunk));
            if let Err(error) = catch_history_failure(send) {
                drop(chunks.blocking_send(Err(io::Error::other(error))));
            }
        });
        Ok(stream)
    }

    /// Why this member can't serve now.
    pub fn not_ready_because(&self) -> Option<String> {
        self.group.status().not_ready_because
    }

    /// The voters and learners, as this member knows them.
    pub fn members(&self) -> Vec<RaftMember> {
        self.group.members().members
    }

    /// A new or restored group takes calls a moment before its members' reports raise the cluster version.
    async fn wait_for_cluster_version(&self) {
        let is_behind = || self.group.system().is_some_and(|it| it.cluster.version < ORDERS);
        let began = Instant::now();
        while is_behind() && began.elapsed() < RETRY_FOR {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Retries across a change of leader, since all commands are idempotent.
    async fn execute(&self, command: Command) -> Result<Body, LedgerError> {
        self.admit().await?;
        let (command, began) = (Bytes::from(command.encode_to_vec()), Instant::now());
        agora_runtime::recorder::calls::submitting(&command);
        let mut unknown = None;
        loop {
            match self.group.execute(command.clone()).await {
                Ok(response) => return parse(response),
                Err(failure @ Failure::OutcomeUnknown(_)) if began.elapsed() < RETRY_FOR => {
                    unknown = Some(failure)
                }
                Err(failure) => return Err(unknown.unwrap_or(failure).into()),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn query(&self, query: Query) -> Result<Body, LedgerError> {
        parse(self.guard.query(self.wanted, query.encode_to_vec().into()).await?)
    }
}

fn parse(response: Bytes) -> Result<Body, LedgerError> {
    match Response::decode(response).ok().and_then(|response| response.body).ok_or_else(unexpected)? {
        Body::Refusal(refusal) => Err(LedgerError::Refused(refusal)),
        body => Ok(body),
    }
}

fn unexpected() -> LedgerError {
    LedgerError::Unknown("an unexpected response from the ledger".into())
}
