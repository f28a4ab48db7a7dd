//! A frontend serves only while the currency in its cluster file is the one that the shop has stored.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use agora_proto::v1::product::{AdoptCurrency, GetCurrency, command, query};
use agora_proto::{CURRENCY_HEADER, Currency};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;

use crate::app::App;
use crate::databases::{Failure, expected};
use crate::problem::Problem;

/// A restore can put another shop behind a frontend that runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Logins and orders need no product database, so a frontend that starts without one does not wait long for it.
const ASK_WITHIN: Duration = Duration::from_millis(500);

/// Middleware that refuses requests if the currencies differ, and otherwise names the currency unless it is USD.
pub async fn guard(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    if let Err(problem) = require(&app, Instant::now() + ASK_WITHIN).await
        && app.currency.differs.load(Relaxed)
    {
        return problem.into_response();
    }
    let (currency, response) = (app.shop.currency, next.run(request).await);
    if currency == Currency::default() {
        return response;
    }
    ([(CURRENCY_HEADER, currency.code())], response).into_response()
}

pub async fn require(app: &App, deadline: Instant) -> Result<(), Problem> {
    if app.currency.holds.load(Relaxed) { Ok(()) } else { compare(app, false, deadline).boxed().await }
}

/// Stores the currency for the shop's first item.
pub async fn before_listing(app: &App, deadline: Instant) -> Result<(), Problem> {
    if app.currency.is_final.load(Relaxed) { Ok(()) } else { compare(app, true, deadline).boxed().await }
}

/// Compares, for ever.
pub async fn watch(app: Arc<App>) {
    loop {
        if let Err(problem) = compare(&app, false, Instant::now() + CHECK_INTERVAL).await {
            tracing::debug!(?problem, "the shop's currency is not confirmed");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn compare(app: &App, is_listing: bool, deadline: Instant) -> Result<(), Problem> {
    let own = app.shop.currency.code();
    let stored = stored(app, is_listing, deadline).await.map_err(Failure::harmless)?;
    let other = stored.as_deref().filter(|stored| *stored != own);
    app.currency.differs.store(other.is_some(), Relaxed);
    app.currency.holds.store(other.is_none(), Relaxed);
    app.currency.is_final.store(stored.as_deref() == Some(own), Relaxed);
    other.map_or(Ok(()), |stored| {
        Err(Problem::unavailable(format!(
            "this shop's prices and orders are in {stored}, but this frontend's cluster file says {own}; set \
             `shop.currency` to \"{stored}\", and restart it"
        )))
    })
}

/// The currency of the shop's items, if it has any. A shop that lacks a currency adopts this frontend's.
async fn stored(app: &App, is_listing: bool, deadline: Instant) -> Result<Option<String>, Failure> {
    let (databases, code) = (
        if is_listing { app.databases.patient() } else { app.databases.routine() },
        app.shop.currency.code().to_owned(),
    );
    let mut shop = match databases.query_product(deadline, query::Body::GetCurrency(GetCurrency {})).await {
        // An earlier cluster version stores none.
        Err(Failure::Refused(_)) => return Ok(None),
        answer => expected!(product::Currency, answer?)?,
    };
    let is_due = if shop.has_items { shop.code.is_empty() } else { is_listing && shop.code != code };
    if is_due {
        let adopt = command::Body::AdoptCurrency(AdoptCurrency { code });
        shop = expected!(product::Currency, databases.change_product(deadline, None, adopt).await?)?;
    }
    Ok(shop.has_items.then_some(shop.code))
}
