//! Runs the `cluster` program as a user would, and inspects its processes.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use agora_admin::Ports;
use agora_launcher::StartOptions;
use agora_runtime::ClusterConfig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

pub use crate::tool::TIMEOUT;

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_cluster");
/// By default a launcher settles for a majority after 30 s.
const READY_WITHIN: [&str; 2] = ["--ready-within", "2m"];
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One process of each role, on free ports.
pub fn small_cluster(data: &Path) -> ClusterConfig {
    small_cluster_with(1, data)
}

/// Like `small_cluster`, with several customer nodes.
pub fn small_cluster_with(customer_nodes: usize, data: &Path) -> ClusterConfig {
    small_cluster_of(customer_nodes, 1, data)
}

/// Like `small_cluster`, with several nodes in each database.
pub fn small_cluster_of(customer_nodes: usize, product_nodes: usize, data: &Path) -> ClusterConfig {
    let options = StartOptions::standard(data, Ports::Free).unwrap();
    let mut file = options.config;
    // Keep the ports reserved until the test process exits.
    std::mem::forget(options.ports);
    file.customer.truncate(customer_nodes);
    file.product.truncate(product_nodes);
    file.buyer.truncate(1);
    file.seller.truncate(1);
    // Avoids load shedding on a busy machine.
    file.admission.answer_within_ms = 10_000;
    file
}

/// An operator's channel to the first process of this role.
pub fn channel(file: &ClusterConfig, role: agora_runtime::Role) -> agora_net::Channel {
    file.dialer(role).unwrap().connect_lazy(&file.endpoints(role)[0].address.endpoint().unwrap())
}

/// An operator's HTTP client for the ledger.
pub fn ledger_http(file: &ClusterConfig) -> reqwest::Client {
    file.dialer(agora_runtime::Role::Financial).unwrap().http().build().unwrap()
}

/// Writes the file next to the data.
pub fn write(file: &ClusterConfig, directory: &Path) -> PathBuf {
    let path = directory.join("small.toml");
    // Renamed into place, because a process that is starting may read it.
    let staged = path.with_extension("new");
    std::fs::write(&staged, file.to_toml().unwrap()).unwrap();
    std::fs::rename(staged, &path).unwrap();
    path
}

/// Writes the file into `directory`, and starts the chosen processes without a launcher.
pub fn serve(
    file: &ClusterConfig,
    directory: &Path,
    is_chosen: impl Fn(agora_runtime::Role, &str) -> bool,
) -> Vec<Background> {
    write(file, directory);
    let start = |name| {
        Background(command_in(directory, &format!("serve {name} --config small.toml")).spawn().unwrap())
    };
    file.processes()
        .filter(|(role, name, _)| is_chosen(*role, name))
        .map(|(_, name, _)| start(name))
        .collect()
}

/// A running `up`, killed on drop.
pub struct Launcher {
    child: Child,
    /// Its JSON ready line.
    pub ready: Value,
}

impl Launcher {
    /// Starts this cluster file and waits for the ready line.
    pub fn up(config: &Path) -> Launcher {
        Launcher::start(&["--config", config.to_str().unwrap()])
    }

    /// Starts it with these arguments and waits for its ready line.
    pub fn start(arguments: &[&str]) -> Launcher {
        Launcher::start_with(&mut Command::new(PROGRAM), arguments)
    }

    /// Like `start`, with the environment and standard error of `command`.
    pub fn start_with(command: &mut Command, arguments: &[&str]) -> Launcher {
        command.args(["up", "--json"]).args(READY_WITHIN).args(arguments);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        match serde_json::from_str(&line) {
            Ok(ready) => Launcher { child, ready },
            Err(error) => {
                let ended = child.wait();
                panic!("no ready line but {line:?} ({error}); {ended:?}")
            }
        }
    }

    /// The process ids of its children.
    pub fn pids(&self) -> Vec<u32> {
        let processes = self.ready["processes"].as_array().unwrap();
        processes.iter().map(|process| process["pid"].as_u64().unwrap() as u32).collect()
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id() as i32), signal).unwrap();
    }

    /// Kills it, and waits for its children to exit.
    pub fn crash(&mut self) {
        self.signal(Signal::SIGKILL);
        self.ended();
        assert!(gone_within(&self.pids(), TIMEOUT), "still alive: {:?}", alive(&self.pids()));
    }

    /// Waits for its exit code.
    pub fn ended(&mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// The program with these arguments. Unless they say otherwise, a snapshot is retried for as long as any wait here.
fn command(args: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(args).stdin(Stdio::null());
    if matches!(args, ["backup" | "audit" | "export", ..])
        && !args.iter().any(|arg| arg.starts_with("--timeout"))
    {
        command.arg(format!("--timeout={}s", TIMEOUT.as_secs()));
    }
    command
}

/// Runs a command to completion.
pub fn cluster(args: &[&str], data: &Path) -> Output {
    command(args).arg("--data").arg(data).output().unwrap()
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The standard output of a command that must succeed.
pub fn done(args: &[&str], data: &Path) -> String {
    let output = cluster(args, data);
    assert!(output.status.success(), "{args:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// The standard error of a command that must fail.
pub fn refused(args: &[&str], data: &Path) -> String {
    let output = cluster(args, data);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", text(&output.stdout));
    text(&output.stderr)
}

/// Waits until a command is refused with these words. A node that answers late may give it another reason first.
pub fn until_refused(args: &[&str], data: &Path, words: &str) {
    until(&format!("{args:?} says {words:?}"), || {
        let why = refused(args, data);
        println!("{why}");
        why.contains(words)
    });
}

pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

pub fn until_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting until: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends a request that is safe to repeat, until the databases answer it within the frontend's time limit.
pub async fn answered(request: reqwest::RequestBuilder) -> reqwest::Response {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = request.try_clone().unwrap().send().await.unwrap();
        if !matches!(response.status().as_u16(), 503 | 504) || Instant::now() >= deadline {
            return response;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The processes in `status --json`.
pub fn processes(data: &Path) -> Vec<Value> {
    let output = cluster(&["status", "--json"], data);
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    status["processes"].as_array().unwrap().clone()
}

/// One process's status. Self-reported fields are missing if its probe times out; use `ready` for those.
pub fn status_of(name: &str, data: &Path) -> Value {
    processes(data).into_iter().find(|process| process["name"] == name).unwrap()
}

/// Waits until a process is ready, which after a machine stall it may briefly not be. Returns its status.
pub fn ready(name: &str, data: &Path) -> Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = status_of(name, data);
        if status["ready"] == true {
            return status;
        }
        assert!(Instant::now() < deadline, "not ready: {status}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Restarts a process and waits until it is ready, for longer than the command does.
pub fn restart(name: &str, data: &Path) {
    restart_unready(name, data);
    ready(name, data);
}

/// Restarts a process that need not become ready.
pub fn restart_unready(name: &str, data: &Path) {
    let output = cluster(&["restart", name], data);
    let why = text(&output.stderr);
    assert!(output.status.success() || why.contains("not ready after"), "{name}: {why}");
}

/// Runs `replace-node` and returns its output. Retries while it is refused for lack of a quorum.
pub fn replace(args: &[&str], data: &Path) -> String {
    let mut printed = String::new();
    until("the other nodes form a quorum", || {
        let output = cluster(&[&["replace-node"][..], args].concat(), data);
        let (is_done, why) = (output.status.success(), text(&output.stderr));
        assert!(is_done || why.contains("can't be replaced now"), "{args:?}: {why}");
        assert!(!why.contains("tcp connect error"), "{args:?}: {why}");
        printed = text(&output.stdout);
        is_done
    });
    printed
}

/// Runs `remove-node` and returns its output. Retries while it is refused for lack of a quorum.
pub fn remove(name: &str, data: &Path) -> String {
    let mut printed = String::new();
    until("the other nodes form a quorum", || {
        let output = cluster(&["remove-node", name], data);
        let (is_done, why) = (output.status.success(), text(&output.stderr));
        assert!(is_done || why.contains("no majority"), "{name}: {why}");
        printed = text(&output.stdout);
        is_done
    });
    printed
}

/// Waits until `count` replicas of a database answer and have equal checksums.
pub fn until_replicas_agree(database: &str, count: usize, data: &Path) {
    let wanted = format!("{database} replicas: all {count} agree");
    until(&wanted, || {
        let output = cluster(&["status", "--verify"], data);
        let printed = text(&output.stdout);
        assert!(!printed.contains("DIFFER"), "{printed}");
        println!("{printed}");
        output.status.success() && printed.contains(&wanted)
    });
}

/// The processes that are alive. A zombie has an empty command line.
pub fn alive(pids: &[u32]) -> Vec<u32> {
    let lives = |pid: &u32| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    pids.iter().copied().filter(lives).collect()
}

/// Waits until all threads of a paused process have stopped. A thread in disk I/O finishes that first.
pub fn until_frozen(pid: u32) {
    until("it is frozen", || {
        let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
        threads.all(|thread| {
            let status = std::fs::read_to_string(thread.unwrap().path().join("status"));
            status.is_ok_and(|status| status.contains("State:\tT"))
        })
    });
}

/// Whether all processes exit in time.
pub fn gone_within(pids: &[u32], timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    while !alive(pids).is_empty() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
}

/// The program with these words as its arguments, in this directory.
pub fn command_in(directory: &Path, words: &str) -> Command {
    let mut command = command(&Vec::from_iter(words.split(' ')));
    command.current_dir(directory);
    command
}

/// Runs `command_in`, and returns the exit code and both outputs.
pub fn run_in(directory: &Path, words: &str) -> (i32, String) {
    let output = command_in(directory, words).output().unwrap();
    (output.status.code().unwrap(), text(&output.stdout) + &text(&output.stderr))
}

/// Waits until `health --json` has this exit code and says all of these things. Returns its output.
pub fn until_health(directory: &Path, source: &str, code: i32, wanted: &[&str]) -> String {
    let mut health = (0, String::new());
    until(&format!("health {source} exits with {code} and says {wanted:?}"), || {
        let before = std::mem::replace(&mut health, run_in(directory, &format!("health --json {source}")));
        if health != before {
            println!("{health:?}");
        }
        health.0 == code && wanted.iter().all(|text| health.1.contains(text))
    });
    health.1
}

/// A process that is killed when the test ends.
pub struct Background(pub Child);

impl Drop for Background {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

pub fn until_file_has(path: &Path, wanted: &str) {
    until(wanted, || std::fs::read_to_string(path).is_ok_and(|text| text.contains(wanted)));
}
