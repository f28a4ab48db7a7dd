//! `POST /import-plan`: the spreadsheet reader of `seller import`, for clients that cannot link it.

use agora_catalog::{self as catalog, Catalog, Condition, Listings, LongNames, import_key};
use agora_proto::Cents;
use agora_proto::limits::PAGE_ITEMS_MAX;
use agora_proto::product::{self, ListItemsOfSeller, query};
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::databases::expected;
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::receive_up_to;
use crate::rest::items::NewItem;
use crate::rest::query::{RawQuery, single};

const FILE_BYTES: usize = 4 << 20;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ImportOptions {
    #[serde(deserialize_with = "boolean")]
    truncate: bool,
}

fn boolean<'de, D: Deserializer<'de>>(field: D) -> Result<bool, D::Error> {
    single(field, "true or false", |text| text.parse().ok())
}

/// The calls that would import a file.
#[derive(Serialize, ToSchema)]
pub struct ImportPlan {
    /// The items to register, in the file's order. Empty if there are problems.
    pending: Vec<ImportStep>,
    /// How many of the file's items you already sell.
    skipped: usize,
    /// Sentences on what was guessed, changed or left out.
    notes: Vec<String>,
    /// The first 1,000.
    problems: Vec<ImportProblem>,
    problem_count: usize,
}

/// One call of `POST /v1/items`.
#[derive(Serialize, ToSchema)]
pub struct ImportStep {
    #[schema(value_type = NewItem)]
    item: catalog::NewItem,
    /// If the response names an item that was removed since, repeat the call with `.ITEM_ID` appended to this key.
    idempotency_key: String,
}

/// A mistake in the file.
#[derive(Serialize, ToSchema)]
pub struct ImportProblem {
    row: usize,
    column: String,
    detail: String,
}

/// Check a spreadsheet, and list the calls that would import it. Changes nothing.
#[utoipa::path(post, path = "/v1/import-plan", tag = "items", security(("session" = [])),
    params(("truncate" = Option<bool>, Query, description = "Cut names to 32 characters instead of refusing them")),
    request_body(content = String, content_type = "text/csv",
        description = "At most 4 MiB. The delimiter, the encoding and the header row are detected.",
        example = "name,category,keywords,condition,price,quantity\nDesk lamp,3,lamp light,new,24.90,10"),
    responses(
    (status = 200, description = "The plan, or the file's problems", body = ImportPlan),
    (status = 400, description = "`malformed_request`: not CSV, or no header row", body = ProblemBody),
))]
pub async fn plan_import(
    context: Context,
    caller: Result<Caller, Problem>,
    query: RawQuery,
    body: Body,
) -> Result<Response, Problem> {
    let busy = || Problem::unavailable("too many imports in flight; nothing happened");
    let admitted = caller
        .and_then(|caller| Ok((caller, context.import_limit.try_acquire(context.address).ok_or_else(busy)?)));
    // A rejected upload is drained, so that its sender sees the response instead of a reset.
    let file = receive_up_to(body, if admitted.is_ok() { FILE_BYTES } else { 0 }).await;
    let ((caller, permit), file, ImportOptions { truncate }) = (admitted?, file?, query.parse()?);
    let long_names = if truncate { LongNames::Truncate } else { LongNames::Refuse };
    let listed = listed(&context.extend_deadline(), caller.user.id).await?;
    let planning = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let catalog = Catalog::read(&file, long_names).map_err(Problem::malformed)?;
        Ok(Json(ImportPlan::new(catalog, &listed)).into_response())
    });
    planning.await.map_err(|_| Problem::internal())?
}

impl ImportPlan {
    fn new(mut catalog: Catalog, listed: &Listings) -> Self {
        let skipped = if catalog.problem_count == 0 { catalog.skip_listed(listed) } else { 0 };
        let Catalog { items, notes, problems, problem_count, .. } = catalog;
        let step = |item| ImportStep { idempotency_key: import_key(&item), item };
        let problem = |catalog::Problem { row, column, detail }| ImportProblem { row, column, detail };
        ImportPlan {
            pending: items.into_iter().filter(|_| problem_count == 0).map(step).collect(),
            skipped,
            notes,
            problems: problems.into_iter().map(problem).collect(),
            problem_count,
        }
    }
}

/// The request's deadline bounds the scan.
async fn listed(context: &Context, seller_id: u64) -> Result<Listings, Problem> {
    let (mut listings, mut after) = (Listings::default(), None);
    loop {
        let list =
            query::Body::ListItemsOfSeller(ListItemsOfSeller { seller_id, limit: PAGE_ITEMS_MAX, after });
        let page =
            expected!(product::ItemPage, context.databases.query_product(context.deadline, list).await?)?;
        listings.extend(page.items.into_iter().map(|item| (item.id.unwrap_or_default(), row(item))));
        after = page.next_item;
        if after.is_none() {
            return Ok(listings);
        }
    }
}

fn row(item: product::Item) -> catalog::NewItem {
    catalog::NewItem {
        category: item.id.unwrap_or_default().category,
        condition: if item.condition() == product::Condition::Used {
            Condition::Used
        } else {
            Condition::New
        },
        name: item.name,
        keywords: item.keywords,
        price: Cents(item.price_cents),
        quantity: item.quantity,
    }
}
