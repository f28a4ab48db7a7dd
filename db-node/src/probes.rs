//! Endpoints for standard tools: `grpc.health.v1`, reflection, and metrics and probes over HTTP.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agora_group::{GroupHandle, spawn};
use axum::Router;
use axum::http::{StatusCode, header};
use axum::routing::get;
use tokio_util::sync::CancellationToken;
use tonic::service::RoutesBuilder;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// Exists before the group does, so that liveness probes pass while a large state loads.
#[derive(Clone)]
pub(crate) struct Probes {
    group: Arc<OnceLock<GroupHandle>>,
    stop: CancellationToken,
}

impl Probes {
    pub fn new(stop: CancellationToken) -> Self {
        Probes { group: Arc::default(), stop }
    }

    fn not_ready_because(&self) -> Option<String> {
        match self.group.get() {
            _ if self.stop.is_cancelled() => Some("stopping".into()),
            Some(group) => group.status().not_ready_because,
            None => Some("loading its data".into()),
        }
    }

    pub fn http(&self) -> Router {
        let probes = self.clone();
        let ready = async move || match probes.not_ready_because() {
            Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
            None => (StatusCode::OK, "ready".to_owned()),
        };
        // The main port gives an HTTP/1 connection only a few seconds.
        let close = async |response: axum::response::Response| ([(header::CONNECTION, "close")], response);
        Router::new()
            .route("/metrics", get(async || agora_runtime::telemetry::render()))
            .route("/healthz", get(async || "alive"))
            .route("/readyz", get(ready))
            .route_layer(axum::middleware::map_response(close))
    }

    /// Reports on this group from now on, also over gRPC.
    pub async fn mount(&self, group: GroupHandle, routes: &mut RoutesBuilder) -> anyhow::Result<()> {
        self.group.get_or_init(|| group);
        let (reporter, health) = tonic_health::server::health_reporter();
        report(&reporter, ServingStatus::NotServing).await;
        spawn(self.clone().follow(reporter));
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(agora_proto::FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                .with_service_name("agora.v1.admin.Admin")
                .with_service_name("agora.v1.admin.Diagnostics")
                .with_service_name("agora.v1.alarm.Alarms")
                .with_service_name("agora.v1.database.Database")
                .with_service_name("agora.v1.shop.Shop")
                .with_service_name("grpc.health.v1.Health")
        };
        routes
            .add_service(health)
            .add_service(reflection().build_v1()?)
            .add_service(reflection().build_v1alpha()?);
        Ok(())
    }

    async fn follow(self, reporter: HealthReporter) {
        let mut reported = ServingStatus::NotServing;
        loop {
            let status =
                self.not_ready_because().map_or(ServingStatus::Serving, |_| ServingStatus::NotServing);
            if std::mem::replace(&mut reported, status) != status {
                report(&reporter, status).await;
            }
            // A node that `status` calls ready should not fail the check for long.
            tokio::time::sleep(if status == ServingStatus::Serving {
                HEALTH_INTERVAL
            } else {
                HEALTH_INTERVAL / 10
            })
            .await;
        }
    }
}

async fn report(reporter: &HealthReporter, status: ServingStatus) {
    for service in ["", "agora.v1.database.Database"] {
        reporter.set_service_status(service, status).await;
    }
}
