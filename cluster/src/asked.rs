//! What processes say of themselves to whoever has their cluster file. Where an init system has started them, there is no launcher that
//! could be asked.

use agora_net::Address;
use agora_process::{ClusterFile, ClusterFileError};
use futures::future::join_all;

use crate::prober::{Checksums, Prober};
use crate::status::{ClusterStatus, Condition, ProcessStatus};

/// Asks all processes of a cluster, and customer nodes that have moved where they are now.
pub(crate) async fn ask(
    mut file: ClusterFile,
    checksums: Checksums,
) -> Result<ClusterStatus, ClusterFileError> {
    Ok(ask_and_follow(&Prober::of(&file)?, &mut file, checksums).await)
}

/// The same, and enters the moves in the file.
pub(crate) async fn ask_and_follow(
    prober: &Prober,
    file: &mut ClusterFile,
    checksums: Checksums,
) -> ClusterStatus {
    loop {
        let asked = file.processes().map(async |(role, name, address)| {
            let mut status = ProcessStatus::new(name, role, address);
            let heard = prober.ask(&mut status, checksums).await;
            let is_up = heard.is_ok() || prober.is_alive(role, address).await;
            status.set_condition(if is_up { Condition::Up } else { Condition::Silent });
            let moved = heard.unwrap_or_else(|why| {
                status.not_ready_because = Some(why);
                Vec::new()
            });
            (status, moved)
        });
        let (processes, moved): (Vec<_>, Vec<_>) = join_all(asked).await.into_iter().unzip();
        let mut is_news = false;
        for node in moved.into_iter().flatten() {
            let is_known = file.customer.iter().any(|known| known.name == node.name);
            if let (true, Ok(Address(address))) =
                (is_known && node.moves > file.moves_of(&node.name), node.address.parse())
            {
                *file = file.with_moved_node(&node.name, address, node.moves);
                is_news = true;
            }
        }
        if !is_news {
            return ClusterStatus { cluster: file.cluster.clone(), data: file.data.clone(), processes };
        }
    }
}
