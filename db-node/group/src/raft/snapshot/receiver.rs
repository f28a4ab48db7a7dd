//! Collects the pieces of a snapshot in a file, checks them, loads them, and has openraft install the whole.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::file;
use crate::machine::{AnyMachine, MachineKind};
use crate::raft::log::store::LogStore;
use crate::raft::state_machine;
use crate::raft::types::{Snapshot, SnapshotData, SnapshotMeta, SnapshotState, Vote};
use crate::raft::validate;
use crate::raft::view::View;
use crate::raft::wire;
use crate::room::Room;
use crate::spool::{self, Spool};
use crate::{background, runtime};

/// After so long without a piece no further one comes: a sender gives up sooner, and the next leader may have all in its log.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Receives one snapshot at a time: the first piece of another one takes the place of what was there. All clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotReceiver {
    kind: MachineKind,
    room: Room,
    log: LogStore,
    incoming: Arc<Mutex<Option<Incoming>>>,
    installing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct Incoming {
    snapshot_id: String,
    next: u64,
    last_piece_at: Instant,
    checksum: crc32fast::Hasher,
    spool: Spool,
    received: ReceivedFile,
}

/// A file of length-delimited records that removes itself.
#[derive(Debug)]
struct ReceivedFile {
    path: PathBuf,
}

impl Drop for ReceivedFile {
    fn drop(&mut self) {
        if let Err(error) = spool::remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "can't remove the file of a snapshot");
        }
    }
}

/// What became of a piece.
enum Taken {
    More,
    StartAgain,
    Whole(ReceivedFile),
}

impl SnapshotReceiver {
    /// Collects snapshots of such a state machine in files of this directory.
    pub(crate) fn new(kind: MachineKind, scratch: PathBuf, log: LogStore) -> SnapshotReceiver {
        let room = Room::new(scratch);
        SnapshotReceiver { kind, room, log, incoming: Arc::default(), installing: Arc::default() }
    }

    /// Removes the first part of a snapshot whose rest does not come. Blocks.
    pub(crate) fn drop_abandoned(&self) {
        // Whoever has it is writing a piece.
        if let Some(mut incoming) = self.incoming.try_lock() {
            incoming.take_if(|incoming| incoming.last_piece_at.elapsed() >= ABANDONED_AFTER);
        }
    }

    /// Takes a piece from the leader by this vote; with the last one the snapshot is installed. As long as that takes, its sender is listened to.
    pub(crate) async fn receive(
        &self,
        view: &View,
        vote: Vote,
        mut chunk: pb::SnapshotChunk,
    ) -> Result<pb::SnapshotReply, String> {
        let _listening = view.listen(vote);
        // An earlier leader must not take the place of the one that sends a snapshot now.
        if let Some(higher) = self.log.vote().filter(|own| *own > vote) {
            return Ok(pb::SnapshotReply { start_again: false, vote: Some(wire::vote_to_pb(higher)) });
        }
        let last = chunk.last.take();
        let (room, incoming) = (self.room.clone(), Arc::clone(&self.incoming));
        let whole = last.is_some();
        let taken = runtime::blocking(move || take(&room, &mut incoming.lock(), &chunk, whole)).await;
        match (taken.map_err(|error| error.to_string())??, last) {
            (Taken::Whole(received), Some(last)) => {
                let meta = SnapshotMeta {
                    last_log_id: wire::peers_log_id(last.log_id).map_err(|malformed| malformed.0)?,
                    last_membership: wire::stored_membership(last.membership)
                        .map_err(|malformed| malformed.0)?,
                };
                state_machine::check(&meta, &last.position)?;
                let known = validate::known_to(vote, &self.log, view.metrics().local_committed);
                validate::snapshot(vote, &meta, known)?;
                let (raft, kind) = (view.raft.clone(), self.kind);
                let one_at_a_time = Arc::clone(&self.installing);
                // It goes on when the peer does not wait for it any more.
                let installed = runtime::spawn(async move {
                    let _one_at_a_time = one_at_a_time.lock().await;
                    tracing::info!(snapshot = %meta, "installing a snapshot");
                    let machine = load(kind, received).await?;
                    // If openraft declines it, it is not freed there, where nothing may block.
                    let share = machine.frozen();
                    let (position, state) = (last.position.to_vec(), SnapshotState::Received(machine));
                    let snapshot = Snapshot { meta, snapshot: SnapshotData { position, state } };
                    let reply = raft.install_full_snapshot(vote, snapshot).await;
                    drop(runtime::blocking(move || drop(share)));
                    reply.map_err(|error| error.to_string())
                });
                let reply = installed.await.map_err(|error| error.to_string())??;
                Ok(pb::SnapshotReply { start_again: false, vote: Some(wire::vote_to_pb(reply.vote)) })
            }
            (Taken::StartAgain, _) => Ok(pb::SnapshotReply { start_again: true, vote: None }),
            _ => Ok(pb::SnapshotReply { start_again: false, vote: None }),
        }
    }
}

/// Before openraft hears of it: here records that make no state are an error for their sender, and not the end of this node.
async fn load(kind: MachineKind, received: ReceivedFile) -> Result<Box<dyn AnyMachine>, String> {
    let loaded = runtime::blocking(move || background::run(|| file::load(kind, &received.path)));
    loaded.await.map_err(|error| error.to_string())?
}

fn take(
    room: &Room,
    incoming: &mut Option<Incoming>,
    chunk: &pb::SnapshotChunk,
    whole: bool,
) -> Result<Taken, String> {
    if chunk.number == 0 {
        *incoming = Some(begin(&room.directory, &chunk.snapshot_id)?);
    }
    let Some(current) = incoming.as_mut() else { return Ok(Taken::StartAgain) };
    if current.snapshot_id != chunk.snapshot_id || current.next != chunk.number {
        *incoming = None;
        return Ok(Taken::StartAgain);
    }
    current.checksum.update(&chunk.records);
    if current.checksum.clone().finalize() != chunk.checksum {
        *incoming = None;
        return Err("a snapshot chunk does not match its checksum".into());
    }
    (current.next, current.last_piece_at) = (current.next + 1, Instant::now());
    // Said here, since openraft takes a disk that is full when it installs a snapshot for the end of this node.
    if let Err(full) = room.make_sure(&current.received.path) {
        *incoming = None;
        return Err(format!(
            "no disk space for a snapshot: it can't be written to {}: {full}",
            room.directory.display()
        ));
    }
    current.spool.append(&chunk.records).map_err(|error| format!("can't write a snapshot: {error}"))?;
    if !whole {
        return Ok(Taken::More);
    }
    Ok(incoming.take().map_or(Taken::StartAgain, |done| Taken::Whole(done.received)))
}

fn begin(scratch: &Path, snapshot_id: &str) -> Result<Incoming, String> {
    let path = scratch.join(format!("snapshot-{}", unique()));
    let spool = Spool::create(&path).map_err(|error| format!("can't create {}: {error}", path.display()))?;
    let (checksum, received) = (crc32fast::Hasher::new(), ReceivedFile { path });
    Ok(Incoming {
        snapshot_id: snapshot_id.into(),
        next: 0,
        last_piece_at: Instant::now(),
        checksum,
        spool,
        received,
    })
}

/// A number that no other file of this process has.
fn unique() -> u64 {
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(number: u64, records: &'static [u8], all_so_far: &[u8]) -> pb::SnapshotChunk {
        let checksum = crc32fast::hash(all_so_far);
        pb::SnapshotChunk {
            snapshot_id: "s".into(),
            number,
            records: records.into(),
            checksum,
            ..Default::default()
        }
    }

    fn files(scratch: &Path) -> usize {
        std::fs::read_dir(scratch).unwrap().count()
    }

    #[test]
    fn pieces_make_up_the_whole_and_nothing_is_left_of_it_afterwards() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, mut incoming) = (Room::new(scratch.path().into()), None);
        let first = take(&room, &mut incoming, &chunk(0, b"one ", b"one "), false).unwrap();
        assert!(matches!(first, Taken::More));
        let Ok(Taken::Whole(received)) = take(&room, &mut incoming, &chunk(1, b"two", b"one two"), true)
        else {
            panic!("the last piece makes it whole");
        };
        assert_eq!(std::fs::read(&received.path).unwrap(), b"one two");
        drop(received);
        assert_eq!(files(scratch.path()), 0);
    }

    #[test]
    fn a_damaged_piece_is_refused_and_all_before_it_dropped() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, mut incoming) = (Room::new(scratch.path().into()), None);
        take(&room, &mut incoming, &chunk(0, b"one ", b"one "), false).unwrap();
        let damaged = take(&room, &mut incoming, &chunk(1, b"tvo", b"one two"), true);
        assert!(damaged.is_err_and(|why| why.contains("checksum")));
        assert_eq!((incoming.is_none(), files(scratch.path())), (true, 0));
    }

    #[test]
    fn what_there_is_no_room_for_is_refused_and_all_before_it_dropped() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, mut incoming) = (Room::new(scratch.path().into()), None);
        take(&room, &mut incoming, &chunk(0, b"one ", b"one "), false).unwrap();
        // So large that there is no room for a state of it, but for a hole in the file.
        let path = &incoming.as_ref().unwrap().received.path;
        std::fs::File::options().write(true).open(path).unwrap().set_len(8 << 40).unwrap();
        for next in [chunk(1, b"two", b"one two"), chunk(0, b"one ", b"one ")] {
            let refused = take(&room, &mut incoming, &next, false);
            assert!(refused.is_err_and(|why| why.contains("free space")));
            assert_eq!((incoming.is_none(), files(scratch.path())), (true, 0));
        }
    }

    #[test]
    fn a_piece_that_is_not_the_next_one_starts_all_again() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, mut incoming) = (Room::new(scratch.path().into()), None);
        for (known, number) in [(false, 1), (true, 2), (true, 5)] {
            if known {
                take(&room, &mut incoming, &chunk(0, b"one ", b"one "), false).unwrap();
            }
            let taken = take(&room, &mut incoming, &chunk(number, b"x", b"x"), false);
            assert!(matches!(taken, Ok(Taken::StartAgain)));
            assert_eq!((incoming.is_none(), files(scratch.path())), (true, 0));
        }
    }

    #[test]
    fn a_piece_of_another_snapshot_starts_all_again_though_it_would_fit() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, mut incoming) = (Room::new(scratch.path().into()), None);
        take(&room, &mut incoming, &chunk(0, b"one ", b"one "), false).unwrap();
        let other = pb::SnapshotChunk { snapshot_id: "other".into(), ..chunk(1, b"two", b"one two") };
        assert!(matches!(take(&room, &mut incoming, &other, true), Ok(Taken::StartAgain)));
        assert_eq!((incoming.is_none(), files(scratch.path())), (true, 0));
    }

    #[test]
    fn another_snapshot_takes_the_place_of_a_half_one() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, mut incoming) = (Room::new(scratch.path().into()), None);
        take(&room, &mut incoming, &chunk(0, b"old", b"old"), false).unwrap();
        take(&room, &mut incoming, &chunk(0, b"new", b"new"), false).unwrap();
        assert_eq!(files(scratch.path()), 1);
        let Ok(Taken::Whole(received)) = take(&room, &mut incoming, &chunk(1, b"er", b"newer"), true) else {
            panic!("the last piece makes it whole");
        };
        assert_eq!(std::fs::read(&received.path).unwrap(), b"newer");
    }
}
