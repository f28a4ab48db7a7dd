//! What `health` and the victims must say during a mishap, and after its repair.

use std::time::Duration;

use agora_admin::{Access, Checksums, Health, Level, Prober};
use agora_cluster::health_of;
use agora_launcher::Cluster;
use agora_proto::alarm::Kind;
use agora_runtime::{ClusterConfig, Role};
use reqwest::StatusCode;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::faults::mishap::Mishap;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

async fn health(cluster: &Cluster) -> Health {
    health_of(&cluster.config().data.join("cluster.toml")).await
}

fn describe(health: &Health) -> String {
    format!("`health` exits {} ({})", health.level as u8, health.lines().collect::<Vec<_>>().join("; "))
}

/// Waits for `health` to exit 0, and to warn of each node in `repaired`.
pub(super) async fn expect_healthy(
    cluster: &Cluster,
    repaired: &[String],
    within: Duration,
) -> Result<(), String> {
    let warns = |health: &Health, name: &String| {
        health.warnings.iter().any(|it| it.contains(name) && it.contains("repaired itself"))
    };
    let began = Instant::now();
    loop {
        match health(cluster).await {
            health if health.level == Level::Healthy && repaired.iter().all(|it| warns(&health, it)) => {
                return Ok(());
            }
            health if began.elapsed() >= within => return Err(describe(&health)),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Asks for the verdict until `lasts` is over, and at least once after all victims have raised their alarm. An earlier
/// bad verdict proves nothing, since it may only mean that they are starting.
pub(super) async fn expect_unhealthy(
    cluster: &Cluster,
    mishap: Mishap,
    alarm: Kind,
    victims: &[String],
    lasts: Duration,
    within: Duration,
) -> Result<(), String> {
    let (began, mut unaware) = (Instant::now(), victims.to_vec());
    loop {
        let status = cluster.status(Checksums::Skip).await;
        unaware.retain(|name| !status.processes.iter().any(|it| it.name == *name && it.has(alarm)));
        if let Some(least) = least_level(mishap, unaware.len()) {
            let health = health(cluster).await;
            if health.level < least {
                return Err(describe(&health));
            }
        }
        if unaware.is_empty() && began.elapsed() >= lasts {
            return Ok(());
        }
        if !unaware.is_empty() && began.elapsed() >= within {
            return Err(format!("no alarm {alarm:?} on {} after {within:?}", unaware.join(", ")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Watches the nodes other than `victims` for a false alarm. From `until` on, and for at most `within`, it also waits
/// for the group of `role` to serve, and for `health` to name the nodes in `named`. Without those it must exit 0.
pub(super) async fn expect_serving(
    cluster: &Cluster,
    role: Role,
    victims: &[String],
    named: &[String],
    until: Instant,
    within: Duration,
) -> Result<(), String> {
    loop {
        let status = cluster.status(Checksums::Skip).await;
        if let Some(node) =
            status.processes.iter().find(|it| it.has(Kind::Foreign) && !victims.contains(&it.name))
        {
            return Err(format!("{} raises the alarm Foreign on the shop's own data", node.name));
        }
        if Instant::now() >= until {
            let health = health(cluster).await;
            let is_named = |name: &String| health.problems.iter().any(|problem| problem.contains(name));
            let is_right = named.iter().all(is_named) && named.is_empty() == (health.level == Level::Healthy);
            let served = serves(&cluster.config(), role).await;
            match served.and_then(|()| is_right.then_some(()).ok_or_else(|| describe(&health))) {
                Err(_) if Instant::now() < until + within => {}
                verdict => return verdict,
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Calls every buyer frontend. Only the customer database can refuse a login, and `/readyz` asks both databases.
async fn serves(config: &ClusterConfig, role: Role) -> Result<(), String> {
    let http = Access::for_cluster(config).map_err(|error| error.to_string())?.http(Role::Buyer);
    for frontend in config.endpoints(Role::Buyer) {
        let (url, nobody) = (config.url(&frontend.address), format!("nobody{}", rand::random::<u32>()));
        let (request, expected) = match role {
            Role::Customer => {
                let login = json!({ "username": nobody, "password": "has no account" });
                (http.post(url + "/v1/sessions").json(&login), StatusCode::UNAUTHORIZED)
            }
            _ => (http.get(url + "/readyz"), StatusCode::OK),
        };
        let status = request.timeout(CALL_TIMEOUT).send().await.map_err(|error| error.to_string())?.status();
        if status != expected {
            return Err(format!(
                "{} answers {status}, although the {role} group has its quorum",
                frontend.name
            ));
        }
    }
    Ok(())
}

/// `Some` once this member of the ledger answers, ready or not.
pub(super) async fn expect_status(config: &ClusterConfig, name: &str) -> Option<()> {
    let (_, node) = config.find(Role::Financial, name).ok()?;
    Prober::for_cluster(config).ok()?.node_status(Role::Financial, &node.address).await.ok().map(drop)
}

/// The mildest verdict that is right while `unaware` of the victims have not raised their alarm. `None` allows any.
fn least_level(mishap: Mishap, unaware: usize) -> Option<Level> {
    if mishap == Mishap::DeletedDirectory && unaware > 0 {
        None
    } else if mishap.hits_whole_store() && unaware == 0 {
        Some(Level::Unavailable)
    } else {
        Some(Level::Degraded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_may_be_good_only_until_a_running_node_has_noticed() {
        let levels = |mishap| [1, 0].map(|unaware| least_level(mishap, unaware).map_or(0, |it| it as u8));
        let mishaps = [
            Mishap::EmptyStore,
            Mishap::OldStore,
            Mishap::StaleFile,
            Mishap::TwoOfThree,
            Mishap::DeletedDirectory,
        ];
        assert_eq!(mishaps.map(levels), [[1, 2], [1, 2], [1, 1], [1, 1], [0, 1]]);
    }
}
