//! Makes progress visible: payloads travel in fragments, which the receiver acknowledges.

use agora_proto::peer::Packet;
use agora_proto::peer::packet::Body;
use bytes::{Bytes, BytesMut};

/// The `id` of a hello and of its reply.
pub const VERSION: u64 = 2;
/// The id of every part of a payload but the last, which has the payload's own.
const FRAGMENT: u64 = u64::MAX;
/// The id of a payload that the acceptor sends back.
pub const ECHO: u64 = u64::MAX - 1;

/// One TLS record or HTTP/2 frame: less would not arrive sooner. The simulator scales its links down.
pub(super) fn fragment_bytes() -> usize {
    crate::runtime::scaled(16 << 10, 2 << 10)
}

/// Far above what the protocols put into one payload.
pub(super) const PAYLOAD_BYTES_MAX: usize = 64 << 20;

/// Tells the dialer that more of its bytes have arrived.
pub(super) const PROGRESS: Packet = Packet { id: 0, body: None };

/// The packet itself, or the fragments of its payload.
pub(super) fn split(packet: Packet) -> impl Iterator<Item = Packet> {
    let mut rest = Some(packet);
    std::iter::from_fn(move || match &mut rest.as_mut()?.body {
        Some(Body::Payload(payload)) if payload.len() > fragment_bytes() => {
            Some(Packet { id: FRAGMENT, body: Some(Body::Payload(payload.split_to(fragment_bytes()))) })
        }
        _ => rest.take(),
    })
}

/// Joins the fragments of one stream. Keepalives may come between them.
#[derive(Default)]
pub struct Reassembler(BytesMut);

impl Reassembler {
    /// The whole payload, if this is its last part.
    pub fn push(&mut self, id: u64, part: Bytes) -> Result<Option<Bytes>, String> {
        if id == ECHO || (id != FRAGMENT && self.0.is_empty()) {
            return Ok(Some(part));
        }
        if self.0.len() + part.len() > PAYLOAD_BYTES_MAX {
            return Err(format!("a payload exceeds {PAYLOAD_BYTES_MAX} bytes"));
        }
        self.0.extend_from_slice(&part);
        Ok((id != FRAGMENT).then(|| std::mem::take(&mut self.0).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn payloads_of_any_size_arrive_whole() {
        let (mut random, mut reassembler) = (StdRng::seed_from_u64(1), Reassembler::default());
        for id in 0..200 {
            let size =
                (random.random_range(0..4) * fragment_bytes() + 1).saturating_sub(random.random_range(0..3));
            let payload: Bytes = (0..size).map(|_| random.random::<u8>()).collect();
            let parts: Vec<_> = split(Packet { id, body: Some(Body::Payload(payload.clone())) }).collect();
            assert_eq!(parts.len(), size.div_ceil(fragment_bytes()).max(1));
            let whole = parts.into_iter().filter_map(|part| match part.body {
                Some(Body::Payload(bytes)) => Some((part.id, reassembler.push(part.id, bytes).unwrap()?)),
                _ => None,
            });
            assert_eq!(whole.collect::<Vec<_>>(), [(id, payload)]);
        }
    }

    #[test]
    fn endless_fragments_are_refused() {
        let (mut reassembler, part) = (Reassembler::default(), Bytes::from(vec![0; PAYLOAD_BYTES_MAX / 2]));
        assert_eq!([(); 3].map(|()| reassembler.push(FRAGMENT, part.clone()).is_ok()), [true, true, false]);
    }
}
