//! The frontends' origins, as a browser spells them.

use std::collections::BTreeSet;

use agora_proto::common::Role;
use agora_runtime::{ClusterConfig, Endpoint};
use axum::http::{HeaderMap, header};

const LOOPBACK: [&str; 2] = ["localhost", "127.0.0.1"];
const PROXY_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "via"];

/// The frontends under one spelling of the loopback address.
#[derive(Clone, Default)]
pub struct Site {
    /// All of this role.
    pub siblings: Vec<String>,
    /// One of the other role.
    pub counterpart: String,
}

/// Every spelling.
#[derive(Clone)]
pub struct Origins([Site; LOOPBACK.len()]);

impl Origins {
    pub fn new(cluster: &ClusterConfig, role: Role) -> Self {
        let (own, other) = if role == Role::Buyer {
            (&cluster.buyer, &cluster.seller)
        } else {
            (&cluster.seller, &cluster.buyer)
        };
        let default_port = if cluster.tls.is_some() { ":443" } else { ":80" };
        Origins(LOOPBACK.map(|spelling| {
            let origin = |frontend: &Endpoint| {
                let (url, host) = (cluster.url(&frontend.address), frontend.address.host());
                let url = url.strip_suffix(default_port).unwrap_or(&url);
                if LOOPBACK.contains(&host.as_str()) { url.replace(&host, spelling) } else { url.to_owned() }
            };
            Site {
                siblings: own.iter().map(origin).collect(),
                counterpart: other.first().map(origin).unwrap_or_default(),
            }
        }))
    }

    pub(crate) fn siblings(&self) -> Vec<String> {
        self.0.iter().flat_map(|site| site.siblings.clone()).collect()
    }

    /// All frontends of this role, for a client that [may learn them](Self::seen_by).
    pub(crate) fn siblings_for(&self, request: &HeaderMap) -> BTreeSet<String> {
        if self.seen_by(request).siblings.is_empty() {
            BTreeSet::new()
        } else {
            self.siblings().into_iter().collect()
        }
    }

    /// Empty behind a load balancer, whose users cannot reach internal addresses and should not learn them.
    pub fn seen_by(&self, request: &HeaderMap) -> Site {
        let is_direct = !PROXY_HEADERS.iter().any(|name| request.contains_key(*name));
        let host = request.get(header::HOST).and_then(|host| host.to_str().ok());
        let is_host = |origin: &String| origin.rsplit('/').next() == host;
        self.0.iter().find(|site| is_direct && site.siblings.iter().any(is_host)).cloned().unwrap_or_default()
    }
}

impl Site {
    /// Each with a leading space. CSP has no syntax for IPv6 literals, so those are allowed by port.
    pub(crate) fn csp_sources(&self) -> String {
        let source = |origin: &String| match origin.split_once('[').zip(origin.split_once(']')) {
            Some(((scheme, _), (_, port))) => format!(" {scheme}*{port}"),
            None => format!(" {origin}"),
        };
        self.siblings.iter().map(source).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_direct_visitors_learn_the_siblings_and_in_their_own_spelling() {
        let mut cluster = ClusterConfig::standard("data".into(), || ([127, 0, 0, 1], 1).into());
        for (frontend, address) in cluster.buyer.iter_mut().zip(["a.example:80", "[::1]:2", "localhost:3"]) {
            frontend.address = address.parse().unwrap();
        }
        let sources = |headers: &[(&str, &str)]| {
            let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            Origins::new(&cluster, Role::Buyer).seen_by(&headers.collect()).csp_sources()
        };
        for host in LOOPBACK {
            let expected = format!(" http://a.example http://*:2 http://{host}:3 http://{host}:1");
            assert_eq!(sources(&[("host", &format!("{host}:1"))]), expected);
        }
        assert_eq!(sources(&[("host", "shop.example")]), "");
        assert_eq!(sources(&[("host", "a.example"), ("x-forwarded-for", "10.0.0.1")]), "");
    }
}
