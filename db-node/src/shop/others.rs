//! Calls to the nodes of the other stores, and to other groups of this one.
//!
//! Notes go only to the addresses in the cluster file, never to those in the record. Otherwise a copy of a shop that
//! runs elsewhere, as for a drill, would fence the original.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_net::{Dialer, HostPort, is_tls_refusal};
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, Description, Note, Store};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::hearsay::record_of;
use super::rules::NAMES_MAX;

/// A node that takes longer counts as down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without the answer of one node, all are asked.
const HEDGE_AFTER: Duration = Duration::from_millis(150);
pub(super) const MESSAGE_BYTES_MAX: usize = 48 << 10;
/// Three holders of this size and a note's own lists fit into a message, so no merged record outgrows it.
const HOLDER_BYTES_MAX: usize = 10 << 10;

/// Whether a note is of a known store, and within bounds.
pub(super) fn is_valid(note: &Note) -> bool {
    let fits = |names: &[String], addresses: &[String]| {
        names.len().max(addresses.len()) <= NAMES_MAX
            && names.iter().chain(addresses).map(String::len).sum::<usize>() <= HOLDER_BYTES_MAX
    };
    let mut holders = Store::ALL.into_iter().filter_map(|store| record_of(note)?.holder(store));
    Store::ALL.contains(&note.store())
        && record_of(note).is_none_or(|record| record.id != 0)
        && fits(&note.members, &note.addresses)
        && holders.all(|holder| fits(&holder.names, &holder.addresses))
}

/// What a node has answered.
pub(super) enum Answer {
    Note(Box<Note>),
    /// Its build lacks the service.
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

    /// Sends `own`, until a node answers with a current note of the same shop. Returns whether one has. A new node asks
    /// all at once; from then on, one call is enough in a sound shop.
    pub async fn exchange(&self, own: &Note, hear: &(dyn Fn(Store, Answer) + Sync)) -> bool {
        let preferred = self.preferred.swap(usize::MAX, Ordering::Relaxed);
        let ask = |index| async move {
            if preferred != index && preferred != usize::MAX {
                tokio::time::sleep(HEDGE_AFTER).await;
            }
            (index, self.ask(index, own).await)
        };
        let mut asked: FuturesUnordered<_> = (0..self.nodes.len()).map(ask).collect();
        while let Some((index, answer)) = asked.next().await {
            let confirms = matches!(&answer, Answer::Note(note) if confirms(own, note));
            hear(self.store, answer);
            if confirms {
                self.preferred.store(index, Ordering::Relaxed);
                return true;
            }
        }
        false
    }

    async fn ask(&self, index: usize, own: &Note) -> Answer {
        let (address, idle) = &self.nodes[index];
        // A connection is put back only after an answer, since one to a vanished machine would never fail.
        let Some(mut client) = idle.lock().take().or_else(|| client(&self.dialer, address)) else {
            return Answer::Nothing;
        };
        let is_unsupported =
            |status: &Status| matches!(status.code(), Code::Unimplemented | Code::PermissionDenied);
        match timeout(TIMEOUT, client.exchange(own.clone())).await {
            Ok(Ok(note)) if is_valid(note.get_ref()) && note.get_ref().store() == self.store => {
                *idle.lock() = Some(client);
                Answer::Note(Box::new(note.into_inner()))
            }
            Ok(Err(status)) if is_tls_refusal(&status) => Answer::TlsRefusal,
            Ok(Err(status)) if is_unsupported(&status) => Answer::Unsupported,
            _ => Answer::Nothing,
        }
    }
}

/// A superseded group or an old copy may not know the latest about the asker.
fn confirms(own: &Note, note: &Note) -> bool {
    let Some((known, theirs)) = record_of(own).zip(record_of(note)) else { return false };
    let is_superseded = [known, theirs]
        .iter()
        .filter_map(|it| it.holder(note.store()))
        .any(|it| it.generation > note.generation);
    let is_outdated = note.state.as_ref().is_some_and(|state| state.is_outdated);
    note.is_current && known.id == theirs.id && !is_superseded && !is_outdated
}

fn client(dialer: &Dialer, address: &HostPort) -> Option<ShopClient<Channel>> {
    let endpoint = address.endpoint().ok()?.connect_timeout(TIMEOUT);
    Some(ShopClient::new(dialer.connect_lazy(&endpoint)).max_decoding_message_size(MESSAGE_BYTES_MAX))
}

pub(super) async fn describe(dialer: &Dialer, address: String) -> Option<(String, Description)> {
    let mut client = client(dialer, &address.parse().ok()?)?;
    Some((
        address,
        timeout(TIMEOUT, client.describe(DescribeRequest::default())).await.ok()?.ok()?.into_inner(),
    ))
}
