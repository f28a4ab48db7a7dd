//! The emulated round-trip time between database nodes.

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use agora_launcher::StartOptions;
use agora_proto::{TimeError, TimeUnit};
use agora_runtime::Role;
use agora_workload::network::{Cut, Direction, Flow, Network};
use agora_workload::{Callers, Proxies};
use serde::{Deserialize, Serialize};

const MAX_MS: f64 = 1000.0;

/// In milliseconds. Zero is plain loopback, without proxies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rtt(f64);

impl Rtt {
    pub fn is_zero(&self) -> bool {
        self.0 == 0.0
    }

    pub fn duration(self) -> Duration {
        Duration::from_secs_f64(self.0 / 1e3)
    }

    /// A suffix for a report's heading.
    pub fn label(self) -> String {
        if self.is_zero() { String::new() } else { format!(", RTT {self} ms") }
    }

    /// Routes the links within each group through delaying proxies. Only addresses change, so this works
    /// with any build.
    pub(crate) async fn emulate(self, options: &mut StartOptions) -> io::Result<Option<Network>> {
        if self.is_zero() {
            return Ok(None);
        }
        let Proxies { network, views, .. } = Proxies::start(&options.config, Callers::Groups).await?;
        let one_way = Flow::Delayed(self.duration() / 2);
        for (name, proxied) in views {
            network.inflict(Cut::of(&name, Direction::Both, one_way));
            let view = options.views.entry(name).or_insert_with(|| options.config.clone());
            Role::GROUPS
                .into_iter()
                .for_each(|role| *view.endpoints_mut(role) = proxied.endpoints(role).into());
        }
        Ok(Some(network))
    }
}

impl FromStr for Rtt {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        TimeUnit::Milliseconds.parse(text, 0.0..=MAX_MS).map(|rtt| Rtt(rtt.as_nanos() as f64 / 1e6))
    }
}

impl fmt::Display for Rtt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use agora_admin::Ports;

    use super::*;

    #[test]
    fn only_times_in_range_parse() {
        assert_eq!(
            ["0.5", "10ms", "1s"].map(|text| text.parse::<Rtt>().unwrap()),
            [0.5, 10.0, 1000.0].map(Rtt)
        );
        for wrong in ["", "-1", "NaN", "inf", "1001", "2s"] {
            assert!(wrong.parse::<Rtt>().is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn only_group_members_are_proxied_and_they_keep_their_own_settings() {
        let mut options = StartOptions::standard("data", Ports::Free).unwrap();
        options.replicate_ledger();
        let mut slow = options.config.clone();
        slow.links.delay_ms_max = 25;
        options.views.insert("customer-1".into(), slow);
        let _network = Rtt(10.0).emulate(&mut options).await.unwrap();
        let slow = &options.views["customer-1"];
        assert_eq!((options.views.len(), slow.links.delay_ms_max), (13, 25));
        assert_ne!(slow.customer[1], options.config.customer[1]);
        let second = |config: &agora_runtime::ClusterConfig| config.endpoints(Role::Financial)[1].clone();
        assert_ne!(second(&options.views["financial"]), second(&options.config));
    }
}
