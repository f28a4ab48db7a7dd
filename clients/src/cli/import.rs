//! `seller import`.
//!
//! A repeat doubles no stock, and needs no local state: items that the seller already has are skipped, and each
//! idempotency key is a hash of its item, which covers calls that were still in flight.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use agora_catalog::{Catalog, LongNames, identity, import_key};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use serde_json::json;

use super::failure::CliError;
use super::items;
use super::paging::Paging;
use super::shown::Shown;
use super::table::printable;
use crate::model::{Item, NewItem};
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
        match catalog.problem_count {
            0 => Ok(ImportArguments { catalog, ..self }),
            count => Err(CliError::BadFile { problems: catalog.problems, count }),
        }
    }

    pub async fn run(self, client: &SellerClient) -> Result<Shown, CliError> {
        let Catalog { items, truncated, ignored_columns, .. } = self.catalog;
        let mut json = json!({ "truncated": truncated, "ignored_columns": ignored_columns });
        let mut lines = Vec::new();
        if self.dry_run {
            let units: u64 = items.iter().map(|item| item.quantity).sum();
            lines.push(format!(
                "The file is valid. Items: {}, units: {units}. Nothing was imported.",
                items.len()
            ));
            json["items"] = json!(items);
        } else {
            let imported = upload(client, &items).await?;
            let skipped = items.len() - imported;
            (json["imported"], json["skipped"]) = (imported.into(), skipped.into());
            lines.push(format!("Items imported: {imported}."));
            if skipped > 0 {
                lines.push(format!(
                    "Already listed, and left unchanged: {skipped}. `units` changes their stock."
                ));
            }
        }
        if truncated > 0 {
            lines.push(format!("Names truncated: {truncated}."));
        }
        if !ignored_columns.is_empty() {
            lines.push(format!("Columns ignored: {}.", printable(&ignored_columns.join(", "))));
        }
        Ok(Shown { human: lines.join("\n"), json })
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

/// Returns how many of the items are new.
async fn upload(client: &SellerClient, items: &[NewItem]) -> Result<usize, CliError> {
    let before = listed(client).await?;
    let known: HashSet<_> = before.values().collect();
    let mut pending: Vec<_> =
        items.iter().filter(|item| !known.contains(&identity(item))).map(|item| (item, None)).collect();
    let mut imported = 0;
    for _ in 0..ROUNDS_MAX {
        if pending.is_empty() {
            return Ok(imported);
        }
        let sent = register(client, &pending).await.map_err(CliError::Unfinished)?;
        // A replayed response may name an item that was removed since. That one is sent again under a new key.
        let now = listed(client).await.map_err(CliError::Unfinished)?;
        imported += sent.iter().filter(|(_, id)| now.contains_key(id) && !before.contains_key(id)).count();
        pending = sent
            .into_iter()
            .filter(|(_, id)| !now.contains_key(id))
            .map(|(item, id)| (item, Some(id)))
            .collect();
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

/// The identities of the seller's items.
async fn listed(client: &SellerClient) -> Result<HashMap<ItemId, [u8; 32]>, Error> {
    let entry = |item: Item| (item.item_id, identity(&item.into()));
    Ok(items::own(client, &Paging::default().whole()).await?.0.into_iter().map(entry).collect())
}
