//! The shop's identity, between real nodes of the two databases.

use std::time::{Duration, Instant};

use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{Call, call, reply};
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{
    self, DescribeRequest, Description, Identity, Note, RecoverRequest, Standing, Wanted,
};
use agora_proto::v1::product;
use agora_runtime::Role;
use prost::Message;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};

use crate::nodes::items::register_item;
use crate::nodes::{Nodes, deadline};

const PRODUCT: &str = "product-1";
const CUSTOMER: &str = "customer-1";

fn channel(nodes: &Nodes, role: Role) -> Channel {
    let address = if role == Role::Product {
        nodes.file.product[0].address.clone()
    } else {
        nodes.file.customer[0].address.clone()
    };
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

async fn until(nodes: &Nodes, role: Role, is_reached: impl Fn(&Description) -> bool) -> Description {
    let until = deadline();
    loop {
        match ShopClient::new(channel(nodes, role)).describe(DescribeRequest::default()).await {
            Ok(own) if is_reached(own.get_ref()) => return own.into_inner(),
            other => assert!(Instant::now() < until, "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn until_product_is(nodes: &Nodes, standing: Standing) -> Description {
    until(nodes, Role::Product, |own| own.standing() == standing).await
}

/// Reads from the product node, once.
async fn read(nodes: &Nodes, wanted: Wanted) -> Result<(), String> {
    let query = product::Query { body: Some(product::query::Body::GetTotals(product::GetTotals {})) };
    let mut request = Request::new(futures::stream::iter([Call {
        routine: false,
        id: 1,
        body: Some(call::Body::Query(query.encode_to_vec().into())),
    }]));
    if let Some(header) = wanted.to_header() {
        request.metadata_mut().insert(shop::HEADER, header.parse().unwrap());
    }
    let replies = DatabaseClient::new(channel(nodes, Role::Product)).pipeline(request).await;
    match replies
        .map_err(|status| status.to_string())?
        .into_inner()
        .message()
        .await
        .unwrap()
        .and_then(|it| it.body)
    {
        Some(reply::Body::Response(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

#[tokio::test]
async fn a_database_serves_the_shop_only_on_the_data_that_the_other_one_knows() {
    let (mut nodes, of_shop) = (Nodes::new(1, 1), Wanted::Shop(Identity::default()));
    let (data, copy) = (nodes.file.data_of(PRODUCT), nodes.file.data_of("copy"));
    nodes.start(Role::Product, PRODUCT);
    until_product_is(&nodes, Standing::Waiting).await;
    assert_eq!(read(&nodes, Wanted::Any).await, Ok(()));
    assert!(read(&nodes, of_shop).await.unwrap_err().contains("has joined no shop"));
    nodes.start(Role::Customer, CUSTOMER);
    let progress =
        |own: &Description| own.record.as_ref().map_or(0, |it| it.product.as_ref().unwrap().progress);
    let first = until(&nodes, Role::Product, |own| progress(own) == 1).await.identity();

    // A member of the shop needs no other store.
    nodes.kill_all(&[CUSTOMER, PRODUCT]);
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    nodes.start(Role::Product, PRODUCT);
    let lost = register_item(&nodes.product(), "lamp").await.id.unwrap();
    assert_eq!(read(&nodes, Wanted::Shop(first)).await, Ok(()));
    nodes.start(Role::Customer, CUSTOMER);
    until(&nodes, Role::Customer, |own| progress(own) > 1).await;

    // The old copy answers no call, however early.
    nodes.kill(PRODUCT);
    nodes.delete_data(PRODUCT);
    std::fs::rename(&copy, &data).unwrap();
    nodes.start(Role::Product, PRODUCT);
    let until = deadline();
    while !read(&nodes, Wanted::Any).await.unwrap_err().contains("agora recover product --accept-loss") {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert!(read(&nodes, Wanted::Rebuild(first.group)).await.is_err());

    let mut client = ShopClient::new(channel(&nodes, Role::Product));
    let oversized = Note {
        store: shop::Store::Customer.into(),
        members: vec![String::new(); 1000],
        ..Default::default()
    };
    for note in [Note::default(), oversized] {
        assert_eq!(client.exchange(note).await.unwrap_err().code(), Code::InvalidArgument);
    }
    assert_eq!(client.recover(RecoverRequest::default()).await.unwrap_err().code(), Code::FailedPrecondition);
    for was_serving in [false, true] {
        let reply =
            client.recover(RecoverRequest { group: first.group, ..Default::default() }).await.unwrap();
        assert_eq!(reply.get_ref().was_serving, was_serving);
    }
    assert!(read(&nodes, Wanted::Shop(first)).await.is_err(), "this caller may have cached lost data");
    assert!(register_item(&nodes.product(), "TV").await.id.unwrap().number > lost.number);
}
