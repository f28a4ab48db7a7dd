//! Decodes what peers send, and hands it to the driver, the snapshot donor or the resizer.

use std::sync::Arc;

use agora_group_replica::alarms::Alarms;
use agora_group_replica::peer::{Handler, NodeId};
use agora_group_replica::snapshot::{DAMAGED, encode_reply};
use agora_proto::alarm::Kind;
use agora_proto::broadcast as pb;
use agora_proto::broadcast::call::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use tokio::sync::mpsc;

use crate::donor::Donor;
use crate::event::{Event, member_id};
use crate::resizer::Resizer;
use crate::wire;

pub(crate) struct Inbox {
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) donor: Arc<Donor>,
    pub(crate) resizer: Arc<Resizer>,
    pub(crate) alarms: Alarms,
}

impl Handler for Inbox {
    fn message(&self, from: NodeId, payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let message = wire::read(payload)?;
            self.events
                .send(Event::Received { from: member_id(from), message })
                .await
                .map_err(|_| "this node is stopping".into())
        })
    }

    fn request(&self, from: NodeId, payload: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let call = pb::Call::decode(payload.clone()).map_err(|error| error.to_string())?;
            let Some(body) = call.body else {
                let forwarded = pb::ForwardedChange::decode(payload).map_err(|error| error.to_string())?;
                return self
                    .resizer
                    .handle_forwarded(forwarded.change.ok_or("a request without a body")?)
                    .await;
            };
            match body {
                Body::Retransmission(frame) => self.message(from, frame).await.map(|()| Bytes::new()),
                Body::FetchChunk(_) if self.alarms.is_raised(Kind::Damaged) => Err(DAMAGED.into()),
                Body::FetchChunk(fetch) => Ok(encode_reply(&self.donor.chunk(member_id(from), fetch).await?)),
            }
        })
    }
}
