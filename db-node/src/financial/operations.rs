//! The SOAP operations, and validation of their parameters.

use std::collections::BTreeMap;
use std::fmt;

use agora_proto::key_hash;

use agora_proto::card::{Month, digits, last_four};
use agora_proto::soap::{Element, FINANCIAL_NAMESPACE, Fault, read_parameters};

/// Longest transaction id or refund id, in characters.
const ID_CHARS: usize = 128;
/// Longest name on a card, in characters.
const CARD_NAME_CHARS: usize = 128;

/// A validated request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Authorize(AuthorizePayment),
    Void { transaction_id: String },
    Refund { transaction_id: String, refund_id: String, amount_cents: u64 },
}

/// A payment to decide on.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct AuthorizePayment {
    pub transaction_id: String,
    pub card_name: String,
    pub card_number: String,
    pub expired: bool,
    pub amount_cents: u64,
}

impl AuthorizePayment {
    /// Detects the reuse of a transaction id with another card.
    pub(super) fn card_fingerprint(&self) -> [u8; 4] {
        let AuthorizePayment { transaction_id, card_name, card_number, .. } = self;
        let [a, b, c, d, ..] =
            key_hash(&[transaction_id.as_bytes(), card_name.as_bytes(), last_four(card_number)]);
        [a, b, c, d]
    }
}

/// Omits the card, to keep it out of logs.
impl fmt::Debug for AuthorizePayment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthorizePayment")
            .field("transaction_id", &self.transaction_id)
            .field("amount_cents", &self.amount_cents)
            .finish_non_exhaustive()
    }
}

impl Operation {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Operation::Authorize(_) => "AuthorizePayment",
            Operation::Void { .. } => "VoidPayment",
            Operation::Refund { .. } => "RefundPayment",
        }
    }

    /// Parses the body of an envelope. `now` decides whether the card has expired.
    ///
    /// # Errors
    /// The fault names the invalid parameter and its rule, but never echoes its value.
    pub(crate) fn read(element: &Element, now: Month) -> Result<Self, Fault> {
        if element.namespace != FINANCIAL_NAMESPACE {
            return Err(Fault::client(format!("operations are in the namespace {FINANCIAL_NAMESPACE}")));
        }
        match element.name.as_str() {
            "AuthorizePayment" => authorize(element, now).map(Operation::Authorize),
            "VoidPayment" => {
                let mut parameters = read_parameters(element, &["transaction_id"])?;
                Ok(Operation::Void { transaction_id: id(&mut parameters, "transaction_id")? })
            }
            "RefundPayment" => {
                let mut parameters =
                    read_parameters(element, &["transaction_id", "refund_id", "amount_cents"])?;
                Ok(Operation::Refund {
                    transaction_id: id(&mut parameters, "transaction_id")?,
                    refund_id: id(&mut parameters, "refund_id")?,
                    amount_cents: cents(&parameters.remove("amount_cents").unwrap_or_default())?,
                })
            }
            _ => Err(Fault::client(
                "there is no such operation: use AuthorizePayment, VoidPayment or RefundPayment",
            )),
        }
    }
}

fn authorize(element: &Element, now: Month) -> Result<AuthorizePayment, Fault> {
    let names = ["transaction_id", "card_name", "card_number", "expiry", "security_code", "amount_cents"];
    let mut parameters = read_parameters(element, &names)?;
    let transaction_id = id(&mut parameters, "transaction_id")?;
    let mut take = |name: &str| parameters.remove(name).unwrap_or_default();
    let (card_name, card_number, expiry) = (take("card_name"), take("card_number"), take("expiry"));
    let (security_code, amount) = (take("security_code"), take("amount_cents"));
    text("card_name", &card_name, CARD_NAME_CHARS)?;
    if !digits(&card_number, 13, 19) {
        return Err(Fault::client("card_number must have 13 to 19 digits"));
    }
    let last =
        Month::read(&expiry).ok_or_else(|| Fault::client("expiry must be a month and a year, MM/YYYY"))?;
    // Validated and dropped: a security code must not be stored in any form.
    if !digits(&security_code, 3, 4) {
        return Err(Fault::client("security_code must have 3 or 4 digits"));
    }
    let (amount_cents, expired) = (cents(&amount)?, last < now);
    Ok(AuthorizePayment { transaction_id, card_name, card_number, expired, amount_cents })
}

fn cents(amount: &str) -> Result<u64, Fault> {
    Some(amount)
        .filter(|amount| digits(amount, 1, 20))
        .and_then(|amount| amount.parse().ok())
        .filter(|cents| *cents > 0)
        .ok_or_else(|| Fault::client("amount_cents must be a whole number above 0"))
}

fn id(parameters: &mut BTreeMap<String, String>, name: &str) -> Result<String, Fault> {
    let id = parameters.remove(name).unwrap_or_default();
    text(name, &id, ID_CHARS)?;
    Ok(id)
}

fn text(name: &str, value: &str, max: usize) -> Result<(), Fault> {
    if value.is_empty() || value.chars().count() > max || value.chars().any(char::is_control) {
        return Err(Fault::client(format!(
            "{name} must have 1 to {max} characters, none of them a control character"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use agora_proto::soap::{FaultCode, read_body, write_message};

    const NOW: Month = Month { year: 2031, month: 7 };
    const GOOD: [(&str, &str); 6] = [
        ("transaction_id", "t-1"),
        ("card_name", "Ada Lovelace"),
        ("card_number", "4111111111111111"),
        ("expiry", "07/2031"),
        ("security_code", "123"),
        ("amount_cents", "1234"),
    ];

    fn read(name: &str, parameters: &[(&str, &str)]) -> Result<Operation, Fault> {
        Operation::read(&read_body(write_message(name, parameters).as_bytes()).unwrap(), NOW)
    }

    fn with(name: &str, value: &str) -> Result<Operation, Fault> {
        read("AuthorizePayment", &GOOD.map(|(n, v)| if n == name { (n, value) } else { (n, v) }))
    }

    #[test]
    fn debug_output_omits_the_card() {
        let operation = read("AuthorizePayment", &GOOD).unwrap();
        let shown = format!("{operation:?}");
        assert!(shown.contains("t-1") && shown.contains("1234"), "{shown}");
        assert!(!shown.contains("4111") && !shown.contains("Ada") && !shown.contains("2031"), "{shown}");
    }

    #[test]
    fn invalid_parameters_are_named_but_not_echoed() {
        let long = "9".repeat(200);
        for (name, wrong) in [
            ("transaction_id", vec!["", "   ", &long, "a\u{85}b"]),
            ("card_name", vec!["", &long, "A\nB"]),
            (
                "card_number",
                vec![
                    "",
                    "411111111111",
                    "41111111111111111111",
                    "4111-1111-1111-1111",
                    "４１１１１１１１１１１１１１１１",
                ],
            ),
            (
                "expiry",
                vec![
                    "",
                    "7/2031",
                    "13/2031",
                    "00/2031",
                    "07/31",
                    "07-2031",
                    "07/20311",
                    "+7/2031",
                    "0７/2031",
                ],
            ),
            ("security_code", vec!["", "12", "12345", "12a", "-12"]),
            ("amount_cents", vec!["", "0", "-1", "1.5", "1e3", "18446744073709551616", "+1", "0x10", &long]),
        ] {
            for value in wrong {
                let fault = with(name, value).unwrap_err();
                assert_eq!(fault.code, FaultCode::Client);
                assert!(fault.text.starts_with(name), "{name}={value}: {}", fault.text);
                assert!(value.len() < 5 || !fault.text.contains(value), "{}", fault.text);
            }
        }
        assert!(with("amount_cents", "18446744073709551615").is_ok());
    }

    #[test]
    fn a_refund_needs_both_ids_and_an_amount() {
        let good = [("transaction_id", "t"), ("refund_id", "r"), ("amount_cents", "7")];
        let expected =
            Operation::Refund { transaction_id: "t".into(), refund_id: "r".into(), amount_cents: 7 };
        assert_eq!(read("RefundPayment", &good).unwrap(), expected);
        for (at, wrong) in [(0, ""), (1, ""), (2, "0"), (2, "-7")] {
            let mut parameters = good;
            parameters[at].1 = wrong;
            assert!(read("RefundPayment", &parameters).unwrap_err().text.starts_with(good[at].0));
        }
    }

    #[test]
    fn a_card_is_valid_through_its_expiry_month() {
        let expired = |expiry| match with("expiry", expiry).unwrap() {
            Operation::Authorize(payment) => payment.expired,
            _ => panic!("no authorization"),
        };
        assert!(!expired("07/2031") && !expired("01/2032"));
        assert!(expired("06/2031") && expired("12/2030"));
    }

    #[test]
    fn unknown_operations_and_missing_parameters_are_faults() {
        assert!(read("CapturePayment", &GOOD).unwrap_err().text.contains("no such operation"));
        for missing in 0..GOOD.len() {
            let mut parameters = GOOD.to_vec();
            let (name, _) = parameters.remove(missing);
            assert_eq!(read("AuthorizePayment", &parameters).unwrap_err().text, format!("{name} is missing"));
        }
        let foreign =
            Element { namespace: "urn:other".into(), name: "VoidPayment".into(), ..Element::default() };
        assert!(Operation::read(&foreign, NOW).unwrap_err().text.contains("namespace"));
    }
}
