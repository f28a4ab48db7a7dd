//! The titles, descriptions, categories and pictures of what `demo --web` sells.

use std::time::{Duration, Instant};

use agora_admin::Access;
use agora_db_client::{Database, Product, Schema};
use agora_proto::common::{Code, Idempotency};
use agora_proto::v1::product::{
    self, Command, Condition, Details, EditDescribedItem, Query, RegisterDescribedItem, command, query,
    response,
};
use agora_runtime::{ClusterConfig, Role};
use agora_workload::shoppers::{Catalog, Shop};
use anyhow::{Context, bail};
use rand::SeedableRng;
use rand::rngs::StdRng;

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const HOME: &str = "Home and living";
const UNITS: u64 = 50;

/// For each keyword of the simulated customers' stock: how the title goes on, and the description.
const RANGES: [(&str, &str, &str); 5] = [
    ("lamp", "with a dimmer", "Warm light for a desk or a bedside.\nTakes one E27 bulb, which is included."),
    (
        "desk",
        "with two drawers",
        "120 × 60 cm, with an oiled top.\nOne person can assemble it in 20 minutes.",
    ),
    ("tea", "in a 100 g tin", "Loose leaves for about 40 cups.\nSteep for three minutes."),
    ("book", "in hardcover", "240 pages, sewn so that it lies flat.\nComes with a ribbon."),
    ("chair", "with a cushion", "A deep seat for long evenings.\nThe cover comes off for washing."),
];

/// Name, title, category, price in dollars, description.
const GOODS: [(&str, &str, &str, u64, &str); 7] = [
    ("plant", "Rubber plant in a clay pot", "Garden", 24, "About 50 cm tall.\nWater it once a week."),
    ("tent", "Ridge tent for two", "Outdoors", 149, "Weighs 2.1 kg with its pegs.\nAll seams are taped."),
    ("backpack", "Canvas backpack, 24 litres", "Outdoors", 69, "Waxed canvas, with a padded laptop sleeve."),
    ("camera", "Compact camera with a 35 mm lens", "Electronics", 449, "24 megapixels.\nCharges by USB-C."),
    ("headphones", "Wireless headphones", "Electronics", 89, "Cancel noise, and play for 30 hours."),
    ("phone", "Phone with 128 GB", "Electronics", 399, "A 6.1-inch screen, and a battery that you can swap."),
    ("laptop", "14-inch laptop", "Electronics", 899, "16 GB of memory and a 512 GB SSD.\nWeighs 1.2 kg."),
];

/// Describes the shop's stock, and adds goods in other categories. It calls the database, since the shop's seller has
/// no login that the demo knows.
pub(crate) async fn furnish(config: &ClusterConfig, shop: &Shop) -> anyhow::Result<()> {
    let database = Access::for_cluster(config)?.database::<Product>(config, Role::Product).patient();
    let deadline = Instant::now() + TIMEOUT;
    let seller_id = shop.seller(&mut StdRng::seed_from_u64(0)).context("the shop has no seller")?;
    let list =
        query::Body::ListDescribedItems(product::ListItemsOfSeller { seller_id, limit: 100, after: None });
    let listed = database.query(&Query::from(list), deadline).await?;
    let Some(response::Body::DescribedItemPage(page)) = listed.body else {
        bail!("unexpected response: {listed:?}")
    };
    let edits = page.items.into_iter().filter_map(|listed| describe(&listed.item?));
    for body in edits.chain(new_goods(seller_id)) {
        execute(&database, body, deadline).await?;
    }
    Ok(())
}

async fn execute(database: &Database<Product>, body: command::Body, deadline: Instant) -> anyhow::Result<()> {
    loop {
        let [key, fingerprint] = rand::random::<[[u8; 32]; 2]>().map(|hash| hash.to_vec().into());
        let idempotency = Some(Idempotency { key, fingerprint });
        let command = Command { idempotency, body: Some(body.clone()) };
        match Product::refusal(&database.execute(&command, deadline).await?) {
            None => return Ok(()),
            // A new cluster raises its version only once every node has reported.
            Some(refusal) if refusal.code() == Code::Unavailable && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Some(refusal) => bail!("refused: {refusal:?}"),
        }
    }
}

/// The frontends serve these from `web/demo`.
fn picture(name: &str) -> String {
    format!("/assets/demo/{name}.svg")
}

fn describe(item: &product::Item) -> Option<command::Body> {
    let (word, feature, description) = RANGES.iter().find(|(word, ..)| item.name.ends_with(word))?;
    Some(command::Body::EditDescribedItem(EditDescribedItem {
        item: Some(product::EditItem { seller_id: item.seller_id, item: item.id, ..Default::default() }),
        title: Some(format!("{} {feature}", item.name)),
        description: Some((*description).to_owned()),
        image_url: Some(picture(word)),
        category_name: Some(HOME.to_owned()),
        ..Default::default()
    }))
}

fn new_goods(seller_id: u64) -> [command::Body; GOODS.len()] {
    GOODS.map(|(name, title, category, dollars, description)| {
        let item = product::RegisterItem {
            seller_id,
            name: name.into(),
            condition: Condition::New.into(),
            price_cents: dollars * 100,
            quantity: UNITS,
            ..Default::default()
        };
        let details = Details {
            title: title.into(),
            description: description.into(),
            image_url: picture(name),
            ..Default::default()
        };
        command::Body::RegisterDescribedItem(RegisterDescribedItem {
            item: Some(item),
            details: Some(details),
            category_name: category.into(),
            category_by_name: true,
        })
    })
}
