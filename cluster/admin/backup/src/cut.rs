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

use agora_admin::{Access, Prober, Survey};
use agora_db_node::service::HOLD_MAX;
use agora_proto::admin::{Drained, HoldRequest};
use agora_proto::financial::{ONLY_REFUNDS, SNAPSHOT_PATH};
use agora_proto::shop::{HEADER, Wanted};
use agora_runtime::{ClusterConfig, Role};
use anyhow::{Context, anyhow, bail, ensure};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use tonic::Streaming;

use crate::export::Table;
use crate::nodes::{Node, Nodes, PROBE_TIMEOUT};
use crate::pinned::Pinned;

const FIRST_HOLD: Duration = Duration::from_millis(200);
/// The hold doubles after this many attempts have outlasted it: then the network is slow, and not just one attempt.
const OVERRUNS_PER_DOUBLING: u32 = 3;
const PIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Three pinned stores, ready for transfer.
pub(crate) struct Cut {
    pub ledger: reqwest::Response,
    pub customer: Pinned,
    pub product: Pinned,
}

/// Attempts cuts, and adapts the hold to the network.
pub(crate) struct Coordinator<'a> {
    cluster: &'a ClusterConfig,
    access: Access,
    prober: Prober,
    /// The group id of a ledger that is being rebuilt, and so is read although it is not the shop's yet.
    rebuilt: Option<u64>,
    ledger_query: String,
    overruns: u32,
}

impl<'a> Coordinator<'a> {
    pub(crate) fn new(
        cluster: &'a ClusterConfig,
        rebuilt: Option<u64>,
        only: Option<Table>,
    ) -> anyhow::Result<Self> {
        let ledger_query =
            if only == Some(Table::Refunds) { format!("?{ONLY_REFUNDS}") } else { String::new() };
        let (access, prober) = (Access::for_cluster(cluster)?, Prober::for_cluster(cluster)?);
        Ok(Coordinator { cluster, access, prober, rebuilt, ledger_query, overruns: 0 })
    }

    /// Finds the shop's groups. Fails if a store is not the shop's, which no retry would change.
    pub(crate) async fn survey(&self) -> anyhow::Result<Survey> {
        let survey = Survey::take(&self.prober, self.cluster).await;
        let mut needed =
            Role::GROUPS.into_iter().filter(|role| *role != Role::Financial || self.rebuilt.is_none());
        needed.find_map(|role| survey.foreign_because(role)).map_or(Ok(survey), |why| Err(anyhow!(why)))
    }

    pub(crate) async fn attempt(&mut self, survey: &Survey) -> anyhow::Result<Cut> {
        let (cluster, access) = (self.cluster, &self.access);
        // Connect first: no client should wait for a handshake, or for a store that is down.
        let http = access.http(Role::Financial);
        let [customer, product] = [Role::Customer, Role::Product].map(|role| access.dialer(role));
        let (customer, product, financial) = tokio::join!(
            Nodes::find(&customer, cluster, survey, Role::Customer),
            Nodes::find(&product, cluster, survey, Role::Product),
            self.find_ledger(&http, survey),
        );
        let customer = customer.context("the customer database is unavailable")?;
        let product = product.context("the product database is unavailable")?;
        let ledger = financial.context("the financial service is unavailable")?;

        let (started, duration) = (Instant::now(), hold_duration(self.overruns));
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
        // Another process may have taken a node's address since the survey. After the pin, that would break its stream.
        for node in [customer.fastest.name(), product.fastest.name()] {
            ensure!(survey.is_unchanged(&self.prober, node).await, "{node}: it no longer serves the shop");
        }
        Ok(cut)
    }

    /// The request for the snapshot of the first member that answers a linearizable read.
    async fn find_ledger(
        &self,
        http: &reqwest::Client,
        survey: &Survey,
    ) -> anyhow::Result<reqwest::RequestBuilder> {
        let members: Vec<_> = match self.rebuilt {
            Some(group) => self
                .cluster
                .endpoints(Role::Financial)
                .iter()
                .map(|member| (member.clone(), Wanted::Rebuild(group)))
                .collect(),
            None => {
                let serving = survey.serving(Role::Financial)?;
                serving.into_iter().map(|(member, identity)| (member, Wanted::Shop(identity))).collect()
            }
        };
        let mut probes = FuturesUnordered::new();
        for (member, wanted) in members {
            let (url, wanted) = (self.cluster.url(&member.address), wanted.to_header().unwrap_or_default());
            let [read, snapshot] = ["/ledger", &format!("{SNAPSHOT_PATH}{}", self.ledger_query)]
                .map(|path| http.get(format!("{url}{path}")).header(HEADER, &wanted));
            probes.push(async move { (member.name, succeeds(read).await, snapshot) });
        }
        let mut failures = Vec::new();
        while let Some((name, read, snapshot)) = probes.next().await {
            match read {
                Ok(()) => return Ok(snapshot),
                Err(why) => failures.push(format!("{name}: {}", why.root_cause())),
            }
        }
        bail!(failures.join("; "))
    }
}

fn hold_duration(overruns: u32) -> Duration {
    FIRST_HOLD.saturating_mul(2_u32.saturating_pow(overruns / OVERRUNS_PER_DOUBLING)).min(HOLD_MAX)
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
    let cut = Cut { ledger, customer, product: product_state };
    Ok((product.barrier().await? == pinned_at).then_some(cut))
}

async fn succeeds(request: reqwest::RequestBuilder) -> anyhow::Result<()> {
    let response = request.timeout(PROBE_TIMEOUT).send().await?;
    // Reading the body also returns the connection to the pool.
    let (status, body) = (response.status(), response.text().await?);
    ensure!(status.is_success(), "{status} {:.1000}", body.trim());
    Ok(())
}

fn unavailable(error: reqwest::Error) -> anyhow::Error {
    anyhow!("the financial service is unavailable: {}", anyhow!(error).root_cause())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_export_of_refunds_adds_a_query_to_the_ledgers_path() {
        let cluster = ClusterConfig::default();
        let query = |only| Coordinator::new(&cluster, None, only).unwrap().ledger_query;
        assert_eq!([None, Some(Table::Charges), Some(Table::Refunds)].map(query), ["", "", "?refunds"]);
    }

    #[test]
    fn the_hold_grows_only_after_repeated_overruns_and_is_capped() {
        let holds = [0, 2, 3, 6, 9, u32::MAX].map(|overruns| hold_duration(overruns).as_millis());
        assert_eq!(holds, [200, 200, 400, 800, 1600, 1600]);
    }
}
