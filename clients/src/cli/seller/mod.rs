//! The seller's commands.

mod cursor_file;
mod events;
mod listing;
mod sales;

use agora_catalog::typed::Amount;
use clap::Subcommand;
use serde_json::json;

use super::failure::CliError;
use super::import::ImportArguments;
use super::orders::LineArguments;
use super::output::Output;
use super::paging::Paging;
use super::program::{Metadata, Program};
use super::{currency, items};
use crate::model::{DetailsEdit, ItemEdit, LineStatus, Restock};
use crate::{ItemId, Seller, SellerClient};

#[derive(Subcommand)]
pub(super) enum SellerCommand {
    /// Put an item on sale; if you already sell an identical item, the units are added to it
    ///
    /// Two items are identical when their names, categories, keywords (whatever their case and order), conditions, prices and details match.
    #[command(visible_alias = "register")]
    Sell(listing::SellArguments),
    /// Show your items, including sold-out ones
    Items {
        /// Only those that have all of these words or word prefixes
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Write all of them as CSV, for a spreadsheet or for `import`
        #[arg(long, conflicts_with = "json")]
        csv: bool,
        #[command(flatten)]
        paging: Paging,
    },
    /// Show one of your items, with its details
    Item {
        /// The item's id, as in 3-17
        item_id: ItemId,
    },
    /// Put the items of a CSV file on sale
    ///
    /// Reads Shopify, WooCommerce and Magento exports, the output of `items --csv`, and other files by their headers
    /// or --map.
    /// Nothing is imported if any row has a problem, unless --skip-invalid is given. Without --update, items that you
    /// already sell are left as they are, so an import can be repeated.
    Import(ImportArguments),
    /// Show what you sold and to whom, newest first
    Sales {
        /// Only lines with this status; `paid` lists what is still to ship
        #[arg(long, ignore_case = true)]
        status: Option<LineStatus>,
        #[command(flatten)]
        paging: Paging,
    },
    /// Show one sale, with its address
    Sale(LineArguments),
    /// Print your order events as JSON lines, oldest first
    ///
    /// The types are sale.paid, sale.shipped, sale.cancelled and sale.refunded. Events are kept for 30 days. With
    /// --cursor-file, a run continues where the last one ended: a kill repeats at most one event, and skips none.
    Events(events::EventsArguments),
    /// Mark a paid line of a purchase as shipped
    Ship {
        #[command(flatten)]
        line: LineArguments,
        /// A note for the buyer, such as the carrier and the parcel's number
        #[arg(long, value_name = "TEXT")]
        tracking: Option<String>,
    },
    /// Correct the tracking note of a shipped line
    Correct {
        #[command(flatten)]
        line: LineArguments,
        /// The new note; "" removes it
        #[arg(long, value_name = "TEXT")]
        tracking: String,
    },
    /// Pay back a paid or shipped line of a purchase
    Refund {
        #[command(flatten)]
        line: LineArguments,
        /// Also put its units back on sale
        #[arg(long)]
        restock: bool,
    },
    /// List the categories that have names
    Categories(Paging),
    /// Change an item's name, keywords, condition, price or details; "" clears a detail
    Edit {
        /// The item's id, as in 3-17
        item_id: ItemId,
        #[command(flatten)]
        edit: listing::EditArguments,
    },
    /// Change the unit price
    Price {
        /// The item's id, as in 3-17
        item_id: ItemId,
        /// In the shop's currency, as in 12.34
        #[arg(value_parser = Amount::parse)]
        price: Amount,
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
                   agora seller sales --status paid\n  \
                   agora seller events --follow --cursor-file orders.cursor\n  \
                   agora seller shell",
        servers_variable: "AGORA_SELLER_SERVERS",
        session_variable: "AGORA_SELLER_SESSION",
        first_port: 8101,
    };

    fn is_write(command: &SellerCommand) -> bool {
        use SellerCommand::{Categories, Events, Item, Items, Rating, Sale, Sales};
        !matches!(
            command,
            Items { .. } | Item { .. } | Sale(_) | Sales { .. } | Events(_) | Categories(_) | Rating { .. }
        )
    }

    fn is_bulk(command: &SellerCommand) -> bool {
        use SellerCommand::{Events, Import, Items};
        matches!(command, Import(_) | Items { csv: true, .. } | Events(_))
    }

    fn for_json(command: &mut SellerCommand) {
        if let SellerCommand::Events(events) = command {
            events.is_json = true;
        }
    }

    fn prepare(command: SellerCommand) -> Result<SellerCommand, CliError> {
        match command {
            SellerCommand::Import(import) => import.loaded().map(SellerCommand::Import),
            command => Ok(command),
        }
    }

    async fn run(client: &SellerClient, command: SellerCommand) -> Result<Output, CliError> {
        match command {
            SellerCommand::Sell(item) => listing::sell(client, item).await,
            SellerCommand::Items { search, csv: false, paging } => {
                let (found, next) = items::own(client, &search.unwrap_or_default(), &paging).await?;
                items::items(&found, next.as_deref(), client.currency())
            }
            SellerCommand::Items { search, csv: true, paging } => {
                csv(client, &search.unwrap_or_default(), paging).await
            }
            SellerCommand::Item { item_id } => {
                items::item(&client.own_item(item_id).await?, client.currency())
            }
            SellerCommand::Events(events) => events.run(client).await,
            SellerCommand::Import(import) => import.run(client).await,
            SellerCommand::Sales { status, paging } => sales::list(client, status, &paging).await,
            SellerCommand::Sale(line) => {
                sales::show(&client.sale(&line.purchase_id, line.item_id).await?, client.currency())
            }
            SellerCommand::Correct { line, tracking } => sales::show(
                &client.correct_tracking(&line.purchase_id, line.item_id, &tracking).await?,
                client.currency(),
            ),
            SellerCommand::Ship { line, tracking } => {
                line.changed(client.ship(&line.purchase_id, line.item_id, tracking.as_deref()).await?)
            }
            SellerCommand::Refund { line, restock } => {
                let restock = if restock { Restock::Yes } else { Restock::No };
                line.changed(client.refund(&line.purchase_id, line.item_id, restock).await?)
            }
            SellerCommand::Categories(paging) => items::categories(client, &paging).await,
            SellerCommand::Edit { item_id, edit } => listing::edit(client, item_id, edit).await,
            SellerCommand::Price { item_id, price } => {
                let edit =
                    ItemEdit { price: Some(currency::amount(client, &price).await?), ..ItemEdit::default() };
                let edited = client.edit_detailed_item(item_id, &edit, &DetailsEdit::default()).await?;
                items::item(&edited, client.currency())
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

async fn csv(client: &SellerClient, search: &str, paging: Paging) -> Result<Output, CliError> {
    let rows = items::rows(items::own(client, search, &paging.whole()).await?.0);
    let csv = agora_catalog::write(rows.iter().map(|(id, item, details)| (*id, item, details)));
    Output::new(&csv, &json!({ "csv": csv }))
}
