//! Which user listens at an address of this machine, by the kernel's tables of sockets.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];
const LISTENING: &str = "0A";
/// Listeners come first. To fill a larger buffer, the kernel would go on to walk all connections.
const BUFFER_BYTES: usize = 512;

/// The user id of the listener that a connection to this address reaches.
pub fn user_at(address: SocketAddr) -> io::Result<u32> {
    for table in &TABLES[usize::from(address.ip().to_canonical().is_ipv6())..] {
        let rows = BufReader::with_capacity(BUFFER_BYTES, File::open(table)?).lines();
        if let Some(user) = user_in(rows, address)? {
            return Ok(user);
        }
    }
    let why = format!("no process of this machine listens at {address}");
    Err(io::Error::new(ErrorKind::ConnectionRefused, why))
}

/// Two users can't listen where one connection could reach either. But a table does not show whether `[::]` takes IPv4
/// too, so that counts only if nothing else matches.
fn user_in(rows: impl Iterator<Item = io::Result<String>>, address: SocketAddr) -> io::Result<Option<u32>> {
    let (ip, mut of_any) = (address.ip().to_canonical(), None);
    for row in rows {
        let Some((bound, user)) = listener(&row?).filter(|it| it.0.port() == address.port()) else {
            continue;
        };
        if bound.ip() == Ipv6Addr::UNSPECIFIED {
            of_any = Some(user);
        } else if bound.ip() == ip || bound.ip().is_unspecified() && ip.is_ipv4() {
            return Ok(Some(user));
        }
    }
    Ok(of_any)
}

fn listener(row: &str) -> Option<(SocketAddr, u32)> {
    let fields = Vec::from_iter(row.split_whitespace());
    let [_, local, _, LISTENING, _, _, _, user, ..] = fields[..] else { return None };
    let (ip, port) = local.split_once(':')?;
    // An address is printed as 32-bit words in the machine's byte order.
    let word = |at: usize| u32::from_str_radix(ip.get(8 * at..8 * at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = Vec::from_iter((0..4).map_while(word).flatten());
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(((ip, u16::from_str_radix(port, 16).ok()?).into(), user.parse().ok()?))
}

#[cfg(test)]
pub mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use nix::unistd::{Uid, geteuid, setfsuid};
    use rand::prelude::*;

    use super::*;

    /// A listener and its user, who is never root.
    pub fn listen(ip: &str, port: u16) -> io::Result<(TcpListener, u32)> {
        let user = if geteuid().is_root() { Uid::from_raw(4242) } else { geteuid() };
        let before = setfsuid(user);
        let listener = TcpListener::bind((ip, port));
        setfsuid(before);
        Ok((listener?, user.as_raw()))
    }

    #[test]
    fn a_listener_is_found_only_at_the_addresses_that_reach_it() {
        let at = |ip: &str, port| user_at((ip.parse::<IpAddr>().unwrap(), port).into()).ok();
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..20 {
            let ip = Ipv4Addr::new(127, random.random_range(1..=254), random.random(), 1).to_string();
            let (listener, user) = listen(&ip, 0).unwrap();
            let port = listener.local_addr().unwrap().port();
            assert_eq!((at(&ip, port), at(&format!("::ffff:{ip}"), port)), (Some(user), Some(user)));
            assert_eq!(at("127.255.0.1", port), None);
            drop(listener);
            assert_eq!(at(&ip, port), None);
        }
        // A machine may lack IPv6.
        for (bound, reached) in [("0.0.0.0", "127.0.0.9"), ("::1", "::1"), ("::", "127.0.0.9")] {
            let Ok((listener, user)) = listen(bound, 0) else { continue };
            assert_eq!(at(reached, listener.local_addr().unwrap().port()), Some(user), "{bound}");
        }
    }

    #[test]
    fn an_ipv6_wildcard_hides_no_other_listener() {
        let row = |(ip, user): (&str, u32)| {
            let bytes = ip.parse::<Ipv6Addr>().unwrap().octets();
            let word = |word: &[u8]| format!("{:08X}", u32::from_ne_bytes(word.try_into().unwrap()));
            Ok(format!("0: {}:1F40 0:0 0A 0:0 0:0 0 {user}", String::from_iter(bytes.chunks(4).map(word))))
        };
        for (other, user) in
            [("::ffff:127.0.0.1", 7), ("::ffff:0.0.0.0", 7), ("::ffff:127.0.0.2", 0), ("::1", 0)]
        {
            let rows = [("::", 0), (other, 7)].map(row).into_iter();
            assert_eq!(user_in(rows, ([127, 0, 0, 1], 8000).into()).unwrap(), Some(user), "{other}");
        }
    }

    #[test]
    fn a_row_that_is_cut_short_or_no_listener_names_nobody() {
        let ip = u32::from_ne_bytes([127, 0, 0, 1]);
        let row = format!("  0: {ip:08X}:1F40 00000000:0000 0A 00000000:00000000 00:00000000 00000000  7");
        assert_eq!(listener(&row), Some((([127, 0, 0, 1], 8000).into(), 7)));
        assert_eq!(listener(&row.replace(" 0A ", " 01 ")), None);
        assert!((0..row.len()).all(|end| listener(&row[..end]).is_none()));
    }
}
