//! The `agora` program. It only dispatches: every command lives in one of the workspace's crates.

#[cfg(not(feature = "chaos"))]
mod without_chaos;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use agora_clients::cli::{buyer_command, buyer_main, seller_command, seller_main};
use agora_cluster::with_grouped_help;
use clap::{Arg, Command, value_parser};
use clap_complete::Shell;
#[cfg(not(feature = "chaos"))]
use without_chaos as agora_chaos;

fn main() -> ExitCode {
    if let Some(code) = agora_cluster::dispatch() {
        return code;
    }
    // These three parse for themselves, since each has its own exit codes and error format.
    match std::env::args_os().nth(1).as_deref().and_then(|word| word.to_str()) {
        Some(_) if std::env::args_os().nth(2).is_some_and(|flag| flag == "--version" || flag == "-V") => {}
        Some("buyer") => return buyer_main(arguments_of("agora buyer")),
        Some("seller") => return seller_main(arguments_of("agora seller")),
        Some("chaos") => return agora_chaos::run_from(arguments_of("agora chaos")),
        _ => {}
    }
    let matches = with_grouped_help(command()).get_matches();
    match matches.subcommand_matches("completions").and_then(|args| args.get_one::<Shell>("shell")) {
        Some(shell) => completions(*shell),
        None => agora_cluster::run_matches(&matches),
    }
}

/// The command line as a subcommand sees it, with `program` as its first word.
fn arguments_of(program: &str) -> impl Iterator<Item = OsString> {
    std::iter::once(program.into()).chain(std::env::args_os().skip(2))
}

fn command() -> Command {
    let shell = Arg::new("shell").value_name("SHELL").required(true).value_parser(value_parser!(Shell));
    let completions = Command::new("completions").about("Print a shell completion script").arg(shell);
    let programs = [buyer_command(), seller_command(), agora_chaos::command()];
    agora_cluster::command()
        .name("agora")
        .version(env!("AGORA_VERSION"))
        .subcommands(programs.map(|program| program.version(env!("AGORA_VERSION"))))
        .subcommand(completions)
}

fn completions(shell: Shell) -> ExitCode {
    // Buffered, because the generator panics on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "agora", &mut script);
    std::io::stdout().write_all(&script).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
