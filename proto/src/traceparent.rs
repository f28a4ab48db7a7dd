//! Carries a W3C `traceparent` in front of a command or query.

use bytes::Bytes;
use prost::Message;

use crate::database::TracePrefix;

const TRACEPARENT_BYTES: u8 = 55;
/// The tag and length with which an encoded [`TracePrefix`] starts.
const START: [u8; 3] = [0xfa, 0x7f, TRACEPARENT_BYTES];

/// The body with a `traceparent` in front.
pub fn prepend(traceparent: String, body: &[u8]) -> Bytes {
    [&TracePrefix { traceparent }.encode_to_vec(), body].concat().into()
}

/// Removes and returns the `traceparent`, if there is one.
pub fn strip(body: &mut Bytes) -> Option<String> {
    let text = body.strip_prefix(&START)?.get(..TRACEPARENT_BYTES.into())?;
    let traceparent = String::from_utf8(text.to_vec()).ok()?;
    *body = body.slice(START.len() + traceparent.len()..);
    Some(traceparent)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn only_a_complete_prefix_is_stripped() {
        let mut random = StdRng::seed_from_u64(1);
        for length in 0..500 {
            let parent = format!("00-{:032x}-{:016x}-01", random.random::<u128>(), random.random::<u64>());
            let body: Vec<u8> = (0..length).map(|_| random.random()).collect();
            let mut traced = prepend(parent.clone(), &body);
            let mut cut = traced.slice(..length % 58);
            assert_eq!((strip(&mut cut), cut.len()), (None, length % 58));
            assert_eq!(strip(&mut traced), Some(parent));
            assert_eq!(strip(&mut traced), None);
            assert_eq!(traced, body);
        }
    }
}
