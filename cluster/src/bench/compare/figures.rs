//! What can be compared of the results of `bench scenarios` and of `bench load`. They are read by their documented fields, so that
//! they may be of another version, or of another program.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::bench::scenarios::{Report, Scenario};

/// What is compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Figure {
    pub clients: usize,
    #[serde(flatten)]
    pub case: Case,
    /// None: all calls together.
    pub function: Option<String>,
    pub measure: Measure,
}

/// What was run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub(crate) enum Case {
    Scenario {
        scenario: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        variant: Option<String>,
    },
    /// How many items there were, or who was dead, is no part of it: what that costs can be compared, too.
    Load {
        target: String,
        op: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        /// Calls a second of an open loop.
        #[serde(skip_serializing_if = "Option::is_none")]
        rate: Option<u64>,
    },
}

/// Of throughput more is better, of all others less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Measure {
    Throughput,
    Mean,
    P50,
    P99,
    /// Processor time for a call, of all processes and of the load generator.
    Cpu,
}

/// The figures of one result.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    /// By run number; only what can be divided.
    pub values: BTreeMap<Figure, BTreeMap<usize, f64>>,
    /// Calls that failed.
    pub errors: u64,
    /// What it has in common with the result whose runs took turns with its own, if there is one.
    pub twin: Option<String>,
}

/// A run of `bench load`.
#[derive(Deserialize)]
struct Load {
    target: String,
    op: String,
    clients: usize,
    node: Option<String>,
    rate: Option<f64>,
    ops_per_s: f64,
    p50_us: f64,
    p99_us: f64,
    errors: u64,
    #[serde(default)]
    resources: Vec<Use>,
    twin: Option<String>,
}

#[derive(Deserialize)]
struct Use {
    cpu_us_per_op: f64,
}

impl Figures {
    /// Those of a report of scenarios, of one run of a load, or of a list of such runs.
    ///
    /// # Errors
    /// It is none of these.
    pub fn read(json: Value) -> serde_json::Result<Figures> {
        Ok(match json {
            Value::Array(_) => Figures::of_loads(serde_json::from_value(json)?),
            _ if json.get("target").is_some() => Figures::of_loads(vec![serde_json::from_value(json)?]),
            _ => Figures::of_scenarios(serde_json::from_value(json)?),
        })
    }

    fn of_scenarios(Report { about, runs, .. }: Report) -> Figures {
        let twin = Some(about.command).filter(|command| command.contains("--against"));
        let mut figures =
            Figures { errors: runs.iter().map(|run| run.errors).sum(), twin, ..Figures::default() };
        for run in runs.iter().filter(|run| run.complete) {
            let case = Case::Scenario { scenario: run.number, variant: run.variant.clone() };
            let figure =
                |function, measure| Figure { clients: run.clients, case: case.clone(), function, measure };
            figures.add(figure(None, Measure::Throughput), run.run, run.throughput);
            for (name, function) in &run.functions {
                figures.add(figure(Some(name.clone()), Measure::Mean), run.run, function.mean_ms);
            }
        }
        figures
    }

    /// Runs have no numbers: their places among those of their case count.
    fn of_loads(runs: Vec<Load>) -> Figures {
        let mut figures = Figures::default();
        let mut places = BTreeMap::<Case, usize>::new();
        for run in runs {
            let case = Case::Load {
                target: run.target,
                op: run.op,
                node: run.node,
                rate: run.rate.map(|rate| rate as u64),
            };
            let place = *places.entry(case.clone()).and_modify(|place| *place += 1).or_default();
            let values = [
                (Measure::Throughput, run.ops_per_s),
                (Measure::P50, run.p50_us),
                (Measure::P99, run.p99_us),
                (Measure::Cpu, run.resources.iter().map(|used| used.cpu_us_per_op).sum()),
            ];
            for (measure, value) in values {
                figures.add(
                    Figure { clients: run.clients, case: case.clone(), function: None, measure },
                    place,
                    value,
                );
            }
            figures.errors = figures.errors.saturating_add(run.errors);
            figures.twin = run.twin;
        }
        figures
    }

    fn add(&mut self, figure: Figure, run: usize, value: f64) {
        if value.is_finite() && value > 0.0 {
            self.values.entry(figure).or_default().insert(run, value);
        }
    }
}

impl Figure {
    /// Its name within its case, for people.
    pub fn name(&self) -> &str {
        self.function.as_deref().unwrap_or(match self.measure {
            Measure::Throughput => "calls/s",
            Measure::Mean => "mean",
            Measure::P50 => "p50",
            Measure::P99 => "p99",
            Measure::Cpu => "CPU / call",
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Case::Scenario { scenario, variant } => {
                match Scenario::by_number(*scenario).find(|known| known.variant() == variant.as_deref()) {
                    Some(known) => known.fmt(f),
                    None => scenario.fmt(f),
                }
            }
            Case::Load { target, op, node, rate } => {
                write!(f, "{target} {op}")?;
                node.iter().try_for_each(|node| write!(f, " at {node}"))?;
                rate.iter().try_for_each(|rate| write!(f, ", {rate} /s"))
            }
        }
    }
}
