//! The service's half of the `soap` fuzz target.

use agora_proto::card::Month;
use agora_proto::soap::{self, Fault};

use super::operations::Operation;

const NOW: Month = Month { year: 2031, month: 7 };

/// Returns whether the request is valid. Panics unless it round-trips, or gets a fault that a client can read.
pub fn fuzz_soap_request(message: &[u8]) -> bool {
    let Err(fault) = round_trip(message) else { return true };
    let read = soap::read_body(soap::write_fault(&fault).as_bytes());
    let code = read.map(|body| soap::as_fault(&body).map(|(code, _)| code));
    assert_eq!(code, Ok(Some(fault.code.to_string())), "{fault:?}");
    false
}

fn round_trip(message: &[u8]) -> Result<(), Fault> {
    let body = soap::read_body(message)?;
    let operation = Operation::read(&body, NOW)?;
    let parameters = Vec::from_iter(body.children.iter().map(|it| (it.name.as_str(), it.text.as_str())));
    let read = soap::read_body(soap::write_message(&body.name, &parameters).as_bytes());
    assert_eq!(read.and_then(|body| Operation::read(&body, NOW)), Ok(operation));
    Ok(())
}

#[test]
fn a_request_round_trips_and_a_truncated_one_gets_a_fault() {
    let message = soap::write_message("VoidPayment", &[("transaction_id", "a&b")]).into_bytes();
    assert!(fuzz_soap_request(&message));
    assert!(!fuzz_soap_request(&message[..message.len() / 2]));
}
