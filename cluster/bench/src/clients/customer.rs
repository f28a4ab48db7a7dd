//! A client of the customer database. Writes alternately add a unit to its cart and remove it.

use std::time::{Duration, Instant};

use agora_db_client::{CallError, Customer, Database, Schema};
use agora_proto::common::{Idempotency, ItemId, Role};
use agora_proto::key_hash;
use agora_proto::v1::customer::command::Body;
use agora_proto::v1::customer::{
    AddToCart, Command, CreateAccount, GetCart, OpenSession, Query, RemoveFromCart, Response, TouchSession,
    query, response,
};
use agora_runtime::ClusterConfig;
use agora_workload::unique_name;
use anyhow::{Result, anyhow, bail};
use async_trait::async_trait;
use bytes::Bytes;
use uuid::Uuid;

use super::database::{SETUP_CONCURRENCY, connect, deadline, execute, unexpected};
use super::workload::{Keys, Op, Workload, concurrently};
use crate::runner::driver::{Client, Failure};

/// Idle sessions expire, so the client refreshes its own as a frontend would.
const TOUCH_INTERVAL: Duration = Duration::from_secs(60);
/// Enough that removing a unit never deletes the cart's line.
const INITIAL_UNITS: u32 = 5;
const ITEM: Option<ItemId> = Some(ItemId { category: 1, number: 1 });

pub struct CustomerClient {
    database: Database<Customer>,
    op: Op,
    keys: Keys,
    token_hash: Bytes,
    touched: Instant,
    added: bool,
}

pub async fn prepare(config: &ClusterConfig, workload: &Workload) -> Result<Vec<CustomerClient>> {
    let databases = connect(config, workload)?;
    concurrently(
        SETUP_CONCURRENCY,
        databases.map(|database| CustomerClient::open(database, workload.op, workload.keys)),
    )
    .await
}

impl CustomerClient {
    async fn open(database: Database<Customer>, op: Op, keys: Keys) -> Result<Self> {
        let token_hash = Bytes::from(key_hash(&[Uuid::new_v4().as_bytes()]).to_vec());
        let client = CustomerClient { database, op, keys, token_hash, touched: Instant::now(), added: false };
        let role = Role::Buyer.into();
        let create = Body::CreateAccount(CreateAccount {
            role,
            username: unique_name(),
            display_name: "load".into(),
            // Never verified, so any well-formed hash will do.
            password_hash: "$argon2id$v=19$m=19456,t=2,p=1$bG9hZA$bG9hZA".into(),
        });
        let Some(response::Body::AccountCreated(account)) = client.execute(create).await?.body else {
            bail!("no account was created")
        };
        let open = OpenSession { role, user_id: account.user_id, token_hash: client.token_hash.clone() };
        let Some(response::Body::SessionOpened(_)) = client.execute(Body::OpenSession(open)).await?.body
        else {
            bail!("no session was opened")
        };
        let filled = expect_cart(&client.execute(client.add(INITIAL_UNITS)).await?);
        filled.map_err(|failure| anyhow!("the cart can't be filled: {}", failure.kind))?;
        Ok(client)
    }

    fn add(&self, quantity: u32) -> Body {
        let token_hash = self.token_hash.clone();
        Body::AddToCart(AddToCart { token_hash, item: ITEM, quantity, available: Some(1_000_000) })
    }

    fn remove(&self) -> Body {
        let token_hash = self.token_hash.clone();
        Body::RemoveFromCart(RemoveFromCart { token_hash, item: ITEM, quantity: Some(1) })
    }

    async fn execute(&self, body: Body) -> Result<Response, CallError> {
        let key = Uuid::new_v4();
        let idempotency = Idempotency::new("load", key.as_bytes(), &[key.as_bytes()]);
        let command = Command { idempotency: Some(idempotency), body: Some(body), ..Default::default() };
        execute(&self.database, &command, self.keys).await
    }
}

#[async_trait]
impl Client for CustomerClient {
    async fn call(&mut self) -> Result<(), Failure> {
        if self.touched.elapsed() > TOUCH_INTERVAL {
            self.touched = Instant::now();
            let touch = TouchSession { token_hash: self.token_hash.clone(), touched_ms: None };
            self.execute(Body::TouchSession(touch)).await?;
        }
        if self.op.draw() == Op::Read {
            let query = Query::from(query::Body::GetCart(GetCart { token_hash: self.token_hash.clone() }));
            return expect_cart(&self.database.query(&query, deadline()).await?);
        }
        self.added = !self.added;
        expect_cart(&self.execute(if self.added { self.add(1) } else { self.remove() }).await?)
    }
}

fn expect_cart(response: &Response) -> Result<(), Failure> {
    match response.body {
        Some(response::Body::Cart(_)) => Ok(()),
        _ => Err(unexpected(Customer::refusal(response))),
    }
}
