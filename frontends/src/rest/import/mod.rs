//! `POST /import-plan`: the spreadsheet reader of `seller import`, for clients that cannot link it.

mod listed;

use agora_catalog::{self as catalog, Change, EndingSales, Import, Interface, LongNames, Offer, Plan, Stock};
use agora_proto::limits::UNITS_MAX;
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::task::spawn_blocking;
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::receive_up_to;
use crate::rest::items::{ItemEdit, NewItem};
use crate::rest::query::{RawQuery, number, single, string};
use listed::Listed;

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
    #[serde(deserialize_with = "boolean")]
    update: bool,
    #[serde(deserialize_with = "stock")]
    stock: Option<Stock>,
    #[serde(deserialize_with = "boolean")]
    form_labels: bool,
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
            update: query.update,
            stock: query.stock,
            interface: if query.form_labels { Interface::Form } else { Interface::Query },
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

fn stock<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Stock>, D::Error> {
    single(field, "keep or set", |text| match text {
        "keep" => Some(Some(Stock::Keep)),
        "set" => Some(Some(Stock::Set)),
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
    /// With `update`, the changes of your items, to be made first. Empty where problems empty `pending`.
    #[schema(value_type = Vec<ImportUpdate>)]
    updates: Vec<Change>,
    /// How many of the file's items you already sell, and stay as they are.
    skipped: usize,
    /// Sentences on what was guessed, changed or left out.
    notes: Vec<String>,
    /// The first 1,000.
    problems: Vec<ImportProblem>,
    problem_count: usize,
    /// Some rows have no stock count, and `default_quantity` was not given.
    needs_default_quantity: bool,
    /// `update` would solve a problem.
    needs_update: bool,
    /// Why `stock` is needed, if it is. Until it is given, `pending` and `updates` are empty.
    stock_question: Option<String>,
}

/// The change of one item. Send `new` before `stock`, so that no new unit sells at the old price.
#[derive(ToSchema)]
#[expect(dead_code, reason = "the schema of `Change`")]
pub struct ImportUpdate {
    row: usize,
    item_id: String,
    /// The item's title before the change, or else its name.
    label: String,
    /// The row is a draft: call `DELETE /v1/items/{item_id}`.
    remove: bool,
    /// The values that `new` replaces.
    #[schema(required = false)]
    old: ItemEdit,
    /// The body of `PATCH /v1/items/{item_id}`.
    #[schema(required = false)]
    new: ItemEdit,
    #[schema(required = false)]
    stock: ImportRestock,
}

/// One call of `POST /v1/items/{item_id}/units`.
#[derive(ToSchema)]
#[expect(dead_code, reason = "the schema of a part of `Change`")]
pub struct ImportRestock {
    old: u64,
    new: u64,
    delta: i64,
    /// Makes an export's edit apply once, however often it is planned. After `insufficient_stock`, take away what
    /// is left, with `.0` appended to this key, then `.1` and so on.
    idempotency_key: Option<String>,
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
        ("map" = Option<Vec<String>>, Query, max_items = 32, description = "`FIELD=HEADER`: read a field from this column. \
            `ignore=HEADER`: dismiss a column that may state a price, a discount, a currency or a status"),
        ("update" = Option<bool>, Query,
            description = "Give your items the file's prices and texts, and take its drafts off sale"),
        ("stock" = Option<String>, Query,
            description = "`keep` or `set`: what `update` does with a quantity that differs from the stock"),
        ("form_labels" = Option<bool>, Query,
            description = "Name options by their labels on the Import page, instead of as query parameters"),
    ),
    request_body(content = String, content_type = "text/csv",
        description = "At most 4 MiB: a price list, or a Shopify, WooCommerce or Magento export. \
            The delimiter, the encoding and the header row are detected.",
        example = "name,category,keywords,condition,price,quantity\nDesk lamp,3,lamp light,new,24.90,10"),
    responses(
    (status = 200, description = "The plan, or the file's problems", body = ImportPlan),
    (status = 400, description = "`malformed_request`: not CSV, no header row, a bad `map` or `encoding`, or too much text", body = ProblemBody),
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
    let (update, interface) = (options.update, options.interface);
    // The permit lasts as long as the work, even if the client leaves.
    let reading = spawn_blocking(move || Ok::<_, String>((Import::read(&file, &options)?, permit)));
    let (mut import, permit) = reading.await.map_err(|_| Problem::internal())?.map_err(Problem::malformed)?;
    let mut listed = Listed::new(context.extend_deadline(), caller.user.id, update);
    if import.is_usable() {
        listed.fetch_for(&import).await?;
    }
    let planning = spawn_blocking(move || {
        let _permit = permit;
        let plan = match import.is_usable() {
            false => Plan::default(),
            true if update => import.plan(&listed.items),
            true => Plan::skipping(import.skip_listed(&listed.hashes)),
        };
        Ok(Json(ImportPlan::new(import, plan, interface)).into_response())
    });
    planning.await.map_err(|_| Problem::internal())?
}

impl ImportPlan {
    fn new(mut import: Import, plan: Plan, interface: Interface) -> Self {
        let question = plan.stock_question(interface).filter(|_| import.is_usable());
        let is_ready = import.is_usable() && question.is_none();
        let step = |item: Offer| ImportStep { idempotency_key: item.idempotency_key(), item };
        let problem = |catalog::Problem { row, column, detail }| ImportProblem { row, column, detail };
        ImportPlan {
            skipped: plan.unchanged,
            notes: import.notes(),
            problems: import.take_problems().into_iter().map(problem).collect(),
            problem_count: import.problem_count(),
            needs_default_quantity: import.needs_default_quantity(),
            needs_update: import.needs_update(),
            stock_question: question.map(|(why, advice)| format!("Found {why}. {advice}.")),
            updates: if is_ready { plan.changes } else { Vec::new() },
            pending: if is_ready { import.offers.into_iter().map(step).collect() } else { Vec::new() },
        }
    }
}
