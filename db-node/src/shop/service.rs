//! The `Shop` service.

use std::sync::Arc;

use agora_group::Seed;
use agora_identity::advice::{self, Advice};
use agora_identity::node::{self, Obstacle, Verdict};
use agora_identity::wire::Wire;
use agora_identity::{Change, Generation, Report, Store};
use agora_net::{Caller, CertRole};
use agora_proto::shop::shop_server::{Shop, ShopServer};
use agora_proto::shop::{DescribeRequest, Description, Note, RecoverReply, RecoverRequest, Standing};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::keeper::{GROUP_TIMEOUT, Keeper};
use super::others::{self, MESSAGE_BYTES_MAX};
use crate::operator_log::Logged;

pub(crate) struct ShopService {
    keeper: Arc<Keeper>,
    recoveries: Semaphore,
}

impl Keeper {
    pub fn server(self: &Arc<Self>) -> ShopServer<ShopService> {
        let service = ShopService { keeper: Arc::clone(self), recoveries: Semaphore::new(1) };
        ShopServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    async fn read_own(&self) -> Result<Report, Status> {
        self.own.current(GROUP_TIMEOUT).await.ok_or_else(|| Status::unavailable("its group has no quorum"))
    }

    /// Returns the verdict that the group had.
    async fn recover(&self, request: RecoverRequest, caller: Caller) -> Result<Verdict, Status> {
        self.exchange(&self.read_own().await?).await;
        let gossip = self.gossip.lock().clone();
        let own = self.read_own().await?;
        let (store, judgement) = (own.group.store, node::judge(&own, &gossip));
        let refuse = |why: String| Err(Status::failed_precondition(why));
        let cause = match judgement.verdict {
            _ if own.to_wire().group != request.group => {
                return refuse("this node belongs to another group".into());
            }
            Verdict::Serving => return self.until_serving().await.map(|()| Verdict::Serving),
            Verdict::Waiting => return Err(Status::unavailable(advice::waiting(store))),
            Verdict::Foreign(cause) => cause,
        };
        let found = self.find_shops_group(&own, judgement.record.as_ref()).await;
        let advice = Advice::new(store, cause, found.as_ref());
        let change = match node::recover(&own, &gossip, |former| Generation(Seed::id_floor_after(former.0))) {
            _ if found.is_some() => return refuse(format!("nothing is lost yet: {advice}")),
            Ok(_) if request.prepare => Change::Suspend,
            Ok(recover) => recover,
            Err(Obstacle::OtherShopsLedger) => return refuse(advice.to_string()),
            Err(lasting @ (Obstacle::UsedIds | Obstacle::OldVersion)) => return refuse(lasting.to_string()),
            Err(passing) => return Err(Status::unavailable(passing.to_string())),
        };
        let what = if request.prepare { "prepare to recover" } else { "recover" };
        let logged = Logged::new(caller, what, format!("{store:?} group {:016x}", request.group));
        self.commit(&change).await.map_err(|failure| Status::unavailable(failure.to_string()))?;
        logged.done();
        if !request.prepare {
            tracing::warn!(?cause, "this group is now the shop's");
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
    async fn describe(&self, request: Request<DescribeRequest>) -> Result<Response<Description>, Status> {
        let unreachable =
            if request.get_ref().check_links { self.keeper.unreachable().await } else { Vec::new() };
        let mut description = self.keeper.guard.describe();
        description.unreachable = unreachable.iter().map(Wire::to_wire).collect();
        Ok(Response::new(description))
    }

    async fn exchange(&self, request: Request<Note>) -> Result<Response<Note>, Status> {
        let caller = Caller::of(request.extensions());
        let keeper = &self.keeper;
        let report = others::parse(request.get_ref()).filter(|it| it.group.store != keeper.own.kind.store());
        let report = report.ok_or_else(|| Status::invalid_argument("not a report of another store"))?;
        let role = match report.group.store {
            Store::Customer => CertRole::Customer,
            Store::Product => CertRole::Product,
            Store::Ledger => CertRole::Financial,
        };
        caller.require(&[role]).map_err(Status::permission_denied)?;
        let applied = keeper.own.applied();
        let is_known = report.record.is_some() && report.record == applied.record;
        keeper.hear(report);
        if !is_known || !keeper.guard.is(agora_identity::Standing::Serving) {
            keeper.wake.notify_one();
        }
        // A node without a quorum can still pass on what was committed.
        Ok(Response::new(keeper.own.current(others::TIMEOUT / 2).await.unwrap_or(applied).to_wire()))
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<RecoverReply>, Status> {
        let _permit =
            self.recoveries.try_acquire().map_err(|_| Status::unavailable("a recovery is in progress"))?;
        let verdict = self.keeper.recover(*request.get_ref(), Caller::of(request.extensions())).await?;
        Ok(Response::new(RecoverReply { was_serving: verdict == Verdict::Serving }))
    }
}
