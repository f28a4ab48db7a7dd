//! Accounts and sessions.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An account to be created.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct NewAccount {
    /// Unique among the buyers, or among the sellers.
    pub username: String,
    /// The password.
    pub password: String,
    /// The name that others see.
    pub display_name: String,
}

impl NewAccount {
    /// Creates the request from its fields.
    pub fn new(
        username: impl Into<String>,
        password: impl Into<String>,
        display_name: impl Into<String>,
    ) -> Self {
        NewAccount { username: username.into(), password: password.into(), display_name: display_name.into() }
    }
}

impl fmt::Debug for NewAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewAccount")
            .field("username", &self.username)
            .field("password", &"…")
            .field("display_name", &self.display_name)
            .finish()
    }
}

#[derive(Serialize)]
pub(crate) struct Credentials<'a> {
    pub username: &'a str,
    pub password: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_format: Option<&'a str>,
}

#[derive(Deserialize)]
pub(crate) struct AccountCreated {
    #[serde(alias = "buyer_id", alias = "seller_id")]
    pub user_id: u64,
}

/// The login response of either role's frontend.
#[derive(Deserialize)]
pub(crate) struct OpenedSession {
    pub token: String,
    pub buyer_id: Option<u64>,
    pub seller_id: Option<u64>,
    pub idle_timeout_s: u64,
    #[serde(default)]
    pub frontends: std::collections::BTreeSet<String>,
}

/// A login session. `Debug` redacts the token.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct Session {
    /// The secret bearer token that authenticates later calls.
    pub token: String,
    /// The id of the buyer or seller.
    pub user_id: u64,
    /// Seconds of inactivity after which the session expires.
    pub idle_timeout_s: u64,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("token", &"…")
            .field("user_id", &self.user_id)
            .field("idle_timeout_s", &self.idle_timeout_s)
            .finish()
    }
}
