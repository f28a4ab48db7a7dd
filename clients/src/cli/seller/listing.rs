//! `seller sell` and `edit`.

use agora_catalog::typed::{self, Amount};
use clap::{ArgGroup, Args};

use crate::cli::failure::CliError;
use crate::cli::output::Output;
use crate::cli::{currency, items};
use crate::model::{Condition, DetailsEdit, ItemDetails, ItemEdit, NewItem};
use crate::{ItemId, SellerClient};

#[derive(Args)]
pub(in crate::cli) struct SellArguments {
    /// The item's name (at most 32 characters)
    name: String,
    /// Any number from 0
    #[arg(long, short, value_name = "N", required_unless_present = "category_name")]
    category: Option<u32>,
    /// Search keywords: at most five, of at most eight characters each; comma-separated or repeated
    #[arg(long = "keyword", short, value_name = "WORD")]
    keywords: Vec<String>,
    /// New or used
    #[arg(long, default_value = "new", ignore_case = true)]
    condition: Condition,
    /// The unit price, in the shop's currency, as in 12.34
    #[arg(long, short, value_name = "AMOUNT", value_parser = Amount::parse)]
    price: Amount,
    /// How many units
    #[arg(long, short, value_name = "N", default_value_t = 1)]
    quantity: u64,
    /// The category's name. Without --category, selects the category of this name, or creates it
    #[arg(long, value_name = "NAME")]
    category_name: Option<String>,
    #[command(flatten)]
    details: DetailArguments,
}

#[derive(Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args([
    "name", "keywords", "condition", "price", "category_name", "sku", "title", "description", "tags", "image_url",
])))]
pub(in crate::cli) struct EditArguments {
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
    #[arg(long, short, value_name = "AMOUNT", value_parser = Amount::parse)]
    price: Option<Amount>,
    /// The new name of the item's category
    #[arg(long, value_name = "NAME")]
    category_name: Option<String>,
    #[command(flatten)]
    details: DetailArguments,
}

#[derive(Args)]
struct DetailArguments {
    /// Your own id for the item (at most 64 characters)
    #[arg(long)]
    sku: Option<String>,
    /// The full name (at most 255 characters)
    #[arg(long)]
    title: Option<String>,
    /// Plain text (at most 8,000 characters)
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Tags for text search: at most 50, of at most 64 characters each; comma-separated or repeated
    #[arg(long = "tag", value_name = "TAG")]
    tags: Option<Vec<String>>,
    /// The address of a picture
    #[arg(long, value_name = "URL")]
    image_url: Option<String>,
}

impl DetailArguments {
    fn into_edit(self, category_name: Option<String>) -> DetailsEdit {
        let DetailArguments { sku, title, description, tags, image_url } = self;
        let split = |lists: Vec<String>| {
            let tags = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
            tags.filter(|tag| !tag.is_empty()).map(str::to_owned).collect()
        };
        DetailsEdit { sku, title, description, tags: tags.map(split), image_url, category_name }
    }

    fn into_details(self, category_name: Option<String>) -> ItemDetails {
        let (given, mut details) = (self.into_edit(category_name), ItemDetails::default());
        details.sku = given.sku.unwrap_or_default();
        details.title = given.title.unwrap_or_default();
        details.description = given.description.unwrap_or_default();
        details.tags = given.tags.unwrap_or_default();
        details.image_url = given.image_url.unwrap_or_default();
        details.category_name = given.category_name.unwrap_or_default();
        details
    }
}

pub(super) async fn sell(client: &SellerClient, arguments: SellArguments) -> Result<Output, CliError> {
    let SellArguments { name, category, keywords, condition, price, quantity, category_name, details } =
        arguments;
    let (keywords, details) = (typed::keywords(&keywords), details.into_details(category_name));
    let price = currency::amount(client, &price).await?;
    let item = NewItem { name, category: category.unwrap_or_default(), keywords, condition, price, quantity };
    let registered = match category {
        Some(_) => client.register_detailed_item(&item, &details).await?,
        None => client.register_in_named_category(&item, &details).await?,
    };
    let what = if registered.merged { "Added to your identical item" } else { "On sale as" };
    Output::new(
        format!("{what} {}. Units on sale now: {}.", registered.item_id, registered.quantity),
        &registered,
    )
}

pub(super) async fn edit(
    client: &SellerClient,
    item: ItemId,
    arguments: EditArguments,
) -> Result<Output, CliError> {
    let EditArguments { name, keywords, condition, price, category_name, details } = arguments;
    let price = if let Some(price) = price { Some(currency::amount(client, &price).await?) } else { None };
    let edit = ItemEdit { name, keywords: keywords.as_deref().map(typed::keywords), condition, price };
    let edited = client.edit_detailed_item(item, &edit, &details.into_edit(category_name)).await?;
    items::item(&edited, client.currency())
}
