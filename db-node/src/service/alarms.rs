//! The `Alarms` service.

use agora_proto::alarm::alarms_server::{Alarms, AlarmsServer};
use agora_proto::alarm::{ListReply, ListRequest};
use tonic::{Request, Response, Status};

use super::Service;

const REQUEST_BYTES_MAX: usize = 1024;

type RecentRepairs = Box<dyn Fn() -> usize + Send + Sync>;

pub(crate) struct AlarmService(agora_group::GroupHandle, RecentRepairs);

impl Service {
    /// The `Alarms` service of the same node.
    pub(crate) fn alarms(&self, repairs: RecentRepairs) -> AlarmsServer<AlarmService> {
        AlarmsServer::new(AlarmService(self.shared.group.clone(), repairs))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Alarms for AlarmService {
    async fn list(&self, _: Request<ListRequest>) -> Result<Response<ListReply>, Status> {
        Ok(Response::new(ListReply {
            alarms: self.0.alarms().list(),
            snapshot_progress: self.0.snapshot_progress(),
            recent_repairs: (self.1)() as u32,
        }))
    }
}
