//! The launcher's control socket: JSON lines over a Unix socket in the data directory.
//!
//! All requests go through the launcher because, as the parent, only it can restart a process and knows which
//! are alive. The socket's directory is accessible only to its owner.

pub(crate) mod client;
pub(crate) mod running;
pub(crate) mod server;

use agora_admin::{Checksums, ClusterStatus};
use agora_runtime::Role;
use serde::{Deserialize, Serialize};

/// A request to the launcher, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub enum Request {
    /// Report the status of each process.
    Status {
        /// Include state checksums.
        #[serde(default)]
        checksums: bool,
        /// The customer slot and the product log index at which to compute them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<(u64, u64)>,
    },
    /// Send SIGKILL.
    Kill {
        /// Its name, or an alias.
        name: String,
    },
    /// Send SIGTERM and wait for the exit.
    Terminate {
        /// Its name, or an alias.
        name: String,
    },
    /// Send SIGSTOP.
    Pause {
        /// Its name, or an alias.
        name: String,
    },
    /// Send SIGCONT.
    Resume {
        /// Its name.
        name: String,
    },
    /// Restart a process without waiting for readiness.
    Start {
        /// Its name.
        name: String,
    },
    /// Restart a process and wait until it is ready, unless its group lacks a quorum.
    Restart {
        /// Its name, or an alias.
        name: String,
    },
    /// Restart a database node with an empty data directory, and wait until it has rejoined.
    #[serde(rename = "replace-node")]
    ReplaceNode {
        /// Its name, or an alias.
        name: String,
        /// Its new address, if it moves.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        address: Option<agora_net::HostPort>,
    },
    /// Add a node to a database, and wait until it has caught up and votes.
    #[serde(rename = "add-node")]
    AddNode {
        /// Which database.
        database: Role,
        /// Its name; by default the next number.
        #[serde(default)]
        name: Option<String>,
    },
    /// Remove a database node from its group, stop it, and set its data aside.
    #[serde(rename = "remove-node")]
    RemoveNode {
        /// Its name, or an alias.
        name: String,
    },
    /// Cut these processes off from all others.
    Partition {
        /// Their names, or aliases.
        names: Vec<String>,
    },
    /// Delay what a process sends to the others.
    Delay {
        /// Its name, or an alias.
        name: String,
        /// By how much; 0 ends it.
        ms: u64,
    },
    /// End all network faults.
    Heal,
    /// Report the network faults.
    Faults,
    /// Stop the whole cluster, and the launcher.
    Stop,
}

impl Request {
    /// A status request with these checksums.
    pub fn status(checksums: Checksums) -> Request {
        let at = match checksums {
            Checksums::At { customer, product } => Some((customer, product)),
            Checksums::Skip | Checksums::Compute => None,
        };
        Request::Status { checksums: checksums != Checksums::Skip, at }
    }
}

/// The launcher's response, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Response {
    /// The result of a status request.
    Status(ClusterStatus),
    /// Each network fault in words, with the address of each process that it names.
    Faults(Vec<(agora_net::HostPort, String)>),
    /// Success, with the name of the process.
    Done(String),
    /// Success, with a message for the user.
    Told(String),
    /// Failure, with its cause.
    Error(String),
    /// Refused during shutdown.
    Stopping,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_plain_json() {
        let line = r#"{"do":"kill","name":"product-leader"}"#;
        let request: Request = serde_json::from_str(line).unwrap();
        assert_eq!(request, Request::Kill { name: "product-leader".into() });
        assert_eq!(serde_json::to_string(&request).unwrap(), line);
        let status: Request = serde_json::from_str(r#"{"do":"status"}"#).unwrap();
        assert_eq!(status, Request::Status { checksums: false, at: None });
        let line = r#"{"do":"replace-node","name":"customer-2","address":"10.0.0.9:7102"}"#;
        let request: Request = serde_json::from_str(line).unwrap();
        let address = "10.0.0.9:7102".parse().ok();
        assert_eq!(request, Request::ReplaceNode { name: "customer-2".into(), address });
        assert_eq!(serde_json::to_string(&request).unwrap(), line);
        assert!(serde_json::from_str::<Request>(r#"{"do":"dance"}"#).is_err());
    }
}
