//! `recover financial`: adds the charges of the recorded purchases to a ledger that has lost them.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::{Prober, out};
use agora_backup::{Books, Rebuilt};
use agora_process::Role;
use agora_process::internal::ClusterConfig;
use agora_proto::database::status_reply::Group;
use anyhow::{Context, ensure};
use tokio::runtime::Handle;

use crate::cli::target::{SourceArgs, connect};

const UNKNOWN: &str = "The purchases do not show declined and voided payments, payments made outside the shop, or card \
    fingerprints. So the totals lack those, and a repeated payment is compared by its amount alone. A purchase that was \
    paid just before the loss may still complete: run `agora audit` in a minute, and this command again if it names one.";
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub async fn rebuild(source: &SourceArgs) -> anyhow::Result<ExitCode> {
    let file = source.cluster_file().await?;
    let (prober, began) = (Prober::for_cluster(&file)?, Instant::now());
    while let Err(error) = check_one_group(&prober, &file).await {
        ensure!(began.elapsed() < source.timeout, error.context("can't rebuild the ledger"));
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    let witness = prober.any_purchase(&file, source.timeout).await;
    let (ledger, runtime) = (connect(&file, Role::Financial)?, Handle::current());
    let rebuilt = source.with_snapshot(Some("rebuilding the ledger"), move |archive| {
        Books::read(archive)?.rebuild(&ledger, witness.as_deref(), &runtime)
    });
    let context = "the ledger is not rebuilt yet, so run this command again";
    let Rebuilt { added, known, conflicting, voided, refunds, .. } = rebuilt.await.context(context)?;
    out::line(&format!(
        "Rebuilt {added} charges from the recorded purchases; the ledger had {known} already."
    ));
    if refunds > 0 {
        out::line(&format!("Rebuilt {refunds} refunds."));
    }
    if voided > 0 {
        out::line(&format!("Voided the charges of {voided} aborted purchases."));
    }
    out::line(&out::wrap(UNKNOWN));
    if conflicting > 0 {
        out::error(&format!("the ledger contradicts {conflicting} purchases, which `agora audit` names"));
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}

/// Filling a second ledger beside the real one would split the payments between them.
async fn check_one_group(prober: &Prober, file: &ClusterConfig) -> anyhow::Result<()> {
    let mut groups = BTreeSet::new();
    for member in file.endpoints(Role::Financial) {
        let Ok(status) = prober.node_status(Role::Financial, &member.address).await else { continue };
        ensure!(status.ready, "{} is not ready: {}", member.name, status.not_ready_because);
        if let Some(Group::Raft(raft)) = status.group {
            groups.insert(raft.group);
        }
    }
    ensure!(!groups.is_empty(), "no member answers: start them, if need be on empty directories");
    ensure!(
        groups.len() == 1,
        "its members belong to different groups: replace those that `agora status` names"
    );
    Ok(())
}
