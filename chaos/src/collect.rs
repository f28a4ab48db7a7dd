//! Waits for quiescence and reads the final state: accounts through the REST API, and totals directly.

use std::collections::BTreeMap;
use std::time::Duration;

use agora_admin::{Checksums, ClusterStatus, Verdict, compare};
use agora_checker::history::{ItemSeen, PurchaseSeen};
use agora_checker::people::{People, Person};
use agora_checker::readings::{
    Books, Ledger, OrderReadings, Part, Readings, ReplicaReading, ReplicaState, SellerReading, Sum, Totals,
};
use agora_clients::model::Page;
use agora_clients::{BuyerClient, SellerClient};
use agora_db_client::{Customer, Database, Product};
use agora_proto::v1::customer::query::Body;
use agora_proto::v1::customer::{self, GetUnfinished};
use agora_proto::v1::product::{GetTotals, Query, query, response};
use agora_runtime::Role;
use anyhow::{Context, bail};
use futures::future::join_all;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::subject::Subject;
use crate::workload::{PASSWORD, client_options};

/// A reservation may outlive its purchase by a minute; sweeps take a few seconds more.
const RESERVATIONS_WITHIN: Duration = Duration::from_secs(90);
/// Limit on attempts to read while the totals keep changing.
const TRIES: u32 = 5;
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CALL_WITHIN: Duration = Duration::from_secs(20);

/// The final state.
#[derive(Default)]
pub struct FinalState {
    pub readings: Readings,
    pub orders: OrderReadings,
}

/// Stock, payment and refund totals at one time.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Balances {
    books: Books,
    refunded: Sum,
}

impl FinalState {
    /// Subtracts the totals from before the run.
    pub fn since(mut self, before: &Balances) -> Self {
        // A decrease leaves a total that no run explains, which the check then reports.
        self.orders.refunded = self.orders.refunded.since(before.refunded).unwrap_or(self.orders.refunded);
        FinalState { readings: self.readings.since(&before.books), ..self }
    }
}

/// The body of `GET /ledger`.
#[derive(Deserialize)]
struct Payments {
    approved: Sum,
    voided: Sum,
    refunded: Sum,
}

pub struct Collector {
    cluster: Subject,
    customer: Database<Customer>,
    product: Database<Product>,
    converge_within: Duration,
}

impl Collector {
    /// `converge_within` limits the wait for replicas to reach one position.
    pub fn new(cluster: Subject, converge_within: Duration) -> anyhow::Result<Self> {
        let (customer, product) = (cluster.database(Role::Customer)?, cluster.database(Role::Product)?);
        Ok(Collector { cluster, customer, product, converge_within })
    }

    /// Waits until no stock is reserved and no purchase or refund is unfinished; a failed purchase may still have a
    /// payment to void. A timeout is not an error: leftover reservations show in the totals.
    pub async fn settle(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + RESERVATIONS_WITHIN;
        while (self.totals().await?.reservations_held > 0
            || self.unfinished("purchases", Body::GetUnfinished).await? > 0
            || self.unfinished("refunds", Body::GetUnfinishedRefunds).await? > 0)
            && Instant::now() < deadline
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn unfinished(&self, what: &str, query: fn(GetUnfinished) -> Body) -> anyhow::Result<u64> {
        let deadline = std::time::Instant::now() + CALL_WITHIN;
        let response = self.customer.query(&query(GetUnfinished {}).into(), deadline).await;
        match response.with_context(|| format!("can't read the customer database's {what}"))?.body {
            Some(customer::response::Body::Unfinished(unfinished)) => Ok(unfinished.purchases),
            other => bail!("unexpected response to the customer database's {what} query: {other:?}"),
        }
    }

    pub(crate) async fn balances(&self) -> anyhow::Result<Balances> {
        let totals = self.totals().await?;
        let Payments { approved, voided, refunded } = self.ledger().await?;
        Ok(Balances { books: Books { totals, ledger: Ledger { approved, voided } }, refunded })
    }

    /// Waits for purchases and refunds to settle, then reads as much as possible.
    pub async fn read(&self, people: &People) -> FinalState {
        let mut state = match self.settle().await {
            Ok(()) => self.read_stable(people).await,
            Err(error) => {
                let mut state = FinalState::default();
                state.readings.miss(Part::Books, format!("{error:#}"));
                self.read_accounts(people, &mut state).await;
                state
            }
        };
        let has_lone_ledger = self.cluster.config().endpoints(Role::Financial).len() == 1;
        let groups = Role::GROUPS.into_iter().filter(|role| *role != Role::Financial || !has_lone_ledger);
        state.readings.replicas = join_all(groups.map(|role| self.replicas(role))).await;
        state
    }

    /// Rereads until the totals are stable, because abandoned calls may still take effect.
    async fn read_stable(&self, people: &People) -> FinalState {
        let mut tries = 0;
        loop {
            tries += 1;
            let before = self.balances().await;
            let mut state = FinalState::default();
            self.read_accounts(people, &mut state).await;
            match (before, self.balances().await) {
                (Ok(before), Ok(now)) if before == now || tries == TRIES => {
                    (state.readings.totals, state.readings.ledger) = (now.books.totals, now.books.ledger);
                    state.orders.refunded = now.refunded;
                    return state;
                }
                (Ok(_), Ok(_)) => sleep(TRY_AGAIN_AFTER).await,
                (Err(error), _) | (_, Err(error)) => {
                    state.readings.miss(Part::Books, format!("{error:#}"));
                    return state;
                }
            }
        }
    }

    async fn read_accounts(&self, people: &People, state: &mut FinalState) {
        if let Err(error) = accounts(&self.cluster, people, state).await {
            state.readings.miss(Part::Accounts, format!("{error:#}"));
        }
    }

    async fn totals(&self) -> anyhow::Result<Totals> {
        let query = Query::from(query::Body::GetTotals(GetTotals {}));
        let deadline = std::time::Instant::now() + CALL_WITHIN;
        let response =
            self.product.query(&query, deadline).await.context("can't read the product database's totals")?;
        let Some(response::Body::Totals(totals)) = response.body else {
            bail!("unexpected response to the product database's totals query: {response:?}");
        };
        Ok(Totals {
            items: totals.items,
            units_on_sale: totals.units_on_sale,
            units_reserved: totals.units_reserved,
            units_sold: totals.units_sold,
            units_listed: totals.units_listed,
            reservations_held: totals.reservations_held,
        })
    }

    async fn ledger(&self) -> anyhow::Result<Payments> {
        let url = format!("{}/ledger", self.cluster.endpoints().financial.trim_end_matches('/'));
        let http = self.cluster.config().dialer(Role::Financial)?.http().build()?;
        let answer =
            http.get(url).timeout(CALL_WITHIN).send().await.and_then(reqwest::Response::error_for_status);
        answer.context("can't read the ledger")?.json().await.context("can't parse the ledger")
    }

    async fn replicas(&self, role: Role) -> ReplicaReading {
        let nodes = self.cluster.config().endpoints(role).len();
        let deadline = Instant::now() + self.converge_within;
        let state = loop {
            let status = self.cluster.status(Checksums::Compute).await.ok();
            let detail =
                || status.as_ref().map_or_else(|| "no node responds".into(), |it| positions(it, role));
            match status.as_ref().map_or(Verdict::Silent, |status| compare(status, role)) {
                Verdict::Agree { nodes: told, applied, .. } if told == nodes => {
                    break ReplicaState::Equal { told, applied };
                }
                Verdict::Differ { .. } => break ReplicaState::Differ { detail: detail() },
                Verdict::Agree { nodes: told, applied, .. } if Instant::now() >= deadline => {
                    break ReplicaState::Equal { told, applied };
                }
                _ if Instant::now() >= deadline => break ReplicaState::Restless { detail: detail() },
                _ => sleep(POLL_INTERVAL).await,
            }
        };
        ReplicaReading { database: role.to_string(), nodes, state }
    }
}

/// Describes a group's nodes by position and checksum.
fn positions(status: &ClusterStatus, role: Role) -> String {
    let mut groups: BTreeMap<(Option<u64>, Option<&str>), Vec<&str>> = BTreeMap::new();
    for node in status.processes.iter().filter(|node| node.role == role) {
        groups.entry((node.applied, node.checksum.as_deref())).or_default().push(&node.name);
    }
    let describe = |((applied, checksum), names): ((Option<u64>, Option<&str>), Vec<&str>)| {
        let names = names.join(", ");
        match (applied, checksum) {
            (Some(applied), Some(checksum)) => format!("{names}: {checksum} at {applied}"),
            _ => format!("{names}: no answer"),
        }
    };
    groups.into_iter().map(describe).collect::<Vec<_>>().join("; ")
}

/// Stops at the first account that can't be read.
async fn accounts(cluster: &Subject, people: &People, state: &mut FinalState) -> anyhow::Result<()> {
    let FinalState { readings, orders } = state;
    for seller in &people.sellers {
        let reading = seller_reading(cluster, &seller.username).await;
        let reading = reading.with_context(|| format!("can't read the items of {}", seller.username))?;
        readings.sellers.insert(seller.user_id, reading);
    }
    for buyer in &people.buyers {
        let purchases = purchases(cluster, buyer, orders).await;
        let purchases =
            purchases.with_context(|| format!("can't read the purchases of {}", buyer.username))?;
        readings.purchases.insert(buyer.user_id, purchases);
    }
    Ok(())
}

async fn seller_reading(cluster: &Subject, username: &str) -> anyhow::Result<SellerReading> {
    let client = SellerClient::with_ca_cert(
        cluster.endpoints().seller,
        client_options(),
        cluster.ca_cert().as_deref(),
    )?;
    client.login(username, PASSWORD).await?;
    let mut items = Vec::new();
    let mut page = Page { limit: Some(100), cursor: None };
    loop {
        let found = client.items(&page).await?;
        items.extend(found.items.iter().map(ItemSeen::from));
        match found.next_cursor {
            Some(cursor) => page.cursor = Some(cursor),
            None => break,
        }
    }
    Ok(SellerReading { items, rating: client.rating().await? })
}

async fn purchases(
    cluster: &Subject,
    buyer: &Person,
    orders: &mut OrderReadings,
) -> anyhow::Result<Vec<PurchaseSeen>> {
    let client =
        BuyerClient::with_ca_cert(cluster.endpoints().buyer, client_options(), cluster.ca_cert().as_deref())?;
    client.login(&buyer.username, PASSWORD).await?;
    let mut purchases = Vec::new();
    let mut page = Page { limit: Some(100), cursor: None };
    loop {
        let found = client.orders(&page).await?;
        orders.add(buyer.user_id, &found);
        purchases.extend(found.orders.into_iter().map(|order| PurchaseSeen {
            purchase_id: order.purchase_id,
            total: order.total,
            lines: order.lines.into_iter().map(|it| it.line).collect(),
        }));
        match found.next_cursor {
            Some(cursor) => page.cursor = Some(cursor),
            None => return Ok(purchases),
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_admin::ProcessStatus;

    use super::*;

    #[test]
    fn positions_cover_every_node() {
        let node = |(name, reported): (&str, Option<(u64, &str)>)| {
            let mut node = ProcessStatus::new(name, Role::Product, ([127, 0, 0, 1], 1).into());
            (node.applied, node.checksum) = reported.map(|(at, sum)| (at, sum.to_owned())).unzip();
            node
        };
        let processes = [("a", Some((8, "x"))), ("b", Some((8, "y"))), ("c", Some((8, "x"))), ("d", None)];
        let status = ClusterStatus {
            cluster: "test".into(),
            data: "data".into(),
            processes: processes.into_iter().map(node).collect(),
        };
        assert_eq!(positions(&status, Role::Product), "d: no answer; a, c: x at 8; b: y at 8");
    }
}
