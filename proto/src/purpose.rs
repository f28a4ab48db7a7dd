//! Idempotency keys scoped to one operation by a prefix.
//!
//! A key must not be reused for a different request. Enforcing that across both databases normally costs a
//! second write. Every other operation rejects a prefixed key, so that write is unnecessary.

/// An operation that is faster with a prefixed idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Opening a session.
    Login,
    /// Ending the calling session. The key is scoped to that session, so it cannot be used to end all of a
    /// user's sessions: a retry from a later session would execute again.
    Logout,
    /// Voting on an item.
    Feedback,
}

impl Purpose {
    /// The prefix of this operation's keys.
    pub const fn prefix(self) -> &'static str {
        match self {
            Purpose::Login => "agora.login.",
            Purpose::Logout => "agora.logout.",
            Purpose::Feedback => "agora.feedback.",
        }
    }

    /// The operation that the key's prefix names, if any.
    pub fn of_key(key: &[u8]) -> Option<Purpose> {
        let all = [Purpose::Login, Purpose::Logout, Purpose::Feedback];
        all.into_iter().find(|purpose| key.starts_with(purpose.prefix().as_bytes()))
    }
}
