//! Converts a shop's HTML to plain text.

use html5gum::emitters::callback::{CallbackEmitter, CallbackEvent};
use html5gum::{Span, Tokenizer};

const PARAGRAPHS: [&str; 13] =
    ["p", "h1", "h2", "h3", "h4", "h5", "h6", "ul", "ol", "table", "blockquote", "pre", "hr"];
const LINES: [&str; 6] = ["div", "li", "tr", "dt", "dd", "section"];
const HIDDEN: [&str; 4] = ["script", "style", "iframe", "title"];

/// Whether text of unknown origin has markup.
pub fn is_html(text: &str) -> bool {
    ["</", "<br", "<p>", "&amp;", "&nbsp;"].iter().any(|markup| text.contains(markup))
}

/// Replaces references such as `&trade;` and `&#8482;` in text that has no other markup.
pub fn decoded(text: &str) -> String {
    let mut parts = text.split('&');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'#');
        let reference = part.split_once(';').filter(|(name, _)| is_name(name));
        match reference.map(|(name, rest)| (to_text(&format!("&{name};")), rest)) {
            // Of an unknown name, the semicolon remains. HTML would still read the `&not` in `&notes;`.
            Some((character, rest)) if !character.ends_with(';') => {
                plain.extend([if character.is_empty() { " " } else { &character }, rest]);
            }
            _ => plain.extend(["&", part]),
        }
    }
    plain
}

/// Keeps paragraphs, lines and list items apart.
pub fn to_text(html: &str) -> String {
    let mut plain = Plain::default();
    let mut emitter = CallbackEmitter::new(|event: CallbackEvent<'_>, _: Span<()>| {
        let utf8 = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
        match event {
            CallbackEvent::OpenStartTag { name } => plain.open(utf8(name)),
            CallbackEvent::EndTag { name } => plain.close(utf8(name)),
            CallbackEvent::String { value } => plain.write(&String::from_utf8_lossy(value)),
            _ => {}
        }
        None::<()>
    });
    emitter.naively_switch_states(true);
    Tokenizer::new_with_emitter(html, emitter).for_each(drop);
    plain.text
}

/// White space is held back until a word follows it.
#[derive(Default)]
struct Plain {
    text: String,
    newlines: usize,
    has_space: bool,
    has_bullet: bool,
    is_hidden: bool,
}

impl Plain {
    fn open(&mut self, tag: &str) {
        self.close(tag);
        self.is_hidden = HIDDEN.contains(&tag);
        self.has_bullet |= tag == "li";
    }

    fn close(&mut self, tag: &str) {
        self.is_hidden = false;
        match tag {
            "br" => self.newlines += 1,
            "td" | "th" => self.has_space = true,
            _ if PARAGRAPHS.contains(&tag) => self.newlines = 2,
            _ if LINES.contains(&tag) => self.newlines = self.newlines.max(1),
            _ => {}
        }
    }

    fn write(&mut self, text: &str) {
        for (at, word) in text.split(char::is_whitespace).enumerate().filter(|_| !self.is_hidden) {
            self.has_space |= at > 0;
            if word.is_empty() {
                continue;
            }
            self.text += match self.newlines {
                _ if self.text.is_empty() => "",
                0 if self.has_space => " ",
                0 => "",
                1 => "\n",
                _ => "\n\n",
            };
            self.text.extend([if self.has_bullet { "• " } else { "" }, word]);
            (self.newlines, self.has_space, self.has_bullet) = (0, false, false);
        }
    }
}
