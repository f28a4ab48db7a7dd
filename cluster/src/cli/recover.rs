//! `recover`: bootstraps a new group from the latest copy of a store's data.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use agora_admin::{out, tier_name, with_recorded_changes};
use agora_runtime::{ClusterConfig, Role};
use anyhow::{Context, bail};
use clap::Args;
use clap::error::ErrorKind;

use crate::cli::choose_copy::Reach;
use crate::cli::target::{DEFAULT_DATA, SourceArgs};
use crate::cli::{progress, recover_store};

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// A store: `customer`, `product` or `financial`. Or one of its nodes, like `product-3`, to choose the copy yourself.
    name: String,
    /// Where the new data directories go, one for each node of the group.
    #[arg(long, value_name = "DIR")]
    into: Option<PathBuf>,
    /// Pass over a later copy. Without --into, go on with the running store, although it is empty or an old copy.
    #[arg(long)]
    accept_loss: bool,
    /// The cluster file [default: the one in the data directory]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The parent of the node's directory [default: data, or the one in the cluster file]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

pub async fn recover(args: RecoverArgs) -> anyhow::Result<ExitCode> {
    let Some(into) = &args.into else {
        let source = SourceArgs::new(args.data, args.config);
        let message = match Role::GROUPS.into_iter().find(|role| role.to_string() == args.name) {
            Some(Role::Financial) => return recover_store::rebuild_ledger(&source, args.accept_loss).await,
            Some(role) if args.accept_loss => return recover_store::accept_loss(&source, role).await,
            Some(_) => {
                "give --into <DIR> to recover the latest copy, or --accept-loss to go on with the running database without what it lacks\n"
            }
            None => "--into <DIR> is required to recover from a node\n",
        };
        clap::Error::raw(ErrorKind::MissingRequiredArgument, message).exit();
    };
    let (file, home) = cluster_file(&args)?;
    // The printed commands may be run from another directory.
    let into = std::path::absolute(into)?;
    // A ledger's first member has the name of its store.
    let store = Role::GROUPS.into_iter().find(|role| role.to_string() == args.name);
    let role = store.or_else(|| Role::GROUPS.into_iter().find(|role| file.find(*role, &args.name).is_ok()));
    let role =
        role.with_context(|| format!("the cluster file has no store or database node \"{}\"", args.name))?;
    let node = store.is_none().then(|| file.data_of(&args.name));
    if let Some(missing) = node.as_ref().filter(|directory| !directory.is_dir()) {
        bail!("{} does not exist", missing.display());
    }
    let scratch = into.join(agora_db_node::UNFINISHED);
    let reach =
        progress::show(|| "reading the copies".into(), Reach::survey(&file, &home, role, &scratch)).await?;
    reach.print();
    let chosen = reach.choose(&args.name, node.as_deref(), args.accept_loss);
    let source = chosen.with_context(|| format!("can't recover the {}", tier_name(role)))?.data.path;
    let recovering = agora_db_node::recover(&file, role, source.as_ref(), &into);
    let recovered =
        progress::show(|| format!("recovering: {}", progress::written(&scratch)), recovering).await?;
    let names: Vec<&str> = recovered.directories.iter().map(|(name, _)| name.as_str()).collect();
    out::line(&format!(
        "\nRecovered the {} database from {} (log position {}) into {} for {}.\n\n\
         Stop all its nodes, then replace each node's directory on its machine:",
        recovered.database,
        source,
        recovered.upto,
        into.display(),
        names.join(", "),
    ));
    for (name, path) in &recovered.directories {
        let (own, lost) = swap_paths(&home.join(name));
        let [new, own, lost] = [path, &own, &lost].map(|path| quoted(path));
        // Idempotent: a second run must not move the directory away, or the node would start as a new one.
        out::line(&format!("  [ -d {new} ] && {{ [ ! -e {own} ] || mv {own} {lost}; }} && mv {new} {own}"));
    }
    out::line(
        "\nRun `sync` and restart the nodes. The new group rejects the old directories.\n\
         For a mount point, move its contents aside or mount an empty disk, then run `cp -a NEW/. MOUNT && sync`.",
    );
    Ok(ExitCode::SUCCESS)
}

/// Returns the cluster file as `up` would see it, with `data` pointing at the surviving data, and the
/// cluster's regular data directory.
fn cluster_file(args: &RecoverArgs) -> anyhow::Result<(ClusterConfig, PathBuf)> {
    let data = args.data.clone().or_else(|| args.config.is_none().then(|| DEFAULT_DATA.into()));
    let own = data.clone().unwrap_or_default().join("cluster.toml");
    let mut file = ClusterConfig::read(args.config.as_ref().unwrap_or(&own))?;
    let home = file.data.clone();
    // The surviving data may be a copy elsewhere.
    file.data = data.unwrap_or(file.data);
    let ambiguous =
        "the membership is ambiguous; to use --config alone, move the data directory's cluster.toml aside";
    Ok((with_recorded_changes(file).context(ambiguous)?, home))
}

/// Returns the node's directory, following a symlink, and an unused sibling path for its old contents.
fn swap_paths(directory: &Path) -> (PathBuf, PathBuf) {
    let own = directory.read_link().map_or_else(|_| directory.to_owned(), |to| directory.with_file_name(to));
    let name = own.file_name().unwrap_or_default().display().to_string();
    let numbered = (2..).map(|number| format!("{name}.lost-{number}"));
    let mut lost = [format!("{name}.lost")].into_iter().chain(numbered).map(|name| own.with_file_name(name));
    let lost = lost.find(|path| !path.exists()).unwrap_or_default();
    (own, lost)
}

/// Quotes a path for the shell.
pub(super) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    shlex::try_quote(&text).map_or(text.clone(), Into::into)
}

#[cfg(test)]
mod tests {
    use agora_runtime::Endpoint;

    use super::*;
    use agora_admin::addresses::standard;

    #[test]
    fn config_locates_the_data_and_recorded_members_are_merged() {
        let directory = tempfile::tempdir().unwrap();
        let (data, config) = (directory.path().to_owned(), directory.path().join("first.toml"));
        let first = standard(20_000, data.clone()).unwrap();
        std::fs::write(&config, first.to_toml().unwrap()).unwrap();
        let now =
            first.with_member(Role::Product, 5, Endpoint::new("spare", ([127, 0, 0, 1], 20_299).into()));
        std::fs::write(data.join("cluster.toml"), now.to_toml().unwrap()).unwrap();
        let found = |config: Option<&Path>, data: Option<&Path>| {
            let [config, data] = [config, data].map(|path| path.map(Path::to_owned));
            cluster_file(&RecoverArgs {
                name: "product-1".into(),
                into: None,
                accept_loss: false,
                config,
                data,
            })
            .unwrap()
        };
        assert_eq!(found(Some(&config), None), (now.clone(), data.clone()));
        assert_eq!(found(None, Some(&data)), (now, data.clone()));
        let copy = data.join("copy");
        assert_eq!(found(Some(&config), Some(&copy)), (ClusterConfig { data: copy, ..first }, data));
    }

    #[test]
    fn swap_paths_follow_symlinks_and_avoid_existing_names() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        assert_eq!(swap_paths(&at("product-1")), (at("product-1"), at("product-1.lost")));
        std::fs::create_dir_all(at("disk/node.lost")).unwrap();
        std::os::unix::fs::symlink("disk/node/", at("product-1")).unwrap();
        assert_eq!(swap_paths(&at("product-1")), (at("disk/node"), at("disk/node.lost-2")));
    }
}
