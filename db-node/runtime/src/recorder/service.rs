//! The recorder's gRPC service. The server that mounts it checks the caller.

use agora_net::grpc::{Diverted, Grpc};
use agora_net::{CertRole, Guard, Proof};
use agora_proto::trace::recorder_server::{Recorder, RecorderServer};
use agora_proto::trace::{Batch, FollowRequest, MetricsReply, MetricsRequest};
use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};

use crate::recorder::followers::{FOLLOWERS_MAX, Follower};

/// The service of this process's recorder.
pub fn service() -> RecorderServer<impl Recorder> {
    RecorderServer::new(Service)
}

struct Service;

#[tonic::async_trait]
impl Recorder for Service {
    type FollowStream = BoxStream<'static, Result<Batch, Status>>;

    async fn follow(&self, request: Request<FollowRequest>) -> Result<Response<Self::FollowStream>, Status> {
        let greeting = Follower::greeting();
        let follower = Follower::join(request.get_ref())
            .ok_or_else(|| Status::resource_exhausted(format!("{FOLLOWERS_MAX} others are tracing it")))?;
        let batches = stream::unfold(follower, async |follower| Some((follower.next().await, follower)));
        Ok(Response::new(stream::iter([greeting]).chain(batches).map(Ok).boxed()))
    }

    async fn metrics(&self, _: Request<MetricsRequest>) -> Result<Response<MetricsReply>, Status> {
        Ok(Response::new(MetricsReply { text: crate::telemetry::render() }))
    }
}

/// Serves nothing but the recorder, to the operator, until the process exits.
pub async fn serve(
    connections: tokio::sync::mpsc::UnboundedReceiver<Diverted>,
    proof: Proof,
) -> Result<(), tonic::transport::Error> {
    let routes = tonic::service::Routes::new(service()).into_axum_router();
    let guard = Guard::new(&proof, |caller, _| caller.require(&[CertRole::Admin]));
    Grpc::diverted(connections).serve(routes, guard, tokio_util::sync::CancellationToken::new()).await
}
