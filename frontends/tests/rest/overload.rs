//! Database backpressure reaches the client after one attempt. Only started purchases are retried.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use agora_proto::database::database_server::{self, DatabaseServer};
use agora_proto::database::{
    Call, ChangeSeatReply, ChangeSeatRequest, Failure, Reply, StatusReply, StatusRequest, failure, reply,
};
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DESCRIPTION_KEY, DescribeRequest};
use prost::Message;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status, Streaming};

use crate::api::{User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};
use crate::wait::{eventually, until};

/// A mock node that counts calls and rejects them as overloaded.
#[derive(Clone, Default)]
struct FullNode {
    asked: Arc<AtomicUsize>,
    /// That of the real node, since a frontend calls only the shop's group.
    description: Vec<u8>,
}

#[tonic::async_trait]
impl database_server::Database for FullNode {
    type PipelineStream = ReceiverStream<Result<Reply, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<Call>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let (replies, outgoing) = mpsc::channel(100);
        let (node, mut calls) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            while let Ok(Some(Call { id, body, .. })) = calls.message().await {
                // A call without a body is a probe.
                node.asked.fetch_add(body.is_some().into(), Ordering::SeqCst);
                let kind = failure::Kind::Overloaded.into();
                let failure = Failure { kind, detail: String::new(), retry_after_ms: 5 };
                let reply = Reply { id, body: Some(reply::Body::Failure(failure)) };
                if replies.send(Ok(reply)).await.is_err() {
                    return;
                }
            }
        });
        let mut response = Response::new(ReceiverStream::new(outgoing));
        response.metadata_mut().insert_bin(DESCRIPTION_KEY, MetadataValue::from_bytes(&self.description));
        Ok(response)
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        Ok(Response::new(StatusReply::default()))
    }

    async fn change_seat(&self, _: Request<ChangeSeatRequest>) -> Result<Response<ChangeSeatReply>, Status> {
        Err(Status::resource_exhausted("full"))
    }
}

impl FullNode {
    /// Takes the place of a node that was killed.
    fn in_place_of(address: SocketAddr, description: Vec<u8>) -> Self {
        let node = FullNode { description, ..FullNode::default() };
        let service = DatabaseServer::new(node.clone());
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve(address));
        node
    }

    fn asked(&self) -> usize {
        self.asked.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn overload_is_not_retried_except_in_a_started_purchase() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    buyer.add_to_cart(&item, 1).await;
    let address = cluster.file.product[0].address.clone();
    let mut real = ShopClient::new(Endpoint::new(format!("http://{address}")).unwrap().connect_lazy());
    let description = real.describe(DescribeRequest::default()).await.unwrap().get_ref().encode_to_vec();
    cluster.kill("product-1");
    let full = FullNode::in_place_of(address.to_string().parse().unwrap(), description);

    let one = json!({"item_id": item, "quantity": 1});
    let (item_path, price) = (format!("/items/{item}"), json!({"price": "1.00"}));
    let calls = [
        ("a query", buyer.api.call("GET", &item_path)),
        ("a command", seller.api.call("PATCH", &item_path).json(price)),
        ("a query before a command", buyer.api.call("POST", "/cart/items").json(one)),
    ];
    for (what, call) in calls {
        // A late reply causes a resend. But a frontend that retries on overload never asks only once.
        let answer = eventually(&format!("{what} takes one attempt"), async || {
            let before = full.asked();
            Some(call.again().send().await).filter(|_| full.asked() == before + 1)
        })
        .await;
        answer.problem(503, "unavailable");
        assert_eq!(answer.headers["retry-after"], "1", "{what}");
        assert!(answer.body["detail"].as_str().unwrap().contains("nothing happened"), "{answer:?}");
    }

    // A purchase is begun in the customer database before the stock is reserved.
    let before = full.asked();
    let purchase = buyer.api.call("POST", "/purchases").key(&unique("k")).json(card()).attempt();
    let purchase = tokio::spawn(purchase);
    until("it is retried or ends", async || purchase.is_finished() || full.asked() >= before + 5).await;
    assert!(full.asked() >= before + 5, "it gave up: {:?}", purchase.await);
    purchase.abort();
}
