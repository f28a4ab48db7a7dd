//! Opens a node's data directory, with the identity, log medium and cache size that its configuration gives it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use agora_group::AnotherPlace;
use agora_runtime::{ClusterConfig, History, LogStore};
use agora_sabotage::Guarantee;
use agora_storage::{Directory, HISTORY_CACHE_BYTES, Identity, Medium, REMEDIES, StorageError, position_of};
use anyhow::{Context, anyhow};

use crate::args::Kind;

/// Overrides `history.cache_mebibytes` on one machine, whose RAM may differ from that of the others.
const HISTORY_CACHE: &str = "AGORA_HISTORY_CACHE_MIB";

/// Opens the data directory of a node, or creates it.
pub(crate) async fn open(kind: Kind, name: &str, config: &ClusterConfig) -> anyhow::Result<Directory> {
    open_at(kind, name, config, config.data_of(name)).await
}

pub(crate) async fn open_at(
    kind: Kind,
    name: &str,
    config: &ClusterConfig,
    path: PathBuf,
) -> anyhow::Result<Directory> {
    let identity =
        Identity { cluster: config.cluster.clone(), node: name.into(), database: kind.name().into() };
    let history = config.history;
    let medium = match (kind, config.log.product) {
        (Kind::Product, LogStore::Sled) => Medium::Sled,
        _ => Medium::Files,
    };
    let open = move || match kind {
        Kind::Financial => open_ledger(&path, history),
        Kind::Customer | Kind::Product => open_directory(&path, &identity, medium, history),
    };
    tokio::task::spawn_blocking(open).await?
}

/// The service stands for a bank, so its data is tied to no cluster and no name. Blocks.
pub(crate) fn open_ledger(path: &Path, history: History) -> anyhow::Result<Directory> {
    let identity =
        Identity { cluster: "any".into(), node: "any".into(), database: Kind::Financial.name().into() };
    open_directory(path, &identity, Medium::Files, history)
}

/// Refuses the directory of another member, before anything is written to it. Its position tells even if its identity
/// file is corrupt, or names nobody, as a ledger's does. Blocks.
pub(crate) fn check_owner(path: &Path, member: usize) -> anyhow::Result<()> {
    let owner = position_of(path).and_then(|position| position.member).map(|owner| owner as usize);
    AnotherPlace::check(&path.display().to_string(), owner, member)
        .map_err(|error| anyhow!("{error}{REMEDIES}"))
}

fn open_directory(
    path: &Path,
    identity: &Identity,
    medium: Medium,
    history: History,
) -> anyhow::Result<Directory> {
    let cache_bytes = history_cache_bytes(history, std::env::var_os(HISTORY_CACHE))?;
    let opened = Directory::open_with(path, identity, medium)
        .inspect_err(|error| warn_if_unmarked(Directory::mark_unopened(path, error)));
    let opened = opened.and_then(|directory| {
        directory.state().set_history_cache_bytes(cache_bytes);
        // The mark would give a sabotaged fsync away. It spares the ledger, which would stall the run that looks for it.
        let is_sabotaged = agora_sabotage::fakes_fsync() || agora_sabotage::breaks(Guarantee::Durability);
        if !is_sabotaged || identity.database == Kind::Financial.name() {
            directory.log().keep_high_water_mark()?;
        }
        Ok(directory)
    });
    opened.map_err(|error| match error {
        StorageError::Io { .. } if !error.is_full_disk() => anyhow!("{error}{}", error.remedies()),
        error => error.into(),
    })
}

/// A start that meets corruption leaves the mark, because the next one may not read the same bytes.
pub(crate) fn warn_if_unmarked(marked: Result<(), StorageError>) {
    if let Err(error) = marked {
        tracing::warn!(%error, "the directory is corrupt but not marked: do not use it again");
    }
}

fn history_cache_bytes(history: History, variable: Option<OsString>) -> anyhow::Result<u64> {
    let Some(variable) = variable.filter(|variable| !variable.is_empty()) else {
        return Ok(history
            .cache_mebibytes
            .map_or(HISTORY_CACHE_BYTES, |mebibytes| u64::from(mebibytes) << 20));
    };
    let mebibytes = variable.to_str().and_then(|text| text.trim().parse::<u32>().ok());
    let invalid = || format!("{HISTORY_CACHE} must be a whole number of MiB, such as 256, not {variable:?}");
    Ok(u64::from(mebibytes.with_context(invalid)?) << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_overrides_the_setting_which_overrides_the_default() {
        let bytes = |cache_mebibytes, variable: Option<&str>| {
            history_cache_bytes(History { cache_mebibytes, ..History::default() }, variable.map(Into::into))
                .ok()
        };
        assert_eq!(bytes(None, None), Some(HISTORY_CACHE_BYTES));
        assert_eq!(bytes(Some(0), None), Some(0));
        assert_eq!(bytes(Some(8192), Some("")), Some(8 << 30));
        assert_eq!(bytes(None, Some("3")), Some(3 << 20));
        assert_eq!(bytes(Some(7), Some("0")), Some(0));
        assert_eq!(bytes(Some(7), Some("1 GB")), None);
    }

    #[tokio::test]
    async fn the_setting_reaches_the_store_of_each_group() {
        let (root, history) =
            (tempfile::tempdir().unwrap(), History { cache_mebibytes: Some(7), ..History::default() });
        let config = ClusterConfig {
            cluster: "c".into(),
            data: root.path().into(),
            history,
            ..ClusterConfig::default()
        };
        // The tests themselves may run with the variable set.
        let expected = history_cache_bytes(history, std::env::var_os(HISTORY_CACHE)).unwrap();
        for kind in [Kind::Customer, Kind::Product, Kind::Financial] {
            let directory = open(kind, kind.name(), &config).await.unwrap();
            assert_eq!(directory.state().history_cache_bytes(), expected, "{kind:?}");
        }
    }
}
