//! Starts and serves a member of the ledger's group, and restores that group.

use std::io;
use std::path::PathBuf;

use agora_ledger::Posting;
use agora_net::Proof;
use agora_net::grpc::{Diverted, Grpc};
use agora_runtime::ClusterConfig;
use agora_storage::Repair;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::mpsc::UnboundedReceiver;

use super::handle::LedgerHandle;
use super::{install, migrate};
use crate::args::Kind;
use crate::new_shop::NewShop;
use crate::node::Node;
use crate::probes::Probes;
use crate::repair::Run;
use crate::{data, member};

/// A started member of the ledger's group.
pub struct LedgerNode(Node);

/// Starts the member `name` on the data in `path`. A ledger of an earlier format becomes a group of one.
///
/// # Errors
/// The directory holds something else, is in use or is corrupt beyond the node's own repair, or the disk failed.
pub fn start_ledger<'a>(
    run: Run,
    name: &'a str,
    path: PathBuf,
    proof: &'a Proof,
) -> BoxFuture<'a, anyhow::Result<LedgerNode>> {
    Box::pin(async move {
        let (me, mut alone) = (
            member::id_of(Kind::Financial, &run.config, name)?,
            member::members(Kind::Financial, &run.config),
        );
        alone.retain(|id, _| *id == me);
        data::check_owner(&path, me)?;
        let history = run.config.history;
        let open = move || {
            Repair::undo_interrupted(&path)?;
            migrate::migrate(&path, &alone, history).and_then(|()| data::open_ledger(&path, history))
        };
        let (opened, probes) = (tokio::task::spawn_blocking(open).await?, Probes::new(run.stop.clone()));
        Node::start(Kind::Financial, name, run, opened, proof, probes).await.map(LedgerNode)
    })
}

impl LedgerNode {
    /// The ledger, as this member serves it.
    pub fn ledger(&self) -> LedgerHandle {
        LedgerHandle::new(self.0.group.clone(), self.0.guard.clone())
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
        self.0.serve(Grpc::diverted(connections), Some(http)).boxed()
    }
}

/// Creates the data directories of all members in `config`, as a new group with these postings. Blocks.
///
/// # Errors
/// An entry is unreadable or a directory holds data: all stay as they were. Or a disk failed.
pub(crate) fn restore_ledger(
    shop: NewShop,
    config: &ClusterConfig,
    entries: &mut dyn Iterator<Item = io::Result<Posting>>,
) -> anyhow::Result<()> {
    let members = member::members(Kind::Financial, config);
    let paths: Vec<PathBuf> = members.values().map(|(name, _)| config.data_of(name)).collect();
    let created: Vec<&PathBuf> = paths.iter().filter(|path| !path.exists()).collect();
    install::restore(&paths, &members, config.history, shop, entries)
        .inspect_err(|_| created.into_iter().for_each(|path| drop(std::fs::remove_dir(path))))
}
