//! The failure scenarios, and the parameters of one run.

use std::fmt;

use agora_launcher::Cluster;

/// Processes are killed at the midpoint of a run. Message loss lasts throughout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scenario {
    NoFailure,
    Frontends,
    ProductFollower,
    ProductLeader,
    CustomerSequencer,
    /// Two nodes of each database at once, including the leader and the sequencer.
    TwoOfEach,
    OnePercentLost,
    FivePercentLost,
}

impl Scenario {
    pub const ALL: [Scenario; 8] = [
        Scenario::NoFailure,
        Scenario::Frontends,
        Scenario::ProductFollower,
        Scenario::ProductLeader,
        Scenario::CustomerSequencer,
        Scenario::TwoOfEach,
        Scenario::OnePercentLost,
        Scenario::FivePercentLost,
    ];

    /// Both rates of message loss have the number 7.
    pub(crate) fn by_number(number: u8) -> impl Iterator<Item = Self> {
        Scenario::ALL.into_iter().filter(move |scenario| u8::from(*scenario) == number)
    }

    /// Distinguishes scenarios with the same number.
    pub fn variant(self) -> Option<&'static str> {
        match self {
            Scenario::OnePercentLost => Some("1 %"),
            Scenario::FivePercentLost => Some("5 %"),
            _ => None,
        }
    }

    /// The share of messages between customer nodes that is dropped.
    pub fn loss(self) -> f64 {
        match self {
            Scenario::OnePercentLost => 0.01,
            Scenario::FivePercentLost => 0.05,
            _ => 0.0,
        }
    }

    pub async fn victims(self, cluster: &Cluster) -> anyhow::Result<Vec<String>> {
        let config = cluster.config();
        let names: Vec<&str> = match self {
            Scenario::NoFailure | Scenario::OnePercentLost | Scenario::FivePercentLost => Vec::new(),
            // Clients begin with the first frontends, so these are in use.
            Scenario::Frontends => vec![&config.seller[0].name, &config.buyer[0].name],
            Scenario::ProductFollower => vec!["product-follower"],
            Scenario::ProductLeader => vec!["product-leader"],
            Scenario::CustomerSequencer => vec!["customer-sequencer"],
            // The sequencer changes with every write, so it is resolved last.
            Scenario::TwoOfEach => vec!["product-follower", "product-leader", "customer-sequencer"],
        };
        let mut victims = Vec::new();
        for name in names {
            victims.push(cluster.resolve(name).await?);
        }
        if self == Scenario::TwoOfEach {
            let another = config.customer.iter().find(|node| !victims.contains(&node.name));
            victims.extend(another.map(|node| node.name.clone()));
        }
        Ok(victims)
    }
}

impl From<Scenario> for u8 {
    fn from(scenario: Scenario) -> u8 {
        match scenario {
            Scenario::NoFailure => 1,
            Scenario::Frontends => 2,
            Scenario::ProductFollower => 3,
            Scenario::ProductLeader => 4,
            Scenario::CustomerSequencer => 5,
            Scenario::TwoOfEach => 6,
            Scenario::OnePercentLost | Scenario::FivePercentLost => 7,
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Scenario::NoFailure => "1: no failure",
            Scenario::Frontends => "2: frontends die",
            Scenario::ProductFollower => "3: product follower dies",
            Scenario::ProductLeader => "4: product leader dies",
            Scenario::CustomerSequencer => "5: customer sequencer dies",
            Scenario::TwoOfEach => "6: two of each group die",
            Scenario::OnePercentLost => "7: 1 % of messages lost",
            Scenario::FivePercentLost => "7: 5 % of messages lost",
        })
    }
}

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub scenario: Scenario,
    /// The number of sellers, and of buyers.
    pub clients: usize,
    pub run: usize,
    pub calls: usize,
    pub seed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_are_known_by_their_numbers() {
        for scenario in Scenario::ALL {
            assert!(Scenario::by_number(scenario.into()).any(|found| found == scenario));
        }
        assert_eq!(Scenario::by_number(7).count(), 2);
        assert_eq!(Scenario::by_number(9).count(), 0);
    }
}
