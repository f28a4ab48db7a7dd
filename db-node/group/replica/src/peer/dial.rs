//! Opens a stream to a peer.

use agora_net::{Dialer, HostPort};
use agora_proto::peer::Packet;
use agora_proto::peer::peer_client::PeerClient;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::framing::PAYLOAD_BYTES_MAX;

/// One of the two connections of a link, which keep data from blocking heartbeats at the head of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Heartbeats, acknowledgements, votes and reads.
    Control,
    /// Commands, log entries and snapshots.
    Bulk,
}

impl Lane {
    pub(super) const BOTH: [Lane; 2] = [Lane::Control, Lane::Bulk];
}

pub type Packets = BoxStream<'static, Packet>;
pub type Replies = BoxStream<'static, Result<Packet, String>>;

/// A network: real or simulated.
pub trait Dial: Send + Sync {
    fn dial(
        &self,
        member: usize,
        address: HostPort,
        lane: Lane,
        packets: Packets,
    ) -> BoxFuture<'static, Result<Replies, String>>;
}

/// gRPC over TCP, with TLS if the dialer has it.
pub struct Tcp(pub Dialer);

/// Runs the tasks of one connection until they are cancelled. hyper alone would keep a stalled connection, with its
/// socket and send queue, until TCP gives up.
#[derive(Clone, Default)]
struct Tasks(CancellationToken);

impl hyper::rt::Executor<BoxFuture<'static, ()>> for Tasks {
    fn execute(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

impl Dial for Tcp {
    fn dial(
        &self,
        _: usize,
        address: HostPort,
        _: Lane,
        packets: Packets,
    ) -> BoxFuture<'static, Result<Replies, String>> {
        let dialer = self.0.clone();
        Box::pin(async move {
            let endpoint = address.endpoint().map_err(|error| error.to_string())?;
            let tasks = Tasks::default();
            let open = tasks.0.clone().drop_guard();
            let channel = dialer.connect(endpoint.executor(tasks)).await.map_err(|error| chain(&error))?;
            let mut client = PeerClient::new(channel).max_decoding_message_size(PAYLOAD_BYTES_MAX);
            // Boxed, because rustc can't prove this future `Send` inside another.
            let opened = FutureExt::boxed(client.link(packets));
            let replies = opened.await.map_err(describe)?.into_inner().map_err(move |status| {
                let _until_dropped = &open;
                describe(status)
            });
            Ok(replies.boxed())
        })
    }
}

fn describe(status: Status) -> String {
    match status.code() {
        Code::Unimplemented => "it does not speak this peer protocol: is it an older release?".into(),
        _ => status.to_string(),
    }
}

/// An error with all its causes: the first one alone says only "transport error".
fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use agora_proto::peer::packet::Body;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// HTTP/2 SETTINGS and WINDOW_UPDATE frames that grant 1 GiB, so that only TCP blocks the sender.
    const OPEN_WINDOWS: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x04\x40\0\0\0\0\0\x04\x08\0\0\0\0\0\x40\0\0\0";
    const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0pingping";

    #[tokio::test]
    async fn dropping_a_stalled_stream_closes_its_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let body = Some(Body::Payload(vec![0; 1 << 16].into()));
        let packets = futures::stream::repeat(Packet { id: 0, body });
        let dial = Tcp(Dialer::default()).dial(
            0,
            listener.local_addr().unwrap().into(),
            Lane::Bulk,
            packets.boxed(),
        );
        let dialing = tokio::spawn(dial);
        let (mut never_read, _) = listener.accept().await.unwrap();
        never_read.write_all(OPEN_WINDOWS).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(!dialing.is_finished());
        dialing.abort();
        let reset = async {
            while never_read.write_all(PING).await.is_ok() {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(Duration::from_secs(60), reset).await.expect("the socket is still open");
    }
}
