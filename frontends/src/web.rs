//! The shop at `/` and the API explorer at `/docs`. Both are static pages that use the public REST API.

use std::sync::{Arc, LazyLock};

use agora_proto::common::Role;
use agora_runtime::Shop;
use agora_runtime::http::erase;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;

use crate::app::App;
use crate::origins::Origins;
use crate::problem::Problem;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'";
/// Sellers' pictures may be on any host.
const SHOP_POLICY: &str =
    "img-src 'self' http: https:; require-trusted-types-for 'script'; connect-src 'self'";

pub fn router(role: Role) -> Router<Arc<App>> {
    let home =
        async move |app: State<Arc<App>>, headers: HeaderMap| shop(role, app.shop, &app.origins, &headers);
    Router::new()
        .route("/", get(erase(home)))
        .route("/docs", get(erase(docs)))
        .route("/docs/", get(erase(async || Redirect::permanent("../docs"))))
        .route("/assets/{*path}", get(erase(asset)))
}

fn shop(role: Role, settings: Shop, origins: &Origins, headers: &HeaderMap) -> Response {
    let site = origins.seen_by(headers);
    // Addresses are IPs or DNS names, so they need no escaping.
    let html = include_str!("../web/index.html")
        .replace("{role}", if role == Role::Buyer { "buyer" } else { "seller" })
        .replace("{public_catalog}", &settings.public_catalog.to_string())
        .replace("{feedback_needs_purchase}", &settings.feedback_needs_purchase.to_string())
        .replace("{currency}", settings.currency.code())
        .replace("{frontends}", &site.siblings.join(" "))
        .replace("{counterpart}", &site.counterpart);
    let siblings = site.csp_sources();
    page(html, &format!("{SHOP_POLICY}{siblings}"))
}

async fn docs() -> Response {
    page(include_str!("../web/docs/index.html").into(), "img-src 'self' data:; connect-src 'self'")
}

fn page(html: String, directives: &str) -> Response {
    let policy = [(header::CONTENT_SECURITY_POLICY, format!("{POLICY}; {directives}"))];
    let headers = [
        (header::CACHE_CONTROL, "no-cache"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (policy, headers, Html(html)).into_response()
}

/// The files under `/assets/`, which `build.rs` embeds.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));
static ETAGS: LazyLock<Vec<String>> =
    LazyLock::new(|| FILES.iter().map(|(_, bytes)| format!("\"{:08x}\"", crc32fast::hash(bytes))).collect());

async fn asset(uri: Uri, request: HeaderMap) -> Result<Response, Problem> {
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
