//! Name resolution by the system's resolver. Nothing is cached, so every connection sees the current address.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::host_port::HostPort;

/// IP addresses that are tried for one name.
const ADDRESSES_MAX: usize = 8;

type Lookup = watch::Receiver<Option<Result<Vec<SocketAddr>, String>>>;

/// A lookup can't be cancelled. Callers share it, so a resolver that hangs costs one thread per address.
static IN_FLIGHT: Mutex<BTreeMap<HostPort, Lookup>> = Mutex::new(BTreeMap::new());

impl HostPort {
    /// The current IP addresses, IPv4 first.
    ///
    /// # Errors
    /// The name does not resolve.
    pub fn resolve_blocking(&self) -> io::Result<Vec<SocketAddr>> {
        if let Some(socket) = self.socket_addr() {
            return Ok(vec![socket]);
        }
        let name = self.host();
        let found = (&*name, self.port()).to_socket_addrs();
        let found = found.map_err(|error| io::Error::other(format!("can't resolve {name}: {error}")))?;
        let mut found: Vec<_> = found.take(ADDRESSES_MAX).collect();
        found.sort_by_key(SocketAddr::is_ipv6);
        Ok(found)
    }

    /// [`HostPort::resolve_blocking`] on another thread.
    ///
    /// # Errors
    /// The name does not resolve.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if let Some(socket) = self.socket_addr() {
            return Ok(vec![socket]);
        }
        let mut lookup = self.lookup()?;
        let found = lookup.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
        found.unwrap_or(Ok(Vec::new())).map_err(io::Error::other)
    }

    fn lookup(&self) -> io::Result<Lookup> {
        let mut in_flight = IN_FLIGHT.lock();
        if let Some(lookup) = in_flight.get(self) {
            return Ok(lookup.clone());
        }
        let (done, lookup) = watch::channel(None);
        let address = self.clone();
        std::thread::Builder::new().name("resolver".into()).spawn(move || {
            let found = address.resolve_blocking().map_err(|error| error.to_string());
            IN_FLIGHT.lock().remove(&address);
            done.send_replace(Some(found));
        })?;
        in_flight.insert(self.clone(), lookup.clone());
        Ok(lookup)
    }
}
