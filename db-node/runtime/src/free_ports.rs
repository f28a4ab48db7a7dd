//! Port reservation for the clusters of tests and benchmarks.
//!
//! A port found free stays unbound for a while, so two clusters that start together could pick the same one.
//! Each therefore locks a block of ports by listening on its first. That lock is machine-wide, and the
//! operating system releases it when the process dies.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// Below the ephemeral range, so that no outgoing connection takes the port of a node that is restarting.
const PORTS: std::ops::Range<u16> = 10_240..32_000;
/// Ports in a block, including the lock.
const BLOCK: u16 = 64;

/// Consecutive free ports on 127.0.0.1, reserved until this is dropped.
#[derive(Debug)]
pub struct FreePorts {
    claim: TcpListener,
    next: u16,
    end: u16,
}

impl FreePorts {
    /// Reserves `count` ports.
    ///
    /// # Errors
    /// `count` exceeds 63, or no block is free.
    pub fn claim(count: u16) -> io::Result<Self> {
        if count >= BLOCK {
            return Err(io::Error::other(format!("at most {} ports can be claimed at once", BLOCK - 1)));
        }
        let blocks = PORTS.len() as u32 / u32::from(BLOCK);
        // Spreads concurrent processes over the blocks.
        let first = std::process::id().wrapping_mul(0x9e37_79b1) % blocks;
        let block = |n: u32| PORTS.start + ((first + n) % blocks) as u16 * BLOCK;
        (0..blocks).find_map(|n| Self::claim_block(block(n), count)).ok_or_else(|| {
            let range = format!("{} to {}", PORTS.start, PORTS.end - 1);
            io::Error::new(io::ErrorKind::AddrInUse, format!("no block of ports is free in {range}"))
        })
    }

    fn claim_block(start: u16, count: u16) -> Option<Self> {
        let claim = TcpListener::bind(local(start)).ok()?;
        let (next, end) = (start + 1, start + 1 + count);
        // An unrelated program may be using some of them.
        let all_free = (next..end).all(|port| TcpListener::bind(local(port)).is_ok());
        all_free.then_some(FreePorts { claim, next, end })
    }
}

impl Iterator for FreePorts {
    type Item = SocketAddr;

    fn next(&mut self) -> Option<SocketAddr> {
        debug_assert!(self.claim.local_addr().is_ok());
        let port = (self.next < self.end).then_some(self.next)?;
        self.next += 1;
        Some(local(port))
    }
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn concurrent_claims_get_distinct_blocks() {
        let claim = || std::thread::spawn(|| FreePorts::claim(19).unwrap());
        let claimed: Vec<FreePorts> =
            (0..8).map(|_| claim()).collect::<Vec<_>>().into_iter().map(|it| it.join().unwrap()).collect();
        let firsts: BTreeSet<u16> = claimed.iter().map(|ports| ports.next).collect();
        assert_eq!(firsts.len(), 8);
        for ports in claimed {
            let (first, addresses) = (ports.next, ports.collect::<Vec<_>>());
            assert_eq!(addresses.len(), 19);
            assert!(addresses.iter().all(|address| (first..first + BLOCK).contains(&address.port())));
        }
    }

    #[test]
    fn a_block_with_a_bound_port_is_skipped() {
        let ports = FreePorts::claim(2).unwrap();
        let start = ports.next - 1;
        assert!(FreePorts::claim_block(start, 2).is_none(), "it is claimed");
        // Bind before releasing the block: after that, another test may be probing this port.
        let other = TcpListener::bind(local(start + 2)).unwrap();
        drop(ports);
        assert!(FreePorts::claim_block(start, 2).is_none());
        drop(other);
        assert!(FreePorts::claim(BLOCK).is_err(), "more than a block has");
    }
}
