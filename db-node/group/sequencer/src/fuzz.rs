//! The broadcast's part of the `peer` fuzz target.

use crate::wire;

/// Returns whether the payload is a valid frame. Panics if it is, but does not round-trip.
pub fn fuzz_broadcast(payload: &[u8]) -> bool {
    let Ok(message) = wire::read(payload.to_vec().into()) else { return false };
    let frame = wire::encode(&message);
    assert_eq!(wire::decode(frame), Ok(message));
    true
}

#[test]
fn a_frame_round_trips() {
    use agora_proto::broadcast as pb;
    use prost::Message;

    let (epoch, body) = (Some(pb::Epoch::default()), Some(pb::frame::Body::Ack(pb::Ack {})));
    assert!(fuzz_broadcast(&pb::Frame { epoch, body, ..pb::Frame::default() }.encode_to_vec()));
}
