//! The client's address behind trusted proxies.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;

use crate::Network;

const HOPS_MAX: usize = 16;

/// The nearest hop that is not a trusted proxy. `X-Forwarded-For` is read from the right, because the client
/// writes whatever is further left. At a malformed entry, the proxy that passed it on counts as the client.
pub fn client(peer: IpAddr, headers: &HeaderMap, trusted: &[Network]) -> IpAddr {
    let is_trusted = |address| trusted.iter().any(|network| network.contains(address));
    if !is_trusted(peer) {
        return peer;
    }
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let hops = entries.take(HOPS_MAX).map_while(parse);
    hops.fold(peer, |client, hop| if is_trusted(client) { hop } else { client })
}

fn parse(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    entry.parse().or_else(|_| entry.parse::<SocketAddr>().map(|with_port| with_port.ip())).ok()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;

    fn client_of(peer: &str, lines: &[&str]) -> String {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", line.as_bytes().try_into().unwrap());
        }
        client(peer.parse().unwrap(), &headers, &["10.0.0.0/8".to_owned().try_into().unwrap()]).to_string()
    }

    #[test]
    fn only_trusted_proxies_are_believed() {
        assert_eq!(client_of("192.0.2.9", &["192.0.2.1"]), "192.0.2.9");
        assert_eq!(client_of("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(client_of("10.0.0.1", &["192.0.2.1, unknown"]), "10.0.0.1");
        assert_eq!(client_of("::ffff:10.0.0.1", &["[2001:db8::1]:80", "10.0.0.2"]), "2001:db8::1");
    }

    #[test]
    fn nothing_that_the_client_sends_changes_its_address() {
        let (pieces, mut random) =
            (["10.0.0.3", "192.0.2.7", ",", ", ", "é", "[", ":"], StdRng::seed_from_u64(1));
        for length in 0..2000 {
            let forged: String = (0..length % 40).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            assert_eq!(
                client_of("10.0.0.1", &[&forged, &format!("{forged}, 192.0.2.1,10.0.0.2")]),
                "192.0.2.1"
            );
        }
    }
}
