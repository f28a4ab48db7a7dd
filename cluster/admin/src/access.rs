//! How an operator's command connects to a cluster: with the admin certificate, if TLS is on.

use agora_net::{Credentials, Dialer};
use agora_process::{ClusterFile, ClusterFileError, Role, Tls};

/// An operator's credentials. The default is plaintext.
#[derive(Clone, Debug, Default)]
pub struct Access(Option<Credentials>);

impl Access {
    /// Loads the admin certificate, if TLS is on.
    pub fn of(file: &ClusterFile) -> Result<Self, ClusterFileError> {
        file.credentials(Tls::ADMIN).map(Access).map_err(|error| ClusterFileError::Invalid(error.to_string()))
    }

    pub(crate) fn credentials(&self) -> Option<&Credentials> {
        self.0.as_ref()
    }

    /// A dialer for servers of this role.
    pub fn dialer(&self, server: Role) -> Dialer {
        Dialer::new(self.0.as_ref(), server.into())
    }

    /// An HTTP client for servers of this role.
    pub fn http(&self, server: Role) -> reqwest::Client {
        self.dialer(server).http().build().unwrap_or_default()
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.0.is_some() { "https" } else { "http" }
    }
}
