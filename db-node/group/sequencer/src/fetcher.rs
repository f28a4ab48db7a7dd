//! Fetches a snapshot from a peer and installs it. The old state stays until the new one is complete.

use std::convert::Infallible;
use std::time::Duration;

use agora_broadcast::{MemberId, Slot};
use agora_group_replica::peer::{Fitness, Links, NodeId};
use agora_group_replica::snapshot::{self, RESUME_WITHIN, Sink, SnapshotFile, Window};
use agora_proto::broadcast::call::Body;
use agora_proto::broadcast::{Call, FetchChunk, FetchChunkReply};
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::applier::Job;
use crate::event::{Event, member_id};
use crate::{records, wire};

/// After this, the attempt fails, so that another donor can take over.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
const STOPPING: &str = "this node is stopping";

pub(crate) struct Fetcher {
    pub(crate) links: Links,
    pub(crate) sink: Sink,
    pub(crate) applier: mpsc::Sender<Job>,
    pub(crate) events: mpsc::Sender<Event>,
}

impl Fetcher {
    /// Fetches a snapshot whenever the protocol names a donor.
    pub(crate) async fn run(self, mut wanted: mpsc::Receiver<MemberId>) {
        let mut last_donor = None;
        while let Some(from) = self.next(&mut wanted).await {
            let resumed = last_donor.filter(|donor| self.can_donate(*donor)).zip(self.sink.resume_at());
            let Some((donor, at)) = resumed.or_else(|| Some((self.donor(from)?, (0, 0)))) else {
                continue;
            };
            last_donor = Some(donor);
            match self.fetch(donor, at).await {
                Ok(slot) => tracing::info!(slot = slot.0, "installed a snapshot"),
                Err(error) => tracing::warn!(from = %donor, error, "can't fetch a snapshot"),
            }
            // The protocol asks again if this one did not help.
            while wanted.try_recv().is_ok() {}
        }
    }

    fn can_donate(&self, node: NodeId) -> bool {
        self.links.fitness(node) > Some(Fitness::Damaged)
    }

    /// The protocol's choice, unless that has the damage mark: then the peer without one that has applied the most.
    fn donor(&self, suggested: MemberId) -> Option<NodeId> {
        let suggested = self.links.node(suggested.0.into())?;
        if self.can_donate(suggested) {
            return Some(suggested);
        }
        let peers = self.links.heard().into_iter().filter_map(|peer| Some((peer.note.applied, peer.node?)));
        peers
            .filter(|(applied, node)| *applied != Some(0) && self.can_donate(*node))
            .max()
            .map(|(_, node)| node)
    }

    async fn next(&self, wanted: &mut mpsc::Receiver<MemberId>) -> Option<MemberId> {
        if let Ok(from) = timeout(RESUME_WITHIN, wanted.recv()).await {
            return from;
        }
        let sink = self.sink.clone();
        tokio::task::spawn_blocking(move || sink.drop_abandoned()).await.ok()?;
        wanted.recv().await
    }

    async fn fetch(&self, donor: NodeId, (mut slot, mut number): (u64, u64)) -> Result<Slot, String> {
        if self.sink.resume_at().is_none() {
            // Check before the donor pins a snapshot and retains its log.
            self.sink.check_space()?;
        }
        tracing::info!(peer = %donor, chunk = number, "fetching a snapshot");
        let new_window = || Window::new(self.links.clone(), donor, OUTAGE_MAX);
        let (mut window, mut requested) = (new_window(), number);
        loop {
            while window.has_room() {
                let call = Call { body: Some(Body::FetchChunk(FetchChunk { slot, number: requested })) };
                window.send(call.encode_to_vec().into());
                requested = requested.saturating_add(1);
            }
            let reply = window.reply().await.ok_or("no request is in flight")?;
            let mut reply = FetchChunkReply::decode(reply.map_err(|error| error.to_string())?)
                .map_err(|error| error.to_string())?;
            let chunk = reply.chunk.take().ok_or("a reply without a chunk")?;
            if (chunk.position, chunk.number) != (slot, number) {
                // The donor has begun a new snapshot.
                (window, requested) = (new_window(), chunk.number.saturating_add(1));
            }
            (slot, number) = (chunk.position, chunk.number.saturating_add(1));
            if let Some(file) = self.sink.write(chunk).await? {
                return tokio::select! {
                    installed = self.install(member_id(donor), reply, file) => installed,
                    never = self.retain_log(donor, FetchChunk { slot, number: number - 1 }) => match never {},
                };
            }
        }
    }

    /// Repeats the request for the last chunk, which makes the donor retain its log during a long install.
    async fn retain_log(&self, donor: NodeId, last: FetchChunk) -> Infallible {
        let call = Call { body: Some(Body::FetchChunk(last)) }.encode_to_vec();
        loop {
            sleep(RESUME_WITHIN / 3).await;
            // At worst, another snapshot is needed.
            let _ = snapshot::exchange(&self.links, donor, call.clone().into(), OUTAGE_MAX).await;
        }
    }

    async fn install(
        &self,
        from: MemberId,
        header: FetchChunkReply,
        file: SnapshotFile,
    ) -> Result<Slot, String> {
        let epoch = wire::epoch(header.epoch, "epoch").map_err(|error| error.to_string())?;
        let base = records::read_base(&header.base).map_err(|error| error.to_string())?;
        let (slot, (done, installed)) = (base.slot, oneshot::channel());
        self.applier
            .send(Job::Install { slot, epoch: base.epoch, file, done })
            .await
            .map_err(|_| STOPPING)?;
        installed.await.map_err(|_| STOPPING)??;
        self.events.send(Event::SnapshotInstalled { from, epoch, base }).await.map_err(|_| STOPPING)?;
        Ok(slot)
    }
}
