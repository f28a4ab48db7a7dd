//! Commands that start processes clean up after one or two signals, during and after startup.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use agora_clients::model::{Condition, NewAccount, NewItem};
use agora_clients::{BuyerClient, Cents, SellerClient};
use agora_runtime::ClusterConfig;
use nix::sys::signal::Signal;

use crate::common::{PROGRAM, small_cluster, until, write};
use crate::market::patient;
use crate::tool::{Tool, force_shutdown};

const INTERRUPTED: Option<i32> = Some(130);
/// How long a stopping frontend waits for requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
/// On a busy machine, 19 processes may exceed the default timeout.
const DEMO: [&str; 3] = ["demo", "--ready-within", "2m"];

fn tool(args: &[&str]) -> Tool {
    let mut command = Command::new(PROGRAM);
    command.args(args);
    Tool::start(command)
}

/// Starts a small cluster and waits until it is ready.
fn up(directory: &Path) -> Tool {
    let config = write(&small_cluster(&directory.join("data")), directory);
    let mut tool = tool(&["up", "--json", "--config", config.to_str().unwrap()]);
    tool.wait_for_output("\"ready\":true");
    assert_eq!(tool.processes().len(), 5);
    tool
}

#[test]
#[ignore = "slow"]
fn simultaneous_signals_interrupt_the_demo_once() {
    for (stage, signals) in [
        ("it starts", [Signal::SIGTERM, Signal::SIGINT]),
        ("it plays", [Signal::SIGINT, Signal::SIGTERM]),
        // Both a closing terminal and its shell send a signal.
        ("it plays", [Signal::SIGHUP, Signal::SIGTERM]),
    ] {
        let mut tool = tool(&DEMO);
        match stage {
            "it starts" => tool.wait_until("starting", |tool| !tool.processes().is_empty()),
            _ => tool.wait_for_output("processes are ready"),
        }
        assert_eq!(tool.files().len(), 1, "expected one temporary directory");
        assert_eq!(tool.signal_twice_at_once(signals), INTERRUPTED, "{stage}: {}", tool.output());
    }
}

#[test]
fn a_second_signal_makes_the_demo_kill_and_clean_up() {
    let (code, printed) = force_shutdown(|| {
        let mut tool = tool(&DEMO);
        tool.wait_for_output("processes are ready");
        assert_eq!(tool.files().len(), 1, "expected one temporary directory");
        tool
    });
    assert_eq!(code, INTERRUPTED, "{printed}");
}

#[test]
fn simultaneous_signals_shut_a_cluster_down_gracefully() {
    let directory = tempfile::tempdir().unwrap();
    let mut tool = up(directory.path());
    assert_eq!(tool.signal_twice_at_once([Signal::SIGINT, Signal::SIGTERM]), Some(0), "{}", tool.output());
    assert!(!tool.output().contains("had to be killed"), "{}", tool.output());
}

#[test]
fn shutdown_drains_requests_in_flight() {
    until("a request is finished within the drain timeout", drains_a_request);
}

/// False if the request outlasted the drain timeout, which proves nothing.
fn drains_a_request() -> bool {
    let directory = tempfile::tempdir().unwrap();
    let mut tool = up(directory.path());
    let file = ClusterConfig::read(&directory.path().join("small.toml")).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut tokens = runtime.block_on(open_shop(&file));
    let slow = tokens.pop().unwrap();
    let url = format!("http://{}/v1", file.buyer[0].address);
    // Wait for each shopper's first response, which shows that it was admitted.
    let (answered, mut all_were_answered) = tokio::sync::mpsc::channel::<()>(1);
    let shoppers = tokens.into_iter().map(|token| runtime.spawn(shop(url.clone(), token, answered.clone())));
    let shoppers: Vec<_> = shoppers.collect();
    drop(answered);
    assert_eq!(runtime.block_on(all_were_answered.recv()), None);
    let (at, body) =
        (file.buyer[0].address.to_string().parse().unwrap(), r#"{"item_id":"1-1","quantity":1}"#);
    let began = Instant::now();
    let mut slow = start_request(at, &slow, body.len());
    tool.signal(Signal::SIGTERM);
    while TcpStream::connect(at).is_ok() {
        std::thread::sleep(Duration::from_millis(5));
    }
    let mut answer = String::new();
    let read = slow.write_all(body.as_bytes()).and_then(|()| slow.read_to_string(&mut answer));
    let is_drained = read.is_ok() && answer.starts_with("HTTP/1.1 200 ");
    assert!(is_drained || began.elapsed() >= DRAIN_TIMEOUT, "it was cut short: {read:?}, {answer}");
    assert_eq!(tool.wait_for_clean_exit(), Some(0), "{}", tool.output());
    assert!(!tool.output().contains("had to be killed"), "{}", tool.output());
    for shopper in shoppers {
        let (answers, failures) = runtime.block_on(shopper).unwrap();
        assert!(answers > 0 && failures.is_empty(), "{answers} answers, {failures:?}");
    }
    is_drained
}

/// Starts a request, and returns once the frontend is waiting for its body.
fn start_request(at: SocketAddr, token: &str, length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(at).unwrap();
    write!(
        stream,
        "POST /v1/cart/items HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\n\
         Content-Length: {length}\r\nExpect: 100-continue\r\n\r\n"
    )
    .unwrap();
    let mut interim = [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()];
    stream.read_exact(&mut interim).unwrap();
    assert!(interim.starts_with(b"HTTP/1.1 100 "), "{}", String::from_utf8_lossy(&interim));
    stream
}

/// Lists item 1-1, and returns the tokens of four buyers.
async fn open_shop(file: &ClusterConfig) -> Vec<String> {
    let account = |name: &str| NewAccount::new(name, "secret", name);
    let seller = SellerClient::new(vec![file.seller[0].address.to_string()], patient()).unwrap();
    seller.create_account(&account("mina")).await.unwrap();
    seller.login("mina", "secret").await.unwrap();
    let item = NewItem {
        name: "Lamp".into(),
        category: 1,
        keywords: Vec::new(),
        condition: Condition::New,
        price: Cents(100),
        quantity: 1_000_000,
    };
    assert_eq!(seller.register_item(&item).await.unwrap().item_id.to_string(), "1-1");
    let mut tokens = Vec::new();
    for name in ["ada", "bob", "cleo", "dora"] {
        let buyer = BuyerClient::new(vec![file.buyer[0].address.to_string()], patient()).unwrap();
        buyer.create_account(&account(name)).await.unwrap();
        tokens.push(buyer.login(name, "secret").await.unwrap().token);
    }
    tokens
}

/// Buys until the frontend exits. Returns the number of responses, and the server errors among them.
async fn shop(url: String, token: String, first: tokio::sync::mpsc::Sender<()>) -> (usize, Vec<String>) {
    let mut first = Some(first);
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let steps = [
        ("cart/items", r#"{"item_id":"1-1","quantity":1}"#),
        (
            "purchases",
            r#"{"card":{"name":"Ada","number":"4111111111111111","expiry":"12/2099","security_code":"123"}}"#,
        ),
    ];
    let (mut answers, mut failures) = (0, Vec::new());
    for (path, body) in steps.into_iter().cycle() {
        let request = http.post(format!("{url}/{path}")).bearer_auth(&token).body(body);
        let Ok(answer) = request.header("content-type", "application/json").send().await else { break };
        answers += 1;
        drop(first.take());
        if answer.status().is_server_error() {
            failures.push(format!("{path}: {}", answer.text().await.unwrap_or_default()));
        }
    }
    (answers, failures)
}

#[test]
fn a_second_signal_kills_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let (code, printed) = force_shutdown(|| up(directory.path()));
    assert_eq!(code, INTERRUPTED, "{printed}");
    assert!(printed.contains("had to be killed: "), "{printed}");
}

#[test]
fn a_second_signal_makes_a_benchmark_clean_up() {
    let (code, printed) = force_shutdown(|| {
        let mut tool = tool(&["bench", "soak", "--time", "10m", "--clients", "1", "--every", "200ms"]);
        tool.wait_for_output(" writes ");
        assert_eq!(tool.files().len(), 1, "expected one temporary directory");
        tool
    });
    assert_eq!(code, INTERRUPTED, "{printed}");
}

#[test]
fn hangups_end_a_cluster_but_not_under_nohup() {
    // Under nohup, children would inherit the ignored SIGHUP. Installing a handler resets it for them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _inside = runtime.enter();
    let _caught = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()).unwrap();
    for (ignored, caught) in [("", true), ("trap '' HUP;", false)] {
        let directory = tempfile::tempdir().unwrap();
        let config = write(&small_cluster(&directory.path().join("data")), directory.path());
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{ignored} exec \"$0\" \"$@\""), PROGRAM]);
        command.args(["up", "--json", "--config"]).arg(config);
        let mut tool = Tool::start(command);
        tool.wait_for_output("\"ready\":true");
        assert_eq!((tool.catches(Signal::SIGHUP), tool.catches(Signal::SIGTERM)), (caught, true));
        let signals =
            if caught { [Signal::SIGHUP, Signal::SIGHUP] } else { [Signal::SIGHUP, Signal::SIGTERM] };
        assert_eq!(tool.signal_twice_at_once(signals), Some(0), "{}", tool.output());
    }
}

#[test]
fn each_launched_process_has_its_own_name() {
    let directory = tempfile::tempdir().unwrap();
    let file = crate::common::small_cluster_of(1, 1, &directory.path().join("data"));
    let launcher = crate::common::Launcher::up(&crate::common::write(&file, directory.path()));
    let processes = launcher.ready["processes"].as_array().unwrap();
    assert_eq!(processes.len(), 5);
    for process in processes {
        let shown = std::fs::read_to_string(format!("/proc/{}/comm", process["pid"])).unwrap();
        assert_eq!(shown.trim(), process["name"]);
    }
}
