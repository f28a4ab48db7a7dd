//! A consistent cut of the three stores, by optimistic validation and without clocks.
//!
//! 1. Hold the commands that arrive at the product nodes, and drain those in flight.
//! 2. Pin the product database, then the customer database, then the ledger, each linearizably.
//! 3. Validate that the product database has not moved, and release the hold.
//!
//! After step 3 both databases are as they were at one instant: when the customer database was pinned. The ledger is slightly
//! newer, which is harmless. A payment is authorized only after its stock is reserved and voided only after that is released, so
//! each extra entry belongs to a purchase that is in flight in the cut, and a finisher will undo it. A refund is
//! paid only after the product database has recorded its return, so the cut has that refund, and a finisher will complete it.
//!
//! Validation alone gives safety. The hold only makes it likely to succeed, so it may expire or miss a node.

use std::time::{Duration, Instant};

use agora_admin::internal::ledger_refusal;
use agora_admin::{Access, Prober};
use agora_db_node::service::HOLD_MAX;
use agora_ledger::internal::SNAPSHOT_PATH;
use agora_process::Role;
use agora_process::internal::ClusterConfig;
use agora_proto::admin::snapshot_part::Part;
use agora_proto::admin::{Drained, HoldRequest, SnapshotPart, Transfer};
use agora_proto::snapshot::Records;
use anyhow::{Context, anyhow, bail, ensure};
use futures::channel::mpsc;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use tonic::Streaming;

use crate::nodes::{Node, Nodes, PROBE_TIMEOUT, failed};

const FIRST_HOLD: Duration = Duration::from_millis(200);
/// The hold doubles after this many attempts have outlasted it: then the network is slow, and not just one attempt.
const OVERRUNS_PER_DOUBLING: u32 = 3;
const PIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Three pinned stores, ready for transfer.
pub(crate) struct Cut {
    pub ledger: reqwest::Response,
    pub customer: Pinned,
    pub product: Pinned,
    /// Set if the ledger lacks the shop's payments.
    pub ledger_refusal: Option<String>,
}

/// Attempts cuts, and adapts the hold to the network.
#[derive(Default)]
pub(crate) struct Coordinator {
    overruns: u32,
}

impl Coordinator {
    pub(crate) async fn attempt(&mut self, cluster: &ClusterConfig, access: &Access) -> anyhow::Result<Cut> {
        // Connect first: no client should wait for a handshake, or for a store that is down.
        let http = access.http(Role::Financial);
        let [customer, product] = [Role::Customer, Role::Product].map(|role| access.dialer(role));
        let (customer, product, financial) = tokio::join!(
            Nodes::find(&customer, &cluster.cluster, &cluster.customer),
            Nodes::find(&product, &cluster.cluster, &cluster.product),
            find_ledger(&http, cluster),
        );
        let customer = customer.context("the customer database is unavailable")?;
        let product = product.context("the product database is unavailable")?;
        let (ledger, ledger_refusal) = financial?;
        let ledger = http.get(ledger + SNAPSHOT_PATH);

        let (started, duration) = (Instant::now(), self.hold_duration());
        let holds = join_all(product.all().map(|node| hold(node, duration))).await;
        let cut = timeout(PIN_TIMEOUT, pin(&product.fastest, &customer.fastest, ledger)).await;
        drop(holds);
        tracing::debug!(elapsed = ?started.elapsed(), "released the hold");
        let cut = cut.ok().context("a store stopped answering while it was pinned")??;
        if cut.is_none() && started.elapsed() >= duration / 2 {
            self.overruns += 1;
        }
        let cut =
            cut.context("the product database kept changing: are all its nodes reachable from here?")?;
        Ok(Cut { ledger_refusal, ..cut })
    }

    fn hold_duration(&self) -> Duration {
        FIRST_HOLD.saturating_mul(2_u32.saturating_pow(self.overruns / OVERRUNS_PER_DOUBLING)).min(HOLD_MAX)
    }
}

/// Holds a node's commands until the stream is dropped. Waits for them to drain for at most half of the hold.
async fn hold(node: &Node, duration: Duration) -> Option<Streaming<Drained>> {
    let request = HoldRequest { duration_ms: duration.as_millis().try_into().ok()? };
    let mut held = None;
    let drain = async { held.insert(node.admin().hold(request).await?.into_inner()).message().await };
    let _best_effort = timeout(duration / 2, drain).await;
    held
}

/// `None`: validation failed.
async fn pin(
    product: &Node,
    customer: &Node,
    ledger: reqwest::RequestBuilder,
) -> anyhow::Result<Option<Cut>> {
    let (pinned_at, product_state) = Pinned::at(product).await?;
    let (_, customer) = Pinned::at(customer).await?;
    let ledger = ledger.send().await.and_then(reqwest::Response::error_for_status).map_err(unavailable)?;
    let cut = Cut { ledger, customer, product: product_state, ledger_refusal: None };
    Ok((product.barrier().await? == pinned_at).then_some(cut))
}

/// The URL of the first member that answers a linearizable read and knows the shop's witness. Failing that, the URL of
/// one that does not know it, with its refusal.
async fn find_ledger(
    http: &reqwest::Client,
    cluster: &ClusterConfig,
) -> anyhow::Result<(String, Option<String>)> {
    let witness = Prober::for_cluster(cluster)?.any_purchase(cluster, PROBE_TIMEOUT).await;
    let witness = witness.as_deref();
    let probe = |url: String| async move { ledger_refusal(http, &url, witness).await.map(|why| (url, why)) };
    let urls = cluster.endpoints(Role::Financial).iter().map(|member| cluster.url(&member.address));
    let mut probes: FuturesUnordered<_> = urls.map(probe).collect();
    let mut found = Err(anyhow!("the financial service has no members"));
    while let Some(probed) = probes.next().await {
        match probed {
            Ok((url, None)) => return Ok((url, None)),
            other => found = found.or(other.map_err(unavailable)),
        }
    }
    found
}

fn unavailable(error: reqwest::Error) -> anyhow::Error {
    anyhow!("the financial service is unavailable: {}", anyhow!(error).root_cause())
}

/// A snapshot that a node keeps until this is dropped.
pub(crate) struct Pinned {
    node: String,
    start: Option<mpsc::Sender<Transfer>>,
    parts: Streaming<SnapshotPart>,
    received: u64,
}

impl Pinned {
    async fn at(node: &Node) -> anyhow::Result<(u64, Pinned)> {
        let (start, requests) = mpsc::channel(1);
        let parts = node.admin().snapshot(requests).await.map_err(|status| failed(node.name(), &status))?;
        let mut pinned =
            Pinned { node: node.name().into(), start: Some(start), parts: parts.into_inner(), received: 0 };
        match pinned.next_part().await? {
            Part::Pinned(position) => Ok((position.applied, pinned)),
            _ => bail!("{}: its snapshot has no position", pinned.node),
        }
    }

    /// `None` once all records have arrived.
    pub(crate) async fn next_batch(&mut self) -> anyhow::Result<Option<Records>> {
        if let Some(mut start) = self.start.take() {
            // If the stream is broken, reading from it gives the cause.
            let _ = start.try_send(Transfer {});
        }
        match self.next_part().await? {
            Part::Records(batch) => {
                self.received += batch.records.len() as u64;
                Ok(Some(batch))
            }
            Part::End(sent) => {
                ensure!(sent == self.received, "{}: {} of {sent} records arrived", self.node, self.received);
                Ok(None)
            }
            Part::Pinned(_) => bail!("{}: its snapshot has two positions", self.node),
        }
    }

    async fn next_part(&mut self) -> anyhow::Result<Part> {
        let message = self.parts.message().await.map_err(|status| failed(&self.node, &status))?;
        message
            .and_then(|message| message.part)
            .with_context(|| format!("{}: its snapshot ended early", self.node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hold_grows_only_after_repeated_overruns_and_is_capped() {
        let holds =
            [0, 2, 3, 6, 9, u32::MAX].map(|overruns| Coordinator { overruns }.hold_duration().as_millis());
        assert_eq!(holds, [200, 200, 400, 800, 1600, 1600]);
    }
}
