//! The nodes of one database, by their position in the cluster file.

use std::time::{Duration, Instant};

use agora_proto::alarm::alarms_client::AlarmsClient;
use agora_proto::alarm::{Kind, ListRequest};
use agora_runtime::Role;
use futures::future::join_all;
use tonic::transport::Endpoint;

use super::accounts::create_buyer;
use super::items::register_item;
use super::{Nodes, deadline};

pub struct Members {
    pub nodes: Nodes,
    pub role: Role,
    pub names: Vec<String>,
    written: usize,
}

impl Members {
    pub fn new(role: Role, count: usize) -> Members {
        Members {
            nodes: Nodes::new(count, count),
            role,
            names: (1..=count).map(|number| format!("{role}-{number}")).collect(),
            written: 0,
        }
    }

    pub fn start(&mut self, members: &[usize]) {
        members.iter().for_each(|member| self.nodes.start(self.role, &self.names[*member]));
    }

    pub fn kill(&mut self, members: &[usize]) {
        members.iter().for_each(|member| self.nodes.kill(&self.names[*member]));
    }

    pub async fn write(&mut self, count: usize) {
        let names =
            Vec::from_iter((self.written..self.written + count).map(|number| format!("name {number}")));
        self.written += count;
        if self.role == Role::Customer {
            let database = self.nodes.customer();
            join_all(names.iter().map(|name| create_buyer(&database, name))).await;
        } else {
            let database = self.nodes.product();
            join_all(names.iter().map(|name| register_item(&database, name))).await;
        }
    }

    pub async fn alarm(&self, member: usize, kind: Kind) -> Option<String> {
        let address = &self.nodes.file.find(self.role, &self.names[member]).unwrap().1.address;
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.ok()?;
        let alarms = AlarmsClient::new(channel).list(ListRequest::default()).await.ok()?.into_inner().alarms;
        alarms.into_iter().find(|alarm| alarm.kind() == kind).map(|alarm| alarm.detail)
    }

    pub async fn until_ready(&self, members: &[usize]) {
        for name in members.iter().map(|member| &self.names[*member]) {
            until("ready", async || self.nodes.status(name, false).await.is_some_and(|status| status.ready))
                .await;
        }
    }

    pub async fn until_unready(&self, member: usize, why: &str) {
        let status = async || self.nodes.status(&self.names[member], false).await.unwrap_or_default();
        until(why, async || status().await.not_ready_because.contains(why)).await;
    }
}

pub async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let deadline = deadline();
    while !is_true().await {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
