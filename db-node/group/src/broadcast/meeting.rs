//! Members tell each other who has moved, and where to: when a link is made, and whenever there is news.

use std::time::Duration;

use agora_broadcast::MemberId;
use agora_proto::broadcast as pb;
use agora_proto::broadcast::meetings_client::MeetingsClient;
use agora_proto::broadcast::meetings_server::{Meetings, MeetingsServer};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::peers::{Peer, Peers};
use super::whereabouts::{Place, from_pb, to_pb};

/// What is told at once, at most: far more than a group's members take.
const BYTES: usize = 4 << 10;
/// How long a peer may take to answer, and after which time one that did not is told again.
const PATIENCE: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_secs(5);

/// The service that members mount for each other.
#[derive(Clone)]
pub(super) struct MeetingService {
    pub(super) peers: Peers,
}

impl MeetingService {
    pub(super) fn server(&self) -> MeetingsServer<Self> {
        MeetingsServer::new(self.clone()).max_decoding_message_size(BYTES)
    }
}

#[tonic::async_trait]
impl Meetings for MeetingService {
    async fn meet(&self, request: Request<pb::Whereabouts>) -> Result<Response<pb::Whereabouts>, Status> {
        // What was left of a member that moved is to hear of it, too.
        let peer = self.peers.recognize(request.metadata())?.clone();
        let told = from_pb(request.into_inner(), self.peers.all.len());
        let told = told.map_err(|nonsense| Status::invalid_argument(nonsense.to_string()))?;
        learn(&self.peers, &peer, &told);
        Ok(Response::new(to_pb(&self.peers.whereabouts.moved())))
    }
}

/// Meets a peer once.
pub(super) async fn meet(peers: &Peers, peer: &Peer, channel: Channel) {
    if let Err(status) = try_to_meet(peers, peer, channel).await {
        report(peer, &status);
    }
}

/// Meets a peer again whenever there is something to tell it, for as long as it is polled.
pub(super) async fn meet_at_news(
    peers: &Peers,
    peer: &Peer,
    channel: Channel,
    mut news: watch::Receiver<Vec<Place>>,
) -> ! {
    loop {
        // Nobody can close it.
        let _ = news.changed().await;
        while let Err(status) = try_to_meet(peers, peer, channel.clone()).await {
            report(peer, &status);
            if status.code() == Code::Unimplemented {
                break;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

async fn try_to_meet(peers: &Peers, peer: &Peer, channel: Channel) -> Result<(), Status> {
    let mut request = Request::new(to_pb(&peers.whereabouts.moved()));
    *request.metadata_mut() = peers.introduction(peer).metadata().clone();
    let mut client = MeetingsClient::new(channel).max_decoding_message_size(BYTES);
    let answer = timeout(PATIENCE, client.meet(request)).await;
    let told = answer.map_err(|_| Status::deadline_exceeded("timed out"))??.into_inner();
    let told = from_pb(told, peers.all.len()).map_err(|nonsense| Status::internal(nonsense.to_string()))?;
    learn(peers, peer, &told);
    Ok(())
}

fn report(peer: &Peer, status: &Status) {
    let (peer, code, why) = (&peer.name, status.code(), status.message());
    tracing::info!(peer, ?code, why, "can't fetch a peer's address book");
}

fn learn(peers: &Peers, from: &Peer, told: &[(MemberId, Place)]) {
    for (member, place) in peers.whereabouts.learn(told) {
        let member = peers.all.get(usize::from(member.0)).map_or("", |member| &member.name);
        tracing::info!(member, address = %place.address, moves = place.moves, from = from.name, "a member has moved");
    }
}
