//! What `health` and the victims must say during a mishap, and after its repair.

use std::time::Duration;

use agora_admin::{Checksums, Health, Level};
use agora_cluster::Cluster;
use agora_cluster::internal::health_of;
use tokio::time::{Instant, sleep};

use super::Mishap;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

async fn health(cluster: &Cluster) -> Health {
    health_of(&cluster.config().data.join("cluster.toml")).await
}

fn describe(health: &Health) -> String {
    format!("`health` exits {} ({})", health.level as u8, health.lines().collect::<Vec<_>>().join("; "))
}

pub(super) async fn expect_healthy(cluster: &Cluster, within: Duration) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match health(cluster).await {
            health if health.level == Level::Healthy => return Ok(()),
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
    victims: &[String],
    lasts: Duration,
    within: Duration,
) -> Result<(), String> {
    let (began, mut unaware) = (Instant::now(), victims.to_vec());
    loop {
        let status = cluster.probe(Checksums::Skip).await;
        unaware.retain(|name| !status.processes.iter().any(|it| it.name == *name && it.has(mishap.alarm())));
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
            return Err(format!("no alarm {:?} on {} after {within:?}", mishap.alarm(), unaware.join(", ")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The mildest verdict that is right while `unaware` of the victims have not raised their alarm. `None` allows any.
fn least_level(mishap: Mishap, unaware: usize) -> Option<Level> {
    if mishap.is_latent() && unaware > 0 {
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
        assert_eq!(Mishap::ALL.map(levels), [[1, 2], [1, 2], [1, 1], [1, 1], [0, 1], [0, 1]]);
    }
}
