//! Checks the example cluster file, and the files that `init` prints.

use std::collections::BTreeSet;
use std::path::Path;

use agora_runtime::{ClusterConfig, Role};

use crate::common::{command_in, run_in, text};

fn init(flags: &str) -> (String, ClusterConfig) {
    let home = tempfile::tempdir().unwrap();
    let output = command_in(home.path(), format!("init {flags}").trim()).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    let file = ClusterConfig::parse_toml(&printed).unwrap();
    file.validate().unwrap();
    (printed, file)
}

fn hosts(count: usize) -> String {
    (1..=count).map(|n| format!("--host 10.0.0.{n}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_databases_of_the_three_machines_example_survive_the_loss_of_a_machine() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/three-machines.toml");
    let file = ClusterConfig::read(&path).unwrap();
    file.refuse_exposure().unwrap();
    for group in Role::GROUPS.map(|role| file.endpoints(role)) {
        for machine in group.iter().map(|node| node.address.clone().host()) {
            let lost = group.iter().filter(|node| node.address.clone().host() == machine).count();
            assert!(2 * (group.len() - lost) > group.len(), "without {machine} there is no majority");
        }
    }
}

#[test]
fn the_three_machines_example_is_what_init_prints() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/three-machines.toml");
    let (_, mut file) = init(&format!("{} --shop", hosts(3)));
    file.metrics.clear();
    let example = ClusterConfig::read(&path).unwrap();
    assert_eq!(example, file);
}

#[test]
fn init_gives_each_of_several_hosts_one_process_of_each_kind_up_to_five() {
    for count in 2..=8 {
        let (_, file) = init(&format!("{} --no-tls", hosts(count)));
        for role in Role::GROUPS.into_iter().chain([Role::Seller, Role::Buyer]) {
            let used: BTreeSet<_> = file.endpoints(role).iter().map(|it| it.address.with_port(1)).collect();
            assert_eq!([file.endpoints(role).len(), used.len()], [count.min(5); 2], "{role} on {count}");
        }
        let used: BTreeSet<_> = file.processes().map(|(_, _, at)| at.with_port(1)).collect();
        assert_eq!(used.len(), count);
    }
    assert_eq!(init(&format!("{} --host 10.0.0.1 --no-tls", hosts(3))).1.processes().count(), 15);
}

#[test]
fn init_warns_of_two_hosts_and_refuses_a_fifth_frontend_beyond_the_last_port() {
    let home = tempfile::tempdir().unwrap();
    let run = |count, flags| run_in(home.path(), &format!("init {} {flags}", hosts(count)));
    assert!(run(2, "--no-tls").1.contains("add a third") && !run(3, "--no-tls").1.contains("add a third"));
    assert_eq!(run(4, "--no-tls --base-port 64331").0, 0);
    let (code, said) = run(5, "--no-tls --base-port 64331");
    assert!(code == 1 && said.contains("65536"), "{said}");
}

#[test]
fn init_leaves_out_the_defaults_only_for_several_hosts() {
    let (printed, _) = init(&format!("{} --shop", hosts(3)));
    for absent in ["[links]", "[admission]", "[log]", "approval_rate", "seed", "\n\n\n"] {
        assert!(!printed.contains(absent), "{absent} in {printed}");
    }
    for flags in ["", "--host db1", "--host db1 --host db1"] {
        let (printed, file) = init(flags);
        assert_eq!(file.processes().count(), 19);
        assert!(printed.ends_with(&(file.to_toml().unwrap() + "\n")) && printed.contains("[links]"));
    }
}
