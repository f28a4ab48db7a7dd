//! Serves snapshots to members that are behind the log, one transfer for each.

use std::sync::Arc;

use agora_broadcast::{MemberId, Slot};
use agora_group_replica::replica::Replica;
use agora_group_replica::snapshot::{RESUME_WITHIN, Source};
use agora_proto::broadcast::{FetchChunk, FetchChunkReply};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::event::Event;
use crate::{position, records, wire};

const STOPPING: &str = "this node is stopping";

pub(crate) struct Donor {
    replica: Replica,
    events: mpsc::Sender<Event>,
    transfers: Vec<Mutex<Option<Transfer>>>,
}

struct Transfer {
    slot: Slot,
    header: FetchChunkReply,
    source: Source,
    used_at: Instant,
}

impl Transfer {
    async fn chunk(&mut self, number: u64) -> Option<FetchChunkReply> {
        self.used_at = Instant::now();
        Some(FetchChunkReply { chunk: Some(self.source.chunk(number).await?), ..self.header.clone() })
    }
}

impl Donor {
    pub(crate) fn new(replica: Replica, events: mpsc::Sender<Event>, members: usize) -> Arc<Donor> {
        Arc::new(Donor { replica, events, transfers: (0..members).map(|_| Mutex::default()).collect() })
    }

    /// The requested chunk, or else the first one of a new snapshot.
    pub(crate) async fn chunk(&self, to: MemberId, fetch: FetchChunk) -> Result<FetchChunkReply, String> {
        let mut current = self.transfers.get(usize::from(to.0)).ok_or("no such member")?.lock().await;
        if current
            .as_ref()
            .is_some_and(|transfer| transfer.slot.0 == fetch.slot && transfer.source.has_passed(fetch.number))
        {
            return Err("a late duplicate of a snapshot request".into());
        }
        if let Some(transfer) = current.as_mut().filter(|transfer| transfer.slot.0 == fetch.slot)
            && let Some(reply) = transfer.chunk(fetch.number).await
        {
            // Renews the retention of the log after the snapshot.
            self.events.send(Event::GivesSnapshot { to, slot: transfer.slot }).await.map_err(|_| STOPPING)?;
            return Ok(reply);
        }
        Ok(current.insert(self.begin(to).await?).chunk(0).await.ok_or(STOPPING)?)
    }

    async fn begin(&self, to: MemberId) -> Result<Transfer, &'static str> {
        let replica = self.replica.clone();
        let (position, state) =
            tokio::task::spawn_blocking(move || replica.snapshot()).await.map_err(|_| STOPPING)?;
        let (slot, (answer, answered)) = (position::slot(position.as_deref()), oneshot::channel());
        self.events.send(Event::BaseAt { to, slot, answer }).await.map_err(|_| STOPPING)?;
        let (epoch, base) = answered.await.map_err(|_| STOPPING)?.ok_or("the log was just purged; retry")?;
        tracing::info!(peer = %to, slot = slot.0, "sending a snapshot");
        let header = FetchChunkReply {
            chunk: None,
            epoch: Some(wire::epoch_to(epoch)),
            base: records::base(&base).into(),
        };
        Ok(Transfer { slot, header, source: Source::new(slot.0, state), used_at: Instant::now() })
    }

    /// Drops abandoned transfers, because a live snapshot doubles the memory of every changed record.
    pub(crate) async fn expire(self: Arc<Self>) {
        loop {
            sleep(RESUME_WITHIN / 10).await;
            for transfer in &self.transfers {
                transfer.lock().await.take_if(|transfer| transfer.used_at.elapsed() >= RESUME_WITHIN);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_broadcast::{Base, Epoch, MemberList};
    use agora_group_replica::machine::MachineKind;
    use agora_storage::{Directory, Identity};

    use super::*;
    use crate::support::Counters;

    #[tokio::test]
    async fn asking_for_the_last_chunk_again_renews_the_retention_and_begins_no_snapshot() {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        let replica = Replica::open(MachineKind::of::<Counters>(), store).unwrap();
        let add = (agora_machine::Timestamp(1), crate::support::add("a", 1));
        replica.apply(&[add], position::of(Slot(7), Epoch::BOOTSTRAP)).unwrap();
        let (events, mut driver) = mpsc::channel(8);
        let (donor, to) = (Donor::new(replica, events, 2), MemberId(1));
        let answer_base = async {
            let Some(Event::BaseAt { answer, .. }) = driver.recv().await else { panic!("no snapshot began") };
            answer.send(Some((Epoch::BOOTSTRAP, Base::founded(MemberList::default())))).unwrap();
        };
        let (first, ()) = tokio::join!(donor.chunk(to, FetchChunk::default()), answer_base);
        assert!(!first.unwrap().chunk.unwrap().last);
        for _ in 0..3 {
            let fetched = donor.chunk(to, FetchChunk { slot: 7, number: 1 });
            let reply = tokio::time::timeout(RESUME_WITHIN, fetched).await.unwrap();
            assert!(reply.unwrap().chunk.unwrap().last);
            assert!(matches!(driver.try_recv(), Ok(Event::GivesSnapshot { slot: Slot(7), .. })));
        }
    }
}
