//! The `Repairs` service. A node vouches only for itself: the log counts the backings, and decides.

use std::sync::Arc;

use agora_group::needed_bytes;
use agora_lineage::{compare, next_step};
use agora_machine::{REPAIRS, repair_command};
use agora_net::HostPort;
use agora_proto::alarm::alarms_client::AlarmsClient;
use agora_proto::alarm::{Kind as AlarmKind, ListRequest};
use agora_proto::repair::repairs_server::{Repairs, RepairsServer};
use agora_proto::repair::{Backing, Request, State, entry};
use agora_storage::check_room;
use prost::Message;
use tokio::time::timeout;
use tonic::{Response, Status};

use super::Repairer;
use super::peers::TIMEOUT;
use crate::args::Kind;
use crate::member;

const REQUEST_BYTES_MAX: usize = 32 << 10;

impl Repairer {
    /// The service by which this node backs the repairs of others.
    pub(crate) fn backer(self: &Arc<Self>) -> RepairsServer<Repairer> {
        RepairsServer::from_arc(Arc::clone(self)).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    /// Checks that this node is a sound and current voter, and the caller a member of its group. Returns the voters.
    async fn admit(&self, caller: &Request) -> Result<Vec<u64>, String> {
        if (caller.cluster.as_str(), caller.database.as_str()) != (&self.run.config.cluster, self.kind.name())
        {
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

    /// Checks that the group does not need what the caller would set aside.
    fn check_data(&self, caller: &Request) -> Result<(), String> {
        let own = self.group.trail().position();
        match &caller.position {
            Some(theirs) if next_step(compare(&theirs.into(), &own)).is_needed() => {
                Err(format!("lacking writes that {} has", caller.name))
            }
            None if caller.group == 0 && own.generation > 0 => {
                Err("restored or recovered, and the corrupt data may be from before that".into())
            }
            _ => Ok(()),
        }
    }

    /// Checks that the damaged node is the one that the group would catch up, and no old instance of a moved node.
    async fn check_address(&self, caller: &Request) -> Result<(), String> {
        let (id, list) = (caller.member as usize, self.group.members().members);
        let recorded =
            list.iter().rfind(|it| it.seat == id).and_then(|it| it.address.parse::<HostPort>().ok());
        let listed = member::members(self.kind, &self.run.config).remove(&id).map(|(_, address)| address);
        // As the protocols choose it.
        let address =
            if matches!(self.kind, Kind::Customer) { recorded.or(listed) } else { listed.or(recorded) };
        let address = address.ok_or("without an address of it")?;
        let mut client = AlarmsClient::new(self.dial(&address).ok_or("without an address of it")?);
        match timeout(TIMEOUT / 2, client.list(ListRequest::default())).await {
            Ok(Ok(list)) if list.get_ref().alarms.iter().any(|it| it.kind() == AlarmKind::Damaged) => Ok(()),
            _ => Err(format!("calling {} at {address}, where no damaged node answers", caller.name)),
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
impl Repairs for Repairer {
    async fn back(&self, request: tonic::Request<Request>) -> Result<Response<State>, Status> {
        let (caller, backer) = (request.get_ref(), self.me as u64);
        let backed = async {
            let voters = self.admit(caller).await?;
            self.check_data(caller)?;
            self.check_address(caller).await?;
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
