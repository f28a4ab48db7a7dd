//! A cluster's addresses in printable form.

use agora_process::{ClusterFile, Endpoint};

/// The addresses for clients and tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// URLs of the buyer frontends.
    pub buyer: Vec<String>,
    /// URLs of the seller frontends.
    pub seller: Vec<String>,
    /// Addresses of the customer nodes.
    pub customer_db: Vec<String>,
    /// Addresses of the product nodes.
    pub product_db: Vec<String>,
    /// URL of the financial service.
    pub financial: String,
}

impl Endpoints {
    /// Collects them from a cluster file.
    pub fn of(file: &ClusterFile) -> Self {
        let urls = |endpoints: &[Endpoint]| endpoints.iter().map(|e| file.url(e.address)).collect();
        let addresses =
            |endpoints: &[Endpoint]| endpoints.iter().map(|e| e.host_port().to_string()).collect();
        Endpoints {
            buyer: urls(&file.buyer),
            seller: urls(&file.seller),
            customer_db: addresses(&file.customer),
            product_db: addresses(&file.product),
            financial: file.url(file.financial.address),
        }
    }
}
