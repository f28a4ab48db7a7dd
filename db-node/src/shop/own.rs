//! Reads this node's report from its group.

use std::num::NonZeroU64;
use std::time::Duration;

use agora_group::{GroupHandle, Peers};
use agora_identity::wire::Wire;
use agora_identity::{
    ClusterId, FIRST_VERSION, Generation, Group, NAMES_MAX, RECORD_VERSION, Report, State, Store,
};
use agora_proto::common::Role;
use agora_proto::ledger;
use agora_proto::v1::{customer, product};
use bytes::Bytes;
use prost::Message;
use tokio::time::timeout;

use crate::args::Kind;

pub(super) struct Own {
    pub kind: Kind,
    pub name: String,
    pub group: GroupHandle,
    /// The group's members in the cluster file.
    pub listed: Peers,
}

/// What a store holds, which is the only evidence in a shop without a record.
#[derive(Default)]
struct Contents {
    is_empty: bool,
    refers_to: &'static [Store],
}

impl Own {
    /// What this node has applied, which may lag.
    pub fn applied(&self) -> Report {
        self.report(Contents::default())
    }

    /// The same after a linearizable read. `None` if the group does not answer within `patience`.
    pub async fn current(&self, patience: Duration) -> Option<Report> {
        if self.group.protocol_status().not_ready_because.is_some() {
            return None;
        }
        let report = self.report(timeout(patience, self.read()).await.ok()??);
        (!report.group.members.is_empty()).then_some(Report { has_quorum: true, ..report })
    }

    fn report(&self, contents: Contents) -> Report {
        let (cluster, state) = self.group.shop().borrow().clone();
        let State { record, is_new, is_outdated, has_new_writes } =
            State::from_wire(&state).unwrap_or_default();
        // A restored or recovered group is the shop's own, whatever it holds.
        let is_empty = contents.is_empty && cluster.id_floor == 0;
        // A group is ready a moment before its members' reports raise the version, which marks it as new.
        let will_record =
            cluster.members.values().flatten().all(|report| report.max_version >= RECORD_VERSION);
        let is_new = is_new || is_empty && cluster.version == FIRST_VERSION && will_record;
        let list = self.group.members();
        let members =
            list.members.into_iter().take(NAMES_MAX).map(|member| match self.listed.get(&member.seat) {
                Some((name, address)) if member.name.is_empty() => (name.clone(), address.to_string()),
                _ => (member.name, member.address),
            });
        let (members, addresses) = members.unzip();
        let (cluster_id, generation) =
            (NonZeroU64::new(list.group).map(ClusterId), Generation(cluster.id_floor));
        Report {
            node: self.name.clone(),
            group: Group { store: self.kind.store(), cluster_id, generation, members, addresses, is_new },
            has_quorum: false,
            record,
            is_outdated,
            has_new_writes,
            cluster_version: cluster.version,
            is_empty,
            refers_to: contents.refers_to.to_vec(),
        }
    }

    async fn read(&self) -> Option<Contents> {
        let totals = self.query(self.kind.barrier_query()).await?;
        if self.group.shop().borrow().1.record.as_ref().is_some_and(|record| record.financial.is_some()) {
            return Some(Contents::default());
        }
        match self.kind {
            Kind::Customer => self.read_customers().await,
            Kind::Product => match product::Response::decode(totals).ok()?.body? {
                product::response::Body::Totals(totals) if totals.items == 0 && totals.units_sold == 0 => {
                    Some(Contents { is_empty: true, refers_to: &[] })
                }
                _ => Some(Contents { is_empty: false, refers_to: &[Store::Customer] }),
            },
            Kind::Financial => match ledger::Response::decode(totals).ok()?.body? {
                ledger::response::Body::Totals(totals) => {
                    let totals: agora_ledger::Totals = agora_machine::decode(&totals).ok()?;
                    Some(Contents { is_empty: totals.approved.count == 0, refers_to: &[] })
                }
                _ => None,
            },
        }
    }

    async fn read_customers(&self) -> Option<Contents> {
        use customer::query::Body::{GetAccount, GetAnyPurchase};
        use customer::response::Body::{Account, PurchaseId};
        let first = |role: Role| GetAccount(customer::GetAccount { role: role.into(), user_id: 1 });
        for question in [GetAnyPurchase(customer::Empty::default()), first(Role::Seller), first(Role::Buyer)]
        {
            let response = self.query(customer::Query::from(question).encode_to_vec()).await?;
            let refers_to: &[_] = match customer::Response::decode(response).ok()?.body? {
                PurchaseId(id) if !id.is_empty() => &[Store::Product, Store::Ledger],
                Account(_) => &[],
                _ => continue,
            };
            return Some(Contents { is_empty: false, refers_to });
        }
        Some(Contents { is_empty: true, refers_to: &[] })
    }

    async fn query(&self, query: Vec<u8>) -> Option<Bytes> {
        self.group.query_unchecked(query.into()).await.ok()
    }
}
