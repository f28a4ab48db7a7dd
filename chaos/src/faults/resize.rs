//! The `membership` plan's own part: adds and removes members of all groups, beside the plan's faults.

use std::time::Duration;

use agora_admin::ClusterError;
use agora_checker::check::Check;
use agora_launcher::Cluster;
use agora_runtime::Role;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::injector::{Injector, max_down};
use crate::subject::Subject;

const SIZES: std::ops::RangeInclusive<usize> = 3..=7;
const PAUSE: Duration = Duration::from_millis(500);

impl Injector {
    /// Resizes the groups in turn for `length`, and beyond that until each has both grown and shrunk.
    pub(crate) async fn resize_groups(
        &self,
        seed: u64,
        length: Duration,
        stop: &CancellationToken,
    ) -> Option<Check> {
        let Subject::Own(cluster) = &self.cluster else { return None };
        let (rng, until) = (&mut StdRng::seed_from_u64(seed), Instant::now() + length);
        let (mut changes, mut failures) = (0, Vec::new());
        'rounds: for round in 0.. {
            if round >= 2 && Instant::now() >= until {
                break;
            }
            for role in Role::GROUPS {
                let size = cluster.config().endpoints(role).len();
                let wants_to_grow = if round < 2 { round == 0 } else { rng.random() };
                let grows = size <= *SIZES.start() || wants_to_grow && size < *SIZES.end();
                let change = async {
                    if grows { self.grow(cluster, role).await } else { self.shrink(cluster, role, rng).await }
                };
                match stop.run_until_cancelled(change).await {
                    Some(Ok(done)) => say!("{done}"),
                    Some(Err(error)) => failures.push(format!("the {role} group of {size}: {error}")),
                    None => break 'rounds,
                }
                changes += 1;
                if !failures.is_empty() {
                    break 'rounds;
                }
                sleep(PAUSE).await;
            }
        }
        Some(Check::told(
            "membership",
            "every group grows and shrinks while a majority of it runs",
            changes,
            &failures,
        ))
    }

    async fn grow(&self, cluster: &Cluster, role: Role) -> Result<String, ClusterError> {
        let name = format!("{role}-{}", cluster.config().next_member_id(role) + 1);
        // The launcher discards a new node that dies before it has joined.
        self.hit.lock().insert(name.clone());
        cluster.add_node(role, Some(name.clone()), self.ready_within).await?;
        self.hit.lock().remove(&name);
        Ok(format!("added {name}"))
    }

    async fn shrink(&self, cluster: &Cluster, role: Role, rng: &mut StdRng) -> Result<String, ClusterError> {
        loop {
            if let Some(name) = self.claim_removable(cluster, role, rng) {
                return cluster.remove_node(&name).await.map(|_| format!("removed {name}"));
            }
            sleep(PAUSE).await;
        }
    }

    /// Marks a member as hit for good, unless the others would lack a majority.
    fn claim_removable(&self, cluster: &Cluster, role: Role, rng: &mut StdRng) -> Option<String> {
        let config = cluster.config();
        let (members, mut hit) = (config.endpoints(role), self.hit.lock());
        let healthy: Vec<_> = members.iter().filter(|member| !hit.contains(&member.name)).collect();
        let is_safe = members.len() - healthy.len() < max_down(role, members.len()).max(1);
        let name = healthy.choose(rng).filter(|_| is_safe)?.name.clone();
        hit.insert(name.clone());
        Some(name)
    }
}
