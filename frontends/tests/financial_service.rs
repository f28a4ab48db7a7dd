//! The financial service over HTTP, with a real ledger on disk.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use agora_db_node::financial::{Decisions, serve};
use agora_frontends::payment::{Authorization, Card, Payment, PaymentClient, PaymentError, PaymentTimeouts};
use agora_ledger::State;
use agora_proto::Cents;
use agora_proto::financial::SNAPSHOT_PATH;
use reqwest::StatusCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Shape};
use crate::wait::PAYMENT_TIMEOUTS;

const ALL: Decisions = Decisions { approval_rate: 1.0, seed: 1 };
const NONE: Decisions = Decisions { approval_rate: 0.0, seed: 1 };

struct Service {
    address: SocketAddr,
    stop: CancellationToken,
    running: JoinHandle<anyhow::Result<()>>,
}

impl Service {
    async fn start(data: &Path, decisions: Decisions) -> Service {
        wait_until_unlocked(data);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let running = tokio::spawn(serve(listener, data.to_owned(), decisions, stop.clone()));
        Service { address, stop, running }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn client(&self) -> PaymentClient {
        PaymentClient::new(self.url(), PAYMENT_TIMEOUTS).unwrap()
    }

    async fn stop(self) {
        self.stop.cancel();
        self.running.await.unwrap().unwrap();
    }

    async fn post(&self, message: impl Into<reqwest::Body>) -> (StatusCode, String) {
        let response = reqwest::Client::new()
            .post(self.url())
            .header("content-type", "text/xml")
            .body(message)
            .send()
            .await
            .unwrap();
        (response.status(), response.text().await.unwrap())
    }

    async fn books(&self) -> serde_json::Value {
        let text = reqwest::get(format!("{}/ledger", self.url())).await.unwrap().text().await.unwrap();
        serde_json::from_str(&text).unwrap()
    }
}

/// A child that another test forks shares this process's file locks until it execs.
fn wait_until_unlocked(data: &Path) {
    for lock in [data, &data.join("lock")].into_iter().flat_map(std::fs::File::open) {
        lock.lock().unwrap();
        lock.unlock().unwrap();
    }
}

fn card() -> Card {
    Card {
        name: "Ada <Lovelace> & Söhne".into(),
        number: "4111111111111111".into(),
        expiry: "07/2031".into(),
        security_code: "123".into(),
    }
}

async fn authorize(client: &PaymentClient, id: &str, cents: u64) -> Result<Authorization, PaymentError> {
    client.authorize(&Payment { transaction_id: id, card: &card(), amount: Cents(cents) }).await
}

#[tokio::test]
async fn a_decision_survives_a_restart_with_another_approval_rate() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let first = authorize(&service.client(), "t-1", 1234).await.unwrap();
    assert!(first.approved);
    assert_eq!(authorize(&service.client(), "t-1", 1234).await.unwrap(), first);
    service.stop().await;

    let service = Service::start(data.path(), NONE).await;
    assert_eq!(authorize(&service.client(), "t-1", 1234).await.unwrap(), first);
    let declined = authorize(&service.client(), "t-2", 1).await.unwrap();
    assert_eq!(declined, Authorization { approved: false, authorization_id: String::new() });
    service.stop().await;
}

#[tokio::test]
async fn a_new_ledger_refunds_its_first_payment_at_once() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let client = service.client();
    authorize(&client, "first", 700).await.unwrap();
    assert_eq!(client.refund("first", "r", Cents(700)).await, Ok(true));
    service.stop().await;
}

#[tokio::test]
async fn voids_balance_the_books() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let client = service.client();
    authorize(&client, "kept", 700).await.unwrap();
    authorize(&client, "voided", 50).await.unwrap();
    assert_eq!(client.void("voided").await, Ok(true));
    assert_eq!(client.void("voided").await, Ok(true), "again");
    assert_eq!(client.void("late").await, Ok(true), "before it was authorized");
    assert!(!authorize(&client, "late", 5).await.unwrap().approved);
    assert!(!authorize(&client, "voided", 50).await.unwrap().approved, "a void is for good");
    let books = service.books().await;
    assert_eq!(books["approved"], serde_json::json!({ "count": 2, "cents": 750 }));
    assert_eq!(books["voided"], serde_json::json!({ "count": 1, "cents": 50 }));
    assert_eq!(books["charged"], serde_json::json!({ "count": 1, "cents": 700 }));
    assert_eq!(books["voided_unseen"], 1);
    service.stop().await;
}

#[tokio::test]
async fn no_card_is_on_the_disk_and_no_second_service_opens_it() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    authorize(&service.client(), "findable-id", 5).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let second = serve(listener, data.path().to_owned(), ALL, CancellationToken::new()).await;
    assert!(second.unwrap_err().to_string().contains("in use"));
    service.stop().await;
    let (mut all, mut pending) = (Vec::new(), vec![data.path().to_owned()]);
    while let Some(path) = pending.pop() {
        match std::fs::read_dir(&path) {
            Ok(entries) => pending.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => all.extend(std::fs::read(path).unwrap()),
        }
    }
    let finds = |text: &str| memchr::memmem::find(&all, text.as_bytes()).is_some();
    assert!(finds("findable-id") && !finds("4111111111111111") && !finds("Lovelace"));
}

#[tokio::test]
async fn a_snapshot_is_pinned_before_its_headers_are_sent() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    service.client().void("before").await.unwrap();
    let unread = reqwest::get(service.url() + SNAPSHOT_PATH).await.unwrap();
    service.client().void("after").await.unwrap();
    let body = unread.bytes().await.unwrap();
    let ids: Vec<_> =
        agora_ledger::snapshot::read(&body[..]).map(|entry| entry.unwrap().transaction_id).collect();
    assert_eq!(ids, ["before"]);
    service.stop().await;
}

#[tokio::test]
async fn concurrent_payments_are_decided_once() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), Decisions { approval_rate: 0.5, seed: 7 }).await;
    let client = service.client();
    let calls = (0..200).map(|n| {
        let client = client.clone();
        // Each transaction is sent twice, concurrently.
        tokio::spawn(async move { (n / 2, authorize(&client, &format!("t-{}", n / 2), 10).await.unwrap()) })
    });
    let answers = futures::future::join_all(calls).await;
    let answers: Vec<_> = answers.into_iter().map(Result::unwrap).collect();
    for pair in answers.chunks(2) {
        assert_eq!(pair[0], pair[1]);
    }
    let approved = answers.iter().filter(|(_, answer)| answer.approved).count() / 2;
    let books = service.books().await;
    assert_eq!(books["approved"]["count"], approved);
    assert_eq!(books["declined"]["count"], 100 - approved);
    service.stop().await;
}

#[tokio::test]
async fn wrong_requests_are_refused_and_leave_no_trace() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let client = service.client();
    authorize(&client, "t", 5).await.unwrap();
    let before = service.books().await;
    let other = authorize(&client, "t", 6).await.unwrap_err();
    assert!(matches!(&other, PaymentError::Refused(why) if why.contains("another amount")), "{other}");
    let zero = authorize(&client, "u", 0).await.unwrap_err();
    assert!(matches!(&zero, PaymentError::Refused(why) if why.contains("amount_cents")), "{zero}");

    let envelope = |body: &str| {
        format!(
            "<e:Envelope xmlns:e='http://schemas.xmlsoap.org/soap/envelope/'><e:Body>{body}</e:Body></e:Envelope>"
        )
    };
    let bomb =
        "<!DOCTYPE l [<!ENTITY a 'lol'><!ENTITY b '&a;&a;&a;&a;'><!ENTITY c '&b;&b;&b;&b;'>]>".to_owned();
    for message in [
        Vec::new(),
        b"{\"transaction_id\": 1}".to_vec(),
        b"\xff\xfe\x00\x01".to_vec(),
        envelope("").into_bytes(),
        envelope("<AuthorizePayment/>").into_bytes(),
        envelope("<AuthorizePayment xmlns='urn:agora:financial:v1'/>").into_bytes(),
        envelope(
            "<VoidPayment xmlns='urn:agora:financial:v1'><transaction_id><x/></transaction_id></VoidPayment>",
        )
        .into_bytes(),
        (bomb + &envelope("<a>&c;</a>")).into_bytes(),
        envelope(&"<a>".repeat(10_000)).into_bytes(),
        envelope(&format!("<a>{}</a>", "x".repeat(70_000))).into_bytes(),
        envelope("<a>").as_bytes()[..80].to_vec(),
    ] {
        let shown = String::from_utf8_lossy(&message[..message.len().min(200)]).into_owned();
        let (status, answer) = service.post(message).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR, "{shown}");
        assert!(answer.contains("<faultcode>soap:Client</faultcode>"), "{shown}: {answer}");
    }
    assert_eq!(service.books().await, before);
    service.stop().await;
}

#[tokio::test]
async fn the_wsdl_advertises_the_requested_host() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let response = reqwest::get(format!("{}/?wsdl", service.url())).await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/xml; charset=utf-8");
    let description = response.text().await.unwrap();
    assert!(description.contains(&format!("location=\"{}/\"", service.url())), "{description}");
    let health = reqwest::get(format!("{}/healthz", service.url())).await.unwrap();
    assert_eq!(health.status(), StatusCode::OK);
    let other = reqwest::get(service.url()).await.unwrap();
    assert_eq!(other.status(), StatusCode::METHOD_NOT_ALLOWED);
    service.stop().await;
}

#[tokio::test]
async fn a_wrong_path_or_method_gets_a_hint() {
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let http = reqwest::Client::new();
    for (request, status) in [
        (http.put(service.url()).header("content-type", "text/xml"), StatusCode::METHOD_NOT_ALLOWED),
        (
            http.delete(format!("{}/ledger", service.url())).header("content-type", "text/xml"),
            StatusCode::METHOD_NOT_ALLOWED,
        ),
        (http.get(format!("{}/nope", service.url())), StatusCode::NOT_FOUND),
    ] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status);
        assert!(response.text().await.unwrap().contains("SOAP 1.1"));
    }
    service.stop().await;
}

/// Answers the first connection with these bytes, and closes it.
async fn answering(bytes: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut connection, _) = listener.accept().await.unwrap();
        let _ = connection.read(&mut [0; 65536]).await;
        let _ = connection.write_all(bytes).await;
    });
    url
}

#[tokio::test]
async fn the_client_distinguishes_failures_from_unknown_outcomes() {
    let outcome = async |url: String, timeouts: PaymentTimeouts| {
        authorize(&PaymentClient::new(url, timeouts).unwrap(), "t", 5).await.unwrap_err()
    };
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let soon = PaymentTimeouts { request: Duration::from_millis(200), ..PAYMENT_TIMEOUTS };
    let unanswered = outcome(format!("http://{}", silent.local_addr().unwrap()), soon).await;
    assert!(matches!(unanswered, PaymentError::Unknown(_)), "accepted, never answered: {unanswered}");
    // Bound but not listening, so that no other process can take the port.
    let nobody = TcpSocket::new_v4().unwrap();
    nobody.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let refused = outcome(format!("http://{}", nobody.local_addr().unwrap()), PAYMENT_TIMEOUTS).await;
    assert!(matches!(refused, PaymentError::NotDone(_)), "connection refused: {refused}");

    let url = answering(b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n").await;
    let overloaded = outcome(url, PAYMENT_TIMEOUTS).await;
    assert!(matches!(overloaded, PaymentError::NotDone(_)), "{overloaded}");
    for garbage in [
        &b""[..],
        b"garbage\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello",
        b"HTTP/1.1 200 OK\r\ncontent-length: 500\r\n\r\ncut short",
        b"HTTP/1.1 302 Found\r\nlocation: /\r\ncontent-length: 0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n\r\n<e:Envelope xmlns:e='http://schemas.xmlsoap.org/soap/envelope/'><e:Body>\
          <AuthorizePaymentResponse xmlns='urn:agora:financial:v1'><approved>perhaps</approved><authorization_id/>\
          </AuthorizePaymentResponse></e:Body></e:Envelope>",
    ] {
        let unknown = outcome(answering(garbage).await, PAYMENT_TIMEOUTS).await;
        assert!(matches!(unknown, PaymentError::Unknown(_)), "{}: {unknown}", String::from_utf8_lossy(garbage));
    }
}

#[tokio::test]
async fn a_stock_soap_client_needs_only_the_wsdl() {
    // AGORA_PYTHON names an interpreter with zeep, as in CI. Without it, the test may be skipped.
    let named = std::env::var("AGORA_PYTHON").ok();
    let python = named.clone().unwrap_or_else(|| "python3".into());
    let has_zeep = tokio::process::Command::new(&python).args(["-c", "import zeep"]).output().await;
    if named.is_none() && !has_zeep.is_ok_and(|output| output.status.success()) {
        return crate::skip::skip(&format!("{python} lacks zeep (pip install zeep, or set AGORA_PYTHON)"));
    }
    let data = tempfile::tempdir().unwrap();
    let service = Service::start(data.path(), ALL).await;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/soap/zeep_client.py");
    let output = tokio::process::Command::new(&python).arg(script).arg(service.url()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    service.stop().await;
}

#[tokio::test]
async fn a_ledger_corrupted_after_kill_9_is_refused_and_a_snapshot_restores_it() {
    let cluster = Cluster::start(Shape { frontends: 1, ..Shape::SMALL });
    let (url, data) =
        (format!("http://{}", cluster.file.financial.members[0].address), cluster.file.data_of("financial"));
    let client = || PaymentClient::new(url.clone(), PAYMENT_TIMEOUTS).unwrap();
    let kept = authorize(&client(), "kept", 700).await.unwrap();
    let voided = authorize(&client(), "voided", 50).await.unwrap();
    client().void("voided").await.unwrap();
    let body = reqwest::get(format!("{url}/ledger/snapshot")).await.unwrap().bytes().await.unwrap();
    let entries = agora_ledger::snapshot::read(&body[..]).map(Result::unwrap);
    assert_eq!(
        entries
            .map(|it| (it.transaction_id, it.amount_cents, it.state, it.authorization_id))
            .collect::<Vec<_>>(),
        [
            ("kept".into(), 700, State::Approved, Some(kept.authorization_id.clone())),
            ("voided".into(), 50, State::Voided, Some(voided.authorization_id)),
        ]
    );

    cluster.kill("financial");
    let segment = data.join("log/0000000000000001.log");
    let bytes = std::fs::read(&segment).unwrap();
    let void = memchr::memmem::rfind(&bytes, b"voided").unwrap();
    let (mut flipped, mut zeroed) = (bytes.clone(), bytes.clone());
    flipped[void] ^= 1;
    zeroed[void..].fill(0);
    // Twice, because a supervisor restarts the service: a refusal must not destroy the evidence.
    for corrupt in [&flipped, &zeroed, &bytes[..void]] {
        std::fs::write(&segment, corrupt).unwrap();
        for _ in 0..2 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let stop = CancellationToken::new();
            stop.cancel();
            wait_until_unlocked(&data);
            let error = serve(listener, data.clone(), ALL, stop).await.unwrap_err().to_string();
            let expected = ["corrupt", "0000000000000001", "`agora recover STORE --into DIR`"];
            assert!(expected.iter().all(|part| error.contains(part)), "{error}");
        }
    }

    let mut target = cluster.file.clone();
    assert!(restore(&target, &body[..]).is_err(), "it holds data");
    target.data.push("restored");
    let error = restore(&target, &body[..body.len() - 8]).unwrap_err();
    assert!(error.to_string().contains("truncated") && !target.data_of("financial").exists(), "{error}");
    restore(&target, &body[..]).unwrap();
    let service = Service::start(&target.data_of("financial"), ALL).await;
    assert_eq!(service.books().await["charged"], serde_json::json!({ "count": 1, "cents": 700 }));
    assert_eq!(authorize(&service.client(), "kept", 700).await, Ok(kept));
    assert!(!authorize(&service.client(), "voided", 50).await.unwrap().approved);
    service.stop().await;
}

fn restore(target: &agora_runtime::ClusterConfig, snapshot: &[u8]) -> anyhow::Result<()> {
    agora_db_node::NewShop::random().restore_ledger(target, &mut agora_ledger::snapshot::postings(snapshot))
}
