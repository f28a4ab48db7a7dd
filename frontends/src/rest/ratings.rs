//! `GET /rating` and `GET /sellers/{id}/rating`.

use agora_proto::common::Role;
use agora_proto::v1::customer::{self, GetAccount};
use agora_proto::v1::product::{self, GetSellerRating};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::databases::expected;
use crate::problem::{Problem, ProblemBody};
use crate::rest::path::PathId;
use crate::rest::query::NoQuery;
use crate::rest::search::Visitor;

/// A seller's rating.
#[derive(Serialize, ToSchema)]
pub struct Rating {
    /// The seller.
    seller_id: u64,
    /// The seller's display name.
    display_name: String,
    /// Current votes up, over all of the seller's items.
    thumbs_up: u64,
    /// Current votes down.
    thumbs_down: u64,
    /// Units that the seller has sold.
    items_sold: u64,
}

/// Show your own rating.
#[utoipa::path(get, path = "/v1/rating", operation_id = "get_own_rating", tag = "ratings", security(("session" = [])),
    responses((status = 200, description = "The rating", body = Rating)))]
pub async fn own(context: Context, caller: Caller, _: NoQuery) -> Result<Json<Rating>, Problem> {
    Ok(Json(rating(&context, caller.user.id).await?))
}

/// Show a seller's rating.
#[utoipa::path(get, path = "/v1/sellers/{id}/rating", operation_id = "get_seller_rating", tag = "ratings",
    security(("session" = [])),
    params(("id" = u64, Path, description = "The seller")), responses(
    (status = 200, description = "The rating", body = Rating),
    (status = 404, description = "`seller_not_found`", body = ProblemBody),
))]
pub async fn of_seller(
    context: Context,
    visitor: Visitor,
    path: PathId,
    query: Result<NoQuery, Problem>,
) -> Result<Json<Rating>, Problem> {
    let rating = async {
        query?;
        rating(&context, path.seller()?).await
    };
    visitor.read(&context, rating).await.map(Json)
}

/// Only the customer database knows whether the seller exists. The product database returns a rating for any
/// id.
async fn rating(context: &Context, seller_id: u64) -> Result<Rating, Problem> {
    let account =
        customer::query::Body::GetAccount(GetAccount { role: Role::Seller.into(), user_id: seller_id });
    let votes = product::query::Body::GetSellerRating(GetSellerRating { seller_id });
    let (account, votes) = tokio::join!(
        context.databases.query_customer(context.deadline, account),
        context.databases.query_product(context.deadline, votes),
    );
    let account = expected!(customer::Account, account?)?;
    let votes = expected!(product::SellerRating, votes?)?;
    Ok(Rating {
        seller_id,
        display_name: account.display_name,
        thumbs_up: votes.thumbs_up,
        thumbs_down: votes.thumbs_down,
        items_sold: votes.items_sold,
    })
}
