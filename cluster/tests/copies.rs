//! Machines A, B and C each run one member of every store, and B is rolled back. `docs/copies.md` tells this story.

use std::fs;
use std::path::Path;
use std::process::Command;

use agora_clients::SellerClient;
use agora_clients::model::Page;
use agora_launcher::StartOptions;
use agora_runtime::{ClusterConfig, Role};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::{Background, run_in, serve, small_cluster_of, until_frozen, until_health};
use crate::market::{lamp, log_in, sign_up};

const FILE: &str = "--config small.toml";

fn machine_of(name: &str) -> char {
    match name.rsplit('-').next() {
        Some("2") => 'B',
        Some("3") => 'C',
        _ => 'A',
    }
}

fn start(file: &ClusterConfig, root: &Path, machine: char) -> Vec<Background> {
    serve(file, root, |role, name| role.is_group() && machine_of(name) == machine)
}

/// Copies the directories of machine B into `to`, while its processes are frozen.
fn copy_running_disk(file: &ClusterConfig, processes: &[Background], to: &Path) {
    let signal = |signal| {
        for Background(child) in processes {
            kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap();
        }
    };
    signal(Signal::SIGSTOP);
    processes.iter().for_each(|Background(child)| until_frozen(child.id()));
    fs::create_dir(to).unwrap();
    let directories = ["customer-2", "product-2", "financial-2"].map(|name| file.data_of(name));
    assert!(Command::new("cp").arg("-a").args(directories).arg(to).status().unwrap().success());
    signal(Signal::SIGCONT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_command_passes_over_the_only_machine_with_the_last_writes() {
    let home = tempfile::tempdir().unwrap();
    let (root, copy) = (home.path(), home.path().join("copy"));
    let mut options = StartOptions::new(small_cluster_of(3, 3, &root.join("data")));
    options.replicate_ledger();
    let file = options.config;
    let start_frontends = || serve(&file, root, |role, _| !role.is_group());
    let [a, b, c] = ['A', 'B', 'C'].map(|machine| start(&file, root, machine));
    let frontends = start_frontends();
    until_health(root, FILE, 0, &[]);
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    drop(c);
    copy_running_disk(&file, &b, &copy);
    for number in 0..8 {
        seller.register_item(&lamp(&format!("lamp {number}"), 1)).await.unwrap();
    }
    until_health(root, FILE, 1, &["product-3"]);
    // After a clean stop, A's file `position` has its last writes.
    for Background(child) in &a {
        kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM).unwrap();
    }
    a.into_iter().for_each(|mut process| assert!(process.0.wait().unwrap().success()));
    drop((b, frontends));
    for old in fs::read_dir(&copy).unwrap().map(Result::unwrap) {
        fs::remove_dir_all(file.data.join(old.file_name())).unwrap();
        fs::rename(old.path(), file.data.join(old.file_name())).unwrap();
    }

    let rolled_back = (start(&file, root, 'B'), start(&file, root, 'C'), start_frontends());
    until_health(root, FILE, 1, &["it lacks writes that product-1 has", "agora recover product --into DIR"]);
    let (code, said) = run_in(root, &format!("replace-node product-1 {FILE}"));
    assert!(code != 0 && said.contains("has writes that its group lacks"), "{said}");
    let a = start(&file, root, 'A');
    until_health(root, FILE, 2, &["agora recover product --into DIR"]);
    drop((a, rolled_back));

    for store in Role::GROUPS {
        let (code, said) = run_in(root, &format!("recover {store} --into new-{store} {FILE}"));
        assert_eq!(code, 0, "{said}");
        for swap in said.lines().filter(|line| line.starts_with("  [ -d ")) {
            assert!(Command::new("sh").args(["-c", swap]).current_dir(root).status().unwrap().success());
        }
    }
    let _all = serve(&file, root, |_, _| true);
    until_health(root, FILE, 0, &[]);
    let seller: SellerClient = log_in(&file.seller, "sam").await;
    assert_eq!(seller.items(&Page::default()).await.unwrap().items.len(), 8);
}
