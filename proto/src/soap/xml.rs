//! The subset of XML that SOAP allows: no DTD, and so no custom entities, and no processing instructions.
//!
//! Depth, nodes and attributes are bounded here. The caller bounds the length.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use roxmltree::{Document, Error, Node, ParsingOptions};

const DEPTH_MAX: usize = 16;
/// Each [`Element`] copies its namespace URI, so this bounds memory.
const ELEMENTS_MAX: usize = 256;
/// Elements, text nodes and comments.
const NODES_MAX: u32 = 2048;
/// Per element. Checked before parsing, because the search for duplicates is quadratic.
const ATTRIBUTES_MAX: usize = 512;

/// An element that owns its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Element {
    /// The namespace URI, or empty.
    pub namespace: String,
    /// The local name.
    pub name: String,
    /// Local names and values of the attributes that have a namespace.
    pub attributes: Vec<(String, String)>,
    /// The concatenated text children.
    pub text: String,
    /// The child elements.
    pub children: Vec<Element>,
}

impl Element {
    /// Whether it has this qualified name.
    pub fn is(&self, namespace: &str, name: &str) -> bool {
        self.namespace == namespace && self.name == name
    }

    fn from_node(node: Node<'_, '_>) -> Self {
        let qualified = node.attributes().filter(|attribute| attribute.namespace().is_some());
        Element {
            namespace: node.tag_name().namespace().unwrap_or_default().into(),
            name: node.tag_name().name().into(),
            attributes: qualified.map(|it| (it.name().into(), it.value().into())).collect(),
            text: node.children().filter(Node::is_text).filter_map(|child| child.text()).collect(),
            children: node.children().filter(Node::is_element).map(Element::from_node).collect(),
        }
    }
}

/// Returns the root element, or what is wrong with the document.
pub fn parse(document: &[u8]) -> Result<Element, String> {
    // XML 1.0, appendix F. A byte order mark overrides this.
    let likely = match document {
        [b'<', 0, ..] => UTF_16LE,
        [0, b'<', ..] => UTF_16BE,
        _ => UTF_8,
    };
    let (text, encoding, malformed) = likely.decode(document);
    if malformed {
        return Err(format!("the document is not {}", encoding.name()));
    }
    let text = strip_declaration(&text, encoding)?;
    if text.split('<').any(|tag| count_attributes(tag) > ATTRIBUTES_MAX) {
        return Err(format!("an element with more than {ATTRIBUTES_MAX} attributes"));
    }
    let options = ParsingOptions { allow_dtd: false, nodes_limit: NODES_MAX, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(|error| match error {
        // The entity's name may be part of a cardholder's name.
        Error::UnknownEntityReference(_, at) => format!("unknown entity at {at}"),
        error => error.to_string(),
    })?;
    if document.descendants().any(|node| node.is_pi()) {
        return Err("processing instructions are not allowed in SOAP".into());
    }
    if document.descendants().filter(Node::is_element).count() > ELEMENTS_MAX {
        return Err(format!("more than {ELEMENTS_MAX} elements"));
    }
    if document.descendants().any(|node| node.ancestors().filter(Node::is_element).count() > DEPTH_MAX) {
        return Err(format!("elements are nested more than {DEPTH_MAX} deep"));
    }
    Ok(Element::from_node(document.root_element()))
}

/// Counts the unquoted `=` of a tag, given the text after its `<`. Comments and CDATA have none.
fn count_attributes(tag: &str) -> usize {
    let (mut count, mut quote) = (0, None);
    for byte in tag.bytes() {
        match (quote, byte) {
            (None, b'>' | b'!') => break,
            (None, b'=') => count += 1,
            (None, b'"' | b'\'') => quote = Some(byte),
            _ if quote == Some(byte) => quote = None,
            _ => {}
        }
    }
    count
}

/// Checks the declared encoding, which roxmltree ignores. Tolerates leading whitespace.
fn strip_declaration<'a>(text: &'a str, encoding: &'static Encoding) -> Result<&'a str, &'static str> {
    let start =
        text.trim_ascii_start().strip_prefix("<?xml").filter(|it| it.starts_with(char::is_whitespace));
    let Some((declaration, rest)) = start.and_then(|it| it.split_once("?>")) else { return Ok(text) };
    let declared = declaration.split_once("encoding").and_then(|(_, it)| it.split(['"', '\'']).nth(1));
    let labels = ["utf-8", encoding.name(), if encoding == UTF_8 { "us-ascii" } else { "utf-16" }];
    let matches = declared.is_none_or(|name| labels.iter().any(|label| name.eq_ignore_ascii_case(label)));
    matches.then_some(rest).ok_or("the encoding must be UTF-8 or UTF-16, and as declared")
}

/// Escapes text or a double-quoted attribute value.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_text_and_references_are_read() {
        let root = parse(b"\n<?xml version='1.0' encoding='UTF-8'?><!-- c --><a xmlns='u' xmlns:p='p' p:k='v&lt;'>x&amp;&#x41;<![CDATA[<]]><b/></a>\n");
        let root = root.unwrap();
        assert!(root.is("u", "a"));
        assert_eq!(root.text, "x&A<");
        assert_eq!(root.attributes[0], ("k".to_owned(), "v<".to_owned()));
        assert!(root.children[0].is("u", "b"));
    }

    #[test]
    fn equals_signs_in_content_are_not_attributes() {
        let signs = "=".repeat(ATTRIBUTES_MAX + 1);
        let document = format!("<a b='{signs}'>{signs}<!--{signs}--><![CDATA[{signs}]]></a>");
        assert_eq!(parse(document.as_bytes()).unwrap().text, signs.repeat(2));
    }

    #[test]
    fn invalid_documents_are_rejected_with_the_cause() {
        let refused = |document: &str, reason: &str| {
            let error = parse(document.as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{document}: {error}");
        };
        refused("", "not have a root");
        refused("   ", "not have a root");
        refused("text", "unknown token");
        refused("<a>", "never closed");
        refused("<a></b>", "");
        refused("</a>", "");
        refused("<a/><b/>", "unknown token");
        refused("<a/>x", "unknown token");
        refused("<a x='1' x='2'/>", "already defined");
        refused("<a x=1/>", "");
        refused("<a x/>", "");
        refused("<p:a/>", "unknown namespace");
        refused("<a>&b;</a>", "unknown entity at");
        refused("<a>&#0;</a>", "");
        refused("<a>&#xFFFF;</a>", "malformed entity");
        refused("<a>\u{1}</a>", "non-XML");
        refused("<a>&", "");
        refused("<a", "");
        refused("<", "");
        refused("<a><!-- -- --></a>", "");
        refused("<!DOCTYPE a [<!ENTITY l 'lol'><!ENTITY m '&l;&l;'>]><a>&m;</a>", "DTD");
        refused("<!DOCTYPE a SYSTEM 'file:///etc/passwd'><a/>", "DTD");
        refused("<?php x?><a/>", "processing");
        refused("<?xml version='1.0' encoding='UTF-16'?><a/>", "UTF-8");
        refused(&("<a>".repeat(DEPTH_MAX + 1) + &"</a>".repeat(DEPTH_MAX + 1)), "nested");
        refused(&"<a>".repeat(20_000), "nodes limit");
        refused(&format!("<a>{}</a>", "<b/>".repeat(NODES_MAX as usize)), "nodes limit");
        refused(&format!("<a>{}</a>", "<b/>".repeat(ELEMENTS_MAX)), "elements");
        let attributes: String = (0..=ATTRIBUTES_MAX).map(|n| format!(" a{n}='\">!'")).collect();
        refused(&format!("<a{attributes}/>"), "attributes");
        assert_eq!(parse(b"<a>\xff</a>"), Err("the document is not UTF-8".into()));
        assert_eq!(parse(b"<a>\xe9</a>"), Err("the document is not UTF-8".into()));
        assert_eq!(parse(b"\xff\xfe<\0a\0/\0>"), Err("the document is not UTF-16LE".into()));
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_make_it_panic(document: Vec<u8>, text: String) {
            let _ = parse(&document);
            let _ = parse(format!("<a>{text}</a>").as_bytes());
        }

        #[test]
        fn a_corrupted_document_is_read_or_refused(at in 0_usize..80, byte: u8) {
            let mut document = b"<?xml version='1.0'?><a xmlns='u' xmlns:p='v'><p:b c='d'>&lt;e&#65;</p:b><!--f--></a>".to_vec();
            document[at] = byte;
            let _ = parse(&document);
        }
    }
}
