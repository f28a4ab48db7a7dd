//! The `Shop` service.

use std::sync::Arc;
use std::time::Instant;

use agora_group::Seed;
use agora_net::{Caller, CertRole};
use agora_proto::message;
use agora_proto::shop::change::Kind;
use agora_proto::shop::shop_server::{Shop, ShopServer};
use agora_proto::shop::{DescribeRequest, Description, Note, RecoverReply, RecoverRequest, Standing, Store};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::advice;
use super::hearsay::{is_new, record_of};
use super::keeper::{GROUP_TIMEOUT, Keeper};
use super::others::{self, MESSAGE_BYTES_MAX, is_valid};
use super::rules::{self, Cause, Verdict};

pub(crate) struct ShopService {
    keeper: Arc<Keeper>,
    recoveries: Semaphore,
}

impl Keeper {
    pub fn server(self: &Arc<Self>) -> ShopServer<ShopService> {
        let service = ShopService { keeper: Arc::clone(self), recoveries: Semaphore::new(1) };
        ShopServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    async fn read_own(&self) -> Result<Note, Status> {
        self.own.current(GROUP_TIMEOUT).await.ok_or_else(|| Status::unavailable("its group has no quorum"))
    }

    /// Returns the verdict that the group had.
    async fn recover(&self, request: RecoverRequest) -> Result<Verdict, Status> {
        self.exchange(&self.read_own().await?).await;
        let heard = self.heard.lock().clone();
        let own = self.read_own().await?;
        let (store, judgement) = (own.store(), rules::judge(&own, &heard));
        let refuse = |why: &str| Err(Status::failed_precondition(why));
        let cause = match judgement.verdict {
            _ if own.group != request.group => return refuse("this node belongs to another group"),
            Verdict::Serving => return self.until_serving().await.map(|()| Verdict::Serving),
            Verdict::Waiting => return Err(Status::unavailable(advice::waiting(store))),
            Verdict::Foreign(cause) => cause,
        };
        if let Some(rival) = self.rival(&own, judgement.record.as_ref()).await {
            return refuse(&format!("nothing is lost yet. {}", advice::remedy(store, Some(&rival))));
        }
        let has_own_ids =
            is_new(&own) && !own.is_empty && matches!(cause, Cause::Stranger | Cause::OtherShop);
        if has_own_ids && store != Store::Financial {
            return refuse(
                "its group may have given out ids that the shop has used: start it on empty directories first",
            );
        }
        if (store, cause) == (Store::Financial, Cause::OtherShop) {
            return refuse(&advice::foreign(store, cause, None));
        }
        if !rules::can_record(&own) && is_new(&own) {
            return Err(Status::unavailable("not all its members have started"));
        } else if !rules::can_record(&own) {
            return refuse(
                "its group needs cluster version 9: upgrade its members, and lift their `max_cluster_version`",
            );
        }
        let recover = rules::recover(&own, &heard, Seed::id_floor_after);
        let recover =
            recover.ok_or_else(|| Status::unavailable("both databases must answer, and be the shop's"))?;
        if request.prepare {
            self.commit(&rules::change(Kind::Suspend, &own, None)).await.map_err(Status::unavailable)?;
        } else {
            self.commit(&recover).await.map_err(Status::unavailable)?;
            tracing::warn!(?cause, "an operator has made this group the shop's");
            self.exchange(&self.read_own().await?).await;
            self.until_serving().await?;
        }
        Ok(judgement.verdict)
    }

    async fn until_serving(&self) -> Result<(), Status> {
        self.wake.notify_one();
        loop {
            let (changed, own) = (self.guard.changed(), self.guard.describe());
            if own.standing() == Standing::Serving {
                return Ok(());
            }
            timeout(others::TIMEOUT, changed).await.map_err(|_| Status::unavailable(own.why))?;
        }
    }
}

#[tonic::async_trait]
impl Shop for ShopService {
    async fn describe(&self, _: Request<DescribeRequest>) -> Result<Response<Description>, Status> {
        Ok(Response::new(self.keeper.guard.describe()))
    }

    async fn exchange(&self, request: Request<Note>) -> Result<Response<Note>, Status> {
        let caller = request.extensions().get().copied().unwrap_or(Caller::Tls(None));
        let (keeper, note) = (&self.keeper, request.into_inner());
        if !is_valid(&note) || note.store() == keeper.own.kind.store() {
            return Err(Status::invalid_argument("not a note of another store"));
        }
        let role = match note.store() {
            Store::Customer => CertRole::Customer,
            Store::Product => CertRole::Product,
            _ => CertRole::Financial,
        };
        caller.require(&[role]).map_err(Status::permission_denied)?;
        let applied = keeper.own.applied();
        let is_known = record_of(&note).is_some() && record_of(&note) == record_of(&applied);
        keeper.heard.lock().add(Instant::now(), note);
        if !is_known || keeper.guard.standing() != Standing::Serving {
            keeper.wake.notify_one();
        }
        // A record is evidence even from a node without a quorum.
        Ok(Response::new(keeper.own.current(others::TIMEOUT / 2).await.unwrap_or(applied)))
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<RecoverReply>, Status> {
        let _permit =
            self.recoveries.try_acquire().map_err(|_| Status::unavailable("a recovery is in progress"))?;
        let verdict = self.keeper.recover(request.into_inner()).await?;
        Ok(Response::new(message!(RecoverReply { was_serving: verdict == Verdict::Serving })))
    }
}
