//! The buyer's commands.

mod address;
mod cart;
mod payment;
mod purchases;
mod search;

use clap::Subcommand;

use super::failure::CliError;
use super::items;
use super::orders::LineArguments;
use super::output::Output;
use super::paging::Paging;
use super::program::{Metadata, Program};
use crate::model::Vote;
use crate::{Buyer, BuyerClient, ItemId};

#[derive(Subcommand)]
pub(in crate::cli) enum BuyerCommand {
    /// Search items on sale, by keywords or text
    Search(search::SearchArguments),
    /// List the categories that have names
    Categories(Paging),
    /// Show one item
    Item {
        /// The item's id, as in 3-17
        item_id: ItemId,
    },
    /// Show the cart, with current prices and stock
    Cart,
    /// Put units of an item into the cart
    Add {
        /// The item's id, as in 3-17
        item_id: ItemId,
        /// How many
        #[arg(default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        quantity: u32,
    },
    /// Take units of an item out of the cart
    Remove {
        /// The item's id, as in 3-17
        item_id: ItemId,
        /// How many [default: all]
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        quantity: Option<u32>,
    },
    /// Save the cart for later sessions
    Save {
        /// Replace the saved cart of this version [default: the version that this session last saw]
        #[arg(long, value_name = "N")]
        expected_version: Option<u64>,
    },
    /// Empty the cart and the saved cart
    Clear,
    /// Buy everything in the cart, as it was last shown
    Buy(Box<payment::PaymentArguments>),
    /// List purchases and the status of each line, newest first
    Purchases(Paging),
    /// Cancel a line of a purchase that has not been shipped, and get its money back
    Cancel(LineArguments),
    /// Give an item a thumbs-up or a thumbs-down; it replaces an earlier one
    Feedback {
        /// The item's id, as in 3-17
        item_id: ItemId,
        /// Up or down
        #[arg(ignore_case = true)]
        vote: Vote,
    },
    /// Show a seller's feedback, and how many items they sold
    Rating {
        /// The seller's id
        seller_id: u64,
    },
}

impl Program for Buyer {
    type Command = BuyerCommand;
    const METADATA: Metadata = Metadata {
        name: "buyer",
        about: "Search, fill a cart and buy at the marketplace",
        examples: "Examples:\n  \
                   agora buyer create-account ada --display-name \"Ada Example\"\n  \
                   agora buyer login ada\n  \
                   agora buyer search lamp desk --category 3\n  \
                   agora buyer add 3-17 2\n  \
                   agora buyer cart\n  \
                   agora buyer buy --card-name \"Ada Example\" --expiry 12/2031 --ship\n  \
                   agora buyer purchases --json\n  \
                   agora buyer shell",
        servers_variable: "AGORA_BUYER_SERVERS",
        session_variable: "AGORA_BUYER_SESSION",
        first_port: 8201,
    };

    async fn after_login(client: &BuyerClient) -> String {
        cart::at_login(client).await
    }

    async fn preview(client: &BuyerClient, command: &BuyerCommand) -> Result<Option<Output>, CliError> {
        match command {
            BuyerCommand::Buy(payment) if !payment.is_complete() => {
                cart::to_buy(&client.cart_as().await?, client.currency()).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn for_retry(command: &mut BuyerCommand) {
        if let BuyerCommand::Buy(payment) = command {
            payment.is_retry = true;
        }
    }

    fn prepare(command: BuyerCommand) -> Result<BuyerCommand, CliError> {
        match command {
            BuyerCommand::Buy(payment) => Ok(BuyerCommand::Buy(Box::new(payment.prompt()?))),
            command => Ok(command),
        }
    }

    fn for_json(command: &mut BuyerCommand) {
        if let BuyerCommand::Search(search) = command {
            search.is_exact = true;
        }
    }

    fn is_write(command: &BuyerCommand) -> bool {
        use BuyerCommand::{Cart, Categories, Item, Purchases, Rating, Search};
        !matches!(command, Search(_) | Categories(_) | Item { .. } | Cart | Purchases(_) | Rating { .. })
    }

    async fn run(client: &BuyerClient, command: BuyerCommand) -> Result<Output, CliError> {
        match command {
            BuyerCommand::Search(search) => search::search(client, &search).await,
            BuyerCommand::Categories(paging) => items::categories(client, &paging).await,
            BuyerCommand::Item { item_id } => {
                items::item(&client.detailed_item(item_id).await?, client.currency())
            }
            BuyerCommand::Cart => cart::show(&client.cart_as().await?, client.currency()),
            BuyerCommand::Add { item_id, quantity } => {
                cart::show(&client.add_to_cart_as(item_id, quantity).await?, client.currency())
            }
            BuyerCommand::Remove { item_id, quantity } => {
                cart::show(&client.remove_from_cart_as(item_id, quantity).await?, client.currency())
            }
            BuyerCommand::Save { expected_version } => cart::saved(client.save_cart(expected_version).await?),
            BuyerCommand::Clear => cart::cleared(client.clear_cart().await?),
            BuyerCommand::Buy(payment) => {
                let (ship_to, expected) = (payment.ship_to.address(), payment.expected(client).await?);
                purchases::bought(
                    &client.checkout_as(&payment.card()?, ship_to.as_ref(), &expected).await?,
                    client.currency(),
                )
            }
            BuyerCommand::Cancel(line) => line.changed(client.cancel(&line.purchase_id, line.item_id).await?),
            BuyerCommand::Purchases(paging) => purchases::list(client, &paging).await,
            BuyerCommand::Feedback { item_id, vote } => {
                purchases::feedback(item_id, client.give_feedback(item_id, vote).await?)
            }
            BuyerCommand::Rating { seller_id } => items::rating(&client.seller_rating(seller_id).await?),
        }
    }
}
