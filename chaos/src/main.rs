//! The `chaos` binary. Invoked under a server's name, it runs that server instead.

use std::process::ExitCode;

fn main() -> ExitCode {
    agora_cluster::dispatch().unwrap_or_else(agora_chaos::run)
}
