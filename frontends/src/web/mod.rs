//! The shop at `/` and the API explorer at `/docs`. Both are static pages that use the public REST API.

mod assets;
mod origins;

use std::sync::Arc;

use agora_process::Shop;
use agora_proto::common::Role;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;

use crate::app::App;
use crate::handler::erase;
pub use origins::Origins;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'";
/// Sellers' pictures may be on any host.
const SHOP_POLICY: &str =
    "img-src 'self' http: https:; require-trusted-types-for 'script'; connect-src 'self'";

pub fn router(role: Role, origins: Origins) -> Router<Arc<App>> {
    let home = async move |app: State<Arc<App>>, headers: HeaderMap| shop(role, app.shop, &origins, &headers);
    Router::new()
        .route("/", get(erase(home)))
        .route("/docs", get(erase(docs)))
        .route("/docs/", get(erase(async || Redirect::permanent("../docs"))))
        .merge(assets::router())
}

fn shop(role: Role, settings: Shop, origins: &Origins, headers: &HeaderMap) -> Response {
    let site = origins.seen_by(headers);
    // Addresses are IPs or DNS names, so they need no escaping.
    let html = include_str!("../../web/index.html")
        .replace("{role}", if role == Role::Buyer { "buyer" } else { "seller" })
        .replace("{public_catalog}", &settings.public_catalog.to_string())
        .replace("{feedback_needs_purchase}", &settings.feedback_needs_purchase.to_string())
        .replace("{frontends}", &site.siblings.join(" "))
        .replace("{counterpart}", &site.counterpart);
    let siblings = site.csp_sources();
    page(html, &format!("{SHOP_POLICY}{siblings}"))
}

async fn docs() -> Response {
    page(include_str!("../../web/docs/index.html").into(), "img-src 'self' data:; connect-src 'self'")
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
