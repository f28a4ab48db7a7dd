//! The plan `mishaps`: what operators and disks do to data, and what `health` must say about it.
//!
//! Mishaps come one at a time, each on a healthy cluster, so that a bad verdict has only one possible cause. Each
//! leaves a good copy of all acknowledged data. So the checks of the history apply unchanged: they accept a refusal,
//! and no wrong answer.

mod files;
mod leftovers;
mod operator;
mod repairs;
mod run;
mod verdict;

use agora_runtime::{ClusterConfig, Role};

/// Adapts the standard cluster to this plan.
pub(crate) fn configure(config: &mut ClusterConfig) {
    // In a group of three, a single victim leaves the narrowest majority.
    for (role, count) in [(Role::Customer, 3), (Role::Product, 3), (Role::Buyer, 2), (Role::Seller, 2)] {
        config.endpoints_mut(role).truncate(count);
    }
    // The ledger gets its other two members after the first mishap.
    config.endpoints_mut(Role::Financial).truncate(1);
    // History reaches its files within seconds, and the scrub reads them as soon.
    config.history.cache_mebibytes = Some(0);
    config.history.scrub_interval_s = 5;
}
