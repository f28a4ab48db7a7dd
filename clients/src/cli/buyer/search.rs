//! `buyer search`.

use agora_catalog::typed::{self, Amount};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::BuyerClient;
use crate::cli::currency;
use crate::cli::failure::CliError;
use crate::cli::items::items;
use crate::cli::output::Output;
use crate::cli::paging::Paging;
use crate::model::{Condition, DetailedItem, Search, Sort, TextSearch};

#[derive(Args)]
pub(in crate::cli) struct SearchArguments {
    /// Match items with any of these keywords: at most 5, of at most 8 characters. If none does, and the
    /// output is a table, they are searched as text [default: every item of the category]
    keywords: Vec<String>,
    /// Only in this category
    #[arg(long, short, value_name = "N")]
    category: Option<u32>,
    /// Search names, keywords, titles, tags and SKUs for all of the words, or words that begin with them
    #[arg(long, short)]
    text: bool,
    /// Only at this price or more
    #[arg(long, value_name = "AMOUNT", value_parser = Amount::parse)]
    min_price: Option<Amount>,
    /// Only at this price or less
    #[arg(long, value_name = "AMOUNT", value_parser = Amount::parse)]
    max_price: Option<Amount>,
    /// Only in this condition
    #[arg(long, ignore_case = true)]
    condition: Option<Condition>,
    /// Cheapest first, or most expensive first [default: best match first]
    #[arg(long, value_name = "ORDER", allow_hyphen_values = true, value_parser = sort())]
    sort: Option<Sort>,
    #[command(flatten)]
    paging: Paging,
    /// Never fall back to text.
    #[arg(skip)]
    pub(super) is_exact: bool,
}

fn sort() -> impl TypedValueParser<Value = Sort> {
    let orders = PossibleValuesParser::new(["price", "-price"]);
    orders.map(|order| if order == "price" { Sort::PriceAscending } else { Sort::PriceDescending })
}

pub(super) async fn search(client: &BuyerClient, arguments: &SearchArguments) -> Result<Output, CliError> {
    let show = |(found, next): (Vec<DetailedItem>, Option<String>)| {
        items(&found, next.as_deref(), client.currency())
    };
    let SearchArguments { category, condition, sort, .. } = *arguments;
    let min_price = currency::to_compare(client, &arguments.min_price).await?;
    let max_price = currency::to_compare(client, &arguments.max_price).await?;
    let fetch = async |text: &str, keywords: &[String]| {
        let page = async |page| {
            let within = Search { category, keywords: keywords.to_vec(), page };
            let search = TextSearch { text: text.into(), min_price, max_price, condition, within };
            let page = client.search_detailed(&search, sort.unwrap_or_default()).await?;
            Ok((page.items, page.next_cursor))
        };
        arguments.paging.fetch(page).await
    };
    let (text, keywords) = (arguments.keywords.join(" "), typed::keywords(&arguments.keywords));
    if arguments.text {
        return show(fetch(&text, &[]).await?);
    }
    // A stored keyword may itself hold a comma.
    if keywords != arguments.keywords
        && let Ok(page) = fetch("", &arguments.keywords).await
        && !page.0.is_empty()
    {
        return show(page);
    }
    let by_keyword = fetch("", &keywords).await;
    let is_miss = match &by_keyword {
        Ok((found, _)) => found.is_empty() && !arguments.paging.is_continued(),
        // Too long for keywords, or the cursor is that of an earlier fallback.
        Err(error) => error.code() == Some("invalid_field"),
    };
    if !is_miss || arguments.is_exact || keywords.is_empty() {
        return show(by_keyword?);
    }
    match fetch(&text, &[]).await {
        Ok(page) if page.0.is_empty() => show(page),
        Ok(page) => show(page).map(|output| Output {
            human: format!("No keyword matches. Text matches:\n{}", output.human),
            ..output
        }),
        Err(error) => Err(error.into()),
    }
}
