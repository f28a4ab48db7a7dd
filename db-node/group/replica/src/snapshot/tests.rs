//! A source and a sink, with chunks repeated, lost and corrupted between them.

use std::path::PathBuf;
use std::sync::Arc;

use agora_machine::Record;
use agora_proto::snapshot::Chunk;
use tempfile::TempDir;

use super::*;
use crate::machine::FrozenState;

struct State(u8);

impl FrozenState for State {
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new((0..250).map(|key| Record { key: vec![key].into(), value: vec![self.0; 200].into() }))
    }
}

/// A transfer of which the first chunk has arrived.
async fn begun() -> (Source, Sink, TempDir) {
    let scratch = tempfile::tempdir().unwrap();
    let (mut source, sink) = (Source::new(1, Arc::new(State(1))), Sink::new(scratch.path().into()));
    sink.write(source.chunk(0).await.unwrap()).await.unwrap();
    (source, sink, scratch)
}

fn files(scratch: &TempDir) -> Vec<PathBuf> {
    scratch.path().read_dir().unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test]
async fn a_new_transfer_replaces_a_partial_one_and_survives_repeated_chunks() {
    let (_, sink, scratch) = begun().await;
    let mut source = Source::new(2, Arc::new(State(2)));
    for number in (0..).flat_map(|number| [number; 2]) {
        if let Some(file) = sink.write(source.chunk(number).await.unwrap()).await.unwrap() {
            assert!(number > 5 && file.records().unwrap().map(Result::unwrap).eq(State(2).records()));
            break;
        }
        assert_eq!((sink.resume_at(), files(&scratch).len()), (Some((2, number + 1)), 1));
    }
    assert_eq!((source.chunk(1).await, files(&scratch).len()), (None, 0));
}

#[tokio::test]
async fn a_corrupt_foreign_or_early_chunk_discards_the_transfer() {
    let next = begun().await.0.chunk(1).await.unwrap();
    for (chunk, why) in [
        (Chunk { records: next.records.slice(1..), ..next.clone() }, "checksum"),
        (Chunk { position: 2, ..next.clone() }, "out of order"),
        (Chunk { number: 2, ..next }, "out of order"),
    ] {
        let (_, sink, scratch) = begun().await;
        assert!(sink.write(chunk).await.unwrap_err().contains(why));
        assert_eq!((sink.resume_at(), files(&scratch).len()), (None, 0));
    }
}

#[tokio::test]
async fn a_snapshot_that_would_fill_the_disk_is_refused_and_so_is_the_next() {
    let (mut source, sink, scratch) = begun().await;
    let first = source.chunk(0).await.unwrap();
    // A sparse file.
    std::fs::File::options().write(true).open(&files(&scratch)[0]).unwrap().set_len(8 << 40).unwrap();
    for chunk in [source.chunk(1).await.unwrap(), first] {
        assert!(sink.write(chunk).await.unwrap_err().contains("free space"));
        assert!(files(&scratch).is_empty() && sink.check_space().is_err());
    }
}

#[tokio::test]
async fn an_abandoned_transfer_is_deleted() {
    let (_, sink, scratch) = begun().await;
    tokio::time::pause();
    for left in [1, 0] {
        tokio::time::advance(RESUME_WITHIN * 2 / 3).await;
        sink.drop_abandoned();
        assert_eq!(files(&scratch).len(), left);
    }
}

#[tokio::test]
async fn a_late_duplicate_does_not_restart_the_transfer() {
    let (mut source, sink, _scratch) = begun().await;
    let (one, two) = (source.chunk(1).await.unwrap(), source.chunk(2).await.unwrap());
    for chunk in [one.clone(), two, one] {
        sink.write(chunk).await.unwrap();
    }
    assert_eq!(sink.resume_at(), Some((1, 3)));
    let latest = 1 + transfer::WINDOW_CHUNKS_MAX as u64;
    source.chunk(latest).await.unwrap();
    assert_eq!([0, 1, 2, latest].map(|number| source.has_passed(number)), [false, true, false, false]);
}

#[tokio::test]
async fn a_window_of_concurrent_chunks_is_written_in_order_and_can_be_repeated() {
    let (mut source, sink, _scratch) = begun().await;
    for _ in 0..2 {
        let mut chunks = Vec::new();
        for number in 1..=transfer::WINDOW_CHUNKS_MAX as u64 {
            chunks.push(source.chunk(number).await.unwrap());
        }
        futures::future::try_join_all(chunks.into_iter().map(|chunk| sink.write(chunk))).await.unwrap();
        assert_eq!(sink.resume_at(), Some((1, 1 + transfer::WINDOW_CHUNKS_MAX as u64)));
    }
}

#[tokio::test]
async fn progress_follows_the_transfer_and_the_install_and_then_ends() {
    let (_, sink, _scratch) = begun().await;
    let (mut bytes, progress) = (Vec::new(), sink.progress());
    file::put(Record { key: vec![1].into(), value: vec![2; 3 << 20].into() }, &mut bytes);
    let first = Chunk { position: 2, checksum: crc32fast::hash(&bytes), ..Chunk::default() };
    sink.write(Chunk { records: bytes.into(), ..first.clone() }).await.unwrap();
    assert_eq!(progress.describe().unwrap(), "; snapshot: received 3 MiB");
    let file = sink.write(Chunk { number: 1, last: true, ..first }).await.unwrap().unwrap();
    assert_eq!(file.records().unwrap().count(), 1);
    assert_eq!(progress.describe().unwrap(), "; snapshot: installed 3 of 3 MiB");
    drop(file);
    assert_eq!(progress.describe(), None);
}

#[test]
fn a_reply_opens_the_window_of_the_last_release() {
    use prost::Message;

    let chunk = Some(Chunk { records: vec![7; 300].into(), ..Chunk::default() });
    let reply = agora_proto::broadcast::FetchChunkReply { chunk, ..Default::default() };
    assert!(agora_proto::snapshot::Capabilities::decode(encode_reply(&reply)).unwrap().pipelined);
    assert_eq!(Message::decode(encode_reply(&reply)), Ok(reply));
}
