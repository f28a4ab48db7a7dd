//! Idempotency keys that say which operation they are for.
//!
//! One key serves for one request. Where a user's other requests are remembered in another database, that takes a write there, too.
//! But a key that begins with an operation's prefix is refused by all other operations, so nobody else has to hear of it.

/// An operation that is quicker with a key that says that it is for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To open a session.
    Login,
    /// To end the session that asks. Such a key is that session's: another one may use the same. So it is not for ending all of a
    /// user's sessions, which a repeat in a later session would do once more.
    Logout,
    /// To vote on an item.
    Feedback,
}

impl Purpose {
    /// How its keys begin.
    pub const fn prefix(self) -> &'static str {
        match self {
            Purpose::Login => "agora.login.",
            Purpose::Logout => "agora.logout.",
            Purpose::Feedback => "agora.feedback.",
        }
    }

    /// What this key says that it is for, if it does.
    pub fn of_key(key: &[u8]) -> Option<Purpose> {
        let all = [Purpose::Login, Purpose::Logout, Purpose::Feedback];
        all.into_iter().find(|purpose| key.starts_with(purpose.prefix().as_bytes()))
    }
}
