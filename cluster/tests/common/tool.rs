//! Runs a command, and checks that it leaves no processes or temporary files behind.
//!
//! The command gets its own `TMPDIR`. Its descendants inherit that, which identifies them even as orphans.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

/// The deadline of every wait. It only catches a hang.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// After this delay a second signal is no longer debounced.
const PAST_DEBOUNCE: Duration = Duration::from_millis(1_200);
/// Makes the command log the signals that it handles.
const LOG: &str = "warn,agora_runtime=info";
/// The target of those log lines.
const SIGNAL_LOG_TARGET: &str = "agora_runtime::shutdown";
const ATTEMPTS: usize = 4;

/// A running command, killed on drop. Its children then exit by themselves.
pub struct Tool {
    child: Child,
    home: tempfile::TempDir,
}

impl Tool {
    pub fn start(mut command: Command) -> Tool {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("tmp")).unwrap();
        let output = File::create(home.path().join("output")).unwrap();
        command.env("TMPDIR", home.path().join("tmp")).env("AGORA_LOG", LOG).stdin(Stdio::null());
        let child = command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
        Tool { child, home }
    }

    /// Its standard output and standard error so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.home.path().join("output")).unwrap()).into_owned()
    }

    /// The contents of its `TMPDIR`.
    pub fn files(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.home.path().join("tmp")).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    /// Its live descendants.
    pub fn processes(&self) -> Vec<u32> {
        let all = std::fs::read_dir("/proc").unwrap();
        let pids = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        pids.filter(|pid| *pid != self.child.id() && belongs_to(*pid, self.home.path())).collect()
    }

    /// Whether it catches this signal.
    pub fn catches(&self, signal: Signal) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        u64::from_str_radix(mask.trim(), 16).unwrap() >> (signal as i32 - 1) & 1 == 1
    }

    pub fn wait_until(&mut self, what: &str, condition: impl Fn(&Tool) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Sampled before the condition, so that output just before the exit counts.
            let (ended, is_late) = (self.child.try_wait().unwrap(), Instant::now() >= deadline);
            if condition(self) {
                return;
            }
            assert!(ended.is_none() && !is_late, "not {what}, {ended:?}: {}", self.output());
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub fn wait_for_output(&mut self, words: &str) {
        self.wait_until(words, |tool| tool.output().contains(words));
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id() as i32)
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }

    /// Waits for its exit code, and asserts that no process or file is left at that moment.
    pub fn wait_for_clean_exit(&mut self) -> Option<i32> {
        let code = self.child.wait().unwrap().code();
        let (processes, files) = (self.processes(), self.files());
        assert!(processes.is_empty(), "processes are left: {processes:?}; {}", self.output());
        assert!(files.is_empty(), "files are left: {files:?}; {}", self.output());
        code
    }

    /// Sends two signals at once, as `timeout` and terminals do, which must count as one. The kernel merges
    /// identical ones. Returns the exit code.
    pub fn signal_twice_at_once(&mut self, signals: [Signal; 2]) -> Option<i32> {
        assert!(!self.processes().is_empty(), "there is nothing to leave behind: {}", self.output());
        // Freeze it until both are pending, or a stall of this thread could outlast the debounce window.
        self.signal(Signal::SIGSTOP);
        waitid(Id::Pid(self.pid()), WaitPidFlag::WSTOPPED | WaitPidFlag::WNOWAIT).unwrap();
        signals.into_iter().for_each(|signal| self.signal(signal));
        self.signal(Signal::SIGCONT);
        self.wait_for_clean_exit()
    }
}

/// Freezes a command's children and interrupts it twice, so that it must kill them instead of waiting.
/// Returns its exit code and output.
///
/// Only an exit within the grace period proves that it did not wait, and a child may escape between the launcher's
/// SIGCONT and the next SIGSTOP. An attempt that proves nothing is repeated.
pub fn force_shutdown(start: impl Fn() -> Tool) -> (Option<i32>, String) {
    let mut attempts = Vec::new();
    for _ in 0..ATTEMPTS {
        let mut tool = start();
        let held = Frozen::hold(tool.processes(), tool.home.path());
        let signalled = Instant::now();
        tool.signal(Signal::SIGINT);
        // The debounce window starts when it handles the signal.
        tool.wait_for_output(SIGNAL_LOG_TARGET);
        std::thread::sleep(PAST_DEBOUNCE);
        let is_blocked = tool.child.try_wait().unwrap().is_none() && !tool.processes().is_empty();
        if is_blocked {
            tool.signal(Signal::SIGINT);
        }
        let code = tool.wait_for_clean_exit();
        let took = signalled.elapsed();
        drop(held);
        if is_blocked && took < agora_launcher::GRACE {
            return (code, tool.output());
        }
        attempts.push(if is_blocked { format!("it took {took:?}") } else { "nothing held it up".into() });
    }
    panic!("the second signal did not speed up the shutdown: {attempts:?}");
}

impl Drop for Tool {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Whether a process is alive and has its `TMPDIR` in `home`.
fn belongs_to(pid: u32, home: &Path) -> bool {
    let Ok(environment) = std::fs::read(format!("/proc/{pid}/environ")) else { return false };
    let wanted = format!("TMPDIR={}", home.join("tmp").display());
    environment.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes())
}

/// Keeps processes frozen until dropped, even if they get SIGCONT.
struct Frozen {
    release: Arc<AtomicBool>,
    holding: Option<JoinHandle<()>>,
}

impl Frozen {
    fn hold(pids: Vec<u32>, home: &Path) -> Frozen {
        assert!(!pids.is_empty(), "no process to freeze");
        let hold = {
            let home = home.to_owned();
            move || {
                for pid in pids.iter().filter(|pid| belongs_to(**pid, &home)) {
                    kill(Pid::from_raw(*pid as i32), Signal::SIGSTOP).ok();
                }
            }
        };
        hold();
        let release = Arc::new(AtomicBool::new(false));
        let released = Arc::clone(&release);
        let holding = std::thread::spawn(move || {
            while !released.load(Ordering::Relaxed) {
                hold();
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        Frozen { release, holding: Some(holding) }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.release.store(true, Ordering::Relaxed);
        self.holding.take().map(JoinHandle::join);
    }
}
