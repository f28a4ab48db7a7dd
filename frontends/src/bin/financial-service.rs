//! The financial service as a standalone binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    agora_frontends::financial_main(std::env::args_os().collect())
}
