//! Whatever happens to a file, a format 2 ledger is migrated whole or refused.

use super::*;

const SEGMENT: &str = "ledger/log/0000000000000001.log";

fn assert_whole_or_refused(path: &Path, expected: &[Entry], case: &str) {
    // Twice, because a supervisor restarts the service: a refusal must not destroy the evidence.
    for _ in 0..2 {
        match reopen(path) {
            Ok(found) => return assert!(found == expected, "{case}: silent loss"),
            Err(error) => assert!(
                error.contains("it is corrupt: ") && error.contains(path.to_str().unwrap()),
                "{case}: {error}"
            ),
        }
    }
}

fn corrupt_every_file(image: &Image) {
    let expected = &reopen(materialize(image).path()).unwrap();
    assert_eq!(expected.len(), 201);
    for (name, bytes) in image {
        let check = |case: &str, altered: &[u8]| {
            let directory = materialize(image);
            fs::write(directory.path().join(name), altered).unwrap();
            assert_whole_or_refused(directory.path(), expected, &format!("{name:?} {case}"));
        };
        let end = used(bytes);
        // The last acknowledged record is the one that could pass for a torn write.
        let tail = if name == Path::new(SEGMENT) { end - 100 } else { end.saturating_sub(1) };
        for at in (0..end).step_by(end / 8 + 1).chain((tail..end).step_by(7)) {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            check(&format!("flipped at {at}"), &flipped);
            check(&format!("truncated at {at}"), &bytes[..at]);
        }
        for deleted in name.ancestors().filter(|path| path.file_name().is_some()) {
            let directory = materialize(image);
            let path = directory.path().join(deleted);
            fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
            assert_whole_or_refused(directory.path(), expected, &format!("{deleted:?} deleted"));
        }
    }
}

#[test]
fn nothing_is_lost_silently_after_a_graceful_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    drop(format2_ledger(directory.path(), 200));
    corrupt_every_file(&files(directory.path()));
}

#[test]
fn nothing_is_lost_silently_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let _open = format2_ledger(directory.path(), 200);
    corrupt_every_file(&files(directory.path()));
}

#[test]
fn a_zeroed_tail_is_detected_even_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let _open = format2_ledger(directory.path(), 200);
    let mut image = files(directory.path());
    image.get_mut(Path::new(SEGMENT)).unwrap()[4096..].fill(0);
    assert!(reopen(materialize(&image).path()).unwrap_err().contains("has lost the records after"));
}

#[test]
fn a_torn_unacknowledged_write_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let open = format2_ledger(directory.path(), 3);
    let acknowledged = reopen(materialize(&files(directory.path())).path());
    append(&open, &Entry::voided_unseen("a torn write".into()));
    let mut image = files(directory.path());
    let segment = image.get_mut(Path::new(SEGMENT)).unwrap();
    let end = used(segment);
    segment[end - 10..].fill(0);
    assert_eq!(reopen(materialize(&image).path()), acknowledged);
}

#[test]
fn an_inconsistent_entry_is_named() {
    let directory = tempfile::tempdir().unwrap();
    append(&format2_ledger(directory.path(), 1), &Entry::new("t".into(), 5, State::Approved, None));
    assert!(reopen(directory.path()).unwrap_err().contains("log position 4: "));
}
