//! `demo`: runs the scripted story on a temporary cluster.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::{ClusterError, Ports, interrupted, listen, out};
use agora_launcher::StartOptions;
use agora_proto::parse_time;
use anyhow::{Context, ensure};
use clap::Args;
use tempfile::TempDir;

use crate::cli::demo_web;
use crate::demo::{Narrator, play};

#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Keep the cluster's data and logs in this new directory [default: a temporary one, kept only if something fails]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Time limit for the cluster to become ready.
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "30s")]
    ready_within: Duration,
    #[command(flatten)]
    web: demo_web::WebArgs,
}

enum DataDirectory {
    Temporary(TempDir),
    Given(PathBuf),
}

impl DataDirectory {
    fn new(given: Option<PathBuf>) -> anyhow::Result<Self> {
        match given {
            Some(path) => {
                let mut entries = std::fs::read_dir(&path).into_iter().flatten();
                // Purchases and charges of an earlier run would fail the final checks.
                ensure!(entries.next().is_none(), "{} is not empty: name a new directory", path.display());
                Ok(DataDirectory::Given(path))
            }
            None => {
                let directory = tempfile::Builder::new().prefix("agora-demo-").tempdir();
                directory.map(DataDirectory::Temporary).context("can't create a temporary directory")
            }
        }
    }

    fn path(&self) -> &Path {
        match self {
            DataDirectory::Temporary(directory) => directory.path(),
            DataDirectory::Given(path) => path,
        }
    }

    /// Cancels the deletion, and returns the path.
    fn keep(self) -> PathBuf {
        match self {
            DataDirectory::Temporary(directory) => directory.keep(),
            DataDirectory::Given(path) => path,
        }
    }
}

pub async fn demo(args: DemoArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    crate::cli::console::check_port(args.web.console_port)?;
    let data = DataDirectory::new(args.data)?;
    let mut options = StartOptions::standard(data.path(), Ports::Free)?;
    options.ready_within = args.ready_within;
    options.shutdown = shutdown.clone();
    if args.web.web {
        return match demo_web::run(&args.web, options).await {
            Ok(()) => Ok(ExitCode::SUCCESS),
            Err(_) if shutdown.stop.is_cancelled() => Ok(interrupted()),
            Err(error) => Err(failed(error, data)),
        };
    }
    let began = Instant::now();
    let outcome = match options.start().await {
        Ok(cluster) => {
            let count = cluster.names().len();
            out::line(&format!("{count} processes are ready, after {:.1} s.", began.elapsed().as_secs_f64()));
            let mut narrator = Narrator::default();
            let played = tokio::select! {
                played = play(&cluster, &mut narrator) => played,
                () = shutdown.stop.cancelled() => Err(ClusterError::Interrupted.into()),
            };
            cluster.stop().await;
            played.map(|()| narrator.steps())
        }
        Err(error) => Err(error.into()),
    };
    match outcome {
        Ok(steps) => {
            let took = began.elapsed().as_secs_f64();
            out::line(&format!(
                "\n{steps} steps in {took:.1} s: all guarantees held, all processes stopped."
            ));
            Ok(ExitCode::SUCCESS)
        }
        Err(_) if shutdown.stop.is_cancelled() => Ok(interrupted()),
        Err(error) => Err(failed(error, data)),
    }
}

fn failed(error: anyhow::Error, data: DataDirectory) -> anyhow::Error {
    let logs = data.keep().join("logs");
    error.context(format!("the demonstration failed; the logs are in {}", logs.display()))
}
