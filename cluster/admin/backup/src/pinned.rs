//! Pins the state of a database node, and receives its records.

use agora_proto::admin::admin_server::SERVICE_NAME;
use agora_proto::admin::{Position, Transfer};
use agora_proto::snapshot::Records;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::channel::mpsc;
use tonic::client::Grpc;
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use crate::archive::{BATCH_BYTES_MAX, decode_batch};
use crate::nodes::{Node, failed};

/// The message of `admin.proto` with its records still encoded, so that they can be counted first.
#[derive(prost::Message)]
struct SnapshotPart {
    #[prost(oneof = "Part", tags = "1, 2, 3")]
    part: Option<Part>,
}

#[derive(prost::Oneof)]
enum Part {
    #[prost(message, tag = "1")]
    Pinned(Position),
    #[prost(bytes = "bytes", tag = "2")]
    Records(Bytes),
    #[prost(uint64, tag = "3")]
    End(u64),
}

/// A snapshot that a node keeps until this is dropped.
pub(crate) struct Pinned {
    node: String,
    start: Option<mpsc::Sender<Transfer>>,
    parts: Streaming<SnapshotPart>,
    received: u64,
}

impl Pinned {
    pub(crate) async fn at(node: &Node) -> anyhow::Result<(u64, Pinned)> {
        let (start, requests) = mpsc::channel(1);
        let mut client = Grpc::new(node.channel.clone()).max_decoding_message_size(BATCH_BYTES_MAX);
        client.ready().await.with_context(|| node.name().to_owned())?;
        let path = format!("/{SERVICE_NAME}/Snapshot").parse()?;
        let parts = client.streaming(Request::new(requests), path, ProstCodec::default()).await;
        let parts = parts.map_err(|status| failed(node.name(), &status))?;
        let mut pinned =
            Pinned { node: node.name().into(), start: Some(start), parts: parts.into_inner(), received: 0 };
        match pinned.next_part().await? {
            Part::Pinned(position) => Ok((position.applied, pinned)),
            _ => bail!("{}: its snapshot has no position", pinned.node),
        }
    }

    /// `None` once all records have arrived that `transfer` asks for.
    pub(crate) async fn next_batch(&mut self, transfer: Transfer) -> anyhow::Result<Option<Records>> {
        if let Some(mut start) = self.start.take() {
            // If the stream is broken, reading from it gives the cause.
            let _ = start.try_send(transfer);
        }
        match self.next_part().await? {
            Part::Records(batch) => {
                let batch = decode_batch(batch).with_context(|| self.node.clone())?;
                self.received += batch.records.len() as u64;
                Ok(Some(batch))
            }
            Part::End(sent) => {
                ensure!(sent == self.received, "{}: {} of {sent} records arrived", self.node, self.received);
                Ok(None)
            }
            Part::Pinned(_) => bail!("{}: its snapshot has two positions", self.node),
        }
    }

    async fn next_part(&mut self) -> anyhow::Result<Part> {
        let message = self.parts.message().await.map_err(|status| failed(&self.node, &status))?;
        message
            .and_then(|message| message.part)
            .with_context(|| format!("{}: its snapshot ended early", self.node))
    }
}
