//! For bench.

pub(crate) use agora_admin::Access;
use agora_clients::{Client, ClientOptions};
use agora_process::{ClusterFile, Tls};

/// A buyer or seller client that trusts the cluster's CA.
pub(crate) fn client<R: agora_clients::Role>(
    file: &ClusterFile,
    servers: Vec<String>,
    options: ClientOptions,
) -> Result<Client<R>, agora_clients::Error> {
    let ca = file.tls.as_ref().map(|tls| tls.files(Tls::ADMIN).ca);
    Client::with_ca_cert(servers, options, ca.as_deref())
}
