//! The released membership types, whose addresses are [interned](HostPort::intern).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use agora_net::HostPort;

use super::address_book::Peers;
use super::change::{Action, MembershipChange};

/// Name and [interned](HostPort::intern) address by member id.
pub type Seats = BTreeMap<usize, (String, SocketAddr)>;

pub(crate) fn peers(members: &Seats) -> Peers {
    members.iter().map(|(id, (name, address))| (*id, (name.clone(), (*address).into()))).collect()
}

/// A [`MembershipChange`] with an [interned](HostPort::intern) address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeatChange {
    /// Adds a member.
    Add {
        /// A member id that was never used.
        seat: usize,
        /// The node's name.
        name: String,
        /// The address of its services.
        address: SocketAddr,
    },
    /// Removes a member. Name and address guard against a mistaken id.
    Remove {
        /// The member id.
        seat: usize,
        /// The expected name.
        name: String,
        /// The expected address, if it is to be checked.
        address: Option<SocketAddr>,
    },
}

impl SeatChange {
    /// [`MembershipChange::parse`], then [`HostPort::intern`].
    pub fn parse(seat: u64, name: String, address: &str, remove: bool) -> Result<SeatChange, String> {
        let MembershipChange { id: seat, name, action } =
            MembershipChange::parse(seat, name, address, remove)?;
        let intern = |address: HostPort| address.intern().map_err(|error| error.to_string());
        Ok(match action {
            Action::Add(at) => SeatChange::Add { seat, name, address: intern(at)? },
            Action::Remove(at) => SeatChange::Remove { seat, name, address: at.map(intern).transpose()? },
        })
    }
}

impl From<SeatChange> for MembershipChange {
    fn from(change: SeatChange) -> Self {
        let (id, name, action) = match change {
            SeatChange::Add { seat, name, address } => (seat, name, Action::Add(address.into())),
            SeatChange::Remove { seat, name, address } => {
                (seat, name, Action::Remove(address.map(Into::into)))
            }
        };
        MembershipChange { id, name, action }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_survives_the_released_type() {
        for (address, remove) in [("db6:7206", false), ("db6:7206", true), ("", true)] {
            let released = SeatChange::parse(5, "product-6".into(), address, remove).unwrap();
            assert_eq!(MembershipChange::parse(5, "product-6".into(), address, remove), Ok(released.into()));
        }
    }
}
