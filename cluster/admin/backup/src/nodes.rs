//! Finds the nodes of the shop's database that serve linearizable reads right now.

use std::time::Duration;

use agora_admin::{Survey, reported_members};
use agora_net::{Channel, Dialer, HostPort};
use agora_proto::admin::BarrierRequest;
use agora_proto::admin::admin_client::AdminClient;
use agora_runtime::{ClusterConfig, DATABASE_NODES_MAX, Endpoint, Role};
use anyhow::{Context, anyhow, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Once one node has answered, the others get this long, plus the time that it took. A frozen one is left out.
const STRAGGLER_GRACE: Duration = Duration::from_millis(250);

pub(crate) struct Node {
    identity: BarrierRequest,
    pub channel: Channel,
}

impl Node {
    async fn probe(dialer: &Dialer, cluster: &str, name: &str, address: &HostPort) -> anyhow::Result<Node> {
        let probe = async {
            let channel = dialer.connect(address.endpoint()?).await;
            let channel =
                channel.map_err(|error| anyhow!("{name} at {address}: {}", anyhow!(error).root_cause()))?;
            let node =
                Node { identity: BarrierRequest { cluster: cluster.into(), node: name.into() }, channel };
            node.barrier().await?;
            Ok(node)
        };
        timeout(PROBE_TIMEOUT, probe)
            .await
            .ok()
            .with_context(|| format!("{name}: no answer, or no quorum"))?
    }

    pub(crate) fn name(&self) -> &str {
        &self.identity.node
    }

    pub(crate) fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel.clone())
    }

    /// The applied position after a linearizable read.
    pub(crate) async fn barrier(&self) -> anyhow::Result<u64> {
        let position = self.admin().barrier(self.identity.clone()).await;
        Ok(position.map_err(|status| failed(self.name(), &status))?.get_ref().applied)
    }
}

pub(crate) fn failed(node: &str, status: &Status) -> anyhow::Error {
    anyhow!("{node}: {}", status.message())
}

/// The responsive nodes of one database.
pub(crate) struct Nodes {
    /// The first to answer.
    pub fastest: Node,
    others: Vec<Node>,
}

impl Nodes {
    pub(crate) async fn find(
        dialer: &Dialer,
        config: &ClusterConfig,
        survey: &Survey,
        role: Role,
    ) -> anyhow::Result<Nodes> {
        let (cluster, listed) = (&config.cluster, config.endpoints(role));
        let serving: Vec<_> = survey.serving(role)?.into_iter().map(|(node, _)| node).collect();
        let mut nodes = Nodes::probe(dialer, cluster, &serving).await?;
        // A member added since the cluster file was written takes commands too, and so has to be held.
        let members = reported_members(nodes.fastest.channel.clone(), PROBE_TIMEOUT).await;
        let members = members.into_iter().flatten().take(DATABASE_NODES_MAX);
        let added: Vec<_> = members
            .filter(|member| listed.iter().all(|node| node.name != member.name))
            .filter_map(|member| Some(Endpoint::new(member.name, member.address.parse().ok()?)))
            .collect();
        if let Ok(added) = Nodes::probe(dialer, cluster, &added).await {
            nodes.others.push(added.fastest);
            nodes.others.extend(added.others);
        }
        Ok(nodes)
    }

    async fn probe(dialer: &Dialer, cluster: &str, nodes: &[Endpoint]) -> anyhow::Result<Nodes> {
        let started = Instant::now();
        let mut probes: FuturesUnordered<_> =
            nodes.iter().map(|node| Node::probe(dialer, cluster, &node.name, &node.address)).collect();
        let mut failures = Vec::new();
        let fastest = loop {
            match probes.next().await {
                Some(Ok(node)) => break node,
                Some(Err(error)) => failures.push(error.to_string()),
                None => bail!("{}", failures.join("; ")),
            }
        };
        let (mut others, deadline) = (Vec::new(), Instant::now() + started.elapsed() + STRAGGLER_GRACE);
        while let Ok(Some(probed)) = timeout_at(deadline, probes.next()).await {
            others.extend(probed.ok());
        }
        Ok(Nodes { fastest, others })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.fastest).chain(&self.others)
    }
}
