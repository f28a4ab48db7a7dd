//! The `Alarms` service.

use std::sync::Arc;

use agora_lineage::BRANCHES_MAX;
use agora_proto::alarm::alarms_server::{Alarms, AlarmsServer};
use agora_proto::alarm::{CopiesReply, ListReply, ListRequest};
use tonic::{Request, Response, Status};

use super::Repairer;

const REQUEST_BYTES_MAX: usize = 1024;

impl Repairer {
    pub(crate) fn alarms(self: &Arc<Self>) -> AlarmsServer<Repairer> {
        AlarmsServer::from_arc(Arc::clone(self)).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Alarms for Repairer {
    async fn list(&self, _: Request<ListRequest>) -> Result<Response<ListReply>, Status> {
        Ok(Response::new(ListReply {
            alarms: self.group.alarms().list(),
            snapshot_progress: self.group.snapshot_progress(),
            recent_repairs: self.recent_repairs() as u32,
        }))
    }

    async fn copies(&self, _: Request<ListRequest>) -> Result<Response<CopiesReply>, Status> {
        let directory = self.run.config.data_of(&self.name);
        let copies = tokio::task::spawn_blocking(move || agora_storage::copies_of(&directory)).await;
        let mut copies = copies.map_err(|_| Status::unavailable("this node is stopping"))?;
        copies
            .iter_mut()
            .filter(|copy| copy.is_in_use)
            .for_each(|own| own.position = self.position(BRANCHES_MAX));
        Ok(Response::new(CopiesReply { copies }))
    }
}
