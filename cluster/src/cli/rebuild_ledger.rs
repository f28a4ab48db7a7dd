//! `recover financial`: adds the charges of the recorded purchases to a ledger that has lost them.

use std::process::ExitCode;

use agora_admin::out;
use agora_backup::{Books, Rebuilt};
use agora_process::Role;
use anyhow::Context;
use tokio::runtime::Handle;

use crate::cli::source::{SourceArgs, connect};

const UNKNOWN: &str = "The purchases do not show declined and voided payments, payments made outside the shop, or card \
    fingerprints. So the totals lack those, and a repeated payment is compared by its amount alone. A purchase that was \
    paid just before the loss may still complete: run `agora audit` in a minute, and this command again if it names one.";

pub async fn rebuild(source: &SourceArgs) -> anyhow::Result<ExitCode> {
    let (ledger, runtime) = (connect(&source.cluster_file().await?, Role::Financial)?, Handle::current());
    let rebuilt = source.with_snapshot(Some("rebuilding the ledger"), move |archive| {
        Books::read(archive)?.rebuild_ledger(&ledger, &runtime)
    });
    let context = "can't rebuild the ledger, which must be running, if need be on an empty directory";
    let Rebuilt { added, known, conflicting, voided, .. } = rebuilt.await.context(context)?;
    out::line(&format!(
        "Rebuilt {added} charges from the recorded purchases; the ledger had {known} already."
    ));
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
