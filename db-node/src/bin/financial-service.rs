//! The financial service as a standalone binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    agora_db_node::financial::main(std::env::args_os().collect())
}
