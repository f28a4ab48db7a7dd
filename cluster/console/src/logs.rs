//! The ends of each group's logs, side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agora_admin::count_names;
use agora_proto::admin::LogEntry;
use agora_runtime::Role;
use futures::future::join_all;
use serde::Serialize;

use crate::backend::{Observer, Target};
use crate::probes::Probe;

/// The entries shown of the end of the shortest log, and of the longest. A node that is cut off falls behind at once, and
/// its last entries are the ones to compare.
const WINDOW: u32 = 6;

#[derive(Clone, Debug, Serialize)]
pub struct GroupLogs {
    role: Role,
    /// Each node, with its entries by index. `None` if it does not answer.
    nodes: Vec<(String, Option<BTreeMap<u64, Cell>>)>,
}

#[derive(Clone, Debug, Serialize)]
struct Cell {
    term: u64,
    committed: bool,
    commands: String,
}

/// The probes say where the logs end.
pub fn read(observer: Arc<dyn Observer>, probes: &[Probe]) -> impl Future<Output = Vec<GroupLogs>> + use<> {
    let groups = Role::GROUPS.map(|role| {
        let nodes = probes.iter().filter(|probe| probe.target.role == role);
        (
            role,
            Vec::from_iter(
                nodes.map(|probe| (probe.target.clone(), probe.status().map(|status| status.last))),
            ),
        )
    });
    async move { join_all(groups.map(|(role, nodes)| read_group(&*observer, role, nodes))).await }
}

async fn read_group(observer: &dyn Observer, role: Role, nodes: Vec<(Target, Option<u64>)>) -> GroupLogs {
    let starts = &window_starts(nodes.iter().filter_map(|(_, last)| *last).collect());
    let read = nodes.into_iter().map(|(node, last)| async move {
        let mut cells = last.map(|_| BTreeMap::new());
        for &start in starts.iter().filter(|_| last.is_some()) {
            let Some(entries) = observer.log(&node, Some(start), WINDOW).await else {
                return (node.name, None);
            };
            // A purged log answers with later entries.
            let wanted = entries.into_iter().filter(|entry| entry.index < start + u64::from(WINDOW));
            cells.get_or_insert_default().extend(wanted.map(
                |LogEntry { index, term, committed, commands }| {
                    (index, Cell { term, committed, commands: count_names(&commands) })
                },
            ));
        }
        (node.name, cells)
    });
    GroupLogs { role, nodes: join_all(read).await }
}

/// The second window ends with the longest log. The first ends with the shortest, or where the second begins.
fn window_starts(ends: BTreeSet<u64>) -> Vec<u64> {
    let Some((shortest, longest)) = ends.first().zip(ends.last()) else { return Vec::new() };
    let second = (longest + 1).saturating_sub(WINDOW.into());
    vec![second.min(shortest + 1).saturating_sub(WINDOW.into()), second]
}

#[test]
fn the_end_of_a_log_that_lags_stays_in_view() {
    assert_eq!(window_starts([98, 100].into()), [89, 95]);
    assert_eq!(window_starts([40, 99, 100].into()), [35, 95]);
    assert_eq!(window_starts([2].into()), [0, 0]);
}
