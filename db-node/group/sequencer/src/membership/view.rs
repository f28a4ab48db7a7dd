//! The latest committed member list that this node knows, with names and addresses.
//!
//! It comes from the local log, or from a peer's handshake if that has a newer one, so a node that lags or has a
//! stale cluster file still reaches every member. It decides only who is linked. Quorums come from the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agora_broadcast::{DiskId, MemberId, MemberList, MemberState, Slot};
use agora_net::HostPort;
use tokio::sync::watch;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) name: String,
    pub(crate) address: HostPort,
    /// The slot that enrolled the member; 0 if the identity comes from a cluster file.
    pub(crate) enrolled: Slot,
}

/// A member list. Ids are below `Config::MOST_MEMBERS`, which bounds every table here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct List {
    pub(crate) group: DiskId,
    pub(crate) changed: Slot,
    pub(crate) active: BTreeSet<MemberId>,
    pub(super) joining: BTreeSet<MemberId>,
}

pub(crate) type Identities = BTreeMap<MemberId, Identity>;

/// This node's place in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is listed, or knows of no group.
    Member,
    /// It is empty, and the group that it has heard of does not list it.
    Unknown,
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) me: MemberId,
    file: Identities,
    pub(crate) list: Option<List>,
    /// Whether the local log belongs to the list's group.
    has_joined: bool,
    /// Also those of retired members, which diagnostics may still name.
    pub(crate) identities: Identities,
    /// A node that is admitted while this one checks that it answers.
    pub(crate) candidate: Option<(MemberId, String)>,
}

/// Notifies its subscribers of each change. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedView(Arc<watch::Sender<View>>);

impl SharedView {
    pub(crate) fn new(view: View) -> SharedView {
        SharedView(Arc::new(watch::Sender::new(view)))
    }

    pub(crate) fn get(&self) -> watch::Ref<'_, View> {
        self.0.borrow()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<View> {
        self.0.subscribe()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut View)) {
        self.0.send_if_modified(|view| {
            let before = view.clone();
            change(view);
            *view != before
        });
    }
}

impl List {
    pub(super) fn of(list: &MemberList) -> List {
        let ids = |state| list.ids_in(state).collect();
        let (active, joining) = (ids(MemberState::Active), ids(MemberState::Joining));
        List { group: list.group, changed: list.changed, active, joining }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = MemberId> {
        self.active.union(&self.joining).copied()
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.active.contains(&member) || self.joining.contains(&member)
    }
}

impl View {
    pub(crate) fn new(me: MemberId, file: Identities) -> View {
        View { me, identities: file.clone(), file, list: None, has_joined: false, candidate: None }
    }

    pub(crate) fn name(&self, member: MemberId) -> Option<&str> {
        self.identities.get(&member).map(|identity| identity.name.as_str())
    }

    /// Always from the file: the group may have given this id to another node.
    pub(crate) fn own_name(&self) -> &str {
        self.file.get(&self.me).map_or("", |identity| &identity.name)
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined
    }

    pub(crate) fn is_in_file(&self, member: MemberId) -> bool {
        self.file.contains_key(&member)
    }

    /// The members to link to and to admit. The file counts only until this node has joined a group.
    pub(crate) fn ids(&self) -> BTreeSet<MemberId> {
        let by_file = self.file.keys().copied().filter(|_| !self.has_joined);
        self.list.iter().flat_map(List::ids).chain(by_file).collect()
    }

    /// False only for another node that the known list lacks.
    pub(crate) fn may_be_member(&self, member: MemberId) -> bool {
        member == self.me || self.list.as_ref().is_none_or(|list| list.has(member))
    }

    /// An address in the file overrides the member's own, so each process may have its own route to a peer.
    pub(crate) fn route(&self, member: MemberId) -> Option<&HostPort> {
        let known = self.identities.get(&member)?;
        Some(&self.file.get(&member).filter(|listed| listed.name == known.name).unwrap_or(known).address)
    }

    pub(crate) fn standing(&self) -> Standing {
        match &self.list {
            Some(list) if !list.has(self.me) && self.has_joined => Standing::Removed,
            Some(list) if !list.has(self.me) => Standing::Unknown,
            _ => Standing::Member,
        }
    }

    /// Whether this node is checking that this candidate answers.
    pub(crate) fn is_candidate(&self, member: MemberId, name: &str) -> bool {
        self.candidate.as_ref().is_some_and(|(id, expected)| *id == member && expected == name)
    }

    /// Whether `list` is that of another group than this node's.
    pub(crate) fn is_foreign(&self, list: &List) -> bool {
        self.has_joined && self.list.as_ref().is_some_and(|own| own.group != list.group)
    }

    /// Whether the file alone would not give this view.
    pub(super) fn is_resized(&self) -> bool {
        self.identities.values().any(|identity| identity.enrolled > Slot(0))
            || self.list.as_ref().is_some_and(|list| !list.ids().eq(self.file.keys().copied()))
    }

    /// Takes in the local log's committed list.
    pub(super) fn join(&mut self, list: List) {
        self.adopt(list);
        self.has_joined = true;
    }

    /// Takes in a view of the same group, or of any group while this node has none. `from` knows its own address
    /// best, since the file may only have a route to it.
    pub(crate) fn merge(&mut self, from: Option<MemberId>, list: List, identities: Identities) {
        if self.is_foreign(&list) {
            return;
        }
        self.adopt(list);
        for (member, identity) in identities {
            match self.identities.get_mut(&member) {
                Some(known)
                    if Some(member) == from
                        && (&known.name, known.enrolled) == (&identity.name, identity.enrolled) =>
                {
                    *known = identity;
                }
                _ => self.learn(member, identity),
            }
        }
    }

    pub(super) fn learn(&mut self, member: MemberId, identity: Identity) {
        if self.identities.get(&member).is_none_or(|known| known.enrolled < identity.enrolled) {
            self.identities.insert(member, identity);
        }
    }

    fn adopt(&mut self, list: List) {
        match &self.list {
            Some(known) if known.group != list.group => self.identities = self.file.clone(),
            Some(known) if known.changed >= list.changed => return,
            _ => {}
        }
        self.list = Some(list);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::membership) fn identity(id: u16, enrolled: u64) -> (MemberId, Identity) {
        let (name, address) = (format!("customer-{id}"), ([10, 0, 0, 1], 100 + id).into());
        (MemberId(id), Identity { name, address, enrolled: Slot(enrolled) })
    }

    pub(in crate::membership) fn list(changed: u64, active: &[u16], joining: &[u16]) -> List {
        let ids = |ids: &[u16]| ids.iter().copied().map(MemberId).collect();
        List { group: DiskId(7), changed: Slot(changed), active: ids(active), joining: ids(joining) }
    }

    /// The view of member 0, whose file lists three.
    pub(in crate::membership) fn view() -> View {
        View::new(MemberId(0), (0..3).map(|id| identity(id, 0)).collect())
    }

    fn ids(view: &View) -> Vec<u16> {
        view.ids().iter().map(|id| id.0).collect()
    }

    #[test]
    fn the_file_counts_only_until_the_node_joins() {
        let mut view = view();
        view.merge(None, list(9, &[0, 2], &[5]), [identity(5, 9)].into());
        assert_eq!(ids(&view), [0, 1, 2, 5]);
        view.join(list(0, &[0, 1, 2], &[]));
        assert_eq!(ids(&view), [0, 2, 5], "the newer list wins");
        assert_eq!(view.route(MemberId(5)), Some(&identity(5, 9).1.address));
    }

    #[test]
    fn a_node_is_removed_only_while_the_latest_list_lacks_it() {
        let mut view = view();
        view.merge(None, list(4, &[1, 2, 3], &[]), Identities::new());
        assert_eq!(view.standing(), Standing::Unknown);
        view.join(list(0, &[0, 1, 2], &[]));
        assert_eq!(view.standing(), Standing::Removed);
        view.merge(None, list(8, &[1, 2, 3], &[0]), Identities::new());
        assert_eq!(view.standing(), Standing::Member);
    }

    #[test]
    fn a_node_does_not_take_the_name_of_another_with_its_id() {
        let (mut view, (id, own)) = (view(), identity(0, 9));
        view.merge(None, list(9, &[0, 1, 2], &[]), [(id, Identity { name: "other".into(), ..own })].into());
        assert_eq!((view.own_name(), view.name(id)), ("customer-0", Some("other")));
    }

    #[test]
    fn another_groups_view_is_ignored_after_joining() {
        let mut view = view();
        view.merge(None, List { group: DiskId(8), ..list(50, &[5], &[]) }, [identity(5, 50)].into());
        view.join(list(0, &[0, 1, 2], &[]));
        assert!(!view.is_resized());
        let joined = view.clone();
        view.merge(None, List { group: DiskId(8), ..list(60, &[5], &[]) }, [identity(5, 50)].into());
        assert_eq!(view, joined);
    }

    #[test]
    fn a_route_in_the_file_holds_until_the_id_has_another_name() {
        let (mut view, (id, listed)) = (view(), identity(1, 0));
        let own = Identity { address: ([10, 0, 0, 9], 1).into(), ..listed.clone() };
        view.merge(Some(MemberId(2)), list(0, &[0, 1, 2], &[]), [(id, own.clone())].into());
        assert_eq!(view.identities[&id], listed, "a third member may only have a route");
        view.merge(Some(id), list(0, &[0, 1, 2], &[]), [(id, own.clone())].into());
        assert_eq!((&view.identities[&id], view.route(id)), (&own, Some(&listed.address)));
        view.learn(id, Identity { name: "other".into(), enrolled: Slot(9), ..own.clone() });
        view.learn(id, Identity { enrolled: Slot(8), ..listed });
        assert_eq!((view.name(id), view.route(id)), (Some("other"), Some(&own.address)));
    }
}
