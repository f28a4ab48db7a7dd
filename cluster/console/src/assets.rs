//! The page's files and the manual, embedded in the program so that both work without a network.

use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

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
    "deployment",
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
    "transport",
    "tutorial",
    "upgrading",
];

pub async fn serve(uri: Uri) -> Response {
    let (kind, body) = match uri.path() {
        "/" => (HTML, include_str!("../web/index.html")),
        "/console.css" => ("text/css; charset=utf-8", include_str!("../web/console.css")),
        "/icon.svg" => ("image/svg+xml", include_str!("../web/icon.svg")),
        "/api.js" => (SCRIPT, include_str!("../web/api.js")),
        "/charts.js" => (SCRIPT, include_str!("../web/charts.js")),
        "/controls.js" => (SCRIPT, include_str!("../web/controls.js")),
        "/dom.js" => (SCRIPT, include_str!("../web/dom.js")),
        "/eras.js" => (SCRIPT, include_str!("../web/eras.js")),
        "/main.js" => (SCRIPT, include_str!("../web/main.js")),
        "/manual.js" => (SCRIPT, include_str!("../web/manual.js")),
        "/processes.js" => (SCRIPT, include_str!("../web/processes.js")),
        "/ring.js" => (SCRIPT, include_str!("../web/ring.js")),
        path => match manual(path) {
            Some(file) => file,
            None => return (StatusCode::NOT_FOUND, "there is no such page").into_response(),
        },
    };
    ([(CONTENT_TYPE, kind)], body).into_response()
}

/// `/manual/NAME` is a viewer, which fetches its text from `/manual/NAME.md`. Returns the media type and the body.
fn manual(path: &str) -> Option<(&'static str, &'static str)> {
    let file = path.strip_prefix("/manual/")?;
    MANUAL.iter().find_map(|&(name, markdown)| match file.strip_prefix(name)? {
        "" => Some((HTML, include_str!("../web/manual.html"))),
        ".md" => Some(("text/plain; charset=utf-8", markdown)),
        _ => None,
    })
}
