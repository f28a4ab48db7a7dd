//! Support requests: `order` and `account` look things up, and `refund` puts them right.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::out;
use agora_clients::cli::printable;
use agora_db_client::{Customer, Database};
use agora_frontends::{Purchase, Sale};
use agora_proto::Cents;
use agora_proto::common::{self, ItemId};
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{
    GetAccount, GetCredentials, GetPurchase, LineState, LineStatus, Order, PurchaseLine, PurchaseState,
    RefundLines, RefundStep, Response, command, query,
};
use agora_runtime::Role;
use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::future::try_join_all;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::cli::account::AccountArgs;
use crate::cli::target::{SourceArgs, connect};

const POLL_EVERY: Duration = Duration::from_millis(100);
const UNEXPECTED: &str = "unexpected response from the customer database";

#[derive(Debug, Args)]
pub struct OrderArgs {
    /// The order's number, as its buyer and its sellers see it.
    #[arg(value_parser = order_number)]
    purchase_id: Uuid,
    /// Print one line of JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Debug, Args)]
pub struct LookUpArgs {
    #[command(flatten)]
    account: AccountArgs,
    /// Print one line of JSON instead of text.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub struct RefundArgs {
    /// The order's number.
    #[arg(value_parser = order_number)]
    purchase_id: Uuid,
    /// Refund only this line [default: every line that is paid or shipped]
    item_id: Option<ItemId>,
    /// Put the units back on sale.
    #[arg(long)]
    restock: bool,
    /// Do not ask first.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    source: SourceArgs,
}

fn order_number(text: &str) -> Result<Uuid, uuid::Error> {
    text.trim().trim_start_matches('#').parse()
}

/// The customer database, as the operator calls it.
struct Desk {
    database: Database<Customer>,
    timeout: Duration,
    currency: String,
}

impl Desk {
    async fn open(source: &SourceArgs) -> anyhow::Result<Self> {
        let file = source.cluster_file().await?;
        let (database, currency) = (connect(&file, Role::Customer)?, file.shop.currency.to_string());
        Ok(Desk { database, timeout: source.timeout, currency })
    }

    fn deadline(&self) -> anyhow::Result<Instant> {
        Instant::now().checked_add(self.timeout).context("--timeout is too long")
    }

    async fn ask(&self, query: query::Body) -> anyhow::Result<Body> {
        accepted(self.database.query(&query.into(), self.deadline()?).await?)
    }

    async fn order(&self, id: Uuid) -> anyhow::Result<Order> {
        let query = query::Body::GetOrder(GetPurchase { purchase_id: id.as_bytes().to_vec().into() });
        let Body::Order(order) = self.ask(query).await? else { bail!(UNEXPECTED) };
        Ok(*order)
    }

    async fn user(&self, role: common::Role, user_id: u64) -> anyhow::Result<Value> {
        let query = query::Body::GetAccount(GetAccount { role: role.into(), user_id });
        let Body::Account(it) = self.ask(query).await? else { bail!(UNEXPECTED) };
        Ok(json!({ "account_id": it.user_id, "username": it.username, "display_name": it.display_name }))
    }
}

fn accepted(response: Response) -> anyhow::Result<Body> {
    match response.body.context(UNEXPECTED)? {
        Body::Refusal(refusal) | Body::UnknownCall(refusal) => bail!(refusal.detail),
        body => Ok(body),
    }
}

pub async fn order(args: OrderArgs) -> anyhow::Result<ExitCode> {
    let desk = Desk::open(&args.source).await?;
    let order = desk.order(args.purchase_id).await?;
    let purchase = paid(&order)?.clone();
    let sellers = BTreeSet::from_iter(purchase.lines.iter().map(|line| line.seller_id));
    let sellers = try_join_all(sellers.into_iter().map(|id| desk.user(common::Role::Seller, id))).await?;
    let mut shown = json!(Purchase::from(order));
    shown["buyer"] = desk.user(common::Role::Buyer, purchase.buyer_id).await?;
    shown["charge"] = json!({
        "amount": shown["total"], "currency": desk.currency, "authorization_id": purchase.authorization_id
    });
    shown["sellers"] = json!(sellers);
    if args.json {
        out::line(&shown.to_string());
        return Ok(ExitCode::SUCCESS);
    }
    let [id, at, total, refunded] = ["purchase_id", "at", "total", "refunded"].map(|it| text(&shown[it]));
    out::line(&format!("Order   {id} of {at}\nBuyer   {}", user(&shown["buyer"])));
    sellers.iter().for_each(|seller| out::line(&format!("Seller  {}", user(seller))));
    let address = ["name", "street", "postal_code", "city", "region", "country", "contact"];
    let address = Vec::from_iter(address.iter().filter_map(|part| shown["ship_to"].get(part).map(text)));
    out::line(&format!(
        "Ship to {}",
        if address.is_empty() { "no address".into() } else { address.join(", ") }
    ));
    let (currency, authorization) = (&desk.currency, printable(&purchase.authorization_id));
    out::line(&format!("Charge  {total} {currency}, authorization {authorization}; {refunded} paid back"));
    table(
        &["item_id", "seller_id", "name", "quantity", "price", "status", "tracking"],
        list(&shown["lines"]),
    );
    Ok(ExitCode::SUCCESS)
}

/// A purchase becomes an order once it is completed.
fn paid(order: &Order) -> anyhow::Result<&agora_proto::v1::customer::Purchase> {
    let purchase = order.purchase.as_ref().context(UNEXPECTED)?;
    match (purchase.state(), &purchase.reason) {
        (PurchaseState::Completed, _) => Ok(purchase),
        (_, Some(reason)) => {
            bail!("that purchase failed, so there is no order: {}", printable(&reason.detail))
        }
        (_, None) => bail!("that purchase is still in flight; it completes or fails within a minute"),
    }
}

pub async fn account(LookUpArgs { account, json }: LookUpArgs) -> anyhow::Result<ExitCode> {
    let (desk, role) = (Desk::open(&account.source).await?, account.role());
    let query = query::Body::FindAccount(GetCredentials { role, username: account.username });
    let Body::AccountRecord(record) = desk.ask(query).await? else { bail!(UNEXPECTED) };
    let found = record.account.context(UNEXPECTED)?;
    let status = match (record.is_closed, record.is_disabled) {
        (true, _) => "closed",
        (false, true) => "disabled",
        (false, false) => "open",
    };
    let (role, key, latest) = match found.role() {
        common::Role::Buyer => {
            ("buyer", "purchases", json!(Vec::from_iter(record.orders.into_iter().map(Purchase::from))))
        }
        _ => ("seller", "sales", json!(Vec::from_iter(record.sales.into_iter().map(Sale::from)))),
    };
    let shown = json!({
        "role": role, "account_id": found.user_id, "username": found.username, "display_name": found.display_name,
        "status": status, key: latest,
    });
    if json {
        out::line(&shown.to_string());
    } else {
        out::line(&format!("The {role} {} is {status}. Latest {key}:", user(&shown)));
        let columns: &[_] =
            if role == "buyer" { &["total", "refunded"] } else { &["item_id", "quantity", "status"] };
        table(&[&["purchase_id", "at"], columns].concat(), list(&shown[key]));
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn refund(args: RefundArgs) -> anyhow::Result<ExitCode> {
    let (desk, id) = (Desk::open(&args.source).await?, args.purchase_id);
    let order = desk.order(id).await?;
    let is_meant = |line: &PurchaseLine| args.item_id.is_none_or(|item| line.item == Some(item));
    ensure!(paid(&order)?.lines.iter().any(is_meant), "the order has no such item; see `agora order {id}`");
    let is_open = |state: &LineState| matches!(state.status(), LineStatus::Paid | LineStatus::Shipped);
    let lines = paid(&order)?.lines.iter().zip(&order.lines);
    let lines = Vec::from_iter(lines.filter(|(line, state)| is_meant(line) && is_open(state)).map(|it| it.0));
    let is_repaid = |order: &Order| {
        let mut lines = order.purchase.iter().flat_map(|it| &it.lines).zip(&order.lines);
        lines.all(|(line, state)| !is_meant(line) || state.pending() == RefundStep::None)
    };
    if lines.is_empty() {
        let money = if is_repaid(&order) { "and paid back" } else { "but not paid back yet" };
        out::line(&format!("That is cancelled or refunded already, {money}. Nothing was changed."));
        return Ok(ExitCode::SUCCESS);
    }
    let items = Vec::from_iter(lines.iter().filter_map(|line| line.item));
    let cents = lines.iter().map(|line| line.price_cents.saturating_mul(line.quantity.into()));
    let amount = format!("{} {}", Cents(cents.fold(0, u64::saturating_add)), desk.currency);
    if !args.yes {
        for PurchaseLine { item, quantity, name, .. } in lines {
            out::note(&format!("{quantity} × {} ({})", printable(name), item.unwrap_or_default()));
        }
        let units = if args.restock { "go back on sale" } else { "stay sold" };
        confirm(format!("Refund {amount}? The units {units}. [y/N]")).await?;
    }
    let refund = RefundLines { purchase_id: id.as_bytes().to_vec().into(), items, restock: args.restock };
    let command = command::Body::RefundLines(refund).into();
    let sent = desk.database.execute(&command, desk.deadline()?).await;
    accepted(sent.context("run this command again; it refunds nothing twice")?)?;
    let repaid = async {
        while !desk.order(id).await.is_ok_and(|order| is_repaid(&order)) {
            tokio::time::sleep(POLL_EVERY).await;
        }
    };
    out::line(&match tokio::time::timeout(desk.timeout, repaid).await {
        Ok(()) => format!("Refunded {amount}."),
        Err(_) => format!("The refund of {amount} is recorded. A frontend pays it back as soon as it can."),
    });
    Ok(ExitCode::SUCCESS)
}

async fn confirm(question: String) -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "there is no terminal to ask on: add --yes. Nothing was changed");
    out::note(&question);
    let answer = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await?.transpose()?;
    let is_yes = matches!(answer.unwrap_or_default().trim().to_lowercase().as_str(), "y" | "yes");
    ensure!(is_yes, "nothing was changed");
    Ok(())
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => printable(text),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn user(account: &Value) -> String {
    let [username, name, id] = ["username", "display_name", "account_id"].map(|it| text(&account[it]));
    format!("{username} ({name}, id {id})")
}

fn table(columns: &[&str], rows: &[Value]) {
    let cell = |row: &Value, column: &str| match column {
        "status" if row["refund_pending"] == true => text(&row[column]) + ", not paid back yet",
        _ => text(&row[column]),
    };
    let cells = rows.iter().map(|row| Vec::from_iter(columns.iter().map(|column| cell(row, column))));
    out::line(&out::table().set_header(columns.to_vec()).add_rows(cells).trim_fmt());
}
