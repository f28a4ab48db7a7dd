//! Runs the purchase saga's steps against the three stores, without a frontend.

use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database, Options, Product, Schema};
use agora_frontends::payment::{Card, Payment, PaymentClient, PaymentTimeouts};
use agora_proto::common::{Idempotency, ItemId, Role};
use agora_proto::limits::UNITS_MAX;
use agora_proto::v1::customer::command::Body;
use agora_proto::v1::customer::{
    self, AddToCart, BeginPurchase, CompletePurchase, CreateAccount, ListPurchases, OpenSession,
    PurchaseCursor, PurchaseLine,
};
use agora_proto::v1::product::{self, CommitReservation, Condition, RegisterItem, Reserve, ReserveLine};
use agora_proto::{Cents, key_hash};
use agora_runtime::ClusterConfig;
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

const BUYERS: u64 = 10_000;
/// Each has one item, in the category of its id.
const SELLERS: u32 = 1_000;
const IN_FLIGHT: usize = 500;
const NAME: &str = "A lamp for the study";
const PRICE_CENTS: u64 = 2_490;
const PAGE: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Shop {
    customer: Database<Customer>,
    product: Database<Product>,
    payments: PaymentClient,
    card: Card,
    /// Of each buyer.
    purchases: u64,
    /// New for each size, since sessions expire during the measurements.
    token_salt: [u8; 16],
}

impl Shop {
    /// Creates the accounts and items, unless an earlier run has.
    pub async fn open(config: &ClusterConfig) -> Result<Shop> {
        let timeouts = PaymentTimeouts { connect: TIMEOUT, request: TIMEOUT };
        let mut shop = Shop {
            customer: connect(config, agora_runtime::Role::Customer)?,
            product: connect(config, agora_runtime::Role::Product)?,
            payments: PaymentClient::for_cluster(
                config,
                timeouts,
                &config.dialer(agora_runtime::Role::Financial)?,
            )?,
            card: Card {
                name: "Buyer".into(),
                number: "4111111111111111".into(),
                expiry: "12/2099".into(),
                security_code: "123".into(),
            },
            purchases: 0,
            token_salt: [0; 16],
        };
        let query = product::Query::from(product::query::Body::GetTotals(product::GetTotals {}));
        if let Some(product::response::Body::Totals(totals)) =
            shop.product.query(&query, Instant::now() + TIMEOUT).await?.body
            && totals.units_sold > 0
        {
            ensure!(
                totals.units_sold.is_multiple_of(BUYERS),
                "an earlier run was interrupted while it loaded"
            );
            shop.purchases = totals.units_sold / BUYERS;
            return Ok(shop);
        }
        concurrently(1..=BUYERS, async |number| shop.create_account(Role::Buyer, number).await).await?;
        concurrently(1..=SELLERS, async |seller| {
            shop.create_account(Role::Seller, seller.into()).await?;
            let item = RegisterItem {
                seller_id: seller.into(),
                name: NAME.into(),
                category: seller,
                keywords: vec!["lamp".into()],
                condition: Condition::New.into(),
                price_cents: PRICE_CENTS,
                quantity: UNITS_MAX,
            };
            shop.change_product(Some(new_key()), product::command::Body::RegisterItem(item)).await
        })
        .await?;
        Ok(shop)
    }

    async fn create_account(&self, role: Role, number: u64) -> Result<()> {
        let (username, display_name) = (format!("user{number}"), format!("User {number}"));
        let account = CreateAccount { role: role.into(), username, display_name, password_hash: "$".into() };
        self.change(Some(new_key()), Body::CreateAccount(account)).await
    }

    /// Adds purchases of one line each until there are `total`, and returns how many.
    pub async fn buy_up_to(&mut self, total: u64) -> Result<u64> {
        let rounds = self.purchases..total / BUYERS;
        ensure!(
            total.is_multiple_of(BUYERS) && rounds.end >= rounds.start.max(1),
            "sizes must rise in steps of {BUYERS}"
        );
        (self.purchases, self.token_salt) = (rounds.end, rand::random());
        concurrently(1..=BUYERS, async |user_id| {
            let login = OpenSession { role: Role::Buyer.into(), user_id, token_hash: self.token(user_id) };
            self.change(Some(new_key()), Body::OpenSession(login)).await
        })
        .await?;
        for _ in rounds.clone() {
            concurrently(1..=BUYERS, async |buyer| self.buy(buyer).await).await?;
        }
        Ok((rounds.end - rounds.start) * BUYERS)
    }

    fn token(&self, buyer: u64) -> Bytes {
        key_hash(&[&buyer.to_be_bytes(), &self.token_salt]).to_vec().into()
    }

    async fn buy(&self, buyer_id: u64) -> Result<()> {
        let (id, seller) = (uuid::Uuid::new_v4(), rand::random_range(1..=SELLERS));
        let (token_hash, purchase_id) = (self.token(buyer_id), Bytes::copy_from_slice(id.as_bytes()));
        let item = Some(ItemId { category: seller, number: 1 });
        let add = AddToCart { token_hash: token_hash.clone(), item, quantity: 1, available: Some(1) };
        self.change(Some(new_key()), Body::AddToCart(add)).await?;
        let begin = BeginPurchase { token_hash, purchase_id: purchase_id.clone(), resume_only: false };
        self.change(None, Body::BeginPurchase(begin)).await?;
        let lines = vec![ReserveLine { item, quantity: 1 }];
        let reserve = Reserve { purchase_id: purchase_id.clone(), buyer_id, lines };
        self.change_product(None, product::command::Body::Reserve(reserve)).await?;
        let payment =
            Payment { transaction_id: &id.to_string(), card: &self.card, amount: Cents(PRICE_CENTS) };
        let authorization_id = self.payments.authorize(&payment).await?.authorization_id;
        let commit = CommitReservation {
            purchase_id: purchase_id.clone(),
            authorization_id: authorization_id.clone(),
        };
        self.change_product(None, product::command::Body::CommitReservation(commit)).await?;
        let seller_id = seller.into();
        let lines =
            vec![PurchaseLine { item, quantity: 1, price_cents: PRICE_CENTS, name: NAME.into(), seller_id }];
        let complete = CompletePurchase { purchase_id, lines, total_cents: PRICE_CENTS, authorization_id };
        self.change(None, Body::CompletePurchase(complete)).await
    }

    /// One client reads pages from anywhere in any buyer's history.
    pub async fn page_latency_p99(&self, duration: Duration) -> Result<Duration> {
        let (end, mut latencies) = (Instant::now() + duration, Vec::new());
        let limit = u64::from(PAGE).min(self.purchases);
        while Instant::now() < end {
            let token_hash = self.token(rand::random_range(1..=BUYERS));
            let after = Some(PurchaseCursor { number: 1 + rand::random_range(limit..=self.purchases) });
            let list = customer::query::Body::ListPurchases(ListPurchases { token_hash, limit: PAGE, after });
            let started = Instant::now();
            match self.customer.query(&list.into(), started + TIMEOUT).await?.body {
                Some(customer::response::Body::PurchasePage(page))
                    if page.purchases.len() as u64 == limit => {}
                other => bail!("no full page: {other:?}"),
            }
            latencies.push(started.elapsed());
        }
        latencies.sort_unstable();
        Ok(latencies[latencies.len() * 99 / 100])
    }

    async fn change(&self, idempotency: Option<Idempotency>, body: Body) -> Result<()> {
        execute(&self.customer, customer::Command { idempotency, body: Some(body), ..Default::default() })
            .await
    }

    async fn change_product(
        &self,
        idempotency: Option<Idempotency>,
        body: product::command::Body,
    ) -> Result<()> {
        execute(&self.product, product::Command { idempotency, body: Some(body) }).await
    }
}

fn connect<S: Schema>(config: &ClusterConfig, role: agora_runtime::Role) -> Result<Database<S>> {
    let nodes = config.endpoints(role).iter().map(|node| (node.name.clone(), node.address.clone())).collect();
    Ok(Database::new(nodes, Options::default(), config.dialer(role)?).patient())
}

fn new_key() -> Idempotency {
    let random = || Bytes::copy_from_slice(&rand::random::<[u8; 32]>());
    Idempotency { key: random(), fingerprint: random() }
}

async fn execute<S: Schema>(database: &Database<S>, command: S::Command) -> Result<()> {
    let response = database.execute_once(&command, 0, Instant::now() + TIMEOUT).await?;
    S::refusal(&response).map_or(Ok(()), |refusal| bail!("refused: {refusal:?}"))
}

async fn concurrently<T>(jobs: impl Iterator<Item = T>, run: impl AsyncFn(T) -> Result<()>) -> Result<()> {
    stream::iter(jobs).map(Ok).try_for_each_concurrent(IN_FLIGHT, |job| run(job)).await
}
