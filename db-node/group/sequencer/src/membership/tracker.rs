//! The driver's side of membership: feeds the view from the log, and stores it.

use std::sync::Arc;

use agora_broadcast::{Delivery, Member, MemberId, MemberList, ProposalId, ResizeRefused, Slot};
use agora_proto::broadcast as pb;
use prost::Message;
use tokio::sync::watch;

use super::encoding;
use super::view::{Identity, List, SharedView, Standing, View};

/// The WAL's metadata key. It is absent until the group is resized.
pub(crate) const STORED_VIEW: &str = "members";

/// No client waits for a note, and the ids of other proposals start at 1.
const NOTE: ProposalId = ProposalId(0);

/// A change for the driver to hand to the protocol.
pub(crate) struct Request {
    pub(crate) member: MemberId,
    /// `None` to retire the member.
    pub(crate) enroll: Option<Identity>,
    /// The last change of the list that the policy saw.
    pub(crate) judged_by: Slot,
}

pub(crate) struct Tracker {
    view: SharedView,
    changes: watch::Receiver<View>,
    committed: Option<Arc<MemberList>>,
    stored: Option<Vec<u8>>,
}

/// What the driver must do after the view has changed.
pub(crate) struct Update {
    pub(crate) members: Vec<MemberId>,
    pub(crate) is_removed: bool,
    pub(crate) to_store: Option<Vec<u8>>,
}

impl Tracker {
    /// Starts from the stored view. One that can't be read is dropped, since the log and the peers restore it.
    pub(crate) fn new(view: SharedView, stored: Option<Vec<u8>>, member: &Member) -> Tracker {
        let decoded = stored.as_deref().map(|bytes| encoding::view(pb::MemberView::decode(bytes).ok()?).ok());
        match decoded {
            Some(Some((list, identities))) => view.update(|view| view.merge(None, list, identities)),
            Some(None) => tracing::warn!("ignoring the stored member list, which is unreadable"),
            None => {}
        }
        let mut tracker = Tracker { changes: view.changes(), view, committed: None, stored };
        tracker.changes.mark_changed();
        tracker.follow_log(member);
        tracker
    }

    fn follow_log(&mut self, member: &Member) {
        let list = member.committed_members();
        if !list.is_none() && !self.committed.as_ref().is_some_and(|known| Arc::ptr_eq(known, list)) {
            self.view.update(|view| view.join(List::of(list)));
            self.committed = Some(Arc::clone(list));
        }
    }

    /// Call it before the slot is applied, so that whoever waits for a later command finds the member.
    pub(crate) fn delivered(&self, delivery: &Delivery) {
        if let Some((member, identity)) = encoding::enrolled(delivery) {
            self.view.update(|view| view.learn(member, identity));
        }
    }

    /// Takes in the protocol's list. `None` if the view is as at the last call.
    pub(crate) fn update(&mut self, member: &Member) -> Option<Update> {
        self.follow_log(member);
        if !self.changes.has_changed().unwrap_or(false) {
            return None;
        }
        let view = self.changes.borrow_and_update();
        let encoded = encoding::view_to(&view).map(|view| view.encode_to_vec());
        let is_needed = self.stored.is_some() || view.is_resized();
        let to_store = encoded.filter(|encoded| is_needed && self.stored.as_ref() != Some(encoded));
        self.stored = to_store.clone().or(self.stored.take());
        let members = view.ids().into_iter().collect();
        Some(Update { members, is_removed: view.standing() == Standing::Removed, to_store })
    }

    /// Hands a request to the protocol, unless the list that it was judged by is no longer the latest.
    pub(crate) fn request(member: &mut Member, request: Request) -> Result<(), ResizeRefused> {
        if member.committed_members().changed != request.judged_by {
            return Err(ResizeRefused::InProgress);
        }
        match &request.enroll {
            Some(identity) => {
                member.enroll(request.member, Some((NOTE, encoding::note(request.member, identity))))
            }
            None => member.retire(request.member),
        }
    }
}
