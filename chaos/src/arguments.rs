//! The options of `chaos run`.

use std::path::PathBuf;
use std::time::Duration;

use agora_checker::history::EVENTS_MAX;
use clap::Args;

use crate::faults::{CustomerNodes, Kind, PlanName, Reach};
use crate::report::Program;
use crate::workload::{Idlers, Size};

const LENGTH_DEFAULT: Duration = Duration::from_secs(60);
const READY_WITHIN_DEFAULT: u64 = 60;
const SELLERS_DEFAULT: u32 = 3;
const SHOPPERS_DEFAULT: u32 = 6;
const SAVERS_DEFAULT: u32 = 3;
const RIVALS_DEFAULT: u32 = 4;
const PAUSE_MS_DEFAULT: u64 = 20;
/// Runs of this length test session expiry, which takes six minutes. The checker requires that of any
/// eight-minute history, and on a slow machine a history is over a minute longer than its faults.
const IDLERS_FROM: Duration = Duration::from_secs(6 * 60 + 30);

#[derive(Args, Clone, Debug)]
pub(crate) struct RunArguments {
    /// The fault plan
    #[arg(long, value_enum, default_value_t = PlanName::Basic(Kind::ReplicaKill))]
    pub plan: PlanName,
    /// Start the cluster with TLS on every link
    #[arg(long, conflicts_with = "cluster")]
    pub tls: bool,
    /// How long to inject faults [default: one minute]
    #[arg(long, conflicts_with = "seconds", value_parser = clap::value_parser!(u64).range(1..=24 * 60))]
    minutes: Option<u64>,
    /// The same in seconds
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=24 * 3600))]
    seconds: Option<u64>,
    /// Random seed for faults and workload [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Stop early after this many operations
    #[arg(long, value_name = "N", default_value_t = EVENTS_MAX, value_parser = operations)]
    pub operations: usize,
    /// Let replica-kill and leaders hit customer nodes, too
    #[arg(long)]
    customer_nodes: bool,
    /// Skip the whole-cluster crash between the workload and reading the final state
    #[arg(long, conflicts_with = "cluster")]
    no_power_cut: bool,
    /// Write every operation to this file (JSON Lines)
    #[arg(long, value_name = "FILE")]
    pub history: Option<PathBuf>,
    /// Write report.html and report.json into this directory
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// Write the report to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Test the cluster running on this data directory, and leave it running. Injects process faults only. No
    /// other client may use it during the run
    #[arg(long, value_name = "DIR", conflicts_with = "data")]
    pub cluster: Option<PathBuf>,
    /// Time limit for a process to become ready after a fault; clients get 2.5 times as long
    #[arg(long, value_name = "SECONDS", default_value_t = READY_WITHIN_DEFAULT, value_parser = clap::value_parser!(u64).range(1..=3600))]
    ready_within: u64,
    /// A new directory for the cluster's data and logs [default: a temporary directory, deleted if all
    /// guarantees held]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Total number of clients: a fifth sell, half buy, the rest fill and save carts
    #[arg(long, value_name = "N", conflicts_with_all = ["sellers", "shoppers", "savers"], value_parser = clap::value_parser!(u32).range(3..=3000))]
    clients: Option<u32>,
    /// Sellers
    #[arg(long, value_name = "N", default_value_t = SELLERS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=1000))]
    sellers: u32,
    /// Buyers who make purchases
    #[arg(long, value_name = "N", default_value_t = SHOPPERS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=1000))]
    shoppers: u32,
    /// Buyers who fill and save their carts
    #[arg(long, value_name = "N", default_value_t = SAVERS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=1000))]
    savers: u32,
    /// Clients that share accounts and make conflicting updates
    #[arg(long, value_name = "N", default_value_t = RIVALS_DEFAULT, value_parser = clap::value_parser!(u32).range(0..=1000))]
    rivals: u32,
    /// Maximum think time between a client's calls
    #[arg(long, value_name = "MS", default_value_t = PAUSE_MS_DEFAULT, value_parser = clap::value_parser!(u64).range(0..=60_000))]
    pause_ms: u64,
}

impl RunArguments {
    pub fn length(&self) -> Duration {
        let seconds = self.seconds.or(self.minutes.map(|minutes| minutes * 60));
        seconds.map_or(LENGTH_DEFAULT, Duration::from_secs)
    }

    pub fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| rand::random::<u32>().into())
    }

    pub fn ready_within(&self) -> Duration {
        Duration::from_secs(self.ready_within)
    }

    /// Time limit for calls in flight when the faults end.
    pub fn finish_within(&self) -> Duration {
        self.ready_within().mul_f64(2.5)
    }

    pub fn reach(&self) -> Reach {
        if self.cluster.is_some() { Reach::Processes } else { Reach::Everything }
    }

    /// Whether the run ends with a whole-cluster crash. Never done to an existing cluster.
    pub fn power_cut(&self) -> bool {
        self.cluster.is_none() && !self.no_power_cut
    }

    pub fn customer_nodes(&self) -> CustomerNodes {
        if self.customer_nodes { CustomerNodes::Killed } else { CustomerNodes::Spared }
    }

    pub fn size(&self) -> Size {
        let (sellers, shoppers, savers) = match self.clients {
            None => (self.sellers, self.shoppers, self.savers),
            Some(clients) => {
                let (sellers, shoppers) = ((clients / 5).max(1), clients / 2);
                (sellers, shoppers, clients - sellers - shoppers)
            }
        };
        Size {
            sellers,
            shoppers,
            savers,
            rivals: self.rivals,
            idlers: if self.length() < IDLERS_FROM { Idlers::None } else { Idlers::Some },
            pause_max: Duration::from_millis(self.pause_ms),
        }
    }

    /// The command that reproduces this run.
    pub fn reproduction_command(&self, seed: u64) -> String {
        let kind = self.plan;
        let (command, seconds) = (Program::THIS.command(), self.length().as_secs());
        format!("{command} run --plan {kind} --seed {seed} --seconds {seconds}{}", self.non_default_options())
    }

    /// The non-default options that affect the run, other than plan, seed and length.
    fn non_default_options(&self) -> String {
        let mut given = String::new();
        let mut add = |is_given: bool, argument: String| {
            if is_given {
                given += &format!(" {argument}");
            }
        };
        add(self.tls, "--tls".into());
        add(self.customer_nodes, "--customer-nodes".into());
        add(self.operations != EVENTS_MAX, format!("--operations {}", self.operations));
        match self.clients {
            Some(clients) => add(true, format!("--clients {clients}")),
            None => {
                add(self.sellers != SELLERS_DEFAULT, format!("--sellers {}", self.sellers));
                add(self.shoppers != SHOPPERS_DEFAULT, format!("--shoppers {}", self.shoppers));
                add(self.savers != SAVERS_DEFAULT, format!("--savers {}", self.savers));
            }
        }
        add(self.rivals != RIVALS_DEFAULT, format!("--rivals {}", self.rivals));
        add(self.pause_ms != PAUSE_MS_DEFAULT, format!("--pause-ms {}", self.pause_ms));
        add(self.ready_within != READY_WITHIN_DEFAULT, format!("--ready-within {}", self.ready_within));
        add(self.no_power_cut, "--no-power-cut".into());
        add(self.cluster.is_some(), "--cluster DIR".into());
        given
    }
}

fn operations(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=EVENTS_MAX).contains(number));
    number.ok_or_else(|| format!("a number from 1 to {EVENTS_MAX}"))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn run_arguments<'a>(line: impl IntoIterator<Item = &'a str>) -> RunArguments {
        let matches = RunArguments::augment_args(Command::new("run")).get_matches_from(line);
        RunArguments::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn lists_only_non_default_options() {
        let non_default_options = |given: &str| {
            let line = ["run", "--seed", "7"].into_iter().chain(given.split_whitespace());
            run_arguments(line).non_default_options()
        };
        assert_eq!(non_default_options(""), "");
        for given in [
            " --customer-nodes --operations 900 --clients 50 --rivals 6 --pause-ms 0 --ready-within 15 --no-power-cut",
            " --tls --sellers 1 --shoppers 2 --savers 5 --rivals 0",
            " --cluster DIR",
        ] {
            assert_eq!(non_default_options(given), given);
        }
        assert_eq!(non_default_options("--sellers 1 --report out --minutes 3"), " --sellers 1");
    }

    #[test]
    fn reproduction_command_is_complete() {
        let line = ["run", "--plan", "replica-kill", "--minutes", "2", "--rivals", "0"];
        let again = run_arguments(line).reproduction_command(7);
        assert!(again.starts_with(&format!("{} run ", Program::THIS.command())), "{again}");
        assert!(again.ends_with("--plan replica-kill --seed 7 --seconds 120 --rivals 0"), "{again}");
    }

    #[test]
    fn only_long_runs_leave_sessions_idle() {
        let idlers = |minutes| run_arguments(["run", "--minutes", minutes]).size().idlers;
        assert_eq!((idlers("6"), idlers("7")), (Idlers::None, Idlers::Some));
    }

    #[test]
    fn clients_include_every_kind() {
        for clients in [3, 4, 7, 100, 3000] {
            let line = ["run", "--clients", &clients.to_string()];
            let size = run_arguments(line).size();
            assert!(size.sellers > 0 && size.shoppers > 0 && size.savers > 0, "{size:?}");
            assert_eq!(size.sellers + size.shoppers + size.savers, clients);
        }
    }
}
