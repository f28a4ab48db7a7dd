//! Backups through pipes, and those that do not finish.

use std::process::Stdio;

use agora_clients::BuyerClient;

use super::*;
use crate::common::{Background, command_in, run_in, text, until};
use crate::market::{log_in, sign_up};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_piped_into_a_check_and_a_restore() {
    let root = tempfile::tempdir().unwrap();
    let (home, file) = (root.path(), shop(1, 1, &root.path().join("data")));
    let mut launcher = Launcher::up(&write(&file, home));
    let _: BuyerClient = sign_up(&file.buyer, "ada").await;
    for (words, expected) in
        [("restore - --check", "accounts: 1,"), ("restore - --data new/copy", "Restored")]
    {
        assert_eq!(names(home), ["data", "small.toml"]);
        let mut backup = command_in(home, "backup -").stdout(Stdio::piped()).spawn().unwrap();
        let output = command_in(home, words).stdin(backup.stdout.take().unwrap()).output().unwrap();
        assert!(backup.wait().unwrap().success());
        assert!(output.status.success() && text(&output.stdout).contains(expected), "{output:?}");
    }
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    let output = command_in(home, "backup -").stdout(full).output().unwrap();
    assert!(output.status.code() == Some(1) && text(&output.stderr).contains("No space left"), "{output:?}");

    launcher.crash();
    let _launcher = Launcher::start(&["--data", arg(&home.join("new/copy"))]);
    let _: BuyerClient = log_in(&file.buyer, "ada").await;
}

#[test]
fn empty_or_foreign_input_is_refused_and_nothing_is_left() {
    let root = tempfile::tempdir().unwrap();
    for (input, cause) in [("/dev/null", "truncated"), ("/dev/zero", "not an Agora backup")] {
        let input = fs::File::open(input).unwrap();
        let output = command_in(root.path(), "restore - --data new").stdin(input).output().unwrap();
        assert!(output.status.code() == Some(1) && text(&output.stderr).contains(cause), "{output:?}");
        assert_eq!(names(root.path()), [""; 0]);
    }
}

#[test]
fn the_next_backup_deletes_the_file_of_a_killed_one() {
    let root = tempfile::tempdir().unwrap();
    let (home, file) = (root.path(), shop(1, 1, &root.path().join("data")));
    let config = write(&file, home);
    let waiting =
        Background(command_in(home, "backup a.bak --config small.toml --timeout 2m").spawn().unwrap());
    until("it has a hidden file", || names(home).len() == 2);
    drop(waiting);
    let _launcher = Launcher::up(&config);
    assert_eq!(run_in(home, "backup b.bak").0, 0);
    assert_eq!(names(home), ["b.bak", "data", "small.toml"]);
}
