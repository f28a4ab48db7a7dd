//! `demo --web`: a stocked shop with simulated customers, and a console with all faults enabled.

use std::sync::Arc;

use agora_admin::{Endpoints, out};
use agora_console::{CUSTOMERS_MAX, Mode};
use agora_launcher::{Cluster, StartOptions, serve_control};
use agora_workload::shoppers::{Profile, Shop};
use anyhow::Context;
use clap::Args;
use tokio_util::sync::CancellationToken;

use crate::cli::console::serve_console;
use crate::cli::init::open_shop;
use crate::demo::furnish;

#[derive(Debug, Args)]
pub struct WebArgs {
    /// Instead of the story, serve a live console and a stocked shop until Ctrl-C.
    #[arg(long)]
    pub web: bool,
    /// How many simulated customers to start with.
    #[arg(long, value_name = "N", requires = "web", default_value_t = 8)]
    #[arg(value_parser = clap::value_parser!(u16).range(..=i64::from(CUSTOMERS_MAX)))]
    customers: u16,
    /// The console's port on 127.0.0.1 [default: a free one]
    #[arg(long, value_name = "PORT", requires = "web")]
    pub console_port: Option<u16>,
}

/// Runs until shutdown.
pub async fn run(args: &WebArgs, mut options: StartOptions) -> anyhow::Result<()> {
    let stop = options.shutdown.stop.clone();
    options.replicate_ledger();
    open_shop(&mut options.config);
    let cluster = options.start().await?;
    let served = stop.run_until_cancelled(serve(args, &cluster, &stop)).await;
    cluster.stop().await;
    served.unwrap_or(Ok(()))
}

async fn serve(args: &WebArgs, cluster: &Cluster, stop: &CancellationToken) -> anyhow::Result<()> {
    let _control = serve_control(cluster.clone(), stop.clone())?;
    let Endpoints { buyer, seller, .. } = cluster.endpoints();
    let [buy, sell] = [&buyer, &seller].map(|urls| urls.first().cloned().unwrap_or_default());
    let shop = Shop::open(seller, buyer, Profile::Demo).await.context("can't stock the shop")?;
    furnish(&cluster.config(), &shop).await.context("can't describe the goods")?;
    let mode = Mode::Demo { launcher: Arc::new(cluster.clone()), shop, customers: args.customers };
    let console = serve_console(cluster.clone(), args.console_port, mode).await?;
    out::line(&format!("{} processes are ready, and the shop is stocked.\n", cluster.names().len()));
    let data = cluster.config().data.display().to_string();
    for (what, at) in
        [("console", console.url()), ("shop", &buy), ("sellers", &sell), ("data and logs", &data)]
    {
        out::line(&format!("  {what:<14} {at}"));
    }
    out::line("\nOpen the console and click a process to break it. Ctrl-C stops everything.");
    std::future::pending().await
}
