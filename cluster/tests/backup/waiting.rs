//! Commands that take long: their progress, and Ctrl-C.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::*;
use crate::common::{Background, command_in, until};
use crate::tool::Tool;

#[test]
#[ignore = "slow"]
fn a_slow_audit_shows_progress_without_a_terminal() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(1, 1, &root.path().join("data"));
    let _launcher = Launcher::up(&write(&file, root.path()));
    done(&["pause", "financial"], &file.data);
    let mut audit = Tool::start(command_in(root.path(), "audit --timeout 2m"));
    audit.wait_for_output("copying a consistent snapshot (1");
    done(&["resume", "financial"], &file.data);
    assert_eq!(audit.wait_for_clean_exit(), Some(0));
}

#[test]
fn an_interrupted_export_deletes_its_temporary_files() {
    let (root, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let _launcher = Launcher::up(&write(&shop(1, 1, &root.path().join("data")), root.path()));
    // A full socket blocks its output.
    let (mut output, _unread) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write(&[0; 4096]).is_ok() {}
    output.set_nonblocking(false).unwrap();
    let mut export = command_in(root.path(), "export purchases --format csv");
    let mut export =
        Background(export.env("TMPDIR", temporary.path()).stdout(OwnedFd::from(output)).spawn().unwrap());
    until("it has temporary files", || names(temporary.path()).iter().any(|name| name.starts_with("agora-")));
    kill(Pid::from_raw(export.0.id() as i32), Signal::SIGINT).unwrap();
    assert_eq!(export.0.wait().unwrap().code(), Some(130));
    assert_eq!(names(temporary.path()), [""; 0]);
}
