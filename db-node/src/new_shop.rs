//! The identity that a restore gives to its stores.

use agora_group::Seed;
use agora_identity::wire::Wire;
use agora_identity::{Change, Record, ShopId};
use agora_machine::{StateMachine, shop_command};

/// The shop that a restore makes of three stores. Its methods create the data directories of all members of a store in
/// `config`, as a new group, and block. They fail if a directory exists or a disk fails; the caller then removes what
/// was created.
#[derive(Clone, Copy, Debug)]
pub struct NewShop(Option<ShopId>);

impl NewShop {
    /// For stores that are restored one by one. They get their identity when they meet.
    pub(crate) const UNNAMED: NewShop = NewShop(None);

    /// A shop with a new id.
    pub fn random() -> NewShop {
        NewShop(Some(ShopId(rand::random())))
    }

    /// Replaces the record of the shop that the state comes from.
    pub(crate) fn seed<M: StateMachine>(self, mut state: M) -> Seed {
        let restore = Change::Restore(self.0.map(Record::restored));
        state.apply(state.log_time(), &shop_command(&restore.to_wire()));
        Seed::new(state)
    }
}
