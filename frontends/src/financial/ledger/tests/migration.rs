//! Migration from format 1.
//!
//! Release 70edfea wrote the fixture: 40 authorizations and 3 voids, with a restart halfway and kill -9 at the end.
//! `answers.csv` and `totals.json` hold its last responses.

use std::fs;
use std::path::PathBuf;

use memchr::memmem;

use super::support::*;
use super::*;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/ledger-format-1").join(name)
}

fn assert_migrates(path: &Path) {
    let mut ledger = Ledger::open(path, NONE).unwrap();
    let totals = fs::read_to_string(fixture("totals.json")).unwrap();
    assert_eq!(serde_json::to_string(&ledger.snapshot().totals).unwrap(), totals.trim());
    for line in fs::read_to_string(fixture("answers.csv")).unwrap().lines() {
        let fields: Vec<_> = line.split(',').collect();
        let decision = ledger.authorize(&payment(fields[0], fields[1].parse().unwrap())).unwrap();
        assert_eq!(
            decision,
            Decision { approved: !fields[2].is_empty(), authorization_id: fields[2].into() }
        );
    }
    assert_eq!(ledger.snapshot().totals.transactions(), 41);
    let mut names: Vec<_> = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["conf", "ledger"]);
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    let old = files(&fixture("financial"));
    let done = materialize(&old);
    assert_migrates(done.path());
    let store = files(&done.path().join("ledger"));
    let store_in = |parent: &str| -> Image {
        store.iter().map(|(name, bytes)| (Path::new(parent).join(name), bytes.clone())).collect()
    };
    let file = |name: &str, bytes: &[u8]| Image::from([(name.into(), bytes.to_vec())]);
    let marker = fs::read(done.path().join("conf")).unwrap();
    for leftovers in [
        vec![file("snap.7FFFFFFFFFFFFFFF.generating", b"half")],
        vec![file("ledger.new/identity", b"half"), file("format1.copy/db", b"half")],
        vec![store_in("ledger.new"), file("conf.new", b"ago")],
        vec![store_in("ledger.new"), file("conf", &marker)],
        vec![store_in("ledger"), file("conf", &marker)],
        vec![store_in("ledger"), file("conf", &marker), file("db", &[0; 100])],
    ] {
        let mut image = old.clone();
        image.extend(leftovers.into_iter().flatten());
        let directory = materialize(&image);
        assert_migrates(directory.path());
        assert_migrates(directory.path());
    }
    assert!(sled::open(done.path()).is_err(), "the old release must not start an empty ledger here");
    assert_migrates(done.path());
}

#[test]
fn neither_the_salt_nor_a_fingerprint_survives() {
    let old = files(&fixture("financial"));
    let salt = sled::open(materialize(&old).path()).unwrap().get("salt").unwrap().unwrap();
    let fingerprint = |n| {
        key_hash(&[&salt, format!("t-{n}").as_bytes(), b"Ada Lovelace", b"4111111111111111"])[..4].to_vec()
    };
    let directory = materialize(&old);
    let snapshot = body(Ledger::open(directory.path(), NONE).unwrap().snapshot());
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
