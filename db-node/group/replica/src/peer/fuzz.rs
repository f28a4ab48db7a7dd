//! The transport's part of the `peer` fuzz target.

use agora_proto::peer::Packet;
use agora_proto::peer::packet::Body;
use bytes::Bytes;
use prost::Message;

use super::framing::{Reassembler, split};

/// Returns the payloads in a stream of length-delimited packets. Panics unless the input survives fragmentation.
pub fn fuzz_framing(mut input: &[u8]) -> Vec<Bytes> {
    // Inputs are shorter than a fragment.
    let payload = Bytes::from(input.repeat(16));
    let whole = reassemble(split(Packet { id: 1, body: Some(Body::Payload(payload.clone())) }));
    assert_eq!(whole, [payload]);

    reassemble(std::iter::from_fn(|| Packet::decode_length_delimited(&mut input).ok()))
}

fn reassemble(packets: impl Iterator<Item = Packet>) -> Vec<Bytes> {
    let mut reassembler = Reassembler::default();
    let payloads = packets.map_while(|packet| match packet.body {
        Some(Body::Payload(part)) => reassembler.push(packet.id, part).ok(),
        _ => Some(None),
    });
    payloads.flatten().collect()
}

#[test]
fn a_packet_yields_its_payload() {
    let payload = Bytes::from(vec![7_u8; 300]);
    let packet = Packet { id: 1, body: Some(Body::Payload(payload.clone())) };
    assert_eq!(fuzz_framing(&packet.encode_length_delimited_to_vec()), [payload]);
}
