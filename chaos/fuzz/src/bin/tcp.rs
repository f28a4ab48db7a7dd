//! Connections to the TCP API.

#![no_main]

use agora_frontends::fuzz_tcp;
use agora_proto::common::Role;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    // One frame for each line, so that a mutation can change a frame's length.
    let mut framed = Vec::<u8>::new();
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        framed.extend((line.len() as u32).to_be_bytes());
        framed.extend(line);
    }
    for (role, stream) in [(Role::Buyer, input), (Role::Buyer, &framed[..]), (Role::Seller, &framed[..])] {
        fuzz_tcp(role, stream).expect("bad input gets a JSON reply");
    }
});
