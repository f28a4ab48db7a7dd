//! Peer messages of both protocols. The input is read as one payload, and as a stream of packets.

#![no_main]

use agora_group::{fuzz_broadcast, fuzz_framing, fuzz_raft};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let payloads = fuzz_framing(input);
    for payload in payloads.iter().map(|payload| &payload[..]).chain([input]) {
        fuzz_raft(payload);
        fuzz_broadcast(payload);
    }
});
