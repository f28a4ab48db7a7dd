//! `POST /import-plan`: the spreadsheet reader of `seller import`, for clients that cannot link it.

use agora_catalog::{
    self as catalog, Condition, EndingSales, Import, ItemDetails, Listings, LongNames, Offer,
};
use agora_proto::Cents;
use agora_proto::common::ItemId;
use agora_proto::limits::{PAGE_ITEMS_MAX, UNITS_MAX};
use agora_proto::v1::product::{self, ListItemsOfSeller, query};
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::receive_up_to;
use crate::rest::items::{NewItem, lookup};
use crate::rest::query::{RawQuery, number, single, string};

const FILE_BYTES: usize = 4 << 20;
/// Bounds the response, in which each variant repeats its product's description.
const DETAILS_MEBIBYTES: usize = 16;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ImportOptions {
    #[serde(deserialize_with = "boolean")]
    truncate: bool,
    #[serde(deserialize_with = "boolean")]
    skip_invalid: bool,
    #[serde(deserialize_with = "boolean")]
    ignore_currency: bool,
    #[serde(deserialize_with = "quantity")]
    default_quantity: Option<u64>,
    #[serde(deserialize_with = "string")]
    encoding: Option<String>,
    #[serde(deserialize_with = "ending_sales")]
    ending_sales: Option<EndingSales>,
    map: Vec<String>,
}

impl From<ImportOptions> for catalog::ImportOptions {
    fn from(query: ImportOptions) -> Self {
        Self {
            long_names: if query.truncate { LongNames::Truncate } else { LongNames::Refuse },
            skip_invalid: query.skip_invalid,
            ignore_currency: query.ignore_currency,
            default_quantity: query.default_quantity,
            encoding: query.encoding,
            ending_sales: query.ending_sales,
            map: query.map,
            details_mebibytes: DETAILS_MEBIBYTES,
            ..Self::default()
        }
    }
}

fn quantity<'de, D: Deserializer<'de>>(field: D) -> Result<Option<u64>, D::Error> {
    number::<_, _, 0, { UNITS_MAX as u32 }>(field).map(Some)
}

fn ending_sales<'de, D: Deserializer<'de>>(field: D) -> Result<Option<EndingSales>, D::Error> {
    single(field, "regular or sale", |text| match text {
        "regular" => Some(Some(EndingSales::Regular)),
        "sale" => Some(Some(EndingSales::Sale)),
        _ => None,
    })
}

fn boolean<'de, D: Deserializer<'de>>(field: D) -> Result<bool, D::Error> {
    single(field, "true or false", |text| text.parse().ok())
}

/// The calls that would import a file.
#[derive(Serialize, ToSchema)]
pub struct ImportPlan {
    /// The items to register, in the file's order. Empty if there are problems, unless `skip_invalid` leaves
    /// their rows out.
    pending: Vec<ImportStep>,
    /// How many of the file's items you already sell.
    skipped: usize,
    /// Sentences on what was guessed, changed or left out.
    notes: Vec<String>,
    /// The first 1,000.
    problems: Vec<ImportProblem>,
    problem_count: usize,
    /// Some rows have no stock count, and `default_quantity` was not given.
    needs_default_quantity: bool,
}

/// One call of `POST /v1/items`.
#[derive(Serialize, ToSchema)]
pub struct ImportStep {
    #[schema(value_type = NewItem)]
    item: Offer,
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
    params(
        ("truncate" = Option<bool>, Query, description = "Cut names to 32 characters instead of refusing them"),
        ("skip_invalid" = Option<bool>, Query, description = "Plan the valid rows, and list the others as problems"),
        ("ignore_currency" = Option<bool>, Query,
            description = "Take the amounts as they are, even if the file names another currency than the shop's"),
        ("default_quantity" = Option<u64>, Query, description = "The stock of rows that give none",
            minimum = 0, maximum = 1_000_000_000),
        ("ending_sales" = Option<String>, Query, description = "`regular` or `sale`: the price of a row whose sale will end"),
        ("encoding" = Option<String>, Query, description = "A label such as `windows-1250`, instead of detection"),
        ("map" = Option<Vec<String>>, Query, description = "`FIELD=HEADER`: read a field from this column. \
            `ignore=HEADER`: dismiss a column that may state a price, a discount, a currency or a status"),
    ),
    request_body(content = String, content_type = "text/csv",
        description = "At most 4 MiB: a price list, or a Shopify, WooCommerce or Magento export. \
            The delimiter, the encoding and the header row are detected.",
        example = "name,category,keywords,condition,price,quantity\nDesk lamp,3,lamp light,new,24.90,10"),
    responses(
    (status = 200, description = "The plan, or the file's problems", body = ImportPlan),
    (status = 400, description = "`malformed_request`: not CSV, no header row, or a bad `map` or `encoding`", body = ProblemBody),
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
    let ((caller, permit), file, options) = (admitted?, file?, query.parse::<ImportOptions>()?.into());
    let options = catalog::ImportOptions { shop: Some(context.shop.currency), ..options };
    let listed = listed(&context.extend_deadline(), caller.user.id).await?;
    let planning = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let import = Import::read(&file, &options).map_err(Problem::malformed)?;
        Ok(Json(ImportPlan::new(import, &listed)).into_response())
    });
    planning.await.map_err(|_| Problem::internal())?
}

impl ImportPlan {
    fn new(mut import: Import, listed: &Listings) -> Self {
        let skipped = if import.is_usable() { import.skip_listed(listed) } else { 0 };
        let step = |item: Offer| ImportStep { idempotency_key: item.idempotency_key(), item };
        let problem = |catalog::Problem { row, column, detail }| ImportProblem { row, column, detail };
        ImportPlan {
            skipped,
            notes: import.notes(),
            problems: import.take_problems().into_iter().map(problem).collect(),
            problem_count: import.problem_count(),
            needs_default_quantity: import.needs_default_quantity(),
            pending: if import.is_usable() {
                import.offers.into_iter().map(step).collect()
            } else {
                Vec::new()
            },
        }
    }
}

/// The request's deadline bounds the scan.
async fn listed(context: &Context, seller_id: u64) -> Result<Listings, Problem> {
    let (mut listings, mut after) = (Listings::default(), None);
    loop {
        let list = ListItemsOfSeller { seller_id, limit: PAGE_ITEMS_MAX, after };
        let page =
            lookup::page(&context.databases, context.deadline, query::Body::ListDescribedItems(list)).await?;
        for listed in page.items {
            let (id, item) = row(listed.item.unwrap_or_default());
            listings.insert(id, &item, &details(listed.details.unwrap_or_default(), listed.category_name));
        }
        after = page.next_item;
        if after.is_none() {
            return Ok(listings);
        }
    }
}

fn row(item: product::Item) -> (ItemId, catalog::NewItem) {
    let condition =
        if item.condition() == product::Condition::Used { Condition::Used } else { Condition::New };
    let product::Item { id, name, keywords, price_cents, quantity, .. } = item;
    let (id, price) = (id.unwrap_or_default(), Cents(price_cents));
    (id, catalog::NewItem { name, category: id.category, keywords, condition, price, quantity })
}

fn details(stored: product::Details, category_name: String) -> ItemDetails {
    let product::Details { sku, title, description, tags, image_url, .. } = stored;
    ItemDetails { sku, title, description, tags, image_url, category_name }
}
