//! Asks every node which shop it serves, and tells the shop's groups from stray ones by the rule that the frontends use.

use agora_identity::Store;
use agora_identity::caller::{Answer, Choice, Reason, Verdict};
use agora_identity::wire::{Wire, satisfies};
use agora_proto::alarm::Kind;
use agora_proto::shop::{Description, Identity, Standing};
use agora_runtime::{ClusterConfig, Endpoint, Role};
use futures::future::join_all;

use crate::prober::{ProbeError, Prober};
use crate::status::{Alarm, ClusterStatus, ProcessStatus, group_remarks, tier_name};

/// The members of the three groups, with a verdict on each.
#[derive(Default)]
pub struct Survey {
    nodes: Vec<Node>,
}

/// A node's description, `None` if it knows of no identities, or why it did not answer.
type Reply = Result<Option<Description>, ProbeError>;

/// No node serves a store of the shop. It holds each node's reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotServed(String);

struct Node {
    role: Role,
    endpoint: Endpoint,
    reply: Reply,
    verdict: Verdict,
}

impl Node {
    fn description(&self) -> Option<&Description> {
        self.reply.as_ref().ok()?.as_ref()
    }

    fn identity(&self) -> Identity {
        self.description().map(Description::identity).unwrap_or_default()
    }

    /// Why it does not serve the shop right now.
    fn refusal(&self) -> Option<String> {
        match (&self.reply, &self.verdict) {
            (Err(why), _) => Some(why.to_string()),
            (_, Verdict::Undecided(why) | Verdict::Foreign(why)) => Some(why.to_string()),
            (_, Verdict::Ours) => None,
        }
    }
}

fn store_of(role: Role) -> Store {
    match role {
        Role::Customer => Store::Customer,
        Role::Product => Store::Product,
        _ => Store::Ledger,
    }
}

impl Survey {
    /// Asks the nodes of a cluster file.
    pub async fn take(prober: &Prober, config: &ClusterConfig) -> Survey {
        let mut asked = Vec::new();
        for role in Role::GROUPS {
            for node in config.endpoints(role) {
                asked.push(async move { (role, node.clone(), prober.describe(role, &node.address).await) });
            }
        }
        Survey::of(join_all(asked).await)
    }

    /// Asks the nodes that have just given their status, and does not wait for the others again.
    pub(crate) async fn of_status(prober: &Prober, status: &ClusterStatus) -> Survey {
        let mut asked = Vec::new();
        for node in status.processes.iter().filter(|node| node.role.is_group()) {
            asked.push(async move {
                let reply = match node.answers() {
                    true => prober.describe(node.role, &node.address).await,
                    false => Err(ProbeError::Failed("it gave no status".into())),
                };
                (node.role, Endpoint::new(&node.name, node.address.clone()), reply)
            });
        }
        Survey::of(join_all(asked).await)
    }

    fn of(replies: Vec<(Role, Endpoint, Reply)>) -> Survey {
        let answer = |reply: &Reply| match reply.as_ref().map(|it| it.as_ref().map(Wire::from_wire)) {
            Ok(Some(Some(node))) => Answer::Described(Box::new(node)),
            Ok(None) => Answer::External,
            _ => Answer::Silent,
        };
        let answers: Vec<_> =
            replies.iter().map(|(role, _, reply)| (store_of(*role), answer(reply))).collect();
        let verdicts = Choice::default().judge(&answers);
        let node = |((role, endpoint, reply), verdict)| Node { role, endpoint, reply, verdict };
        Survey { nodes: replies.into_iter().zip(verdicts).map(node).collect() }
    }

    /// The nodes that serve a store of the shop.
    pub fn serving(&self, role: Role) -> Result<Vec<(Endpoint, Identity)>, NotServed> {
        let serving = self.of_role(role).filter(|node| node.refusal().is_none());
        let serving: Vec<_> = serving.map(|node| (node.endpoint.clone(), node.identity())).collect();
        if serving.is_empty() { Err(NotServed(self.refusals(role))) } else { Ok(serving) }
    }

    /// Why no wait would help: most of a store's nodes belong to another group, and none to the shop's.
    pub fn foreign_because(&self, role: Role) -> Option<String> {
        let foreign = self.of_role(role).filter(|node| matches!(node.verdict, Verdict::Foreign(_))).count();
        (2 * foreign > self.of_role(role).count()
            && self.of_role(role).all(|node| node.verdict != Verdict::Ours))
        .then(|| format!("the {} is not the shop's: {}", tier_name(role), self.refusals(role)))
    }

    /// Whether a node still is the one that answered.
    pub async fn is_unchanged(&self, prober: &Prober, name: &str) -> bool {
        let Some(node) = self.find(name) else { return false };
        match prober.describe(node.role, &node.endpoint.address).await {
            Ok(Some(now)) => {
                now.standing() == Standing::Serving && satisfies(now.identity(), node.identity())
            }
            reply => reply == node.reply,
        }
    }

    /// Why a node's group must not be taken for the shop's. A new group with no rival passes, since a database may be
    /// run without a shop.
    pub(crate) fn stray_because(&self, name: &str) -> Option<String> {
        let node = self.find(name)?;
        let is_stray =
            matches!(node.verdict, Verdict::Foreign(_) | Verdict::Undecided(Reason::Stray | Reason::Tie));
        node.refusal().filter(|_| is_stray)
    }

    /// For each serving node, the stores that it can't reach although they answer the operator.
    pub(crate) async fn broken_links(&self, prober: &Prober) -> Vec<(String, Result<Vec<Store>, String>)> {
        let answers = |store: &Store| {
            self.nodes.iter().any(|it| store_of(it.role) == *store && it.description().is_some())
        };
        let serving =
            self.nodes.iter().filter(|node| node.verdict == Verdict::Ours && node.description().is_some());
        let checks = serving.map(async |Node { role, endpoint, .. }| {
            let stores = prober.unreachable_from(*role, &endpoint.address).await;
            (endpoint.name.clone(), stores.map(|stores| stores.into_iter().filter(answers).collect()))
        });
        join_all(checks).await
    }

    pub(crate) fn silent_because(&self, name: &str) -> Option<String> {
        self.find(name)?.reply.as_ref().err().map(ProbeError::to_string)
    }

    pub(crate) fn described(&self, role: Role) -> impl Iterator<Item = (&Endpoint, &Description)> {
        self.of_role(role).filter_map(|node| Some((&node.endpoint, node.description()?)))
    }

    /// Adds what a node can't know by itself: that it is not ready for this shop, or belongs to another.
    pub(crate) fn correct(&self, status: &mut ProcessStatus) {
        let Some(node) = self.find(&status.name) else { return };
        status.stray |= self.stray_because(&status.name).is_some();
        if let Verdict::Foreign(why) = &node.verdict
            && !status.has(Kind::Foreign)
        {
            status.alarms.insert(0, Alarm::new(Kind::Foreign, why.to_string()));
        }
        match node.refusal() {
            Some(why) if status.ready || status.stray => {
                (status.ready, status.not_ready_because) = (false, Some(why))
            }
            Some(_) => {}
            None => {
                status.shop = Some(node.identity().shop).filter(|id| *id != 0).map(|id| format!("{id:016x}"))
            }
        }
    }

    fn refusals(&self, role: Role) -> String {
        let refusals =
            self.of_role(role).filter_map(|node| Some((node.endpoint.name.as_str(), node.refusal()?)));
        group_remarks(refusals).join("; ")
    }

    fn of_role(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    fn find(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.endpoint.name == name)
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::shop::Record;

    use super::*;

    /// Product nodes 0, 1, ..., with a letter for each.
    fn survey(letters: &str) -> Survey {
        let reply = |letter| {
            let (standing, shop, group, members) = match letter {
                '-' => return Err(ProbeError::Failed("silent".into())),
                'A' => (Standing::Serving, 1, 10, 3),
                // Lone nodes: of another shop, of none yet, and one that knows that it is stray.
                'S' => (Standing::Serving, 2, 20, 1),
                'w' => (Standing::Waiting, 0, 20, 1),
                'f' => (Standing::Foreign, 1, 20, 1),
                // An empty node that has not joined yet.
                _ => (Standing::Starting, 0, 0, 0),
            };
            let record = (shop != 0).then(|| Record { id: shop, ..Default::default() });
            let (store, standing, members) =
                (Store::Product.to_wire(), standing.into(), vec![String::new(); members]);
            Ok(Some(Description {
                store,
                standing,
                group,
                members,
                record,
                is_new: true,
                ..Default::default()
            }))
        };
        let endpoint = |index: usize| Endpoint::new(index.to_string(), ([127, 0, 0, 1], 1).into());
        Survey::of(
            letters.char_indices().map(|(index, it)| (Role::Product, endpoint(index), reply(it))).collect(),
        )
    }

    #[test]
    fn a_stray_node_is_never_used_whether_or_not_it_knows() {
        for letters in ["SAA", "wAA", "fAA", "S--", "w--", "f--"] {
            let survey = survey(letters);
            assert!(survey.stray_because("0").is_some() && survey.stray_because("1").is_none(), "{letters}");
            assert_eq!(survey.serving(Role::Product).unwrap_or_default().len(), letters.matches('A').count());
            assert_eq!(survey.foreign_because(Role::Product), None, "the shop's group may yet answer");
        }
        assert!(survey("ff-").foreign_because(Role::Product).is_some());
    }

    #[test]
    fn new_nodes_and_growing_groups_are_not_stray() {
        for letters in ["jAA", "w", "wj", "S-", "Sjj", "A--"] {
            assert_eq!(survey(letters).stray_because("0"), None, "{letters}");
        }
    }
}
