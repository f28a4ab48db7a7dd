//! Makes a running group that is empty or outdated the shop's, in place of one that is lost.
//!
//! The group makes its own checks. They are repeated here because the operator may reach nodes that it can't, or have a
//! newer cluster file.

use std::collections::BTreeSet;
use std::time::Duration;

use agora_identity::wire::Wire;
use agora_net::HostPort;
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{Description, RecoverRequest, Standing};
use agora_runtime::{ClusterConfig, Role};
use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::prober::{Prober, call, describe};
use crate::status::tier_name;
use crate::survey::Survey;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A node first looks for the shop's own group, and then asks the other stores.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The one group that answers for a store.
pub struct Takeover {
    prober: Prober,
    role: Role,
    timeout: Duration,
    /// Its id, or 0 if its nodes know of no identities.
    pub group: u64,
    /// The members that have reached it.
    members: Vec<HostPort>,
}

impl Takeover {
    /// Waits for the group to form. Refuses if it has a rival.
    pub async fn find(config: &ClusterConfig, role: Role, timeout: Duration) -> anyhow::Result<Takeover> {
        let (prober, began) = (Prober::for_cluster(config)?, Instant::now());
        loop {
            let survey = Survey::take(&prober, config).await;
            let groups: BTreeSet<_> =
                survey.described(role).map(|(_, it)| it.group).filter(|id| *id != 0).collect();
            ensure!(
                groups.len() <= 1,
                "its nodes belong to different groups: replace those that `agora health` names"
            );
            let started = || survey.described(role).filter(|(_, it)| it.standing() != Standing::Starting);
            let members = started().map(|(node, _)| node.address.clone()).collect();
            let group = match (survey.serving(role), started().next()) {
                (Ok(serving), _) => serving.first().map_or(0, |(_, identity)| identity.group),
                (Err(why), Some((_, own))) => {
                    ensure!(own.standing() != Standing::Serving, "{why}");
                    check_lost(&prober, &survey, role, own).await?;
                    ensure!(
                        agora_identity::Description::from_wire(own)
                            .is_some_and(|it| !it.group.is_minority(config.endpoints(role).len())),
                        "the group that answers lacks most nodes of the cluster file: start them all with that file, \
                         on their own data or, if that is lost, with their directories moved aside"
                    );
                    own.group
                }
                (Err(why), None) => {
                    ensure!(
                        began.elapsed() < timeout,
                        "{why}; start its nodes, if need be with their directories moved aside"
                    );
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            };
            return Ok(Takeover { prober, role, timeout, group, members });
        }
    }

    /// Has the group make its checks, and keeps it out of service until [`Self::complete`].
    pub async fn prepare(&self) -> anyhow::Result<()> {
        self.send(RecoverRequest { group: self.group, prepare: true }).await.map(drop)
    }

    /// Puts the group into service. Returns whether it was the shop's already.
    pub async fn complete(&self) -> anyhow::Result<bool> {
        let was_serving = self.send(RecoverRequest { group: self.group, prepare: false }).await?;
        // The other members follow in a moment. A command that is run right after this one should not find their alarms.
        let began = Instant::now();
        for address in &self.members {
            while began.elapsed() < self.timeout
                && let Ok(Some(node)) = self.prober.describe(self.role, address).await
                && node.standing() != Standing::Serving
            {
                sleep(RETRY_INTERVAL).await;
            }
        }
        Ok(was_serving)
    }

    async fn send(&self, request: RecoverRequest) -> anyhow::Result<bool> {
        let began = Instant::now();
        for address in self.members.iter().filter(|_| self.group != 0).cycle() {
            let channel =
                self.prober.channel(self.role, address).ok().context("a member's address is invalid")?;
            let why = match call(CALL_TIMEOUT, ShopClient::new(channel).recover(request)).await {
                Ok(Ok(reply)) => return Ok(reply.was_serving),
                Ok(Err(status))
                    if matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied) =>
                {
                    bail!(describe(&status))
                }
                Ok(Err(status)) => describe(&status),
                Err(late) => late.into(),
            };
            ensure!(began.elapsed() < self.timeout, "{why}; run this command again");
            sleep(RETRY_INTERVAL).await;
        }
        Ok(true)
    }
}

/// Checks that the shop's own group answers at none of the addresses that any store has on record.
async fn check_lost(prober: &Prober, survey: &Survey, role: Role, own: &Description) -> anyhow::Result<()> {
    let mut recorded = BTreeSet::<(HostPort, u64)>::new();
    for (_, node) in Role::GROUPS.into_iter().flat_map(|role| survey.described(role)) {
        let holder = node.record.as_ref().and_then(|record| record.holder(own.store()));
        if let Some(holder) = holder.filter(|holder| holder.group != own.group) {
            recorded.extend(holder.addresses.iter().filter_map(|at| Some((at.parse().ok()?, holder.group))));
        }
    }
    let answers = join_all(recorded.iter().map(|(address, _)| prober.describe(role, address))).await;
    for ((address, group), answer) in recorded.iter().zip(answers) {
        ensure!(
            !matches!(answer, Ok(Some(node)) if node.group == *group && node.standing() != Standing::Foreign),
            "the shop's own {} still answers at {address}: use the current cluster file, and stop the stray nodes",
            tier_name(role)
        );
    }
    Ok(())
}
