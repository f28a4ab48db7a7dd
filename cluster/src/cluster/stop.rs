//! Stopping a cluster: who needs others ends before them, so that calls that are under way are answered.

use std::time::Duration;

use agora_process::Role;
use futures::future::join_all;

use super::{Cluster, GRACE};
use crate::process::{Life, Process};

/// Those of one stage end together, and the next stage begins when they have.
const STAGES: [&[Role]; 3] =
    [&[Role::Buyer, Role::Seller], &[Role::Financial], &[Role::Customer, Role::Product]];

impl Cluster {
    /// Stops all processes, for good: tells them, and kills those that take too long, or all at once when it has to hurry
    /// ([`StartOptions::shutdown`](crate::StartOptions::shutdown)). Tells the names of those that it killed.
    pub async fn stop(&self) -> Vec<String> {
        self.inner.closed.cancel();
        let own = self.own();
        let dead: Vec<bool> = own.iter().map(|process| process.life().is_down()).collect();
        let in_order = async {
            // Calls may wait for what stands still.
            let paused = own.iter().filter(|process| process.stands_still());
            join_all(paused.map(|process| process.resume())).await;
            for roles in STAGES {
                let stage = own.iter().filter(|process| roles.contains(&process.spec.role));
                join_all(stage.map(|process| end(process, GRACE))).await;
            }
        };
        tokio::select! {
            () = in_order => {}
            () = self.inner.hurry.cancelled() => {
                join_all(own.iter().map(|process| end(process, Duration::ZERO))).await;
            }
        }
        let killed = own.iter().zip(dead).filter(|(process, was_dead)| {
            !was_dead && matches!(process.life(), Life::Down { how, .. } if how.is_kill())
        });
        killed.map(|(process, _)| process.spec.name.clone()).collect()
    }
}

async fn end(process: &Process, grace: Duration) {
    if let Err(error) = process.end(grace).await {
        tracing::error!(%error, process = process.spec.name, "could not stop the process");
    }
}
