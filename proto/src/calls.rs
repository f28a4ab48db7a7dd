//! How a node finds the call in a `Command` or a `Query`.
//!
//! Bytes can hold several fields of one `body`. Protobuf takes the last one that it knows, so replicas of different
//! builds would apply different commands. Here each call has a *rank*, which is higher for calls that were added
//! later. Only the lowest rank in a message counts: the others are skipped, as a build without them would.

use std::ops::RangeInclusive;

use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, encode_key, key_len, skip_field};
use prost::{DecodeError, Message};

use crate::common::{Code, Refusal};
use crate::database::call;
use crate::ledger;
use crate::v1::{customer, product};

/// New calls take these field numbers in ascending order. The number is also the call's rank.
const NEW_CALLS: RangeInclusive<u32> = 400..=999;

/// The `Command` or the `Query` of a database.
pub trait CallMessage: Sized {
    /// The rank of the call with this field number. `None` for any other field.
    fn rank(field: u32) -> Option<u32>;

    /// Decodes the selected fields, and skips the others without validating them.
    fn decode_fields(bytes: &[u8], is_selected: &dyn Fn(u32) -> bool) -> Result<Self, DecodeError>;

    /// Whether the message is well-formed, and holds a call that only a later build knows.
    fn is_unknown_call(bytes: &[u8]) -> bool;

    /// The call that [`Self::decode_call`] finds in well-formed bytes, but with empty contents. It reads only the fields' keys.
    fn peek(mut bytes: &[u8]) -> Option<Self> {
        let (lowest, mut call) = (lowest_rank(bytes, Self::rank)?, None);
        while !bytes.is_empty() {
            let (field, wire_type) = decode_key(&mut bytes).ok()?;
            skip_field(wire_type, field, &mut bytes, DecodeContext::default()).ok()?;
            call = (Self::rank(field) == Some(lowest)).then_some((field, wire_type)).or(call);
        }
        // A key has at most five bytes, and the zero after it is the length of the contents.
        let (mut empty, (field, wire_type)) = ([0; 6], call?);
        encode_key(field, wire_type, &mut &mut empty[..]);
        Self::decode_fields(&empty[..=key_len(field)], &|_| true).ok()
    }

    /// Decodes the call that every replica finds in these bytes. Nodes use this in place of [`Message::decode`].
    fn decode_call(bytes: &[u8]) -> Result<Self, DecodeError> {
        let lowest = lowest_rank(bytes, Self::rank);
        Self::decode_fields(bytes, &|field| Self::rank(field).is_none_or(|rank| Some(rank) == lowest))
    }
}

macro_rules! call_messages {
    ($($message:ty { $($fields:pat => $rank:literal),+ })+) => {$(
        impl CallMessage for $message {
            fn rank(field: u32) -> Option<u32> {
                match field {
                    $($fields => Some($rank),)+
                    _ => NEW_CALLS.contains(&field).then_some(field),
                }
            }

            fn decode_fields(bytes: &[u8], is_selected: &dyn Fn(u32) -> bool) -> Result<Self, DecodeError> {
                decode_fields(bytes, is_selected)
            }

            fn is_unknown_call(bytes: &[u8]) -> bool {
                lowest_rank(bytes, Self::rank).is_some_and(|rank| NEW_CALLS.contains(&rank))
                    && Self::decode_call(bytes).is_ok_and(|message| message.body.is_none())
            }
        }
    )+};
}

// The ranks of the calls below `NEW_CALLS`. Stored logs were applied by them, so this table never changes.
call_messages! {
    customer::Command { 2..=16 | 19..=25 => 0, 300..=303 => 1, 200..=201 => 2 }
    customer::Query { 1..=12 => 0, 300..=304 => 1, 200..=202 => 2 }
    product::Command { 2..=14 => 0, 200..=202 => 1 }
    product::Query { 1..=7 => 0, 200..=203 => 1 }
    ledger::Command { 1..=4 => 0 }
    ledger::Query { 1..=3 => 0 }
}

/// Reads only the fields' keys. It stops at malformed bytes, and leaves the error to the decoder.
fn lowest_rank(mut bytes: &[u8], rank: fn(u32) -> Option<u32>) -> Option<u32> {
    let mut lowest = None;
    while !bytes.is_empty()
        && let Ok((field, wire_type)) = decode_key(&mut bytes)
    {
        lowest = lowest.into_iter().chain(rank(field)).min();
        if lowest == Some(0) || skip_field(wire_type, field, &mut bytes, DecodeContext::default()).is_err() {
            break;
        }
    }
    lowest
}

fn decode_fields<M: Message + Default>(
    mut bytes: &[u8],
    is_selected: &dyn Fn(u32) -> bool,
) -> Result<M, DecodeError> {
    let mut message = M::default();
    while !bytes.is_empty() {
        let (field, wire_type) = decode_key(&mut bytes)?;
        if is_selected(field) {
            message.merge_field(field, wire_type, &mut bytes, DecodeContext::default())?;
        } else {
            skip_field(wire_type, field, &mut bytes, DecodeContext::default())?;
        }
    }
    Ok(message)
}

/// The name of the call in an encoded command or query, such as `BeginPurchase`. It reads only the fields' keys.
pub fn call_name(database: &str, call: &call::Body) -> Option<&'static str> {
    let name_of: fn((&str, bool, u32)) -> Option<&'static str> =
        include!(concat!(env!("OUT_DIR"), "/call_names.rs"));
    let package = if database == "financial" { "ledger" } else { database };
    let (is_command, mut bytes) = match call {
        call::Body::Command(bytes) => (true, &bytes[..]),
        call::Body::Query(bytes) => (false, &bytes[..]),
    };
    loop {
        let (field, wire_type) = decode_key(&mut bytes).ok()?;
        if let Some(name) = name_of((package, is_command, field)) {
            return Some(name);
        }
        skip_field(wire_type, field, &mut bytes, DecodeContext::default()).ok()?;
    }
}

/// The encoded `Response` to an unknown call, which is the same in every database.
pub fn unknown_call_response() -> Bytes {
    let detail =
        "this needs a later cluster version: finish upgrading the database nodes (see `agora status`)";
    let body = ledger::response::Body::UnknownCall(Refusal::new(Code::Unavailable, detail));
    ledger::Response::from(body).encode_to_vec().into()
}

macro_rules! from_body {
    ($($database:ident),+) => {$(
        from_body!($database::command::Body => $database::Command);
        from_body!($database::query::Body => $database::Query);
        from_body!($database::response::Body => $database::Response);
    )+};
    ($body:ty => $message:ty) => {
        impl From<$body> for $message {
            #[allow(clippy::needless_update, reason = "some of the messages have more fields")]
            fn from(body: $body) -> Self {
                Self { body: Some(body), ..Self::default() }
            }
        }
    };
}
from_body!(customer, product, ledger);

#[cfg(test)]
mod tests {
    use prost_types::FileDescriptorSet;

    use super::*;

    fn field(number: u32, value: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::bytes::encode(number, &value.to_vec(), &mut bytes);
        bytes
    }

    /// The numbers of a message's fields that are in a oneof, and of its other fields.
    fn numbers(package: &str, name: &str) -> [Vec<u32>; 2] {
        let files = FileDescriptorSet::decode(crate::FILE_DESCRIPTOR_SET).unwrap().file;
        let file = files.iter().find(|file| file.package() == format!("agora.v1.{package}")).unwrap();
        let fields = &file.message_type.iter().find(|message| message.name() == name).unwrap().field;
        [true, false].map(|is_call| {
            let selected = fields.iter().filter(|it| (it.oneof_index == Some(0)) == is_call);
            selected.map(|it| it.number() as u32).collect()
        })
    }

    fn check<M: CallMessage>(package: &str, name: &str) {
        let [mut calls, others] = numbers(package, name);
        calls.sort_unstable();
        let mut ranked = (1..).filter(|number| M::rank(*number).is_some());
        assert_eq!(calls, Vec::from_iter(ranked.by_ref().take(calls.len())), "{package}.{name}");
        let shared =
            [numbers("system", "Header").concat(), numbers("database", "TracePrefix").concat()].concat();
        assert_eq!(shared, [100, 101, 2047]);
        assert!(others.iter().all(|number| !shared.contains(number)));
        assert!(others.iter().chain(&shared).all(|number| M::rank(*number).is_none()));

        let next = field(ranked.next().unwrap(), b"");
        assert!(M::is_unknown_call(&next) && M::is_unknown_call(&[field(101, b""), next.clone()].concat()));
        for known in calls {
            assert!(M::peek(&field(known, b"")).is_some(), "a call must be a message or a string");
            assert!(!M::is_unknown_call(&[next.clone(), field(known, b"")].concat()));
        }
        for garbage in [vec![], vec![0xff], field(99, b""), [next, vec![0xff]].concat()] {
            assert!(!M::is_unknown_call(&garbage), "{garbage:?}");
        }
    }

    #[test]
    fn exactly_the_calls_have_a_rank_and_the_next_number_is_an_unknown_call() {
        check::<customer::Command>("customer", "Command");
        check::<customer::Query>("customer", "Query");
        check::<product::Command>("product", "Command");
        check::<product::Query>("product", "Query");
        check::<ledger::Command>("ledger", "Command");
        check::<ledger::Query>("ledger", "Query");
    }

    #[test]
    fn the_last_call_of_the_lowest_rank_counts_and_other_ranks_are_not_validated() {
        let bytes = [field(200, b"\xff"), field(12, b""), field(10, b""), field(202, b"")].concat();
        let sweep = product::command::Body::Sweep(product::Sweep {});
        assert_eq!(product::Command::decode_call(&bytes), Ok(sweep.into()));
        assert!(product::Command::decode_call(&[field(10, b"\xff"), field(202, b"")].concat()).is_err());
    }

    #[test]
    fn peeking_finds_the_call_that_decoding_does() {
        let fields = [1, 6, 99, 101, 200, 203, 400, 999].map(|number| field(number, b""));
        for choice in 0..512 {
            let bytes = [1, 8, 64].map(|place| &fields[choice / place % 8][..]).concat();
            let peeked = product::Query::peek(&bytes).and_then(|query| query.body);
            assert_eq!(peeked, product::Query::decode_call(&bytes).unwrap().body, "{bytes:02x?}");
        }
        let witness = |id: &str| ledger::Query::from(ledger::query::Body::VerifyWitness(id.into()));
        assert_eq!(ledger::Query::peek(&witness("id").encode_to_vec()), Some(witness("")));
        assert_eq!(ledger::Query::peek(&[0xff]), None);
    }

    #[test]
    fn a_call_is_named_after_its_field_wherever_that_stands() {
        let begin = [field(2047, b"trace"), field(1, b"key"), field(10, b"")].concat();
        assert_eq!(call_name("customer", &call::Body::Command(begin.into())), Some("BeginPurchase"));
        assert_eq!(call_name("product", &call::Body::Query(field(2, b"lamp").into())), Some("Search"));
        assert_eq!(call_name("financial", &call::Body::Command(field(2, b"id").into())), Some("Void"));
        for garbage in [vec![], vec![0xff], field(99, b"")] {
            assert_eq!(call_name("product", &call::Body::Command(garbage.into())), None);
        }
    }

    #[test]
    fn every_database_reads_the_response_to_an_unknown_call() {
        let body = customer::Response::decode(unknown_call_response()).unwrap().body;
        assert!(matches!(body, Some(customer::response::Body::UnknownCall(_))));
        let body = product::Response::decode(unknown_call_response()).unwrap().body;
        assert!(matches!(body, Some(product::response::Body::UnknownCall(_))));
    }
}
