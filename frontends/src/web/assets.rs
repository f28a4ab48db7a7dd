//! `/assets/…`: the files that `build.rs` embeds.

use std::sync::LazyLock;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::handler::erase;
use crate::problem::Problem;

static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));
static ETAGS: LazyLock<Vec<String>> =
    LazyLock::new(|| FILES.iter().map(|(_, bytes)| format!("\"{:08x}\"", crc32fast::hash(bytes))).collect());

pub fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new().route("/assets/{*path}", get(erase(serve)))
}

async fn serve(uri: Uri, request: HeaderMap) -> Result<Response, Problem> {
    let wanted = uri.path().strip_prefix("/assets/");
    let found = FILES.iter().zip(&*ETAGS).find(|((name, _), _)| Some(*name) == wanted);
    let (&(name, bytes), etag) = found.ok_or_else(Problem::not_found)?;
    let media_type = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let headers = [
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_TYPE, media_type),
        (header::ETAG, etag.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let cached = request.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    Ok(if cached.is_some_and(|tags| tags.contains(etag.as_str())) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, bytes).into_response()
    })
}
