//! The input and result of a deduplication lookup.

use agora_proto::system::Header;
use bytes::Bytes;

/// A command that must take effect once.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The hash of its idempotency key.
    pub key: [u8; 32],
    /// The hash of the request.
    pub fingerprint: [u8; 32],
    /// Its owner and its client session.
    pub header: Header,
}

impl Call {
    /// An owner and its complement are two shares of the same user.
    pub(super) fn user(&self) -> u64 {
        self.header.owner.min(!self.header.owner)
    }
}

/// The result of looking up a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// It is unknown: apply it and record the response.
    New,
    /// It was applied, with this response.
    Answered(Bytes),
    /// Its key belongs to another request.
    Reused,
    /// Its owner is over budget.
    Full,
    /// Its record may have been freed, so it must not be applied.
    Expired,
}
