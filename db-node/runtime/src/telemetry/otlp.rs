//! Exports spans by OTLP over HTTP, as the standard `OTEL_*` variables say.
//!
//! The SDK queues `OTEL_BSP_MAX_QUEUE_SIZE` spans (2048) and drops the rest, so a collector never slows a request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use opentelemetry::trace::TracerProvider;
use opentelemetry::{Key, KeyValue};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::Handle;

const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Flushes the queued spans when dropped.
#[derive(Debug)]
pub struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Starts exporting on the current multi-threaded runtime. `None`: the environment does not ask for it.
    ///
    /// # Errors
    /// A variable has an unusable value.
    pub fn from_env(service: String, instance: String) -> anyhow::Result<Option<Self>> {
        let is_wanted = variable("OTEL_TRACES_EXPORTER")
            .map_or_else(|| setting("ENDPOINT").is_some(), |exporters| exporters.contains("otlp"));
        if !is_wanted || variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Ok(None);
        }
        let is_supported = setting("PROTOCOL").is_none_or(|protocol| protocol == "http/protobuf");
        ensure!(is_supported, "OTEL_EXPORTER_OTLP_PROTOCOL must be http/protobuf");
        let collector = Collector { http: client()?, runtime: Handle::current(), is_failing: false.into() };
        let exporter = SpanExporter::builder().with_http().with_http_client(collector).build()?;
        let mut resource = Resource::builder().with_attribute(KeyValue::new("service.instance.id", instance));
        let configured = Resource::builder().build().get(&Key::new("service.name"));
        if configured.is_none_or(|name| name.as_str().starts_with("unknown_service")) {
            resource = resource.with_service_name(service);
        }
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.build())
            .build();
        let tracer = provider.tracer("agora");
        *crate::telemetry::span::TRACER.get_or_init(|| tracer.clone().into()).write() = tracer.clone();
        Ok(Some(Exporter(provider)))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown_with_timeout(FLUSH_TIMEOUT) {
            tracing::warn!(%error, "the last spans were not exported");
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn setting(name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

fn client() -> anyhow::Result<reqwest::Client> {
    let roots = match setting("CERTIFICATE") {
        Some(path) => rustls_native_certs::load_certs_from_paths(Some(path.as_ref()), None),
        None => rustls_native_certs::load_native_certs(),
    };
    let roots = roots.certs.iter().filter_map(|der| reqwest::Certificate::from_der(der).ok());
    let timeout =
        setting("TIMEOUT").and_then(|ms| ms.parse().ok()).map_or(EXPORT_TIMEOUT, Duration::from_millis);
    let builder = reqwest::Client::builder().no_proxy().timeout(timeout);
    roots
        .fold(builder, reqwest::ClientBuilder::add_root_certificate)
        .build()
        .context("can't create an HTTP client")
}

/// The SDK exports from a thread without a runtime, so requests are handed to the process's own.
#[derive(Debug)]
struct Collector {
    http: reqwest::Client,
    runtime: Handle,
    is_failing: AtomicBool,
}

#[async_trait::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (http, request) = (self.http.clone(), reqwest::Request::try_from(request)?);
        let sent = self.runtime.spawn(async move { http.execute(request).await }).await?;
        let refusal = sent.as_ref().ok().and_then(|response| response.error_for_status_ref().err());
        let error = sent.as_ref().err().or(refusal.as_ref());
        if let (false, Some(error)) = (self.is_failing.swap(error.is_some(), Ordering::Relaxed), error) {
            tracing::warn!(?error, "can't export traces");
        }
        // The exporter retries every `Err`, and decides on a response by its status and `Retry-After`.
        Ok(Response::from(sent?).map(|_| Bytes::new()))
    }
}
