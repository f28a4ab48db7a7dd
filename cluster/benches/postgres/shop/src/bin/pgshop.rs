//! `pgshop PORT`: the routes of a checkout and of an item, over the PostgreSQL that `PGHOST`, `PGPORT`, `PGUSER` and
//! `PGPASSWORD` name.
//!
//! It does as little as a shop can, which favours it: a token is the buyer's number, the bank is a table, and no key
//! makes a retry safe.

use anyhow::Context;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use axum::{Json, Router};
use deadpool_postgres::{Config, Pool, PoolConfig};
use serde_json::{Value, json};
use tokio_postgres::types::ToSql;
use tokio_postgres::{NoTls, Row};

const CONNECTIONS: usize = 32;

const ITEM: &str = "select id, price, quantity::int from items where id = $1";
const ADD: &str = "insert into carts select $1, id, 1 from items where id = $2 and quantity > 0 \
    on conflict (buyer, item) do update set quantity = carts.quantity + 1 returning item, 0, quantity";
const VIEW: &str = "select id, price, carts.quantity from carts join items on id = item where buyer = $1";
const RESERVE: &str = "with held as (update items set quantity = quantity - 1 \
    where id = (select item from carts where buyer = $1) returning *) \
    insert into orders(key, buyer, item, quantity, price, paid) \
    select gen_random_uuid(), $1, id, 1, price, false from held returning id";
const CHARGE: &str = "insert into charges values ($1, 100)";
const COMPLETE: &str = "with emptied as (delete from carts where buyer = $1) \
    update orders set paid = true where id = $2 returning item, price, quantity";

struct Failure(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (StatusCode::INTERNAL_SERVER_ERROR, format!("{:#}", self.0)).into_response()
    }
}

type Lines = Result<Json<Value>, Failure>;

/// Each statement commits by itself.
async fn run(pool: &Pool, statement: &str, values: &[&(dyn ToSql + Sync)]) -> anyhow::Result<Vec<Row>> {
    let client = pool.get().await?;
    Ok(client.query(&client.prepare_cached(statement).await?, values).await?)
}

fn buyer(headers: &HeaderMap) -> anyhow::Result<i32> {
    let value = headers.get("authorization").context("no token")?.to_str()?;
    Ok(value.trim_start_matches("Bearer ").parse()?)
}

fn lines(rows: Vec<Row>) -> Lines {
    let line = |row: &Row| {
        let [item, price, quantity] = [0, 1, 2].map(|column| row.try_get::<_, i32>(column));
        Ok(json!({"item_id": item?, "price": price?, "quantity": quantity?}))
    };
    rows.iter().map(line).collect::<Result<_, _>>().map(Json)
}

async fn item(State(pool): State<Pool>, Path(id): Path<i32>) -> Lines {
    lines(run(&pool, ITEM, &[&id]).await?)
}

async fn add(State(pool): State<Pool>, headers: HeaderMap, Json(body): Json<Value>) -> Lines {
    let item: i32 = body["item_id"].as_str().context("no item_id")?.parse()?;
    lines(run(&pool, ADD, &[&buyer(&headers)?, &item]).await?)
}

async fn view(State(pool): State<Pool>, headers: HeaderMap) -> Lines {
    lines(run(&pool, VIEW, &[&buyer(&headers)?]).await?)
}

async fn pay(State(pool): State<Pool>, headers: HeaderMap, Json(_card): Json<Value>) -> Lines {
    let buyer = buyer(&headers)?;
    let order: i64 =
        run(&pool, RESERVE, &[&buyer]).await?.first().context("the cart is empty")?.try_get(0)?;
    run(&pool, CHARGE, &[&order]).await?;
    lines(run(&pool, COMPLETE, &[&buyer, &order]).await?)
}

/// One thread, like an Agora frontend on a shared machine of two cores.
#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let port: u16 = std::env::args().nth(1).context("usage: pgshop PORT")?.parse()?;
    let variable = |name| std::env::var(name).with_context(|| format!("{name} is not set"));
    let config = Config {
        host: Some(variable("PGHOST")?),
        port: Some(variable("PGPORT")?.parse()?),
        user: Some(variable("PGUSER")?),
        password: Some(variable("PGPASSWORD")?),
        dbname: Some("postgres".into()),
        pool: Some(PoolConfig::new(CONNECTIONS)),
        ..Config::default()
    };
    let routes = Router::new()
        .route("/v1/items/{id}", get(item))
        .route("/v1/cart/items", post(add))
        .route("/v1/cart", get(view))
        .route("/v1/purchases", post(pay))
        .with_state(config.create_pool(None, NoTls)?);
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await?;
    println!("listening");
    Ok(axum::serve(listener.tap_io(|socket| drop(socket.set_nodelay(true))), routes).await?)
}
