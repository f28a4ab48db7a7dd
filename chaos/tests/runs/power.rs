//! The plan `power`.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use crate::run::Run;
use crate::tool::{TIMEOUT, Tool};
use crate::{chaos_run, seed};

fn can_mount() -> bool {
    let works = |program, arguments: &[&str]| {
        Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
    };
    let can = works("unshare", &["--mount", "losetup", "--find"]) && works("mkfs.ext4", &["-V"]);
    if !can {
        let why = "this test needs root, loop devices and mkfs.ext4";
        assert!(std::env::var("CI").as_deref() != Ok("true"), "{why}");
        eprintln!("skipped: {why}");
    }
    can
}

/// The loop devices with an image in this directory.
fn loop_devices(directory: &Path) -> usize {
    let images = std::fs::read_dir("/sys/block").unwrap();
    let images = images.flat_map(|device| std::fs::read_to_string(device?.path().join("loop/backing_file")));
    // Once its mount namespace is gone, an image's path starts at the root of its file system.
    images.filter(|image| image.contains(directory.file_name().unwrap().to_str().unwrap())).count()
}

/// The kernel detaches them in the background.
fn assert_no_loop_device_stays(directory: &Path) {
    let deadline = Instant::now() + TIMEOUT;
    while loop_devices(directory) > 0 {
        assert!(Instant::now() < deadline, "loop devices are left in {}", directory.display());
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_power_cuts() {
    if can_mount() {
        let (run, report) = Run::holds("--plan power --tls", 20, seed(), None);
        assert_eq!(report["plan"]["kind"], "power");
        assert_eq!(report["bars"][0]["fault"], "kill-everything");
        assert_no_loop_device_stays(run.data().parent().unwrap());
    }
}

#[cfg(feature = "sabotage")]
#[test]
#[ignore = "slow"]
fn faked_fsyncs_survive_killing_everything_but_not_a_power_cut() {
    if can_mount() {
        Run::holds("--plan replica-kill", 10, seed(), Some("fake-fsync"));
        // A cut loses something only if clients have written since the kernel's last writeback.
        crate::until_enough(15, |seconds| {
            let mut run =
                Run::start(&format!("--plan power --seconds {seconds}"), seed(), Some("fake-fsync"));
            let code = run.tool.wait_for_clean_exit();
            assert_no_loop_device_stays(run.data().parent().unwrap());
            println!("{}", run.tool.output());
            let found = (code == Some(1)).then(|| crate::run::violations(&run.ends_with(1)))?;
            found.into_iter().find(|it| it.starts_with("carts: ") || it.starts_with("sessions: "))
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_interrupted_or_killed_run_leaves_no_loop_device() {
    for signal in [Signal::SIGINT, Signal::SIGKILL].into_iter().filter(|_| can_mount()) {
        let mut command = chaos_run();
        command.args(["--plan", "power", "--seed", &seed().to_string()]);
        let mut tool = Tool::start(command);
        tool.wait_for_output("processes are ready");
        let data = tool.files().remove(0);
        assert_eq!(loop_devices(&data), 13);
        tool.wait_for_output(" is killed");
        tool.signal(signal);
        if signal == Signal::SIGINT {
            assert_eq!(tool.wait_for_clean_exit(), Some(2), "{}", tool.output());
        }
        assert_no_loop_device_stays(&data);
    }
}

#[test]
fn the_power_plan_requires_root() {
    const NOBODY: u32 = 65_534;
    // By descriptor, because another user may have no access to the build directory.
    let mut command = Command::new("/proc/self/fd/0");
    command.arg0("chaos").stdin(std::fs::File::open(env!("CARGO_BIN_EXE_chaos")).unwrap());
    if geteuid().is_root() {
        command.uid(NOBODY);
    }
    let output = command.args(["run", "--plan", "power"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("needs root"), "{output:?}");
}
