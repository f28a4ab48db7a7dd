//! The `agora` program of the root package: every command is reachable through it.
#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::process::{Child, Command, Stdio};

use agora_clients::cli::{buyer_command, seller_command};
use agora_runtime::{ClusterConfig, FreePorts};

fn agora(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_agora"));
    command.args(line.split_whitespace());
    command
}

/// The exit code, and both outputs.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn help_version_and_completions_cover_every_program() {
    for (line, code, expected) in [
        ("--version", 0, "(commit "),
        ("buyer --version", 0, "(commit "),
        ("bench load --help", 0, "Usage: agora bench load"),
        ("buyer search --help", 0, "Usage: agora buyer search"),
        ("help seller sell", 0, "Usage: agora seller sell"),
        ("chaos run --help", 0, "Usage: agora chaos run"),
        ("seller --json nonsense", 2, "{\""),
        ("completions bash", 0, "--idempotency-key"),
        ("completions zsh", 0, "replace-node"),
        ("completions fish", 0, "chaos"),
        ("completions dos", 2, "possible values"),
    ] {
        let (exit, text) = run(&mut agora(line));
        assert!(exit == code && text.contains(expected), "{line}: {exit}: {text}");
    }
}

#[test]
fn help_lists_every_command_in_exactly_one_group() {
    let (_, script) = run(&mut agora("completions fish"));
    let top = script.lines().filter(|line| line.contains("_needs_command\""));
    let mut commands: Vec<_> =
        top.filter_map(|line| line.split_once(" -a \"")?.1.split('"').next()).collect();
    commands.retain(|name| *name != "help");
    commands.sort_unstable();
    for line in ["--help", "-h", "help", ""] {
        let (_, help) = run(&mut agora(line));
        let mut listed = Vec::new();
        for (heading, first) in [("Run", "demo"), ("Break", "kill"), ("Operate", "health"), ("Shop", "buyer")]
        {
            let group = help.split("\n\n").find_map(|part| part.strip_prefix(&format!("{heading}:\n")));
            let names = group.expect(&help).lines().filter_map(|line| line[2..].split(' ').next());
            let names = Vec::from_iter(names.filter(|name| !name.is_empty()));
            assert_eq!(names[0], first);
            listed.extend(names);
        }
        listed.sort_unstable();
        assert_eq!(listed, commands, "agora {line}");
    }
}

#[test]
fn every_duration_takes_a_unit_or_a_bare_number() {
    let mut pending =
        vec![agora_cluster::command(), buyer_command(), seller_command(), agora_chaos::command()];
    let words = "time timeout within every interval after overlap warmup rtt ms seconds minutes hours days";
    let (mut checked, mut wrong) = (0, Vec::new());
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands().cloned());
        for flag in command.get_arguments().filter(|flag| flag.get_action().takes_values()) {
            let name = flag.get_long().unwrap_or_default();
            let says_time = flag.get_value_names().is_some_and(|names| names[0] == "TIME");
            if !says_time && !words.split(' ').any(|word| name.rsplit('-').next() == Some(word)) {
                continue;
            }
            let parse = |text: &str| {
                let alone = clap::Arg::new("value").value_parser(flag.get_value_parser().clone());
                clap::Command::new("test").arg(alone).try_get_matches_from(["test", text])
            };
            let unit = if name == "days" { "d" } else { "s" };
            let takes = |number: &str| parse(number).is_ok() && parse(&format!("{number}{unit}")).is_ok();
            let explains = parse("soon").is_err_and(|error| error.to_string().contains("write it like"));
            if !(says_time && explains && (takes("1") || takes("60"))) {
                wrong.push(format!("{} --{name}", command.get_name()));
            }
            checked += 1;
        }
    }
    assert!(checked > 20 && wrong.is_empty(), "of {checked}: {wrong:?}");
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn serve_runs_every_kind_of_process_without_a_launcher() {
    let directory = tempfile::tempdir().unwrap();
    let mut ports = FreePorts::claim(19).unwrap();
    let file = ClusterConfig::standard(directory.path().join("data"), || ports.next().unwrap().into());
    std::fs::write(directory.path().join("cluster.toml"), file.to_toml().unwrap()).unwrap();
    let here = |line: &str| {
        let mut command = agora(line);
        command.current_dir(&directory).env("XDG_STATE_HOME", directory.path());
        command.env("AGORA_PASSWORD", "correct horse");
        command
    };
    let (code, text) = run(&mut here("serve product-9 --config cluster.toml"));
    assert!(code == 1 && text.contains("product-5"), "{text}");

    let serve = |name| here(&format!("serve {name} --config cluster.toml")).stderr(Stdio::null()).spawn();
    let mut servers: Vec<_> = file.processes().map(|(_, name, _)| Server(serve(name).unwrap())).collect();
    let seller = format!("seller --timeout 120 --server {}", file.seller[0].address);
    let buyer = format!("buyer --timeout 120 --server {}", file.buyer[0].address);
    for (program, call, expected) in [
        (&seller, "create-account mina", ""),
        (&seller, "login mina", ""),
        (&seller, "sell Lantern --category 1 --keyword lamp --price 24.90 --quantity 5", "1-1"),
        (&buyer, "create-account ada", ""),
        (&buyer, "login ada", ""),
        (&buyer, "search lamp", "Lantern"),
    ] {
        let (code, text) = run(&mut here(&format!("{program} {call}")));
        assert!(code == 0 && text.contains(expected), "{call}: {text}");
    }
    assert!(servers.iter_mut().all(|server| server.0.try_wait().unwrap().is_none()));
}
