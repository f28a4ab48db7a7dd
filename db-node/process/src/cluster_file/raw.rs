//! The serde form of the cluster file, whose tables have more keys than the public types have fields.

use std::collections::BTreeMap;
use std::path::PathBuf;

use agora_net::Address;
use serde::{Deserialize, Serialize};

use super::compat::MemberIds;
use super::{
    Accounts, Admission, ClusterFile, Endpoint, Financial, Http, Links, Log, Role, Seats, Shop, Tls,
};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawClusterFile {
    cluster: String,
    data: PathBuf,
    customer: Vec<Endpoint>,
    product: Vec<Endpoint>,
    buyer: Vec<Frontend>,
    seller: Vec<Frontend>,
    financial: RawFinancial,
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
    #[serde(default, skip_serializing_if = "RawSeats::are_unchanged")]
    seats: RawSeats,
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
    #[serde(default, skip_serializing_if = "Shop::is_default")]
    shop: Shop,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Frontend {
    name: String,
    address: Address,
    #[serde(skip_serializing_if = "Option::is_none")]
    tcp: Option<Address>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFinancial {
    name: String,
    address: Address,
    #[serde(default = "super::default_approval_rate")]
    approval_rate: f64,
    #[serde(default)]
    seed: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<Endpoint>,
}

/// Keys without a value are not written, so that builds without them can read the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawSeats {
    changes: u64,
    next: usize,
    #[serde(skip_serializing_if = "is_zero")]
    next_customer: usize,
    #[serde(skip_serializing_if = "is_zero")]
    next_financial: usize,
    product: BTreeMap<String, usize>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    customer: BTreeMap<String, usize>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    financial: BTreeMap<String, usize>,
}

impl RawSeats {
    fn are_unchanged(&self) -> bool {
        self.changes == 0
    }
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl From<RawClusterFile> for ClusterFile {
    fn from(file: RawClusterFile) -> Self {
        let tcp =
            file.buyer.iter().chain(&file.seller).filter_map(|it| Some((it.name.clone(), it.tcp?))).collect();
        let endpoint = |Frontend { name, address, .. }| Endpoint { name, address: address.0 };
        let [buyer, seller] = [file.buyer, file.seller].map(|all| all.into_iter().map(endpoint).collect());
        let RawFinancial { name, address, approval_rate, seed, members } = file.financial;
        let RawSeats { changes, next, next_customer, next_financial, product, customer, financial } =
            file.seats;
        // Quoted, so that it is no private key and validation refuses it.
        let public = |(name, moves): (String, u32)| {
            (if name.contains('/') { format!("'{name}'") } else { name }, moves)
        };
        let mut parsed = ClusterFile {
            buyer,
            seller,
            tcp,
            cluster: file.cluster,
            data: file.data,
            customer: file.customer,
            product: file.product,
            financial: Financial { name, address: address.0, approval_rate, seed },
            links: file.links,
            admission: file.admission,
            log: file.log,
            timing: file.timing,
            moves: file.moves.into_iter().map(public).collect(),
            seats: Seats { changes, next, product },
            tls: file.tls,
            http: file.http,
            listen: file.listen,
            metrics: file.metrics,
            accounts: file.accounts,
        };
        parsed.set_shop(file.shop);
        parsed.set_further_ledger_members(members.into_iter());
        parsed.set_member_ids(Role::Customer, MemberIds { next: next_customer, by_name: customer });
        parsed.set_member_ids(Role::Financial, MemberIds { next: next_financial, by_name: financial });
        parsed
    }
}

impl From<ClusterFile> for RawClusterFile {
    fn from(file: ClusterFile) -> Self {
        let (moves, members) = (file.move_counts(), file.endpoints(Role::Financial).split_off(1));
        let shop = file.shop();
        let [customer, financial] = [Role::Customer, Role::Financial].map(|role| file.member_ids(role));
        let seats = RawSeats {
            changes: file.seats.changes,
            next: file.seats.next,
            next_customer: customer.next,
            next_financial: financial.next,
            product: file.seats.product,
            customer: customer.by_name,
            financial: financial.by_name,
        };
        let Financial { name, address, approval_rate, seed } = file.financial;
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
            financial: RawFinancial { name, address: Address(address), approval_rate, seed, members },
            links: file.links,
            admission: file.admission,
            log: file.log,
            timing: file.timing,
            moves,
            seats,
            tls: file.tls,
            http: file.http,
            listen: file.listen,
            metrics: file.metrics,
            accounts: file.accounts,
            shop,
        }
    }
}
