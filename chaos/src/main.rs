//! The `chaos` binary. Invoked under a server's name, it runs that server instead.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args_os()
        .next()
        .is_some_and(|name| Path::new(&name).ends_with(agora_chaos::search::OPERATOR_PROGRAM))
    {
        return agora_cluster::run();
    }
    agora_cluster::dispatch().unwrap_or_else(agora_chaos::run)
}
