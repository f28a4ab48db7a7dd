//! The command line of a database node.

use std::path::PathBuf;

use agora_identity::Store;
use agora_proto::v1::{customer, product};
use agora_runtime::Role;
use clap::{Parser, ValueEnum};
use prost::Message;

/// One member of a database group. It listens on its address in the cluster file, and stores its data
/// under the cluster's data directory.
#[derive(Debug, Parser)]
#[command(name = "db-node", version)]
pub(crate) struct Args {
    /// Which database.
    pub(crate) database: Kind,
    /// The node's name in the cluster file, as in customer-1.
    #[arg(long)]
    pub(crate) name: String,
    /// The cluster file.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
}

/// The replicated groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Accounts, sessions, carts, purchases; replicated by atomic broadcast.
    Customer,
    /// Items, search, stock, reservations, feedback; replicated by Raft.
    Product,
    /// The ledger, which the financial service runs; replicated by Raft.
    #[value(skip)]
    Financial,
}

impl Kind {
    pub(crate) fn role(self) -> Role {
        match self {
            Kind::Customer => Role::Customer,
            Kind::Product => Role::Product,
            Kind::Financial => Role::Financial,
        }
    }

    pub(crate) fn store(self) -> Store {
        match self {
            Kind::Customer => Store::Customer,
            Kind::Product => Store::Product,
            Kind::Financial => Store::Ledger,
        }
    }

    /// The name used in status replies and identity files.
    pub(crate) fn name(self) -> &'static str {
        self.store().name()
    }

    /// A constant-time query, to serve as a read barrier. The product database and the ledger answer with their totals.
    pub(crate) fn barrier_query(self) -> Vec<u8> {
        match self {
            Kind::Customer => {
                let body = customer::query::Body::GetUnfinished(customer::GetUnfinished {});
                customer::Query::from(body).encode_to_vec()
            }
            Kind::Product => {
                let body = product::query::Body::GetTotals(product::GetTotals {});
                product::Query::from(body).encode_to_vec()
            }
            Kind::Financial => agora_ledger::requests::get_totals().encode_to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Args::command().debug_assert();
        let args = Args::try_parse_from(["db-node", "product", "--name", "product-1", "--config", "c.toml"])
            .unwrap();
        assert_eq!((args.database, args.name.as_str()), (Kind::Product, "product-1"));
    }

    #[test]
    fn wrong_arguments_are_refused() {
        for wrong in [
            vec!["db-node"],
            vec!["db-node", "orders", "--name", "x", "--config", "c"],
            vec!["db-node", "product"],
        ] {
            assert!(Args::try_parse_from(wrong).is_err());
        }
    }
}
