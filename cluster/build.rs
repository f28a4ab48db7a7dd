//! Records the commit that `agora`, `cluster` or `chaos` is built from. Outside a git checkout it is unknown.

use std::path::Path;
use std::process::Command;

/// Sources shared by all three programs, relative to the workspace.
const SHARED: [&str; 7] = ["Cargo.lock", "Cargo.toml", "clients", "cluster", "db-node", "frontends", "proto"];

fn main() {
    let (root, own): (&str, &[&str]) = match env!("CARGO_PKG_NAME") {
        "agora" => (".", &["chaos", "src"]),
        "chaos" => ("..", &["chaos"]),
        _ => ("..", &[]),
    };
    let sources: Vec<String> = SHARED.iter().chain(own).map(|source| format!("{root}/{source}")).collect();
    for source in &sources {
        println!("cargo:rerun-if-changed={source}");
    }
    // The reflog changes with every commit.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"], &[]);
    if let Some(log) = log.filter(|log| Path::new(log).exists()) {
        println!("cargo:rerun-if-changed={log}");
    }
    let dirty = if git(&["diff", "--name-only", "HEAD", "--"], &sources).is_some() { "-dirty" } else { "" };
    // Reports name the last commit that changed the program, so that `bench --resume` survives other commits.
    if let Some(commit) = git(&["log", "-1", "--format=%h", "--abbrev=12", "--"], &sources) {
        println!("cargo:rustc-env=AGORA_COMMIT={commit}{dirty}");
    }
    let head = git(&["rev-parse", "--short=12", "HEAD"], &[]).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=AGORA_VERSION={} (commit {head}{dirty})", env!("CARGO_PKG_VERSION"));
}

/// Git's output, or `None` if it fails or prints nothing.
fn git(arguments: &[&str], paths: &[String]) -> Option<String> {
    let output = Command::new("git").args(arguments).args(paths).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}
