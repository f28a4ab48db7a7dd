//! The page's files and the manual, embedded in the program so that both work without a network.

use agora_admin::trace::{Diagram, STYLE, Styling, figures};
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SVG: &str = "image/svg+xml";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const VIEWER: &str = include_str!("../web/manual.html");

macro_rules! pages {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../docs/", $name, ".md")))),*]
    };
}

/// Each page's name and Markdown. The browser tests follow every link, so they notice a page that is missing here.
const MANUAL: &[(&str, &str)] = pages![
    "api",
    "broadcast",
    "chaos",
    "configuration",
    "console",
    "copies",
    "course",
    "deployment",
    "disks",
    "events",
    "glossary",
    "guarantees",
    "identity",
    "import",
    "items",
    "ledger",
    "monitoring",
    "operations",
    "performance",
    "purchase-saga",
    "raft",
    "scaling",
    "shop",
    "storage",
    "testing",
    "tracing",
    "transport",
    "tutorial",
    "upgrading",
];

pub async fn serve(uri: Uri) -> Response {
    let (kind, body) = match uri.path() {
        "/" => (HTML, include_str!("../web/index.html")),
        "/messages" => (HTML, include_str!("../web/messages.html")),
        "/console.css" => (CSS, include_str!("../web/console.css")),
        "/diagram.css" => (CSS, STYLE),
        "/icon.svg" => (SVG, include_str!("../web/icon.svg")),
        "/api.js" => (SCRIPT, include_str!("../web/api.js")),
        "/charts.js" => (SCRIPT, include_str!("../web/charts.js")),
        "/controls.js" => (SCRIPT, include_str!("../web/controls.js")),
        "/dom.js" => (SCRIPT, include_str!("../web/dom.js")),
        "/eras.js" => (SCRIPT, include_str!("../web/eras.js")),
        "/logs.js" => (SCRIPT, include_str!("../web/logs.js")),
        "/main.js" => (SCRIPT, include_str!("../web/main.js")),
        "/manual.js" => (SCRIPT, include_str!("../web/manual.js")),
        "/messages.js" => (SCRIPT, include_str!("../web/messages.js")),
        "/network.js" => (SCRIPT, include_str!("../web/network.js")),
        "/processes.js" => (SCRIPT, include_str!("../web/processes.js")),
        "/ring.js" => (SCRIPT, include_str!("../web/ring.js")),
        "/manual/index" => (HTML, VIEWER),
        "/manual/index.md" => (TEXT, include_str!("../../../README.md")),
        "/manual/bench/around-the-failure-10.svg" => {
            (SVG, include_str!("../../../docs/bench/around-the-failure-10.svg"))
        }
        "/manual/console.png" => {
            return ([(CONTENT_TYPE, "image/png")], &include_bytes!("../../../docs/console.png")[..])
                .into_response();
        }
        path => match manual(path) {
            Some(file) => file,
            None => {
                let missing = || (StatusCode::NOT_FOUND, "there is no such page").into_response();
                return figure(path).as_ref().map_or_else(missing, svg);
            }
        },
    };
    ([(CONTENT_TYPE, kind)], body).into_response()
}

/// `/manual/NAME` is a viewer, which fetches its text from `/manual/NAME.md`. Returns the media type and the body.
fn manual(path: &str) -> Option<(&'static str, &'static str)> {
    let file = path.strip_prefix("/manual/")?;
    MANUAL.iter().find_map(|&(name, markdown)| match file.strip_prefix(name)? {
        "" => Some((HTML, VIEWER)),
        ".md" => Some((TEXT, markdown)),
        _ => None,
    })
}

/// `/manual/NAME/N` is a page's figure, counted from 0.
fn figure(path: &str) -> Option<Diagram> {
    let (page, number) = path.strip_prefix("/manual/")?.split_once('/')?;
    figures(MANUAL.iter().find(|(name, _)| *name == page)?.1).nth(number.parse().ok()?)?
}

pub fn svg(diagram: &Diagram) -> Response {
    ([(CONTENT_TYPE, SVG)], diagram.to_svg(Styling::OfThePage)).into_response()
}
