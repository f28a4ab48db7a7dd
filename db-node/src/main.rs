//! The standalone `db-node` program.

fn main() -> std::process::ExitCode {
    agora_db_node::main(std::env::args_os().collect())
}
