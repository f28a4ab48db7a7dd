//! The calls of cluster version 7.

use agora_proto::v1::customer::{Empty, command, query, response};

use super::*;

fn encoded(body: command::Body) -> Vec<u8> {
    let mut bytes = Vec::new();
    body.encode(&mut bytes);
    bytes
}

/// A key is one byte, and 0 stands for none.
fn rotation(old: u8, new: u8, overlap_ms: u64) -> Vec<u8> {
    let mut rotation = agora_proto::v1::customer::RotateSigningKey::default();
    [rotation.old, rotation.new] =
        [old, new].map(|key| (key > 0).then(|| SigningKey { pkcs8: vec![key].into() }));
    rotation.overlap_ms = overlap_ms;
    encoded(command::Body::RotateSigningKey(rotation))
}

impl Subject {
    fn accepts(&mut self, command: &[u8]) -> bool {
        assert!(
            CustomerDb::check(command).is_ok()
                && CustomerDb::command_sender(command) == agora_machine::Sender::Operator
        );
        let response = Response::decode(self.db.apply(Timestamp(self.now), command)).unwrap();
        self.db = CustomerDb::load(self.db.records()).unwrap();
        !matches!(response.body.unwrap(), response::Body::Refusal(_))
    }

    fn ask_about_keys(&self, body: query::Body) -> response::Body {
        let mut query = Vec::new();
        body.encode(&mut query);
        Response::decode(self.db.query(Timestamp(self.now), &query).unwrap()).unwrap().body.unwrap()
    }

    /// Oldest first.
    fn verifying_keys(&self) -> Vec<u8> {
        let response::Body::SigningKeys(keys) =
            self.ask_about_keys(query::Body::GetSigningKeys(Empty::default()))
        else {
            panic!("no keys")
        };
        keys.retired.iter().map(|key| key.pkcs8[0]).chain(keys.current.map(|key| key.pkcs8[0])).collect()
    }
}

#[test]
fn before_version_7_a_command_leaves_the_state_of_an_unknown_one() {
    for command in [rotation(0, 1, 5), encoded(command::Body::RecordBackup(Empty::default()))] {
        let mut subject = Subject::with_buyer().at_version(6);
        subject.now += 5;
        let mut old_build = subject.db.clone();
        old_build.apply(Timestamp(subject.now), &[]);
        assert!(!subject.accepts(&command));
        assert!(subject.db.records().eq(old_build.records()));
    }
}

#[test]
fn a_retired_key_verifies_for_the_shortest_overlap_since() {
    let mut subject = Subject::new().at_version(7);
    for (old, overlap_ms) in [(0, 500), (1, 500), (2, 100), (3, 200)] {
        assert!(subject.accepts(&rotation(old, old + 1, overlap_ms)));
    }
    for (step_ms, keys) in [(99, &[1, 2, 3, 4][..]), (1, &[3, 4]), (100, &[4])] {
        subject.now += step_ms;
        assert_eq!(subject.verifying_keys(), keys);
    }
}

#[test]
fn the_overlap_also_passes_in_an_idle_group() {
    let mut subject = Subject::new().at_version(7);
    assert!(subject.accepts(&rotation(0, 1, 0)) && subject.accepts(&rotation(1, 2, 24 * 3_600_000)));
    for _minute in 0..24 * 60 {
        assert_eq!(subject.verifying_keys(), [1, 2]);
        subject.now += 60_000;
        if let Some(sweep) = subject.db.maintenance(Timestamp(subject.now)) {
            subject.db.apply(Timestamp(subject.now), &sweep);
        }
    }
    assert_eq!(subject.verifying_keys(), [2]);
}

#[test]
fn retired_keys_are_bounded_and_no_duplicate_brings_one_back() {
    let mut subject = Subject::new().at_version(7);
    for old in 0..9 {
        assert!(subject.accepts(&rotation(old, old + 1, 500)));
        assert!(subject.accepts(&rotation(old, old + 1, 500)), "a retry");
    }
    assert!(!subject.accepts(&rotation(9, 10, 500)) && !subject.accepts(&rotation(9, 0, 0)));
    assert_eq!(subject.verifying_keys(), Vec::from_iter(1..=9));
    assert!(subject.accepts(&rotation(9, 10, 0)));
    assert!(!subject.accepts(&rotation(8, 9, 500)));
    assert_eq!(subject.verifying_keys(), [10]);
}

#[test]
fn a_backup_is_dated_by_the_log() {
    let (mut subject, query) = (Subject::new().at_version(7), query::Body::GetLastBackup(Empty::default()));
    assert_eq!(subject.ask_about_keys(query.clone()), response::Body::LastBackupMs(0));
    assert!(subject.accepts(&encoded(command::Body::RecordBackup(Empty::default()))));
    assert_eq!(subject.ask_about_keys(query), response::Body::LastBackupMs(subject.now));
}
