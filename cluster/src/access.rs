//! How an operator's command connects to a cluster: with the admin certificate, if TLS is on.

use agora_clients::{Client, ClientOptions};
use agora_net::{Credentials, Dialer};
use agora_process::{ClusterFile, ClusterFileError, Role, Tls};

#[derive(Clone, Debug, Default)]
pub(crate) struct Access(Option<Credentials>);

impl Access {
    pub fn of(file: &ClusterFile) -> Result<Self, ClusterFileError> {
        file.credentials(Tls::ADMIN).map(Access).map_err(|error| ClusterFileError::Invalid(error.to_string()))
    }

    pub fn credentials(&self) -> Option<&Credentials> {
        self.0.as_ref()
    }

    pub fn dialer(&self, server: Role) -> Dialer {
        Dialer::new(self.0.as_ref(), server.into())
    }

    pub fn http(&self, server: Role) -> reqwest::Client {
        self.dialer(server).http().build().unwrap_or_default()
    }

    pub fn scheme(&self) -> &'static str {
        if self.0.is_some() { "https" } else { "http" }
    }
}

/// A buyer or seller client that trusts the cluster's CA.
pub(crate) fn client<R: agora_clients::Role>(
    file: &ClusterFile,
    servers: Vec<String>,
    options: ClientOptions,
) -> Result<Client<R>, agora_clients::Error> {
    let ca = file.tls.as_ref().map(|tls| tls.files(Tls::ADMIN).ca);
    Client::with_ca_cert(servers, options, ca.as_deref())
}
