//! Calls of cluster version 8, which have message types of their own: orders, and items with details.

use std::time::Instant;

use agora_db_client::{CallError, Commands, Customer, Product, Schema};
use agora_proto::common::Refusal;
use agora_proto::{message, orders, product_extension};
use bytes::Bytes;
use futures::FutureExt;

use crate::databases::{Databases, Failure, Keyed};
use crate::problem::is_unknown_call;

macro_rules! schema {
    ($name:ident, $database:ident, $messages:ident) => {
        enum $name {}

        impl Schema for $name {
            const DATABASE: &'static str = $database::DATABASE;
            const COMMANDS: Commands = $database::COMMANDS;
            type Command = $messages::Command;
            type Query = $messages::Query;
            type Response = $messages::Response;

            fn refusal(response: &Self::Response) -> Option<&Refusal> {
                match &response.body {
                    Some($messages::response::Body::Refusal(refusal)) => Some(refusal),
                    _ => None,
                }
            }
        }

        impl $name {
            fn body(
                response: Result<$messages::Response, CallError>,
            ) -> Result<$messages::response::Body, Failure> {
                match response?.body {
                    Some($messages::response::Body::Refusal(refusal)) => Err(refusal.into()),
                    body => body.ok_or(Failure::Unexpected("a response of this version")),
                }
            }
        }
    };
}

schema!(Orders, Customer, orders);
schema!(Items, Product, product_extension);

impl Databases {
    /// `session` is the caller's token hash, or empty.
    pub async fn change_orders(
        &self,
        deadline: Instant,
        keyed: Option<Keyed>,
        session: Bytes,
        body: orders::command::Body,
    ) -> Result<orders::response::Body, Failure> {
        let idempotency = keyed.as_ref().map(|keyed| keyed.hashes.clone());
        let command = message!(orders::Command { idempotency, session, body: Some(body) });
        let database = self.customer.cast::<Orders>();
        Orders::body(match keyed {
            Some(keyed) => keyed.execute(&database, &command, deadline).boxed().await,
            None => database.execute(&command, deadline).boxed().await,
        })
    }

    pub async fn query_orders(
        &self,
        deadline: Instant,
        body: orders::query::Body,
    ) -> Result<orders::response::Body, Failure> {
        let query = message!(orders::Query { body: Some(body) });
        Orders::body(self.customer.cast::<Orders>().query(&query, deadline).boxed().await)
    }

    pub async fn change_items(
        &self,
        deadline: Instant,
        keyed: Option<Keyed>,
        body: product_extension::command::Body,
    ) -> Result<product_extension::response::Body, Failure> {
        let idempotency = keyed.as_ref().map(|keyed| keyed.hashes.clone());
        let command = message!(product_extension::Command { idempotency, body: Some(body) });
        let database = self.product.cast::<Items>();
        Items::body(match keyed {
            Some(keyed) => keyed.execute(&database, &command, deadline).boxed().await,
            None => database.execute(&command, deadline).boxed().await,
        })
    }

    pub async fn query_items(
        &self,
        deadline: Instant,
        body: product_extension::query::Body,
    ) -> Result<product_extension::response::Body, Failure> {
        let query = message!(product_extension::Query { body: Some(body) });
        Items::body(self.product.cast::<Items>().query(&query, deadline).boxed().await)
    }
}

impl Failure {
    /// Whether the node predates the call. A cluster with such a node has no data of version 8, so a query can fall
    /// back on its released form.
    pub fn is_unknown_call(&self) -> bool {
        matches!(self, Failure::Call(CallError::Malformed(why)) if is_unknown_call(why))
    }
}
