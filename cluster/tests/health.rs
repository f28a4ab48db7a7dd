//! `status` and `health` under faults in which every process answers.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use crate::common::*;

/// Makes every fsync of a process hang, until the result is dropped. `None` if strace is missing or may not attach.
fn stall_disk(pid: &str, home: &Path) -> Option<Background> {
    let (mut strace, log) = (Command::new("strace"), home.join(format!("strace-{pid}")));
    strace.args([
        "-f",
        "-e",
        "trace=fsync,fdatasync",
        "-e",
        "inject=fsync,fdatasync:delay_enter=600s",
        "-p",
        pid,
    ]);
    let mut strace = Background(strace.stderr(File::create(&log).unwrap()).spawn().ok()?);
    let is_attached = || fs::read_to_string(&log).unwrap().contains(" attached");
    until("strace attaches or exits", || is_attached() || strace.0.try_wait().unwrap().is_some());
    is_attached().then_some(strace)
}

#[test]
fn an_idle_group_that_cannot_commit_is_unavailable() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    let _launcher = Launcher::up(&write(&small_cluster_of(3, 3, data), home));
    for (role, source) in [("customer", "--data data"), ("product", "--config small.toml")] {
        until("healthy", || run_in(home, "health").0 == 0);
        let nodes = processes(data).into_iter().filter(|node| node["role"] == role);
        let stalled: Option<Vec<_>> = nodes.map(|node| stall_disk(&node["pid"].to_string(), home)).collect();
        if stalled.is_none() {
            assert!(std::env::var("CI").as_deref() != Ok("true"), "strace is missing, or may not attach");
            return println!("skipped: it needs strace, and permission to attach");
        }
        until("status names the stall", || {
            let status = run_in(home, &format!("status {source}")).1;
            println!("{status}");
            status.contains(&format!("{role} database: commits nothing"))
        });
        let (code, health) = run_in(home, &format!("health {source}"));
        assert!(code == 2 && health.contains(&format!("{role} database: ")), "{health}");
    }
    until("healthy again", || run_in(home, "health").0 == 0);
    for role in ["customer", "product"] {
        all_hold_the_same(role, 3, data);
    }
}
