//! `demo`, as a new user runs it.

use std::process::{Command, Stdio};

use crate::common::{PROGRAM, cluster, text};

#[test]
fn the_demo_passes_its_checks_and_cleans_up() {
    let temporary = tempfile::tempdir().unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["demo", "--ready-within", "2m"]).env("TMPDIR", temporary.path()).stdin(Stdio::null());
    let output = command.output().unwrap();
    let story = text(&output.stdout);
    assert!(output.status.success(), "{story}\n{}", text(&output.stderr));
    for expected in [
        "19 processes are ready",
        // The number varies, because clients fail over from a slow frontend.
        "kill -9 buyer-",
        "kill -9 seller-",
        "kill -9 product-leader",
        "kill -9 customer-sequencer",
        "kill -9 of all of them: 10 nodes",
        "both pay at the same time, and one gets it",
        "the bank charged every purchase, once, and nothing else",
        "all replicas of the customer database agree",
        "all replicas of the product database agree",
        "all guarantees held",
    ] {
        assert!(story.contains(expected), "{expected:?} is missing:\n{story}");
    }
    assert!(!story.contains('✗'), "{story}");
    let left: Vec<_> = std::fs::read_dir(temporary.path()).unwrap().collect();
    assert!(left.is_empty(), "files are left: {left:?}");
    assert_eq!(processes_with(temporary.path().to_str().unwrap()), [] as [String; 0]);
}

#[test]
fn a_non_empty_directory_is_refused_and_unchanged() {
    let used = tempfile::tempdir().unwrap();
    std::fs::write(used.path().join("cluster.toml"), "").unwrap();
    let output = cluster(&["demo"], used.path());
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stdout));
    assert!(text(&output.stderr).contains("is not empty"), "{}", text(&output.stderr));
    assert_eq!(std::fs::read_dir(used.path()).unwrap().count(), 1);
}

/// The command lines of all processes that mention this.
fn processes_with(mention: &str) -> Vec<String> {
    let command_line = |entry: std::io::Result<std::fs::DirEntry>| {
        let line = std::fs::read(entry.ok()?.path().join("cmdline")).ok()?;
        Some(String::from_utf8_lossy(&line).replace('\0', " "))
    };
    let lines = std::fs::read_dir("/proc").into_iter().flatten().filter_map(command_line);
    lines.filter(|line| line.contains(mention)).collect()
}
