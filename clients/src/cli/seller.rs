//! The seller's commands.

use agora_catalog::typed;
use clap::{Args, Subcommand};
use serde_json::json;

use super::failure::CliError;
use super::import::ImportArguments;
use super::items;
use super::output::Output;
use super::paging::{Paging, more};
use super::program::{Metadata, Program};
use super::table::{Column, table};
use crate::model::{Condition, ItemEdit, NewItem};
use crate::{Cents, ItemId, Seller, SellerClient};

#[derive(Subcommand)]
pub(super) enum SellerCommand {
    /// Put an item on sale; if you already sell an identical item, the units are added to it
    ///
    /// Two items are identical when their names, categories, keywords (whatever their case and order), conditions and prices match.
    #[command(visible_alias = "register")]
    Sell(SellArguments),
    /// Show your items, including sold-out ones
    Items {
        /// Write all of them as CSV, for a spreadsheet or for `import`
        #[arg(long, conflicts_with = "json")]
        csv: bool,
        #[command(flatten)]
        paging: Paging,
    },
    /// Put the items of a CSV file on sale
    ///
    /// The columns are name, category, keywords, condition, price and quantity, in any order. Nothing is imported if
    /// any row has a problem. Items that you already sell are left as they are, so an import can be repeated.
    Import(ImportArguments),
    /// Show what you sold and to whom, newest first
    Sales(Paging),
    /// Change an item's name, keywords, condition or price
    Edit {
        /// The item's id, as in 3-17
        item_id: ItemId,
        #[command(flatten)]
        edit: EditArguments,
    },
    /// Change the unit price
    Price {
        /// The item's id, as in 3-17
        item_id: ItemId,
        /// In dollars, as in 12.34
        #[arg(value_parser = typed::price)]
        price: Cents,
    },
    /// Add units, or take units away
    Units {
        /// The item's id, as in 3-17
        item_id: ItemId,
        /// How many more, or (as in -3) how many fewer
        #[arg(value_parser = delta)]
        delta: i64,
    },
    /// Take an item off sale
    Remove {
        /// The item's id, as in 3-17
        item_id: ItemId,
    },
    /// Show a seller's feedback, and how many items they sold
    Rating {
        /// The seller's id [default: your own]
        seller_id: Option<u64>,
    },
}

#[derive(Args)]
pub(super) struct SellArguments {
    /// The item's name (at most 32 characters)
    name: String,
    /// Any number from 0
    #[arg(long, short, value_name = "N")]
    category: u32,
    /// Search keywords: at most five, of at most eight characters each; comma-separated or repeated
    #[arg(long = "keyword", short, value_name = "WORD")]
    keywords: Vec<String>,
    /// New or used
    #[arg(long, default_value = "new", ignore_case = true)]
    condition: Condition,
    /// The unit price, in dollars, as in 12.34
    #[arg(long, short, value_name = "DOLLARS", value_parser = typed::price)]
    price: Cents,
    /// How many units
    #[arg(long, short, value_name = "N", default_value_t = 1)]
    quantity: u64,
}

#[derive(Args)]
#[group(required = true)]
pub(super) struct EditArguments {
    /// The new name
    #[arg(long, short)]
    name: Option<String>,
    /// Replace all keywords: comma-separated or repeated; "" for none
    #[arg(long = "keyword", short, value_name = "WORD")]
    keywords: Option<Vec<String>>,
    /// The new condition
    #[arg(long, ignore_case = true)]
    condition: Option<Condition>,
    /// The new unit price
    #[arg(long, short, value_name = "DOLLARS", value_parser = typed::price)]
    price: Option<Cents>,
}

fn delta(text: &str) -> Result<i64, String> {
    match text.parse() {
        Ok(0) => Err("the change must not be 0".into()),
        Ok(delta) => Ok(delta),
        Err(_) => Err("a whole number like 5, +5 or -5 is needed".into()),
    }
}

impl Program for Seller {
    type Command = SellerCommand;
    const METADATA: Metadata = Metadata {
        name: "seller",
        about: "Put items on sale at the marketplace and manage them",
        examples: "Examples:\n  \
                   agora seller create-account bert --display-name \"Bert's Lamps\"\n  \
                   agora seller login bert\n  \
                   agora seller sell \"Desk lamp\" --category 3 --keyword lamp --keyword desk --price 19.99 --quantity 10\n  \
                   agora seller price 3-17 17.50\n  \
                   agora seller units 3-17 -2\n  \
                   agora seller items --all --json\n  \
                   agora seller shell",
        servers_variable: "AGORA_SELLER_SERVERS",
        session_variable: "AGORA_SELLER_SESSION",
        first_port: 8101,
    };

    fn is_write(command: &SellerCommand) -> bool {
        !matches!(
            command,
            SellerCommand::Items { .. } | SellerCommand::Sales(_) | SellerCommand::Rating { .. }
        )
    }

    fn is_bulk(command: &SellerCommand) -> bool {
        matches!(command, SellerCommand::Import(_) | SellerCommand::Items { csv: true, .. })
    }

    fn prepare(command: SellerCommand) -> Result<SellerCommand, CliError> {
        match command {
            SellerCommand::Import(import) => import.checked().map(SellerCommand::Import),
            command => Ok(command),
        }
    }

    async fn run(client: &SellerClient, command: SellerCommand) -> Result<Output, CliError> {
        match command {
            SellerCommand::Sell(item) => sell(client, item).await,
            SellerCommand::Items { csv: false, paging } => {
                let (found, next) = items::own(client, &paging).await?;
                items::items(&found, next.as_deref())
            }
            SellerCommand::Items { csv: true, paging } => {
                let (items, _) = items::own(client, &paging.whole()).await?;
                let csv = agora_catalog::write(&Vec::from_iter(items.into_iter().map(NewItem::from)));
                Output::new(&csv, &json!({ "csv": csv }))
            }
            SellerCommand::Import(import) => import.run(client).await,
            SellerCommand::Sales(paging) => sales(client, &paging).await,
            SellerCommand::Edit { item_id, edit: EditArguments { name, keywords, condition, price } } => {
                let edit =
                    ItemEdit { name, keywords: keywords.as_deref().map(typed::keywords), condition, price };
                items::item(&client.edit_item(item_id, &edit).await?)
            }
            SellerCommand::Price { item_id, price } => {
                items::item(&client.change_price(item_id, price).await?)
            }
            SellerCommand::Units { item_id, delta } => {
                let units = client.update_units(item_id, delta).await?;
                Output::new(format!("Units of {item_id} on sale now: {}.", units.quantity), &units)
            }
            SellerCommand::Remove { item_id } => {
                client.remove_item(item_id).await?;
                Output::new(format!("{item_id} is off sale."), &json!({ "item_id": item_id.to_string() }))
            }
            SellerCommand::Rating { seller_id: None } => items::rating(&client.rating().await?),
            SellerCommand::Rating { seller_id: Some(id) } => items::rating(&client.seller_rating(id).await?),
        }
    }
}

async fn sell(client: &SellerClient, item: SellArguments) -> Result<Output, CliError> {
    let SellArguments { name, category, keywords, condition, price, quantity } = item;
    let item = NewItem { name, category, keywords: typed::keywords(&keywords), condition, price, quantity };
    let registered = client.register_item(&item).await?;
    let what = if registered.merged { "Added to your identical item" } else { "On sale as" };
    Output::new(
        format!("{what} {}. Units on sale now: {}.", registered.item_id, registered.quantity),
        &registered,
    )
}

async fn sales(client: &SellerClient, paging: &Paging) -> Result<Output, CliError> {
    use Column::{Left, Right};
    let fetch = async |page| client.sales(&page).await.map(|page| (page.sales, page.next_cursor));
    let (sales, next) = paging.fetch(fetch).await?;
    let columns = [Left("at"), Left("item"), Left("name"), Right("price"), Right("quantity"), Left("buyer")];
    let rows = sales.iter().map(|sale| {
        vec![
            sale.at.clone(),
            sale.item_id.to_string(),
            sale.name.clone(),
            sale.price.to_string(),
            sale.quantity.to_string(),
            format!("{} ({})", sale.buyer_name, sale.buyer_id),
        ]
    });
    let human = if sales.is_empty() { "No sales yet.".to_owned() } else { table(&columns, rows) };
    Output::new(human + &more(next.as_deref()), &json!({ "sales": sales, "next_cursor": next }))
}
