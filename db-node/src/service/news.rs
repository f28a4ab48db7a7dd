//! The `News` service.

use std::sync::Arc;

use agora_proto::news::news_server::{News, NewsServer};
use agora_proto::news::{FollowRequest, HEARTBEAT, Notice};
use futures::StreamExt;
use futures::stream::{BoxStream, unfold};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{Service, Shared};

const REQUEST_BYTES_MAX: usize = 1024;
/// A frontend needs one stream.
const FOLLOWERS_MAX: usize = 512;

pub(crate) struct NewsService {
    shared: Arc<Shared>,
    followers: Arc<Semaphore>,
}

impl Service {
    /// The `News` service of the same node.
    pub(crate) fn news(&self) -> NewsServer<NewsService> {
        let (shared, followers) = (Arc::clone(&self.shared), Arc::new(Semaphore::new(FOLLOWERS_MAX)));
        NewsServer::new(NewsService { shared, followers }).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl News for NewsService {
    type FollowStream = BoxStream<'static, Result<Notice, Status>>;

    async fn follow(&self, _: Request<FollowRequest>) -> Result<Response<Self::FollowStream>, Status> {
        require_current(&self.shared)?;
        let permit = Arc::clone(&self.followers).try_acquire_owned();
        let permit = permit.map_err(|_| Status::resource_exhausted("too many followers"))?;
        let state = (Arc::clone(&self.shared), self.shared.group.news(), permit);
        let notices = unfold(state, |(shared, mut news, permit)| async move {
            let notice = match timeout(HEARTBEAT, news.next()).await {
                Ok(notice) => notice?,
                Err(_) => Notice::default(),
            };
            Some((require_current(&shared).map(|()| notice), (shared, news, permit)))
        });
        Ok(Response::new(notices.boxed()))
    }
}

/// A node that is cut off from its group applies nothing, and its silence would pass for a quiet shop.
fn require_current(shared: &Shared) -> Result<(), Status> {
    if shared.stop.is_cancelled() {
        return Err(Status::unavailable("this node is stopping"));
    }
    shared.group.status().not_ready_because.map_or(Ok(()), |why| Err(Status::unavailable(why)))
}
