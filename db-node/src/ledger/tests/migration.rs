//! Migration from formats 1 and 2.
//!
//! Release 70edfea wrote the fixture: 40 authorizations and 3 voids, with a restart halfway and kill -9 at the end.
//! `answers.csv` and `totals.json` hold its last responses.

use agora_ledger::{Totals, requests};
use agora_machine::Timestamp;
use agora_proto::key_hash;
use agora_proto::ledger::Response;
use agora_proto::ledger::response::Body;
use memchr::memmem;
use prost::Message;

use super::*;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/ledger-format-1").join(name)
}

fn assert_has_the_fixture(path: &Path) {
    use agora_machine::StateMachine;
    let mut ledger = agora_ledger::Ledger::load(migrated(path).unwrap().snapshot().1.records()).unwrap();
    let body = |response: bytes::Bytes| Response::decode(response).unwrap().body.unwrap();
    for line in fs::read_to_string(fixture("answers.csv")).unwrap().lines() {
        let fields: Vec<_> = line.split(',').collect();
        let retry = requests::authorize(
            requests::charge(fields[0].into(), fields[1].parse().unwrap(), "new".into()),
            [0; 4],
        );
        assert_eq!(
            body(ledger.apply(Timestamp(1), &retry.encode_to_vec())),
            Body::AuthorizationId(fields[2].into())
        );
    }
    let totals = ledger.query(Timestamp(1), &requests::get_totals().encode_to_vec()).unwrap();
    let Body::Totals(totals) = body(totals) else { panic!("no totals") };
    let totals: Totals = agora_machine::decode(&totals).unwrap();
    assert_eq!(
        serde_json::to_string(&totals).unwrap(),
        fs::read_to_string(fixture("totals.json")).unwrap().trim()
    );
}

/// Interrupts the migration of `old` at each step, and checks that the next starts finish it.
fn interrupt_each_step(old: &Image, check: impl Fn(&Path)) {
    let done = materialize(old);
    check(done.path());
    let mut node = files(done.path());
    let marker = Image::from([node.remove_entry(Path::new("conf")).unwrap()]);
    let moved_up = |is_moved: fn(&Path) -> bool| -> Image {
        let place =
            |name: &PathBuf| if is_moved(name) { name.clone() } else { Path::new("node.new").join(name) };
        node.iter().map(|(name, bytes)| (place(name), bytes.clone())).collect()
    };
    let file = |name: &str, bytes: &[u8]| Image::from([(name.into(), bytes.to_vec())]);
    for leftovers in [
        vec![file("snap.7FFFFFFFFFFFFFFF.generating", b"half")],
        vec![
            file("node.new/identity", b"half"),
            file("node.tmp/x", b"half"),
            file("format1.copy/db", b"half"),
        ],
        vec![moved_up(|_| false), file("conf.new", b"ago")],
        vec![moved_up(|_| false), marker.clone()],
        vec![moved_up(|name| name.starts_with("identity")), marker.clone()],
        vec![moved_up(|name| !name.starts_with("identity")), marker.clone()],
        vec![moved_up(|_| true), marker.clone(), file("db", &[0; 100]), file("ledger/identity", b"")],
    ] {
        let mut image = old.clone();
        image.extend(leftovers.into_iter().flatten());
        let directory = materialize(&image);
        check(directory.path());
        check(directory.path());
        let is_old = |name: &&str| directory.path().join(name).exists();
        assert_eq!(["db", "ledger", "node.new", "node.tmp", "format1.copy"].into_iter().find(is_old), None);
    }
    assert!(sled::open(done.path()).is_err(), "release 70edfea must not start an empty ledger here");
    check(done.path());
}

#[test]
fn a_crash_at_any_step_loses_nothing_of_format_1() {
    interrupt_each_step(&files(&fixture("financial")), assert_has_the_fixture);
}

#[test]
fn a_crash_at_any_step_loses_nothing_of_format_2() {
    let old = tempfile::tempdir().unwrap();
    drop(format2_ledger(old.path(), 2));
    let expected = [
        Entry::new("t-1".into(), 1, State::Voided, Some("auth-1".into())),
        Entry::new("t-2".into(), 2, State::Approved, Some("auth-2".into())),
        Entry::voided_unseen("late".into()),
    ];
    interrupt_each_step(&files(old.path()), |path| assert_eq!(reopen(path).unwrap(), expected));
    // Release 97b8a18 was killed right after its own commit point.
    fs::rename(old.path().join("ledger"), old.path().join("ledger.new")).unwrap();
    assert_eq!(reopen(old.path()).unwrap(), expected);
}

#[test]
fn a_directory_with_something_else_is_left_alone() {
    let image = Image::from([("thesis.txt".into(), b"irreplaceable".to_vec())]);
    let directory = materialize(&image);
    assert!(reopen(directory.path()).unwrap_err().contains(directory.path().to_str().unwrap()));
    assert!(files(directory.path()) == image);
}

#[test]
fn a_migrated_directory_that_lost_its_files_is_not_taken_for_a_new_one() {
    let directory = materialize(&files(&fixture("financial")));
    reopen(directory.path()).unwrap();
    let mut image = files(directory.path());
    image.retain(|name, _| name == Path::new("conf"));
    assert!(reopen(materialize(&image).path()).unwrap_err().contains("identity is missing"));
}

#[test]
fn neither_the_salt_nor_a_fingerprint_survives() {
    let old = files(&fixture("financial"));
    let salt = sled::open(materialize(&old).path()).unwrap().get("salt").unwrap().unwrap();
    let fingerprint = |n| {
        key_hash(&[&salt, format!("t-{n}").as_bytes(), b"Ada Lovelace", b"4111111111111111"])[..4].to_vec()
    };
    let directory = materialize(&old);
    let snapshot = body(&migrated(directory.path()).unwrap());
    let new = files(directory.path());
    for secret in (1..=40).map(fingerprint).chain([salt.to_vec()]) {
        let holds = |bytes: &Vec<u8>| memmem::find(bytes, &secret).is_some();
        assert!(old.values().any(holds));
        assert!(!new.values().any(holds) && !holds(&snapshot));
    }
}

#[test]
fn a_corrupt_source_is_refused_and_left_unchanged() {
    let mut image = files(&fixture("financial"));
    let db = image.get_mut(Path::new("db")).unwrap();
    let at = memmem::find(db, b"t-30").unwrap();
    db[at] ^= 1;
    let directory = materialize(&image);
    let error = reopen(directory.path()).unwrap_err();
    assert!(error.contains("in the file db are unreadable"), "{error}");
    assert!(files(directory.path()) == image);
    fs::write(directory.path().join("accept-loss"), "").unwrap();
    assert_eq!(reopen(directory.path()).unwrap().len(), 30);

    image.insert("db".into(), Vec::new());
    assert!(reopen(materialize(&image).path()).is_err());
    image.remove(Path::new("db"));
    assert!(reopen(materialize(&image).path()).unwrap_err().contains("the file db is missing"));
}

#[test]
fn a_ledger_that_the_old_release_has_open_is_refused() {
    let directory = materialize(&files(&fixture("financial")));
    let _old = sled::open(directory.path()).unwrap();
    assert!(reopen(directory.path()).unwrap_err().contains("in use"));
}
