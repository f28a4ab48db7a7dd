//! The state machine that a simulated group runs, seen as named counters so that one checker covers all.

use agora_machine::{CLUSTER_VERSION, report_command};
use agora_product::ProductDb;
use agora_proto::common::Idempotency;
use agora_proto::system::Report;
use agora_proto::v1::product::{
    Command, Condition, Query, RegisterItem, Response, Search, command, query, response,
};
use bytes::Bytes;
use prost::Message;

use super::machine::{Counters, add, number};
use crate::MachineKind;

#[derive(Clone, Copy, Debug)]
pub(super) enum Workload {
    /// It does not deduplicate, so a command that the group applies twice shows.
    Counters,
    /// The real product database. A counter is an item's stock: registering the item again adds a unit, and a search reads it.
    Product,
}

/// Raises the cluster version to this build's.
pub(super) fn newest_version() -> Bytes {
    let (members, max_version, dedup_budget_bytes) = (vec![0], CLUSTER_VERSION, 1 << 30);
    report_command(Report { members, max_version, dedup_budget_bytes, ..Report::default() })
}

impl Workload {
    pub(super) fn kind(self) -> MachineKind {
        match self {
            Workload::Counters => MachineKind::of::<Counters>(),
            Workload::Product => MachineKind::of::<ProductDb>(),
        }
    }

    /// Adds one. The key is unique to the call.
    pub(super) fn increment(self, counter: &str, key: u64) -> Bytes {
        let Workload::Product = self else { return add(counter, 1) };
        let item = RegisterItem {
            seller_id: 1,
            name: counter.into(),
            category: 7,
            keywords: vec![counter.into()],
            condition: Condition::New.into(),
            price_cents: 100,
            quantity: 1,
        };
        let idempotency = Some(Idempotency::new("simulation", &key.to_be_bytes(), &[counter.as_bytes()]));
        Command { idempotency, body: Some(command::Body::RegisterItem(item)) }.encode_to_vec().into()
    }

    /// At some steps of a run, the command that moves history out of the state store.
    pub(super) fn upgrade(self, step: u64) -> Option<Bytes> {
        (matches!(self, Workload::Product) && step % 400 >= 390).then(newest_version)
    }

    pub(super) fn read(self, counter: &'static str) -> Bytes {
        let Workload::Product = self else { return counter.into() };
        let search = Search { category: None, keywords: vec![counter.into()], limit: 10, after: None };
        Query { body: Some(query::Body::Search(search)) }.encode_to_vec().into()
    }

    /// The counter's value in the response to either.
    pub(super) fn value(self, response: &[u8]) -> u64 {
        let Workload::Product = self else { return number(response) };
        match Response::decode(response).unwrap().body.unwrap() {
            response::Body::ItemRegistered(registered) => registered.quantity,
            response::Body::ItemPage(page) if page.items.len() <= 1 => {
                page.items.first().map_or(0, |item| item.quantity)
            }
            other => panic!("unexpected response: {other:?}"),
        }
    }
}
