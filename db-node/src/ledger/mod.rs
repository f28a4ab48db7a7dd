//! The node inside the financial service: a member of the ledger's Raft group.
//!
//! The service owns the port, which it shares with SOAP, and passes the gRPC connections on to the node.

mod files;
mod format1;
mod format2;
mod handle;
mod migration;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;

use agora_ledger::Posting;
use agora_net::{Accepted, Credentials};
use agora_process::ClusterFile;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;

pub use handle::{LedgerError, LedgerHandle};

use crate::args::Kind;
use crate::connections::Connection;
use crate::member;
use crate::node::{self, Grpc, Node, PREFACE_TIMEOUT};
use crate::probes::Probes;

/// A gRPC connection, with the permit that counts it towards the service's limit.
pub type Diverted = (Accepted, Box<dyn Send>);

/// A started member of the ledger's group.
pub struct LedgerNode(Node);

impl LedgerNode {
    /// Starts the member `name` of the file on the data in `path`. A ledger of an earlier format becomes a group of one.
    ///
    /// # Errors
    /// The directory holds something else, is in use or is corrupt, or the disk failed.
    pub fn start<'a>(
        file: &'a ClusterFile,
        name: &'a str,
        path: PathBuf,
        credentials: Option<&'a Credentials>,
        stop: CancellationToken,
    ) -> BoxFuture<'a, anyhow::Result<LedgerNode>> {
        Box::pin(async move {
            let (me, mut alone) =
                (member::id_of(Kind::Financial, file, name)?, member::members(Kind::Financial, file));
            alone.retain(|id, _| *id == me);
            let open = move || migration::migrate(&path, &alone).and_then(|()| node::open_ledger(&path));
            let (directory, probes) = (tokio::task::spawn_blocking(open).await??, Probes::new(stop.clone()));
            Node::start(Kind::Financial, name, file, directory, credentials, probes, stop)
                .await
                .map(LedgerNode)
        })
    }

    /// The ledger, as this member serves it.
    pub fn ledger(&self) -> LedgerHandle {
        LedgerHandle::new(self.0.group.clone())
    }

    /// Runs `http` and serves the gRPC connections, until shutdown or until the member fails. After a shutdown `http`
    /// should end, once its requests have.
    ///
    /// # Errors
    /// The member failed.
    pub fn serve(
        self,
        connections: UnboundedReceiver<Diverted>,
        http: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let connection =
            |(it, permit): Diverted| Ok(Connection::new(it.stream, it.caller, PREFACE_TIMEOUT, permit));
        // The end of the stream would close the peers' connections before the drain.
        let incoming = UnboundedReceiverStream::new(connections).map(connection).chain(stream::pending());
        self.0.serve(Grpc { incoming: incoming.boxed(), accepts_http1: false }, Some(http)).boxed()
    }
}

/// Creates the data directories of all members in `file`, as a new group with these postings. Blocks.
///
/// # Errors
/// An entry is unreadable or a directory holds data: all stay as they were. Or a disk failed.
pub fn restore(
    file: &ClusterFile,
    entries: &mut dyn Iterator<Item = io::Result<Posting>>,
) -> anyhow::Result<()> {
    let members = member::members(Kind::Financial, file);
    let paths: Vec<PathBuf> = members.values().map(|(name, _)| file.data_of(name)).collect();
    let created: Vec<&PathBuf> = paths.iter().filter(|path| !path.exists()).collect();
    migration::restore(&paths, &members, entries)
        .inspect_err(|_| created.into_iter().for_each(|path| drop(std::fs::remove_dir(path))))
}
