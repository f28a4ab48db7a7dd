//! The processes of a status as a table of 80 columns, with remarks below it.

use agora_admin::{Checkup, ClusterStatus, Condition, ProcessStatus, group_remarks, out, waits_for_database};
use comfy_table::{CellAlignment, ContentArrangement, Table};

/// The customer group counts epochs, and the Raft groups count terms.
const ERA: &str = "epoch/term";
const HEADER: [&str; 8] = ["process", "state", "pid", "address", "role", ERA, "applied", "disk"];
const NUMERIC: [&str; 4] = ["pid", ERA, "applied", "disk"];

pub(super) fn table(status: &ClusterStatus, checkup: &Checkup) -> String {
    let mut table = without(status, checkup, None);
    if table.lines().any(|line| line.chars().count() > out::COLUMNS) {
        table = without(status, checkup, Some("address"));
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(out::COLUMNS as u16);
    }
    let outside = grouped(status, |node| {
        Some(format!(
            "not in roster: {}",
            node.outside_because.as_ref().filter(|_| node.not_ready_because.is_none())?
        ))
    });
    let remarks = reasons(status, checkup).into_iter().chain(outside);
    remarks.fold(table.trim_fmt(), |text, remark| text + "\n" + &out::wrap(&remark))
}

/// Why processes are not ready, except for frontends that wait for a database, and for alarms, which the health lists.
pub(super) fn reasons(status: &ClusterStatus, checkup: &Checkup) -> Vec<String> {
    grouped(status, |process| {
        let why = process.not_ready_because.as_ref()?;
        let is_obvious =
            process.condition == Condition::Paused || waits_for_database(status, checkup, process);
        let is_alarm =
            process.alarms.iter().any(|alarm| alarm.is_lasting() || alarm.automatic || alarm.detail == *why);
        (!is_obvious && !is_alarm).then(|| format!("{}, {why}", process.condition))
    })
}

fn grouped(status: &ClusterStatus, remark: impl Fn(&ProcessStatus) -> Option<String>) -> Vec<String> {
    group_remarks(
        status.processes.iter().filter_map(|process| Some((process.name.as_str(), remark(process)?))),
    )
}

fn without(status: &ClusterStatus, checkup: &Checkup, omitted: Option<&str>) -> Table {
    let header = || HEADER.into_iter().filter(|title| Some(*title) != omitted);
    let mut table = out::table();
    table.set_header(header());
    for process in &status.processes {
        let cells = HEADER.into_iter().zip(row(status, checkup, process));
        table.add_row(cells.filter(|(title, _)| Some(*title) != omitted).map(|(_, cell)| cell));
    }
    for (column, title) in table.column_iter_mut().zip(header()) {
        column.set_padding((0, 0));
        if NUMERIC.contains(&title) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

fn row(status: &ClusterStatus, checkup: &Checkup, process: &ProcessStatus) -> [String; 8] {
    let number = |value: Option<u64>| value.map(|value| value.to_string()).unwrap_or_default();
    let state = match process.condition {
        _ if waits_for_database(status, checkup, process) => "waiting".to_owned(),
        _ if process.is_slow() => "slow".to_owned(),
        Condition::Up if !process.ready => "unready".to_owned(),
        Condition::Up | Condition::Elsewhere if checkup.has_broken_link(&process.name) => {
            "degraded".to_owned()
        }
        condition => condition.to_string(),
    };
    [
        process.name.clone(),
        process.alarms.first().map_or(state, |alarm| alarm.kind.replace('_', " ")),
        number(process.pid.map(u64::from)),
        process.address.to_string(),
        role(status, process),
        number(process.term.or(process.epoch)),
        number(process.applied),
        process.disk_bytes.map(out::bytes).unwrap_or_default(),
    ]
}

/// Its role in its group if it reports one, or else in the cluster.
fn role(status: &ClusterStatus, process: &ProcessStatus) -> String {
    let role = match (&process.roster, process.raft_role.as_deref()) {
        _ if process.stray => "stray",
        (Some(roster), _) if process.outside_because.is_some() || !roster.contains(&process.name) => {
            "observer"
        }
        (Some(_), _) if process.next_owner.as_ref() == Some(&process.name) => "sequencer",
        (Some(_), _) => "in roster",
        (None, Some("leader")) if status.acting_leader_of(process.role) == Some(process) => "LEADER",
        (None, Some("leader")) => "deposed",
        (None, Some(role)) => role,
        (None, None) => return process.role.to_string(),
    };
    role.to_owned()
}
