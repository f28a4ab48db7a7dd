//! Graceful shutdown. Processes stop before their dependencies, so that requests in flight complete.

use std::time::Duration;

use agora_process::Role;
use futures::future::join_all;

use crate::cluster::{Cluster, GRACE};
use crate::process::{Life, Process};

/// Each stage stops concurrently, after the previous one has exited.
const STAGES: [&[Role]; 3] =
    [&[Role::Buyer, Role::Seller], &[Role::Financial], &[Role::Customer, Role::Product]];

impl Cluster {
    /// Stops all processes permanently. Kills those that exceed [`GRACE`], or all of them on the `hurry`
    /// signal of [`StartOptions::shutdown`](crate::StartOptions::shutdown). Returns the names of those
    /// killed.
    pub async fn stop(&self) -> Vec<String> {
        self.inner.closed.cancel();
        let local = self.local();
        let dead: Vec<bool> = local.iter().map(|process| process.life().is_down()).collect();
        let graceful = async {
            // Requests in flight may be waiting for a frozen process.
            let paused = local.iter().filter(|process| process.is_frozen());
            join_all(paused.map(|process| process.resume())).await;
            for roles in STAGES {
                let stage = local.iter().filter(|process| roles.contains(&process.spec.role));
                join_all(stage.map(|process| end(process, GRACE))).await;
            }
        };
        tokio::select! {
            () = graceful => {}
            () = self.inner.hurry.cancelled() => {
                join_all(local.iter().map(|process| end(process, Duration::ZERO))).await;
            }
        }
        let killed = local.iter().zip(dead).filter(|(process, was_dead)| {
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
