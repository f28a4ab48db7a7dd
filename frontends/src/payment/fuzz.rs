//! The client's half of the `soap` fuzz target.

use agora_proto::soap;

use super::{boolean, read_reply};

/// Returns whether the message is a fault or a reply to some operation.
pub fn fuzz_soap_reply(message: &[u8]) -> bool {
    let Ok(body) = soap::read_body(message) else { return false };
    let decisions = [
        read_reply(&body, "AuthorizePaymentResponse", &["approved", "authorization_id"]).map(|[it, _]| it),
        read_reply(&body, "VoidPaymentResponse", &["voided"]).map(|[it]| it),
        read_reply(&body, "RefundPaymentResponse", &["refunded"]).map(|[it]| it),
    ];
    soap::as_fault(&body).is_some() || decisions.iter().flatten().any(|text| boolean(text).is_ok())
}

#[test]
fn a_reply_needs_a_boolean() {
    let replies = ["true", "yes"].map(|text| soap::write_message("VoidPaymentResponse", &[("voided", text)]));
    assert_eq!(replies.map(|reply| fuzz_soap_reply(reply.as_bytes())), [true, false]);
}
