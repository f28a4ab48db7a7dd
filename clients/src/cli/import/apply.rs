//! The calls of an import.
//!
//! Rerunning an import doubles no stock and needs no local state: it is planned against what the seller lists, and
//! each registration has a key derived from its content, which covers calls that were still in flight. Such a
//! key may also be on record from an import that has been undone since, so the outcome is checked in the listing.
//! The listing can't show whether an export's edited quantity was applied, so that relies on its key alone.

use std::collections::HashSet;

use agora_catalog::{Offer, Plan, Restock, Update};
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;

use crate::cli::failure::CliError;
use crate::cli::paging::Paging;
use crate::model::{DetailsEdit, ItemEdit};
use crate::{Error, ItemId, SellerClient};

const IN_FLIGHT_MAX: usize = 32;
/// A small file goes row by row, so that its items are numbered in order.
const ROWS_PER_CALL_IN_FLIGHT: usize = 50;
/// How often an item can be imported and removed again while its keys are on record.
const ROUNDS_MAX: usize = 100;

/// Returns the items' ids. A key that is still on record gives the id of its first import.
pub async fn register(client: &SellerClient, offers: &[Offer]) -> Result<Vec<ItemId>, CliError> {
    let mut pending = Vec::from_iter(offers.iter().map(|offer| (offer, None::<ItemId>)));
    let mut ids = Vec::new();
    for _ in 0..ROUNDS_MAX {
        if pending.is_empty() {
            return Ok(ids);
        }
        let sent = each(pending.into_iter().map(|(offer, removed)| async move {
            let key = offer.idempotency_key() + &removed.map(|id| format!(".{id}")).unwrap_or_default();
            let client = client.with_key(key);
            let registered = match offer.has_named_category {
                true => client.register_in_named_category(&offer.item, &offer.details).await,
                false => client.register_detailed_item(&offer.item, &offer.details).await,
            };
            Ok((offer, registered.map_err(stopped_at(offer.row))?.item_id))
        }))
        .await?;
        // A replayed response may name an item that was removed since. That one is sent again under a new key.
        let now = listed_ids(client).await?;
        let (listed, removed): (Vec<_>, _) = sent.into_iter().partition(|(_, id)| now.contains(id));
        ids.extend(listed.into_iter().map(|(_, id)| id));
        pending = removed.into_iter().map(|(offer, id)| (offer, Some(id))).collect();
    }
    Err(CliError::Local(format!("some items were imported and removed {ROUNDS_MAX} times in 24 hours")))
}

/// Clears each change of stock that an earlier run turns out to have made.
pub async fn update(client: &SellerClient, plan: &mut Plan) -> Result<(), CliError> {
    let updates = Vec::from_iter(plan.changes.iter_mut().map(|change| &mut change.update));
    let calls = updates.into_iter().map(async |update| {
        let (row, id) = (update.row, update.id);
        if update.is_removal {
            return client.remove_item(id).await.map_err(stopped_at(row));
        }
        // The price goes first, so that no new unit sells at the old one.
        if update.has_edits() {
            edit(client, update.clone()).await?;
        }
        if let Some(change) = &update.restock
            && restock(client, id, change).await.map_err(stopped_at(row))? == change.listed
            && change.key.is_some()
        {
            update.restock = None;
        }
        Ok(())
    });
    each(calls).await?;
    plan.recount();
    Ok(())
}

/// Returns the stock that the change left, in this run or in the earlier one whose response is replayed.
async fn restock(client: &SellerClient, id: ItemId, change: &Restock) -> Result<u64, Error> {
    // A replacement is planned against the stock, so a rerun finds nothing to do, and needs no key.
    let Some(key) = &change.key else { return Ok(client.update_units(id, change.delta).await?.quantity) };
    let mut outcome = client.with_key(key).update_units(id, change.delta).await;
    // Some of the units to take away were sold, so the rest goes. Even a rest of 0 uses up its key, for the next run.
    for round in 0..ROUNDS_MAX {
        if !outcome.as_ref().is_err_and(|error| error.code() == Some("insufficient_stock")) {
            break;
        }
        let left = if round == 0 { change.listed } else { client.own_item(id).await?.item.quantity };
        let rest = change.delta.max(-left.cast_signed());
        outcome = client.with_key(format!("{key}.{round}")).update_units(id, rest).await;
        if outcome.as_ref().is_err_and(|error| error.code() == Some("idempotency_key_reused")) {
            return Ok(change.listed);
        }
    }
    Ok(outcome?.quantity)
}

async fn edit(client: &SellerClient, update: Update) -> Result<(), CliError> {
    let Update {
        name,
        keywords,
        condition,
        price,
        sku,
        title,
        description,
        tags,
        image_url,
        category_name,
        ..
    } = update;
    let item = ItemEdit { name, keywords, condition, price };
    let details = DetailsEdit { sku, title, description, tags, image_url, category_name };
    client.edit_detailed_item(update.id, &item, &details).await.map(drop).map_err(stopped_at(update.row))
}

/// Makes the calls concurrently, and stops at the first failure.
async fn each<T>(
    calls: impl ExactSizeIterator<Item = impl Future<Output = Result<T, CliError>>>,
) -> Result<Vec<T>, CliError> {
    let in_flight = (calls.len() / ROWS_PER_CALL_IN_FLIGHT).clamp(1, IN_FLIGHT_MAX);
    let progress = ProgressBar::new(calls.len() as u64);
    stream::iter(calls).buffer_unordered(in_flight).inspect(|_| progress.inc(1)).try_collect().await
}

async fn listed_ids(client: &SellerClient) -> Result<HashSet<ItemId>, CliError> {
    let page = async |page| {
        let page = client.items(&page).await?;
        Ok((page.items.iter().map(|item| item.item_id).collect(), page.next_cursor))
    };
    let (items, _) = Paging::default().whole().fetch(page).await.map_err(CliError::Unfinished)?;
    Ok(items.into_iter().collect())
}

fn stopped_at(row: usize) -> impl FnOnce(Error) -> CliError {
    move |error| match &error {
        Error::Refused { code, .. } if code.as_str() == "invalid_field" => CliError::Local(format!(
            "the import stopped at row {row}: {error}. Correct the row and run it again; no stock is doubled"
        )),
        Error::Refused { code, .. } if code.as_str() == "idempotency_key_reused" => CliError::Local(format!(
            "the import stopped at row {row}: this export was already used for another change of that item's stock. \
             Export your items again, and edit the new file"
        )),
        _ => CliError::Unfinished(error),
    }
}
