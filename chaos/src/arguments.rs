//! The options of `chaos run` and `chaos search`.

use std::path::PathBuf;
use std::time::Duration;

use agora_checker::history::EVENTS_MAX;
use agora_proto::TimeUnit::{Milliseconds, Minutes, Seconds};
use clap::Args;

use crate::faults::{CustomerNodes, Kind, Reach};
use crate::liveness::STALL_MAX;
use crate::report::Program;
use crate::workload::{Idlers, Size};

const LENGTH_DEFAULT: Duration = Duration::from_secs(60);
const READY_WITHIN_DEFAULT: Duration = Duration::from_secs(60);
const SELLERS_DEFAULT: u32 = 3;
const SHOPPERS_DEFAULT: u32 = 6;
const SAVERS_DEFAULT: u32 = 3;
const RIVALS_DEFAULT: u32 = 4;
const PAUSE_DEFAULT: Duration = Duration::from_millis(20);
/// Runs of this length test session expiry, which takes six minutes. The checker requires that of any
/// eight-minute history, and on a slow machine a history is over a minute longer than its faults.
const IDLERS_FROM: Duration = Duration::from_secs(6 * 60 + 30);

/// The length of a run or a search, and its seed.
#[derive(Args, Clone, Debug)]
pub(crate) struct Extent {
    /// How long to inject faults; a bare number is minutes [default: 1m]
    #[arg(long, value_name = "TIME", conflicts_with = "seconds")]
    #[arg(value_parser = |text: &str| Minutes.parse(text, 1.0 / 60.0..=24.0 * 60.0))]
    minutes: Option<Duration>,
    /// The same, but a bare number is seconds
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Seconds.parse(text, 1.0..=24.0 * 3600.0))]
    seconds: Option<Duration>,
    /// Random seed for faults and workload [default: random]
    #[arg(long)]
    seed: Option<u64>,
}

impl Extent {
    pub fn length(&self) -> Duration {
        self.seconds.or(self.minutes).unwrap_or(LENGTH_DEFAULT)
    }

    pub fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| rand::random::<u32>().into())
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct RunArguments {
    /// The fault plan
    #[arg(long, value_enum, default_value_t = Kind::ReplicaKill)]
    pub plan: Kind,
    /// Start the cluster with TLS on every link
    #[arg(long, conflicts_with = "cluster")]
    pub tls: bool,
    #[command(flatten)]
    pub extent: Extent,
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
    /// Time limit for a process to become ready after a fault; clients get 2.5 times as long [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Seconds.parse(text, 0.001..=3600.0))]
    ready_within: Option<Duration>,
    /// Time limit for a connected majority to acknowledge a write. Raise it on a slow host: a gray fault, and the
    /// run, then last until stalled writes resume
    #[arg(long, value_name = "TIME", default_value = "10s")]
    #[arg(value_parser = |text: &str| Seconds.parse(text, 10.0..=3600.0))]
    pub progress_within: Duration,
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
    /// Maximum think time between a client's calls; a bare number is milliseconds [default: 20ms]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Milliseconds.parse(text, 0.0..=60_000.0))]
    pause_ms: Option<Duration>,
}

impl RunArguments {
    pub fn length(&self) -> Duration {
        self.extent.length()
    }

    pub fn ready_within(&self) -> Duration {
        self.ready_within.unwrap_or(READY_WITHIN_DEFAULT)
    }

    /// Time limit for calls in flight when the faults end.
    pub(crate) fn finish_within(&self) -> Duration {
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
            // Mishaps take many times as long as their plan.
            idlers: if self.length() < IDLERS_FROM && self.plan != Kind::Mishaps {
                Idlers::None
            } else {
                Idlers::Some
            },
            pause_max: self.pause_ms.unwrap_or(PAUSE_DEFAULT),
        }
    }

    /// The command that reproduces this run.
    pub(crate) fn reproduction_command(&self, seed: u64) -> String {
        let kind = self.plan;
        let (command, seconds) = (Program::THIS.command(), self.length().as_secs_f64());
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
        let (pause, ready_within) = (self.size().pause_max, self.ready_within());
        add(pause != PAUSE_DEFAULT, format!("--pause-ms {}", pause.as_nanos() as f64 / 1e6));
        add(ready_within != READY_WITHIN_DEFAULT, format!("--ready-within {}", ready_within.as_secs_f64()));
        let progress_within = self.progress_within.as_secs_f64();
        add(self.progress_within != STALL_MAX, format!("--progress-within {progress_within}"));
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
            " --tls --sellers 1 --shoppers 2 --savers 5 --rivals 0 --progress-within 60",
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
    fn durations_with_units_are_reproduced() {
        let line = "run --minutes 1500ms --pause-ms 1s --ready-within 2m";
        let again = run_arguments(line.split(' ')).reproduction_command(7);
        assert!(again.ends_with("--seconds 1.5 --pause-ms 1000 --ready-within 120"), "{again}");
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
