//! The `Repairs` service. A node vouches only for itself: the log counts the backings, and decides.

use agora_group::{GroupHandle, needed_bytes};
use agora_machine::{REPAIRS, repair_command};
use agora_proto::repair::repairs_server::{Repairs, RepairsServer};
use agora_proto::repair::{Backing, Request, State, entry};
use agora_storage::check_room;
use prost::Message;
use tonic::{Response, Status};

use crate::args::Kind;
use crate::service::Service;
use crate::shop::Guard;

const REQUEST_BYTES_MAX: usize = 4096;

pub(crate) struct Backer {
    pub kind: Kind,
    pub cluster: String,
    /// The node's member id.
    pub me: usize,
    pub group: GroupHandle,
    pub guard: Guard,
    pub service: Service,
}

impl Backer {
    pub(crate) fn server(self) -> RepairsServer<Backer> {
        RepairsServer::new(self).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    /// Checks that this node is a sound and current voter, and the caller a member of its group. Returns the voters.
    async fn admit(&self, caller: &Request) -> Result<Vec<u64>, String> {
        if (caller.cluster.as_str(), caller.database.as_str()) != (&self.cluster, self.kind.name()) {
            return Err("of another cluster or database".into());
        }
        let unfit = || match self.group.alarms().against_commands_label() {
            Some(alarm) => Err(alarm),
            None => self
                .group
                .protocol_status()
                .not_ready_because
                .or_else(|| self.guard.refuses_because())
                .map_or(Ok(()), Err),
        };
        unfit()?;
        // A linearizable read returns only once this node has applied all that is committed.
        self.group.query(self.kind.barrier_query().into()).await.map_err(|failure| failure.to_string())?;
        unfit()?;
        let (list, version) = (self.group.members(), self.group.system().map_or(0, |it| it.cluster.version));
        let mut namesakes = list.members.iter().filter(|it| it.name.is_empty() || it.name == caller.name);
        if ![0, list.group].contains(&caller.group) {
            Err("of another group".into())
        } else if caller.group == 0 && self.group.system().is_some_and(|it| it.cluster.id_floor > 0) {
            Err("restored or recovered, and the corrupt data may be from before that".into())
        } else if !namesakes.any(|it| it.seat as u64 == caller.member) {
            Err(format!("{} is no member", caller.name))
        } else if version < REPAIRS {
            Err(format!("repairs need cluster version {REPAIRS}, and the upgrade has reached {version}"))
        } else if caller.max_version < version {
            Err(format!("{} must first be upgraded to cluster version {version}", caller.name))
        } else {
            let mut voters =
                Vec::from_iter(list.members.iter().filter(|it| it.votes).map(|it| it.seat as u64));
            // While a disk is being replaced, two nodes may vote under one id.
            voters.sort_unstable();
            voters.dedup();
            Ok(voters)
        }
    }

    async fn check_room(&self, caller: &Request) -> Result<(), String> {
        let (stores, free_bytes, disk_bytes) = (self.group.stores(), caller.free_bytes, caller.disk_bytes);
        let room = move |snapshot_bytes| check_room(needed_bytes(snapshot_bytes), free_bytes, disk_bytes);
        let check = move || room(stores.map_or(0, |it| it.snapshot_bytes(&|bytes| room(bytes).is_ok())));
        let checked = tokio::task::spawn_blocking(check).await.map_err(|_| "stopping")?;
        checked.map_err(|lack| {
            format!("{} has no room for a snapshot, so free space there: {lack}", caller.name)
        })
    }

    async fn commit(&self, entry: entry::Body) -> Result<State, String> {
        let response = self.service.execute_control(repair_command(entry)).await;
        State::decode(response.map_err(|failure| failure.to_string())?).map_err(|error| error.to_string())
    }
}

#[tonic::async_trait]
impl Repairs for Backer {
    async fn back(&self, request: tonic::Request<Request>) -> Result<Response<State>, Status> {
        let (caller, backer) = (request.get_ref(), self.me as u64);
        let backed = async {
            let voters = self.admit(caller).await?;
            self.check_room(caller).await?;
            let backing = Backing { member: caller.member, round: caller.round, backer, voters };
            self.commit(entry::Body::Backing(backing)).await
        };
        backed.await.map(Response::new).map_err(Status::failed_precondition)
    }

    async fn renew(&self, request: tonic::Request<Request>) -> Result<Response<State>, Status> {
        let renewed = async {
            self.admit(request.get_ref()).await?;
            self.commit(entry::Body::Renewal(request.get_ref().member)).await
        };
        renewed.await.map(Response::new).map_err(Status::failed_precondition)
    }
}
