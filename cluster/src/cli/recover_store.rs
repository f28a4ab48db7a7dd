//! `recover STORE`: goes on with a running group that has lost the shop's data. A ledger first gets the charges of the
//! recorded purchases.

use std::process::ExitCode;

use agora_admin::{Takeover, out, tier_name};
use agora_backup::{Books, Rebuilt, snapshot_with_ledger};
use agora_db_client::{Database, Options};
use agora_proto::shop::Wanted;
use agora_runtime::Role;
use anyhow::Context;
use tokio::runtime::Handle;

use crate::cli::choose_copy::Reach;
use crate::cli::progress;
use crate::cli::target::{SourceArgs, with_archive};

const UNKNOWN: &str = "The purchases do not show declined and voided payments, payments made outside the shop, or card \
    fingerprints. So the totals lack those, and a repeated payment is compared by its amount alone. A purchase that was \
    paid just before the loss may still complete: run `agora audit` in a minute, and this command again if it names one.";

pub async fn accept_loss(source: &SourceArgs, role: Role) -> anyhow::Result<ExitCode> {
    let (file, store) = (source.cluster_file().await?, tier_name(role));
    let takeover = async { Takeover::find(&file, role, source.timeout).await?.complete().await };
    out::line(&out::wrap(&match takeover.await.with_context(|| format!("can't recover the {store}"))? {
        true => format!("The {store} is the shop's already. Nothing was changed."),
        false => format!(
            "The shop goes on with this {store}, and refuses its former directories. No id is used again. \
             `agora audit` shows what was lost."
        ),
    }));
    Ok(ExitCode::SUCCESS)
}

pub async fn rebuild_ledger(source: &SourceArgs, accepts_loss: bool) -> anyhow::Result<ExitCode> {
    let (file, refused) = (source.cluster_file().await?, "can't rebuild the ledger");
    let takeover = Takeover::find(&file, Role::Financial, source.timeout).await.context(refused)?;
    if !accepts_loss {
        let scratch = tempfile::Builder::new()
            .prefix("agora-copy-")
            .tempdir()
            .context("can't create a temporary directory")?;
        let reach = Reach::survey(&file, &file.data, Role::Financial, &scratch.path().join("copy")).await?;
        reach.print_unusable();
        reach.refuse_loss().context(refused)?;
    }
    takeover.prepare().await.context(refused)?;
    let rebuilt = async {
        let members = file.financial.members.iter().map(|it| (it.name.clone(), it.address.clone())).collect();
        let (dialer, runtime) = (file.dialer(Role::Financial)?, Handle::current());
        let ledger =
            Database::wanting(members, Options::default(), dialer, Wanted::Rebuild(takeover.group)).patient();
        let snapshot = snapshot_with_ledger(&file, Some(takeover.group), source.timeout);
        let archive = progress::show(|| "copying a consistent snapshot".into(), snapshot).await?;
        let rebuilt = with_archive(archive, Some("rebuilding the ledger"), move |archive| {
            Books::read(archive)?.rebuild(&ledger, &runtime)
        });
        let rebuilt = rebuilt.await?;
        // This comes last, so that the ledger keeps refusing payments if the command is interrupted.
        takeover.complete().await.map(|_| rebuilt)
    };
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
