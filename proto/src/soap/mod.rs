//! SOAP 1.1: envelopes around operations, replies and faults.

mod xml;

use std::collections::BTreeMap;
use std::fmt;

use crate::Currency;
pub use xml::{Element, escape};

/// The namespace of SOAP 1.1 envelopes.
pub(crate) const ENVELOPE_NAMESPACE: &str = "http://schemas.xmlsoap.org/soap/envelope/";
/// The actor that every recipient plays.
const NEXT_ACTOR: &str = "http://schemas.xmlsoap.org/soap/actor/next";
/// The namespace of the financial service's operations.
pub const FINANCIAL_NAMESPACE: &str = "urn:agora:financial:v1";
/// The content type of SOAP 1.1 messages.
pub const CONTENT_TYPE: &str = "text/xml; charset=utf-8";
/// Longest message that is read, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// The fault codes of SOAP 1.1, section 4.4.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultCode {
    /// The envelope is not of SOAP 1.1.
    VersionMismatch,
    /// A mandatory header is unknown.
    MustUnderstand,
    /// The request is invalid.
    Client,
    /// The request can't be served now.
    Server,
}

impl fmt::Display for FaultCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FaultCode::VersionMismatch => "VersionMismatch",
            FaultCode::MustUnderstand => "MustUnderstand",
            FaultCode::Client => "Client",
            FaultCode::Server => "Server",
        })
    }
}

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {text}")]
pub struct Fault {
    /// Who is at fault.
    pub code: FaultCode,
    /// The human-readable `faultstring`.
    pub text: String,
}

impl Fault {
    /// The request is invalid.
    pub fn client(text: impl Into<String>) -> Self {
        Fault { code: FaultCode::Client, text: text.into() }
    }

    /// The request is valid, but can't be served now.
    pub fn server(text: impl Into<String>) -> Self {
        Fault { code: FaultCode::Server, text: text.into() }
    }
}

/// The one element in the body of an envelope.
pub fn read_body(message: &[u8]) -> Result<Element, Fault> {
    let envelope = xml::parse(message).map_err(|why| Fault::client(format!("malformed XML: {why}")))?;
    if envelope.name != "Envelope" {
        return Err(Fault::client("the root element must be a SOAP 1.1 Envelope"));
    }
    if envelope.namespace != ENVELOPE_NAMESPACE {
        let text = format!("the Envelope must be of SOAP 1.1, in the namespace {ENVELOPE_NAMESPACE}");
        return Err(Fault { code: FaultCode::VersionMismatch, text });
    }
    let mut parts = envelope.children.into_iter();
    let mut part = parts.next();
    if let Some(header) = part.take_if(|part| part.is(ENVELOPE_NAMESPACE, "Header")) {
        check_headers(&header)?;
        part = parts.next();
    }
    let body = part.filter(|part| part.is(ENVELOPE_NAMESPACE, "Body"));
    let body = body.ok_or_else(|| Fault::client("the Envelope must have a Body"))?;
    if parts.next().is_some() {
        return Err(Fault::client("nothing may follow the Body"));
    }
    let mut content = body.children.into_iter();
    match (content.next(), content.next()) {
        (Some(element), None) if body.text.trim_ascii().is_empty() => Ok(element),
        _ => Err(Fault::client("the Body must have exactly one element")),
    }
}

/// The service understands no headers, so it rejects any mandatory one addressed to it.
fn check_headers(header: &Element) -> Result<(), Fault> {
    for entry in &header.children {
        let mandatory = |(name, value): &(String, String)| {
            name == "mustUnderstand" && matches!(value.trim_ascii(), "1" | "true")
        };
        let is_for_another = |(name, actor): &(String, String)| {
            name == "actor" && !matches!(actor.trim_ascii(), "" | NEXT_ACTOR)
        };
        if entry.attributes.iter().any(mandatory) && !entry.attributes.iter().any(is_for_another) {
            let text = format!("the header {} is not understood", entry.name);
            return Err(Fault { code: FaultCode::MustUnderstand, text });
        }
    }
    Ok(())
}

/// Reads the children of an operation or reply. They must be exactly `known`, each once, and contain only
/// text.
pub fn read_parameters(element: &Element, known: &[&str]) -> Result<BTreeMap<String, String>, Fault> {
    if !element.text.trim_ascii().is_empty() {
        return Err(Fault::client(format!("{} must have elements, and no text beside them", element.name)));
    }
    let mut parameters = BTreeMap::new();
    for child in &element.children {
        let ours = child.namespace.is_empty() || child.namespace == FINANCIAL_NAMESPACE;
        if !ours || !known.contains(&child.name.as_str()) {
            return Err(Fault::client(format!("{} has no parameter {}", element.name, child.name)));
        }
        if !child.children.is_empty() {
            return Err(Fault::client(format!("{} must have text only", child.name)));
        }
        let value = child.text.trim_ascii().to_owned();
        if parameters.insert(child.name.clone(), value).is_some() {
            return Err(Fault::client(format!("{} is given twice", child.name)));
        }
    }
    for name in known {
        if !parameters.contains_key(*name) {
            return Err(Fault::client(format!("{name} is missing")));
        }
    }
    Ok(parameters)
}

/// Encodes an operation or reply in an envelope.
pub fn write_message(name: &str, parameters: &[(&str, &str)]) -> String {
    write_envelope("", &write_element(name, parameters))
}

/// Encodes an operation with the currency of its amounts. That is an optional header, which a service may ignore.
pub fn write_request(name: &str, parameters: &[(&str, &str)], currency: Currency) -> String {
    let header = format!(
        "<soap:Header><fin:currency xmlns:fin=\"{FINANCIAL_NAMESPACE}\">{currency}</fin:currency></soap:Header>"
    );
    write_envelope(&header, &write_element(name, parameters))
}

fn write_element(name: &str, parameters: &[(&str, &str)]) -> String {
    let mut content = format!("<fin:{name} xmlns:fin=\"{FINANCIAL_NAMESPACE}\">");
    for (parameter, value) in parameters {
        content.push_str(&format!("<fin:{parameter}>{}</fin:{parameter}>", escape(value)));
    }
    content + &format!("</fin:{name}>")
}

/// Encodes a fault in an envelope.
pub fn write_fault(fault: &Fault) -> String {
    let Fault { code, text } = fault;
    // A parser's error may quote a character that XML forbids.
    let is_forbidden = |it| !matches!(it, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
    let text = escape(&text.replace(is_forbidden, "\u{fffd}"));
    // Section 4.4: required if the body could not be processed, and forbidden for headers.
    let detail = match code {
        FaultCode::Client | FaultCode::Server => {
            format!("<detail><fin:error xmlns:fin=\"{FINANCIAL_NAMESPACE}\">{text}</fin:error></detail>")
        }
        FaultCode::VersionMismatch | FaultCode::MustUnderstand => String::new(),
    };
    // The names within a Fault have no namespace in SOAP 1.1.
    write_envelope(
        "",
        &format!(
            "<soap:Fault><faultcode>soap:{code}</faultcode><faultstring>{text}</faultstring>{detail}</soap:Fault>"
        ),
    )
}

fn write_envelope(header: &str, content: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<soap:Envelope xmlns:soap=\"{ENVELOPE_NAMESPACE}\">{header}\
         <soap:Body>{content}</soap:Body></soap:Envelope>"
    )
}

/// If the element is a fault, returns its unprefixed code and its text.
pub fn as_fault(element: &Element) -> Option<(String, String)> {
    if !element.is(ENVELOPE_NAMESPACE, "Fault") {
        return None;
    }
    let child = |name| element.children.iter().find(|child| child.name == name);
    let text = |name| child(name).map(|child| child.text.trim_ascii().to_owned()).unwrap_or_default();
    let code = text("faultcode");
    let code = code.rsplit_once(':').map_or(code.clone(), |(_, local)| local.to_owned());
    Some((code, text("faultstring")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope(content: &str) -> String {
        format!("<e:Envelope xmlns:e='{ENVELOPE_NAMESPACE}'>{content}</e:Envelope>")
    }

    fn fault(message: &str) -> Fault {
        read_body(message.as_bytes()).unwrap_err()
    }

    #[test]
    fn forbidden_characters_are_replaced_in_a_fault_but_not_in_an_id() {
        let fault = Fault { code: FaultCode::Client, text: "<&\0\u{1}\u{ffff}\u{10000}".into() };
        let body = read_body(write_fault(&fault).as_bytes()).unwrap();
        assert_eq!(as_fault(&body).unwrap().1, "<&\u{fffd}\u{fffd}\u{fffd}\u{10000}");
        let request = write_message("VoidPayment", &[("transaction_id", "a\u{1}")]);
        assert!(read_body(request.as_bytes()).is_err());
    }

    #[test]
    fn utf_16_is_read_in_both_byte_orders_with_or_without_a_mark() {
        let message = write_message("Ping", &[("name", "Zoë 𝄞")]);
        for (mark, order) in ["", "\u{feff}"]
            .into_iter()
            .flat_map(|mark| [u16::to_le_bytes, u16::to_be_bytes].map(|order| (mark, order)))
        {
            let text = mark.to_owned() + &message.replace("utf-8", "UTF-16");
            let bytes: Vec<_> = text.encode_utf16().flat_map(order).collect();
            assert_eq!(read_body(&bytes).unwrap().children[0].text, "Zoë 𝄞");
        }
    }

    #[test]
    fn must_understand_binds_only_its_actor_and_only_body_faults_have_detail() {
        let to = |actor: &str| {
            let header =
                format!("<soap:Header><h soap:mustUnderstand='1' soap:actor='{actor}'/></soap:Header>");
            write_message("Ping", &[]).replace("<soap:Body>", &(header + "<soap:Body>"))
        };
        assert!(read_body(to("urn:gateway").as_bytes()).is_ok());
        assert!(!write_fault(&fault(&to(NEXT_ACTOR))).contains("<detail>"));
        assert!(write_fault(&Fault::client("wrong")).contains("<detail>"));
    }

    #[test]
    fn messages_and_faults_round_trip() {
        let message = write_message("VoidPayment", &[("transaction_id", "a<b>&\"c\"")]);
        let body = read_body(message.as_bytes()).unwrap();
        assert!(body.is(FINANCIAL_NAMESPACE, "VoidPayment"));
        assert_eq!(read_parameters(&body, &["transaction_id"]).unwrap()["transaction_id"], "a<b>&\"c\"");
        let message = write_fault(&Fault::client("no <such> thing"));
        let fault = as_fault(&read_body(message.as_bytes()).unwrap()).unwrap();
        assert_eq!(fault, ("Client".to_owned(), "no <such> thing".to_owned()));
    }

    #[test]
    fn a_request_names_its_currency_outside_the_body() {
        let parameters = [("amount_cents", "298000")];
        let request = write_request("Pay", &parameters, Currency::from_code("jpy").unwrap());
        let header = &xml::parse(request.as_bytes()).unwrap().children[0].children[0];
        assert!(header.is(FINANCIAL_NAMESPACE, "currency") && header.text == "JPY", "{request}");
        let body = read_body(request.as_bytes()).unwrap();
        assert_eq!(read_parameters(&body, &["amount_cents"]).unwrap()["amount_cents"], "298000");
    }

    #[test]
    fn a_wrong_envelope_is_the_clients_fault() {
        for message in [
            "<a/>".to_owned(),
            envelope(""),
            envelope("<e:Header/>"),
            envelope("<e:Body/>"),
            envelope("<e:Body>text</e:Body>"),
            envelope("<e:Body><a/><b/></e:Body>"),
            envelope("<e:Body><a/></e:Body><e:Body><a/></e:Body>"),
            envelope("<e:Body><a/></e:Body><e:Header/>"),
            envelope("<Body><a/></Body>"),
            envelope("<e:Body><a></e:Body>"),
        ] {
            assert_eq!(fault(&message).code, FaultCode::Client, "{message}");
        }
    }

    #[test]
    fn soap_1_2_and_mandatory_headers_have_their_own_fault_codes() {
        let newer = "<e:Envelope xmlns:e='http://www.w3.org/2003/05/soap-envelope'><e:Body><a/></e:Body></e:Envelope>";
        assert_eq!(fault(newer).code, FaultCode::VersionMismatch);
        let mandatory = envelope("<e:Header><h e:mustUnderstand='1'/></e:Header><e:Body><a/></e:Body>");
        assert_eq!(fault(&mandatory).code, FaultCode::MustUnderstand);
        let optional = envelope("<e:Header><h e:mustUnderstand='0'/></e:Header><e:Body><a/></e:Body>");
        assert!(read_body(optional.as_bytes()).is_ok());
    }

    #[test]
    fn missing_duplicate_and_unknown_parameters_are_rejected() {
        let read = |content: &str| {
            let body = read_body(
                envelope(&format!("<e:Body><o xmlns='{FINANCIAL_NAMESPACE}'>{content}</o></e:Body>"))
                    .as_bytes(),
            );
            read_parameters(&body.unwrap(), &["x", "y"])
        };
        assert_eq!(read("<x> 1\n</x><y xmlns=''/>").unwrap()["x"], "1");
        for (wrong, reason) in [
            ("<x>1</x>", "y is missing"),
            ("<x>1</x><x>1</x><y>2</y>", "twice"),
            ("<x>1</x><y>2</y><z>3</z>", "no parameter z"),
            ("<x><y/></x><y>2</y>", "text only"),
            ("<x>1</x>text<y>2</y>", "no text"),
            ("<x xmlns='urn:other'>1</x><y>2</y>", "no parameter x"),
        ] {
            let fault = read(wrong).unwrap_err();
            assert!(fault.code == FaultCode::Client && fault.text.contains(reason), "{wrong}: {fault}");
        }
    }
}
