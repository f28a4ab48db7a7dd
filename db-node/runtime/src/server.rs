//! What every server sets up before it serves: telemetry, credentials and its listeners.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agora_net::{Acceptor, Credentials, Proof};
use anyhow::Context;
use tokio::net::TcpListener;

use crate::config::{ClusterConfig, Role};
use crate::telemetry::Exporter;

const DISK_SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The network side of one process of a cluster file.
#[derive(Debug)]
pub struct Server {
    /// Its main port.
    pub listener: TcpListener,
    /// TLS for that port.
    pub acceptor: Acceptor,
    /// For its own calls, and what it asks of its callers.
    pub proof: Proof,
    /// Its port from `[metrics]`.
    pub metrics: Option<TcpListener>,
    /// To be kept until the process stops.
    pub exporter: Option<Exporter>,
}

/// Sets up a process. Waits for as long as its host name does not resolve to this machine.
///
/// # Errors
/// There is no such process, its data is half restored, its certificate or secret is unusable, or a port is taken.
pub async fn bind_server(config: &ClusterConfig, role: Role, name: &str) -> anyhow::Result<Server> {
    let address = &config.find(role, name)?.1.address;
    refuse_unfinished_restore(&config.data)
        .with_context(|| format!("can't use {}", config.data.display()))?;
    let database = role.to_string();
    crate::telemetry::install(role.is_group().then_some(("database", database.as_str())).as_slice())?;
    crate::log_queue::count_dropped(0);
    let exporter = Exporter::from_env(format!("agora-{role}"), name.to_owned()).unwrap_or_else(|error| {
        tracing::warn!("traces are not exported: {error:#}");
        None
    });
    if let Some(warning) = config.plaintext_warning() {
        tracing::warn!("{warning}");
    }
    if role.is_group() {
        tokio::spawn(sample_free_space(config.data_of(name)));
    }
    let proof = config.proof(name)?;
    let public = config
        .certificates(name)
        .into_iter()
        .nth(1)
        .map(|(files, usage)| Credentials::load_for(files, usage));
    let acceptor = match &proof {
        Proof::Certificate(own) => acceptor(role, own.clone(), public.transpose()?),
        Proof::Secret(_) | Proof::None => Acceptor::Plain,
    };
    let listener = config.bind_address(name, address).listen().await?;
    if let Proof::Secret(secret) = &proof {
        secret.create()?;
    }
    let metrics = match config.metrics.get(name) {
        Some(address) => Some(address.listen().await?),
        None => None,
    };
    Ok(Server { listener, acceptor, proof, metrics, exporter })
}

/// The subdirectory in which a restore is built, since no rename can replace a target that is a mount point.
/// It is removed last, so it also marks a restore that was killed.
pub const RESTORE_STAGING: &str = ".restoring";

/// Keeps processes off a half-restored data directory, where a missing store would start empty.
///
/// # Errors
/// A restore into it is running, or was killed.
pub fn refuse_unfinished_restore(data: &Path) -> io::Result<()> {
    let why =
        "a restore into it has not finished; if it was killed, move the directory aside and restore again";
    if data.join(RESTORE_STAGING).exists() { Err(io::Error::other(why)) } else { Ok(()) }
}

fn acceptor(role: Role, own: Credentials, public: Option<Credentials>) -> Acceptor {
    for credentials in public.iter().chain([&own]) {
        tokio::spawn(credentials.clone().watch());
    }
    for stage in ["handshake", "role"] {
        metrics::counter!("agora_tls_refusals_total", "stage" => stage).increment(0);
    }
    match role {
        Role::Customer | Role::Product => Acceptor::Grpc(own),
        Role::Financial => Acceptor::MutualHttps(own),
        Role::Buyer | Role::Seller => Acceptor::Https { internal: own, public },
    }
}

async fn sample_free_space(directory: PathBuf) {
    loop {
        let directory = directory.clone();
        // At the first start, the directory does not exist yet.
        let look = move || directory.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok());
        if let Ok(Some(disk)) = tokio::task::spawn_blocking(look).await {
            let bytes = disk.blocks_available() as f64 * disk.fragment_size() as f64;
            metrics::gauge!("agora_disk_available_bytes").set(bytes);
        }
        tokio::time::sleep(DISK_SAMPLE_INTERVAL).await;
    }
}
