//! `trace` on real clusters.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use agora_clients::{BuyerClient, SellerClient};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::common::*;
use crate::market::{PASSWORD, card, lamp, sign_up};

/// A `trace` that is recording.
pub struct Tracing(Child);

impl Tracing {
    pub fn start(home: &Path, arguments: &str) -> Tracing {
        let mut command = command_in(home, &format!("trace --seconds 10m {arguments}"));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "Recording for 10m.\n");
        Tracing(child)
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id() as i32), signal).unwrap();
    }

    /// Interrupts it, and returns its output and its notes.
    pub fn finish(self) -> (String, String) {
        self.signal(Signal::SIGINT);
        let output = self.0.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        (text(&output.stdout), text(&output.stderr))
    }
}

fn lines(json: &str) -> Vec<Value> {
    json.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Whether a line has this kind, and a sender whose name starts so.
fn has(lines: &[Value], from: &str, kind: &str) -> bool {
    lines.iter().any(|line| line["kind"] == kind && line["from"].as_str().unwrap().starts_with(from))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_has_a_purchase_and_a_killed_leaders_last_messages_and_nothing_personal() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &home.path().join("data"));
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, home.path()));
    let arguments = ["--format json", "--format json --heartbeats", "--format text", "--format svg"];
    let tracers = arguments.map(|arguments| Tracing::start(home.path(), arguments));
    let (code, refusal) = run_in(home.path(), "trace");
    assert!(code == 1 && refusal.contains("4 others are tracing it"), "{refusal}");

    let seller: SellerClient = sign_up(&file.seller, "secret-seller").await;
    let item = seller.register_item(&lamp("secret-item", 5)).await.unwrap().item_id;
    let buyer: BuyerClient = sign_up(&file.buyer, "secret-buyer").await;
    buyer.add_to_cart(item, 1).await.unwrap();
    buyer.purchase(&card()).await.unwrap();
    done(&["kill", "product-leader"], &file.data);
    seller.register_item(&lamp("secret-other", 5)).await.unwrap();

    let [json, with_heartbeats, plain, svg] = tracers.map(|tracer| tracer.finish().0);
    for output in [&json, &with_heartbeats, &plain, &svg] {
        assert!(output.contains("POST /v1/purchases"));
        for secret in ["secret", PASSWORD, &card().number, "127.0.0.1", &buyer.token().unwrap()] {
            assert!(!output.contains(secret), "{secret}");
        }
    }
    assert!(svg.starts_with("<svg xmlns=") && svg.contains("<style>") && !svg.contains("href"));
    let (steps, routine) = (lines(&json), lines(&with_heartbeats));
    assert!(has(&routine, "customer", "Heartbeat") && !has(&steps, "", "Heartbeat"));
    for (from, kinds) in [
        ("client", "POST"),
        ("buyer", "ReserveQuoted AuthorizePayment CommitReservation Response"),
        ("customer", "Sequence Fsync Ack Commit Response"),
        ("product", "Append AppendReply PreVote Vote VoteReply Fsync Commit Down"),
        ("financial", "Fsync Commit Response"),
    ] {
        assert!(kinds.split(' ').all(|kind| has(&steps, from, kind)), "{from}: {kinds}\n{plain}");
    }
    let victim = steps.iter().find(|line| line["kind"] == "Down").unwrap()["from"].as_str().unwrap();
    assert!(has(&steps, victim, "Append"), "{plain}");
    let messages = || steps.iter().filter(|line| line.get("to").is_some());
    assert!(messages().any(|line| line["to"] == victim && line["received_us"].is_null()), "{plain}");
    for line in messages() {
        match line["received_us"].as_i64() {
            Some(received_us) => assert!(received_us >= line["sent_us"].as_i64().unwrap(), "{line}"),
            None if line["to"] == victim || line["from"] == victim => {}
            // A busy machine can break a link.
            None => println!("lost: {line}"),
        }
    }
    assert!(messages().filter(|line| line["received_us"].is_null()).count() < messages().count() / 2);

    // `status` asks each frontend's `/readyz`, which reads both databases.
    let tracer = Tracing::start(home.path(), "--config small.toml");
    processes(&file.data);
    let (idle, notes) = tracer.finish();
    assert!(!idle.contains("GetAccount") && !idle.contains("GetSellerRating"), "{idle}");
    assert!(notes.contains(&format!("warning: {victim} is not traced")), "{notes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn simulated_loss_shows_as_lost_messages_and_nacks() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster_with(3, &home.path().join("data"));
    file.links.loss = 0.2;
    let _launcher = Launcher::up(&write(&file, home.path()));
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    let tracer = Tracing::start(home.path(), "--format json");
    for _ in 0..60 {
        buyer.clear_cart().await.unwrap();
    }
    let steps = lines(&tracer.finish().0);
    let is_dropped = |line: &&Value| line["why_dropped"] == "simulated loss";
    let dropped = Vec::from_iter(steps.iter().filter(is_dropped));
    assert!(!dropped.is_empty() && dropped.iter().all(|line| line["received_us"].is_null()));
    assert!(has(&steps, "customer", "AskEntries") && has(&steps, "customer", "Entries"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_to_a_frozen_bank_is_lost_in_the_trace() {
    let home = tempfile::tempdir().unwrap();
    let file = small_cluster(&home.path().join("data"));
    let _launcher = Launcher::up(&write(&file, home.path()));
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    buyer.add_to_cart(seller.register_item(&lamp("lamp", 5)).await.unwrap().item_id, 1).await.unwrap();
    let tracer = Tracing::start(home.path(), "--format json");
    done(&["pause", "financial"], &file.data);
    let url = format!("http://{}/v1/purchases", file.buyer[0].address);
    let request = reqwest::Client::builder().no_proxy().build().unwrap().post(url);
    let body = serde_json::json!({ "card": card() });
    let response = request.bearer_auth(buyer.token().unwrap()).json(&body).send().await.unwrap();
    assert_eq!(response.status(), 503);
    let steps = lines(&tracer.finish().0);
    done(&["resume", "financial"], &file.data);
    let payment = steps.iter().find(|line| line["kind"] == "AuthorizePayment").unwrap();
    assert!(payment["to"] == "financial" && payment["received_us"].is_null(), "{payment}");
    assert!(has(&steps, "financial", "Silent"));
}

#[test]
#[ignore = "slow"]
fn a_tracer_that_stalls_until_it_is_disconnected_says_so_and_reports_no_crash() {
    let home = tempfile::tempdir().unwrap();
    let _launcher = Launcher::up(&write(&small_cluster(&home.path().join("data")), home.path()));
    let tracer = Tracing::start(home.path(), "--format json");
    tracer.signal(Signal::SIGSTOP);
    // The servers' keepalives give up after 30 s.
    std::thread::sleep(std::time::Duration::from_secs(45));
    tracer.signal(Signal::SIGCONT);
    std::thread::sleep(std::time::Duration::from_secs(5));
    let (json, notes) = tracer.finish();
    assert!(notes.contains("customer-1 is missing for a while"), "{notes}");
    assert!(has(&lines(&json), "customer-1", "Unrecorded") && !has(&lines(&json), "", "Down"), "{json}");
}
