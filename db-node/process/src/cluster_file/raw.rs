//! The serde form of the cluster file, in which a frontend has more keys than an [`Endpoint`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use agora_net::Address;
use serde::{Deserialize, Serialize};

use super::{Accounts, Admission, ClusterFile, Endpoint, Financial, Http, Links, Log, Seats, Tls};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawClusterFile {
    cluster: String,
    data: PathBuf,
    customer: Vec<Endpoint>,
    product: Vec<Endpoint>,
    buyer: Vec<Frontend>,
    seller: Vec<Frontend>,
    financial: Financial,
    #[serde(default)]
    links: Links,
    #[serde(default)]
    admission: Admission,
    #[serde(default)]
    log: Log,
    #[serde(default, skip_serializing_if = "crate::Timing::is_default")]
    timing: crate::Timing,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    moves: BTreeMap<String, u32>,
    #[serde(default, skip_serializing_if = "Seats::are_unchanged")]
    seats: Seats,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<Tls>,
    #[serde(default, skip_serializing_if = "Http::is_default")]
    http: Http,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    listen: BTreeMap<String, Address>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metrics: BTreeMap<String, Address>,
    #[serde(default, skip_serializing_if = "Accounts::is_default")]
    accounts: Accounts,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Frontend {
    name: String,
    address: Address,
    #[serde(skip_serializing_if = "Option::is_none")]
    tcp: Option<Address>,
}

impl From<RawClusterFile> for ClusterFile {
    fn from(file: RawClusterFile) -> Self {
        let tcp =
            file.buyer.iter().chain(&file.seller).filter_map(|it| Some((it.name.clone(), it.tcp?))).collect();
        let endpoint = |Frontend { name, address, .. }| Endpoint { name, address: address.0 };
        let [buyer, seller] = [file.buyer, file.seller].map(|all| all.into_iter().map(endpoint).collect());
        ClusterFile {
            buyer,
            seller,
            tcp,
            cluster: file.cluster,
            data: file.data,
            customer: file.customer,
            product: file.product,
            financial: file.financial,
            links: file.links,
            admission: file.admission,
            log: file.log,
            timing: file.timing,
            moves: file.moves,
            seats: file.seats,
            tls: file.tls,
            http: file.http,
            listen: file.listen,
            metrics: file.metrics,
            accounts: file.accounts,
        }
    }
}

impl From<ClusterFile> for RawClusterFile {
    fn from(file: ClusterFile) -> Self {
        let frontend = |Endpoint { name, address }| Frontend {
            tcp: file.tcp.get(&name).copied(),
            name,
            address: Address(address),
        };
        let [buyer, seller] = [file.buyer, file.seller].map(|all| all.into_iter().map(frontend).collect());
        RawClusterFile {
            buyer,
            seller,
            cluster: file.cluster,
            data: file.data,
            customer: file.customer,
            product: file.product,
            financial: file.financial,
            links: file.links,
            admission: file.admission,
            log: file.log,
            timing: file.timing,
            moves: file.moves,
            seats: file.seats,
            tls: file.tls,
            http: file.http,
            listen: file.listen,
            metrics: file.metrics,
            accounts: file.accounts,
        }
    }
}
