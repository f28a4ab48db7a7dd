//! The `cluster` program. Under a server's name it runs that server.

use std::process::ExitCode;

fn main() -> ExitCode {
    agora_cluster::dispatch().unwrap_or_else(agora_cluster::run)
}
