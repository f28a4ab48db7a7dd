//! The REST API: one module per group of resources, and the extractors that they share.
//!
//! Every operation follows these rules:
//! - Authentication errors take precedence over validation errors, so handlers take extractors as `Result`s.
//! - Nothing changes until both checks have passed.
//! - A request's fingerprint covers only the caller's input.
//! - Unknown fields and query parameters are rejected.

use std::sync::Arc;

use agora_proto::common::Role;
use agora_runtime::http::erase;
use axum::{Router, routing};
use utoipa::OpenApi;

use crate::app::App;

mod accounts;
mod address;
mod amount;
pub mod body;
mod card;
mod cart;
mod categories;
mod claim;
mod constraints;
mod credentials;
mod cursor;
mod events;
mod expected_lines;
mod feedback;
pub mod fields;
mod import;
mod items;
mod lines;
mod openapi;
mod own_account;
mod own_items;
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
pub use events::EventDelivery;
pub use openapi::describe;
pub use purchases::Purchase;
pub use sales::Sale;

/// Builds a router and its OpenAPI paths from handlers annotated with `#[utoipa::path]`.
macro_rules! operations {
    ($($method:ident $path:literal => $module:ident :: $handler:ident,)*) => {{
        #[derive(OpenApi)]
        #[openapi(paths($($module::$handler),*))]
        struct Paths;
        (Router::new()$(.route($path, routing::$method(erase($module::$handler))))*, Paths::openapi())
    }};
}

/// The routes for users of this role, and their OpenAPI description.
pub fn router(role: Role) -> (Router<Arc<App>>, utoipa::openapi::OpenApi) {
    let (own, own_paths) = match role {
        Role::Seller | Role::Unspecified => operations! {
            post "/v1/sellers" => accounts::create_seller,
            post "/v1/sessions" => sessions::open_seller_session,
            post "/v1/items" => items::register,
            get "/v1/items" => own_items::list,
            get "/v1/items/{item_id}" => own_items::show,
            patch "/v1/items/{item_id}" => items::edit,
            delete "/v1/items/{item_id}" => items::remove,
            post "/v1/items/{item_id}/units" => items::update_units,
            post "/v1/import-plan" => import::plan_import,
            get "/v1/sales" => sales::list_sales,
            get "/v1/sales/{purchase_id}/{item_id}" => sales::show_sale,
            patch "/v1/sales/{purchase_id}/{item_id}" => sales::correct_sale,
            post "/v1/sales/{purchase_id}/{item_id}/ship" => lines::ship,
            post "/v1/sales/{purchase_id}/{item_id}/refund" => lines::refund,
            get "/v1/events" => events::list_events,
            get "/v1/rating" => ratings::own,
        },
        Role::Buyer => operations! {
            post "/v1/buyers" => accounts::create_buyer,
            post "/v1/sessions" => sessions::open_buyer_session,
            get "/v1/items" => search::search,
            get "/v1/items/{item_id}" => search::show,
            get "/v1/cart" => cart::show,
            delete "/v1/cart" => cart::clear,
            post "/v1/cart/items" => cart::add,
            delete "/v1/cart/items/{item_id}" => cart::remove,
            get "/v1/saved-cart" => saved_cart::show,
            put "/v1/saved-cart" => saved_cart::save,
            post "/v1/purchases" => purchases::make,
            get "/v1/purchases" => purchases::list,
            get "/v1/purchases/{purchase_id}" => purchases::show_purchase,
            post "/v1/purchases/{purchase_id}/lines/{item_id}/cancel" => lines::cancel,
            put "/v1/items/{item_id}/feedback" => feedback::give,
        },
    };
    let (common, common_paths) = operations! {
        delete "/v1/sessions" => sessions::close_all_sessions,
        delete "/v1/session" => sessions::close_session,
        put "/v1/password" => own_account::change_password,
        post "/v1/account/close" => own_account::close_account,
        get "/v1/amount" => amount::read_amount,
        get "/v1/categories" => categories::list_categories,
        get "/v1/sellers/{id}/rating" => ratings::of_seller,
    };
    (own.merge(common), own_paths.merge_from(common_paths))
}
