//! The page's files, embedded in the program.

use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

const SCRIPT: &str = "text/javascript; charset=utf-8";

pub async fn serve(uri: Uri) -> Response {
    let (kind, body) = match uri.path() {
        "/" => ("text/html; charset=utf-8", include_str!("../web/index.html")),
        "/console.css" => ("text/css; charset=utf-8", include_str!("../web/console.css")),
        "/icon.svg" => ("image/svg+xml", include_str!("../web/icon.svg")),
        "/api.js" => (SCRIPT, include_str!("../web/api.js")),
        "/charts.js" => (SCRIPT, include_str!("../web/charts.js")),
        "/controls.js" => (SCRIPT, include_str!("../web/controls.js")),
        "/dom.js" => (SCRIPT, include_str!("../web/dom.js")),
        "/eras.js" => (SCRIPT, include_str!("../web/eras.js")),
        "/main.js" => (SCRIPT, include_str!("../web/main.js")),
        "/processes.js" => (SCRIPT, include_str!("../web/processes.js")),
        "/ring.js" => (SCRIPT, include_str!("../web/ring.js")),
        _ => return (StatusCode::NOT_FOUND, "there is no such page").into_response(),
    };
    ([(CONTENT_TYPE, kind)], body).into_response()
}
