//! Metrics, health checks, traces, the access log and forwarded addresses of a running cluster.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_clients::{BuyerClient, SellerClient};
use agora_runtime::FreePorts;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::Runtime;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;

use crate::common::*;
use crate::market::{card, lamp, now_ms, sign_up};

fn http() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

#[test]
fn metrics_and_health_checks_follow_the_cluster() {
    let (home, runtime, mut ports) =
        (tempfile::tempdir().unwrap(), Runtime::new().unwrap(), FreePorts::claim(3).unwrap());
    let mut file = small_cluster_of(3, 3, &home.path().join("data"));
    file.metrics =
        ["buyer-1", "customer-1", "financial"].map(|name| (name.into(), ports.next().unwrap().into())).into();
    let launcher = Launcher::up(&write(&file, home.path()));
    let get = |url: &str| {
        runtime.block_on(async { http().get(url).send().await?.error_for_status()?.text().await })
    };
    let urls = launcher.ready["processes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|process| process["metrics"].as_str().unwrap());
    let scrape = || urls.clone().filter_map(|url| get(url).ok()).collect::<String>();
    assert_eq!(scrape().matches("# TYPE process_start_time_seconds").count(), 9);
    assert_eq!(get(&format!("http://{}/metrics", file.buyer[0].address)).unwrap_err().status().unwrap(), 404);

    // The TLS test covers the two metrics that only it has.
    let queries = [
        include_str!("../deploy/monitoring/alerts.yaml"),
        include_str!("../deploy/monitoring/dashboard.json"),
    ]
    .concat();
    let mut used: BTreeSet<_> = queries.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    used.retain(|word| {
        word.starts_with("agora_") && !word.contains("_tls_") && !word.contains("_certificate_")
    });
    assert!(used.len() > 15);
    for name in used {
        until(name, || scrape().lines().any(|line| line.split([' ', '{']).next() == Some(name)));
    }
    let all = scrape();
    assert_eq!(all.matches("# HELP").count(), all.matches("# TYPE").count(), "{all}");

    let total = |name: &str| -> f64 {
        scrape()
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    };
    assert_eq!(total("agora_last_backup_timestamp_seconds"), 0.0);
    let before_s = now_ms() as f64 / 1e3;
    assert_eq!(run_in(home.path(), "backup shop.bak").0, 0);
    let during_s = before_s - 60.0..now_ms() as f64 / 1e3 + 60.0;
    until("both frontends date the backup", || {
        during_s.contains(&(total("agora_last_backup_timestamp_seconds") / 2.0))
    });
    let mut dead = done(&["kill", "product-leader"], &file.data);
    until("a leader change", || {
        let of_product = |name| total(&format!("{name}{{database=\"product\""));
        of_product("agora_leader_changes_total") >= 2.0 && of_product("agora_is_leader") == 1.0
    });

    let node = file.product.iter().find(|node| !dead.contains(&node.name)).unwrap();
    let channel = runtime
        .block_on(
            file.dialer(agora_runtime::Role::Product).unwrap().connect(node.address.endpoint().unwrap()),
        )
        .unwrap();
    let health = || {
        runtime
            .block_on(HealthClient::new(channel.clone()).check(HealthCheckRequest::default()))
            .unwrap()
            .get_ref()
            .status()
    };
    until("serving", || health() == ServingStatus::Serving);
    dead += &node.name;
    done(&["kill", &file.product.iter().find(|node| !dead.contains(&node.name)).unwrap().name], &file.data);
    until("not serving", || health() == ServingStatus::NotServing);

    let list = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut reflection = ServerReflectionClient::new(channel);
    let services = runtime.block_on(async {
        reflection.server_reflection_info(futures::stream::iter([list])).await?.into_inner().message().await
    });
    assert!(format!("{:?}", services.unwrap()).contains("agora.v1.database.Database"));
}

/// An OTLP endpoint, and the spans that it has received with their resources.
async fn collector() -> (String, Arc<Mutex<Vec<(String, Span)>>>) {
    let (listener, spans) =
        (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(Vec::new())));
    let (url, received) = (format!("http://{}", listener.local_addr().unwrap()), spans.clone());
    let receive = async move |body: bytes::Bytes| {
        for batch in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
            let all = batch.scope_spans.into_iter().flat_map(|scope| scope.spans);
            received.lock().extend(all.map(|span| (format!("{:?}", batch.resource), span)));
        }
    };
    tokio::spawn(
        axum::serve(listener, axum::Router::new().route("/v1/traces", axum::routing::post(receive)))
            .into_future(),
    );
    (url, spans)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_trace_follows_a_purchase_to_both_databases_and_the_bank() {
    let (home, (endpoint, spans)) = (tempfile::tempdir().unwrap(), collector().await);
    let mut file = small_cluster(&home.path().join("data"));
    (file.financial.approval_rate, file.http.access_log) = (1.0, true);
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()), ("OTEL_BSP_SCHEDULE_DELAY", "50")];
    let _launcher = Launcher::start_with(
        Command::new(PROGRAM).envs(variables),
        &["--config", write(&file, home.path()).to_str().unwrap()],
    );
    let (seller, buyer): (SellerClient, BuyerClient) =
        (sign_up(&file.seller, "s").await, sign_up(&file.buyer, "b").await);
    buyer.add_to_cart(seller.register_item(&lamp("Lamp", 1)).await.unwrap().item_id, 1).await.unwrap();
    let (url, trace, token) = (file.url(&file.buyer[0].address), "ab".repeat(16), buyer.token().unwrap());
    let purchase =
        http().post(format!("{url}/v1/purchases")).bearer_auth(&token).header("idempotency-key", "k");
    let purchase = purchase.header("traceparent", format!("00-{trace}-{}-01", "cd".repeat(8)));
    assert_eq!(answered(purchase.json(&serde_json::json!({"card": card()}))).await.status(), 201);

    for service in ["agora-customer", "agora-product", "agora-financial"] {
        until(service, || {
            let spans = spans.lock();
            let parent = |child: &Span| {
                spans.iter().map(|(_, span)| span).find(|span| span.span_id == child.parent_span_id)
            };
            let served = spans
                .iter()
                .find(|(resource, span)| resource.contains(service) && span.trace_id == [0xab; 16]);
            let request = served.and_then(|(_, span)| parent(parent(span)?));
            request.is_some_and(|span| span.name == "POST /v1/purchases" && span.parent_span_id == [0xcd; 8])
        });
    }
    let log = until_some("the purchase is in the access log", || {
        let log = done(&["logs", "buyer-1"], &file.data);
        log.lines().any(|line| line.contains(&trace) && line.contains("status=201")).then_some(log)
    });
    assert!(!log.contains(&token) && !log.contains(&card().number));
    let malformed = http().get(format!("{url}/v1/cart")).bearer_auth(&token).header("traceparent", "00-x");
    assert_eq!(answered(malformed).await.status(), 200);
    let metrics = http().get(format!("{url}/metrics")).send().await.unwrap().text().await.unwrap();
    assert!(metrics.contains("agora_purchases_total{state=\"completed\"} 1\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_batch_of_spans_is_dropped_and_a_throttled_one_waits() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let batches = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&batches);
    let receive = async move |body: bytes::Bytes| {
        let mut received = received.lock();
        let status = *[400, 429].get(received.len()).unwrap_or(&200);
        received.push((Instant::now(), body));
        (reqwest::StatusCode::from_u16(status).unwrap(), [("retry-after", "2")])
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(receive)).into_future());
    let home = tempfile::tempdir().unwrap();
    let file = small_cluster(&home.path().join("data"));
    write(&file, home.path());
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()), ("OTEL_BSP_SCHEDULE_DELAY", "50")];
    let _frontend = Background(
        command_in(home.path(), "serve buyer-1 --config small.toml").envs(variables).spawn().unwrap(),
    );
    until("three exports", || {
        tokio::spawn(http().get(format!("http://{}/v1/cart", file.buyer[0].address)).send());
        batches.lock().len() >= 3
    });
    let [rejected, throttled, retried] = [0, 1, 2].map(|at| batches.lock()[at].clone());
    assert!(rejected.1 != throttled.1 && throttled.1 == retried.1);
    assert!(retried.0 - throttled.0 >= Duration::from_secs(2));
}

#[tokio::test]
async fn limits_use_the_forwarded_address_only_behind_a_trusted_proxy() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&home.path().join("data"));
    file.admission.client_requests_per_s = 1;
    file.http.trusted_proxies = vec!["127.0.0.2".to_owned().try_into().unwrap()];
    let _launcher = Launcher::up(&write(&file, home.path()));
    let url = format!("http://{}/v1/cart", file.buyer[0].address);
    for (from, clients, is_limited) in [(2, 20, false), (2, 1, true), (1, 20, true)] {
        let http = reqwest::Client::builder()
            .no_proxy()
            .local_address(Some([127, 0, 0, from].into()))
            .build()
            .unwrap();
        let send = |n| http.get(&url).header("x-forwarded-for", format!("192.0.2.{}", n % clients)).send();
        let responses = futures::future::try_join_all((0..20).map(send)).await.unwrap();
        assert_eq!(
            responses.iter().any(|response| response.status() == 429),
            is_limited,
            "{from}, {clients}"
        );
    }
}
