//! Simulates a full disk.

use std::path::Path;
use std::process::{Command, Stdio};

use agora_runtime::Role;

use super::Nodes;

/// The command for a node whose files can barely grow. A file size limit needs no privileges, and fails
/// writes as a full disk does.
pub fn with_file_size_limit(nodes: &Nodes, role: Role, name: &str) -> Command {
    // Just above its largest file.
    let kib = largest_file(&nodes.file.data_of(name)) / 1024 + 64;
    let mut limited = Command::new("bash");
    let program = env!("CARGO_BIN_EXE_db-node");
    limited.args(["-c", &format!("trap '' XFSZ; ulimit -f {kib}; exec {program} \"$@\""), "bash"]);
    limited.args(nodes.arguments(role, name)).stdin(Stdio::null()).env("AGORA_LOG", "error");
    limited
}

fn largest_file(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .map(|path| if path.is_dir() { largest_file(&path) } else { path.metadata().unwrap().len() })
        .max()
        .unwrap_or(0)
}
