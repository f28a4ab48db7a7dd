//! A report as one HTML page that needs no other file.

use maud::{DOCTYPE, Markup, PreEscaped, Render, html};

use super::draw::Chart;

/// How a run turned out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// It passed.
    Good,
    /// It proves nothing either way.
    Inconclusive,
    /// It failed.
    Bad,
}

/// What a report opens with.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// Sets the colour and the sign.
    pub tone: Tone,
    /// A few words.
    pub headline: String,
    /// The figures behind them.
    pub detail: String,
}

/// The whole page.
pub fn page(title: &str, verdict: &Verdict, body: &Markup) -> String {
    let (class, sign) = match verdict.tone {
        Tone::Good => ("passed", "✓"),
        Tone::Inconclusive => ("inconclusive", "?"),
        Tone::Bad => ("failed", "✕"),
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (PreEscaped(include_str!("style.css"))) }
            }
            body {
                p.about { b { "Agora" } " · " (title) }
                header class=(class) {
                    h1 { span aria-hidden="true" { (sign) " " } (verdict.headline) }
                    p { (verdict.detail) }
                }
                (body)
            }
        }
    };
    page.into_string()
}

impl Render for Chart {
    fn render(&self) -> Markup {
        html! {
            figure {
                div.scroll role="img" aria-label=(self.title) { (PreEscaped(&self.svg)) }
                figcaption { b { (self.title) } ". " (self.caption) }
            }
        }
    }
}
