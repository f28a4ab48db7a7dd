//! Calls to the nodes of the other stores, and to other groups of this one.
//!
//! Reports go only to the addresses in the cluster file, never to those in the record. Otherwise a copy of a shop that
//! runs elsewhere, as for a drill, would fence the original.

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_identity::wire::Wire;
use agora_identity::{Description, NAMES_MAX, Report, Store};
use agora_net::{Channel, Dialer, HostPort, is_tls_refusal};
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, Note};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};

/// A node that takes longer counts as down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without the answer of one node, all are asked.
const HEDGE_AFTER: Duration = Duration::from_millis(150);
pub(super) const MESSAGE_BYTES_MAX: usize = 48 << 10;
/// Three entries of this size and a report's own lists fit into a message, so no merged record outgrows it.
const ENTRY_BYTES_MAX: usize = 10 << 10;

/// `None` if the message is malformed or too large.
pub(super) fn parse(message: &Note) -> Option<Report> {
    let fits = |names: &[String], addresses: &[String]| {
        names.len().max(addresses.len()) <= NAMES_MAX
            && names.iter().chain(addresses).map(String::len).sum::<usize>() <= ENTRY_BYTES_MAX
    };
    Report::from_wire(message).filter(|Report { group, record, .. }| {
        let mut entries = record.iter().flat_map(|record| record.entries.iter().flatten());
        fits(&group.members, &group.addresses) && entries.all(|entry| fits(&entry.names, &entry.addresses))
    })
}

/// What a node has answered.
pub(super) enum Answer {
    Report(Box<Report>),
    /// It lacks the service, as another payment service does.
    Unsupported,
    TlsRefusal,
    Nothing,
}

/// The nodes of another store.
pub(super) struct OtherStore {
    pub store: Store,
    dialer: Dialer,
    nodes: Vec<(HostPort, Mutex<Option<ShopClient<Channel>>>)>,
    /// The node that last confirmed the shop.
    preferred: AtomicUsize,
}

impl OtherStore {
    pub fn new(store: Store, dialer: Dialer, addresses: Vec<HostPort>) -> OtherStore {
        let nodes = addresses.into_iter().map(|address| (address, Mutex::default())).collect();
        OtherStore { store, dialer, nodes, preferred: AtomicUsize::new(usize::MAX) }
    }

    /// Whether it has nodes in the cluster file, and none of them answers.
    pub(crate) async fn is_unreachable(&self, own: &Report) -> bool {
        let asked: FuturesUnordered<_> = (0..self.nodes.len()).map(|index| self.ask(index, own)).collect();
        let is_answer = |answer| ready(matches!(answer, Answer::Report(_) | Answer::Unsupported));
        !self.nodes.is_empty() && !asked.any(is_answer).await
    }

    /// Sends `own`, until a node with a quorum confirms the shop. Returns whether one has. A new node asks all at once;
    /// from then on, one call is enough in a sound shop.
    pub async fn exchange(&self, own: &Report, hear: &(dyn Fn(Answer) + Sync)) -> bool {
        let preferred = self.preferred.swap(usize::MAX, Ordering::Relaxed);
        let ask = |index| async move {
            if preferred != index && preferred != usize::MAX {
                tokio::time::sleep(HEDGE_AFTER).await;
            }
            (index, self.ask(index, own).await)
        };
        let mut asked: FuturesUnordered<_> = (0..self.nodes.len()).map(ask).collect();
        while let Some((index, answer)) = asked.next().await {
            let confirms = matches!(&answer, Answer::Report(report) if report.confirms(own));
            hear(answer);
            if confirms {
                self.preferred.store(index, Ordering::Relaxed);
                return true;
            }
        }
        false
    }

    async fn ask(&self, index: usize, own: &Report) -> Answer {
        let (address, idle) = &self.nodes[index];
        // A connection is put back only after an answer, since one to a vanished machine would never fail.
        let Some(mut client) = idle.lock().take().or_else(|| client(&self.dialer, address)) else {
            return Answer::Nothing;
        };
        let is_unsupported =
            |status: &Status| matches!(status.code(), Code::Unimplemented | Code::PermissionDenied);
        match timeout(TIMEOUT, client.exchange(own.to_wire())).await {
            Ok(Ok(message)) => {
                *idle.lock() = Some(client);
                let report = parse(message.get_ref()).filter(|report| report.group.store == self.store);
                report.map_or(Answer::Nothing, |report| Answer::Report(Box::new(report)))
            }
            Ok(Err(status)) if is_tls_refusal(&status) => Answer::TlsRefusal,
            Ok(Err(status)) if is_unsupported(&status) => Answer::Unsupported,
            _ => Answer::Nothing,
        }
    }
}

fn client(dialer: &Dialer, address: &HostPort) -> Option<ShopClient<Channel>> {
    let endpoint = address.endpoint().ok()?.connect_timeout(TIMEOUT);
    Some(ShopClient::new(dialer.connect_lazy(&endpoint)).max_decoding_message_size(MESSAGE_BYTES_MAX))
}

pub(super) async fn describe(dialer: &Dialer, address: String) -> Option<(String, Description)> {
    let mut client = client(dialer, &address.parse().ok()?)?;
    let described = timeout(TIMEOUT, client.describe(DescribeRequest::default())).await.ok()?.ok()?;
    Some((address, Description::from_wire(described.get_ref())?))
}
