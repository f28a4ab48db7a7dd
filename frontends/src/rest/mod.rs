//! The REST API: one module per group of resources, and the extractors that they share.
//!
//! Every operation follows these rules:
//! - Authentication errors take precedence over validation errors, so handlers take extractors as `Result`s.
//! - Nothing changes until both checks have passed.
//! - A request's fingerprint covers only the caller's input.
//! - Unknown fields and query parameters are rejected.

use std::sync::Arc;

use agora_proto::common::Role;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::app::App;

mod accounts;
pub mod body;
mod card;
mod cart;
mod claim;
mod constraints;
mod credentials;
mod cursor;
mod feedback;
pub mod fields;
mod import;
mod items;
mod openapi;
mod own_account;
mod path;
mod purchases;
mod query;
mod ratings;
mod sales;
mod saved_cart;
mod search;
mod sessions;

mod types;

pub use constraints::constrain;
pub use openapi::describe;

/// The operations for users of this role.
pub fn router(role: Role) -> OpenApiRouter<Arc<App>> {
    match role {
        Role::Seller | Role::Unspecified => seller_router(),
        Role::Buyer => buyer_router(),
    }
}

fn seller_router() -> OpenApiRouter<Arc<App>> {
    OpenApiRouter::new()
        .routes(routes!(accounts::create_seller))
        .routes(routes!(sessions::open_seller_session, sessions::close_all_sessions))
        .routes(routes!(sessions::close_session))
        .routes(routes!(own_account::change_password))
        .routes(routes!(own_account::close_account))
        .routes(routes!(items::register, items::list))
        .routes(routes!(items::edit, items::remove))
        .routes(routes!(items::update_units))
        .routes(routes!(import::plan_import))
        .routes(routes!(sales::list_sales))
        .routes(routes!(ratings::own))
        .routes(routes!(ratings::of_seller))
}

fn buyer_router() -> OpenApiRouter<Arc<App>> {
    OpenApiRouter::new()
        .routes(routes!(accounts::create_buyer))
        .routes(routes!(sessions::open_buyer_session, sessions::close_all_sessions))
        .routes(routes!(sessions::close_session))
        .routes(routes!(own_account::change_password))
        .routes(routes!(own_account::close_account))
        .routes(routes!(search::search))
        .routes(routes!(search::show))
        .routes(routes!(cart::show, cart::clear))
        .routes(routes!(cart::add))
        .routes(routes!(cart::remove))
        .routes(routes!(saved_cart::save))
        .routes(routes!(purchases::make, purchases::list))
        .routes(routes!(feedback::give))
        .routes(routes!(ratings::of_seller))
}
