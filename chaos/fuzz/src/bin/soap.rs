//! SOAP messages, as the financial service and its client read them.

#![no_main]

libfuzzer_sys::fuzz_target!(|message: &[u8]| {
    agora_db_node::financial::fuzz::fuzz_soap_request(message);
    agora_frontends::fuzz_soap_reply(message);
});
