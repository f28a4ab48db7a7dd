//! `seller import`.
//!
//! Rerunning an import doubles no stock and needs no local state: items that the seller already has are
//! skipped, and each idempotency key is a hash of its item, which covers calls that were still in flight.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use agora_catalog::{Catalog, Listings, LongNames, import_key};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use serde_json::json;

use super::failure::CliError;
use super::items;
use super::output::Output;
use super::paging::Paging;
use super::table::printable;
use crate::model::NewItem;
use crate::{Error, ItemId, SellerClient};

const FILE_MEBIBYTES: u64 = 32;
const IN_FLIGHT_MAX: usize = 32;
/// A small file goes row by row, so that its items are numbered in order.
const ROWS_PER_CALL_IN_FLIGHT: usize = 50;
/// How often an item can be imported and removed again while its keys are on record.
const ROUNDS_MAX: usize = 100;

#[derive(Args)]
pub(super) struct ImportArguments {
    /// The file, or - for standard input: at most 32 MiB and 250,000 rows
    file: PathBuf,
    /// Only check the file; needs no login
    #[arg(long)]
    dry_run: bool,
    /// Cut names to 32 characters instead of refusing them
    #[arg(long)]
    truncate: bool,
    #[arg(skip)]
    catalog: Catalog,
}

impl ImportArguments {
    pub fn checked(self) -> Result<Self, CliError> {
        let long_names = if self.truncate { LongNames::Truncate } else { LongNames::Refuse };
        let catalog = read(&self.file)
            .map_err(|error| error.to_string())
            .and_then(|bytes| Catalog::read(&bytes, long_names))
            .map_err(|why| CliError::Local(format!("can't import {}: {why}", self.file.display())))?;
        Ok(ImportArguments { catalog: valid(catalog)?, ..self })
    }

    pub async fn run(mut self, client: &SellerClient) -> Result<Output, CliError> {
        let before = if self.dry_run { Listings::default() } else { listed(client).await? };
        let skipped = self.catalog.skip_listed(&before);
        let Catalog { items, truncated, ignored_columns, notes, .. } = valid(self.catalog)?;
        let mut json = json!({ "truncated": truncated, "ignored_columns": ignored_columns, "notes": notes });
        let mut lines = Vec::new();
        if self.dry_run {
            let units: u64 = items.iter().map(|item| item.quantity).sum();
            lines.push(format!(
                "The file is valid. Items: {}, units: {units}. Nothing was imported.",
                items.len()
            ));
            json["items"] = json!(items);
        } else {
            let ids = upload(client, &items).await?;
            let edited: Vec<_> = ids.iter().filter(|id| before.contains(id)).map(ItemId::to_string).collect();
            let imported = items.len() - edited.len();
            (json["imported"], json["skipped"], json["edited"]) =
                (imported.into(), (skipped + edited.len()).into(), json!(edited));
            lines.push(format!("Items imported: {imported}."));
            if !edited.is_empty() {
                lines.push(format!(
                    "Imported earlier and edited since, so left unchanged: {}.",
                    edited.join(", ")
                ));
            }
            if skipped > 0 {
                lines.push(format!(
                    "Already listed, and left unchanged: {skipped}. `units` changes their stock."
                ));
            }
        }
        lines.extend(notes.iter().map(|note| printable(note)));
        Ok(Output { human: lines.join("\n"), json })
    }
}

fn valid(catalog: Catalog) -> Result<Catalog, CliError> {
    match catalog.problem_count {
        0 => Ok(catalog),
        count => Err(CliError::BadFile { problems: catalog.problems, count }),
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let (mut bytes, most) = (Vec::new(), FILE_MEBIBYTES << 20);
    if source.take(most + 1).read_to_end(&mut bytes)? as u64 > most {
        return Err(io::Error::other(format!("the limit is {FILE_MEBIBYTES} MiB; split the file")));
    }
    Ok(bytes)
}

/// Returns the items' ids. A key that is still on record gives the id of its first import.
async fn upload(client: &SellerClient, items: &[NewItem]) -> Result<Vec<ItemId>, CliError> {
    let mut pending: Vec<_> = items.iter().map(|item| (item, None)).collect();
    let mut ids = Vec::new();
    for _ in 0..ROUNDS_MAX {
        if pending.is_empty() {
            return Ok(ids);
        }
        let sent = register(client, &pending).await.map_err(CliError::Unfinished)?;
        // A replayed response may name an item that was removed since. That one is sent again under a new key.
        let now = listed(client).await.map_err(CliError::Unfinished)?;
        ids.extend(sent.iter().map(|(_, id)| *id).filter(|id| now.contains(id)));
        pending =
            sent.into_iter().filter(|(_, id)| !now.contains(id)).map(|(item, id)| (item, Some(id))).collect();
    }
    Err(CliError::Local(format!("some items were imported and removed {ROUNDS_MAX} times in 24 hours")))
}

async fn register<'a>(
    client: &SellerClient,
    items: &[(&'a NewItem, Option<ItemId>)],
) -> Result<Vec<(&'a NewItem, ItemId)>, Error> {
    let progress = &ProgressBar::new(items.len() as u64);
    let calls = stream::iter(items).map(|&(item, removed)| async move {
        let key = import_key(item) + &removed.map(|id| format!(".{id}")).unwrap_or_default();
        let registered = client.with_key(key).register_item(item).await?;
        progress.inc(1);
        Ok((item, registered.item_id))
    });
    calls
        .buffer_unordered((items.len() / ROWS_PER_CALL_IN_FLIGHT).clamp(1, IN_FLIGHT_MAX))
        .try_collect()
        .await
}

async fn listed(client: &SellerClient) -> Result<Listings, Error> {
    let (items, _) = items::own(client, &Paging::default().whole()).await?;
    let mut listings = Listings::default();
    listings.extend(items.into_iter().map(|item| (item.item_id, item.into())));
    Ok(listings)
}
