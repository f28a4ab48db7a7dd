//! Odd bytes mean what they meant when logs were first applied, by nodes that tried three sets of fields in turn.

use agora_proto::{CallMessage, v1};

use super::*;
use crate::codec::parse_command;

fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut bytes);
    bytes
}

#[derive(Debug, Default, PartialEq)]
struct Meaning {
    call: Vec<u8>,
    has_key: bool,
    has_session: bool,
    needs_operator: bool,
}

fn by_sets_of_fields(bytes: &[u8]) -> Option<Meaning> {
    let with_envelope = || {
        let Command { idempotency, session, claim, body } =
            Command::decode_fields(bytes, &|field| field < 100).ok()?;
        let (has_key, has_session) = (idempotency.is_some(), !session.is_empty());
        let is_valid =
            idempotency.map_or(claim.is_none(), |it| it.key.len() == 32) && [0, 32].contains(&session.len());
        let (needs_operator, mut call) = (matches!(body, Some(Change::SetDisabled(_))), Vec::new());
        match body {
            Some(body) => body.encode(&mut call),
            None => Command::decode_fields(bytes, &|field| matches!(field, 1 | 17 | 300..=303))
                .ok()?
                .body?
                .encode(&mut call),
        }
        is_valid.then_some(Meaning { call, has_key, has_session, needs_operator })
    };
    with_envelope().or_else(|| {
        let mut call = Vec::new();
        Command::decode_fields(bytes, &|field| matches!(field, 200..=201)).ok()?.body?.encode(&mut call);
        Some(Meaning { call, needs_operator: true, ..Meaning::default() })
    })
}

#[test]
fn any_four_fields_give_the_same_call_and_need_the_same_role() {
    let key = key(1, 1).unwrap().encode_to_vec();
    let mut fields = vec![vec![], vec![0xff], field(1, &key), field(18, &key), field(17, &[1; 32])];
    fields.extend([1, 13, 23, 101, 200, 201, 300, 303, 999].map(|number| field(number, b"")));
    fields.extend([1, 13, 17, 200, 300].map(|number| field(number, b"\xff")));
    let count = fields.len();
    for choice in 0..count.pow(4) {
        let bytes = [0, 1, 2, 3].map(|place| &fields[choice / count.pow(place) % count][..]).concat();
        let meaning = parse_command(&bytes).ok().map(|parsed| Meaning {
            call: v1::customer::Command::from(parsed.change).encode_to_vec(),
            has_key: parsed.once.is_some(),
            has_session: parsed.session.is_some(),
            needs_operator: CustomerDb::command_sender(&bytes) == agora_machine::Sender::Operator,
        });
        assert_eq!(meaning, by_sets_of_fields(&bytes), "{bytes:02x?}");
    }
}

#[test]
fn every_call_is_dispatched() {
    let mut subject = Subject::new().at_version(agora_machine::CLUSTER_VERSION);
    for number in 1..1000 {
        let (bytes, now) = (field(number, b""), Timestamp(subject.now));
        if v1::customer::Command::decode(&bytes[..]).is_ok_and(|it| it.body.is_some())
            && let Some(Body::Refusal(refusal)) =
                Response::decode(subject.db.apply(now, &bytes)).unwrap().body
        {
            assert!(![Code::MalformedRequest, Code::Unavailable].contains(&refusal.code()), "{number}");
        }
        let is_query = v1::customer::Query::decode(&bytes[..]).is_ok_and(|it| it.body.is_some());
        assert_eq!(subject.db.query(now, &bytes).is_ok(), is_query, "{number}");
    }
}
