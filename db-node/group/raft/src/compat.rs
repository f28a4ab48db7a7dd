//! The released method that takes an interned address. It must be in the crate that defines its type.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use agora_group_replica::compat::SeatChange;
use agora_group_replica::membership::Changed;

use crate::membership::roster::Roster;

impl Roster {
    /// See [`Roster::submit`].
    pub async fn change(&self, change: SeatChange) -> Changed {
        self.submit(change.into()).await
    }
}
