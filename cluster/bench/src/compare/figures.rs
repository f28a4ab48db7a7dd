//! Extracts comparable figures from the JSON of `bench scenarios` and `bench load`. Only documented fields
//! are required, so a result may come from another version or program.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::scenarios::{Report, Scenario};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Figure {
    pub clients: usize,
    #[serde(flatten)]
    pub case: Case,
    /// `None` for all calls together.
    pub function: Option<String>,
    pub measure: Measure,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum Case {
    Scenario {
        scenario: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        variant: Option<String>,
    },
    /// Omits conditions such as `--items` and `--down`, so that their cost can be compared.
    Load {
        target: String,
        op: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        rate: Option<u64>,
    },
}

/// Lower is better, except for throughput.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    Throughput,
    Mean,
    P50,
    P99,
    /// Per call, of all processes and the load generator.
    Cpu,
}

/// The figures of one result.
#[derive(Debug, Default)]
pub struct Figures {
    /// By run number. All are finite and positive.
    pub values: BTreeMap<Figure, BTreeMap<usize, f64>>,
    pub errors: u64,
    /// Equal in two results whose runs were interleaved.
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
    resources: Vec<Usage>,
    twin: Option<String>,
}

#[derive(Deserialize)]
struct Usage {
    cpu_us_per_op: f64,
}

impl Figures {
    /// Accepts a scenarios report, one load run, or a list of load runs.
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

    /// Load runs are numbered by their position within their case.
    fn of_loads(runs: Vec<Load>) -> Figures {
        let mut figures = Figures::default();
        let mut positions = BTreeMap::<Case, usize>::new();
        for run in runs {
            let case = Case::Load {
                target: run.target,
                op: run.op,
                node: run.node,
                rate: run.rate.map(|rate| rate as u64),
            };
            let position = *positions.entry(case.clone()).and_modify(|position| *position += 1).or_default();
            let values = [
                (Measure::Throughput, run.ops_per_s),
                (Measure::P50, run.p50_us),
                (Measure::P99, run.p99_us),
                (Measure::Cpu, run.resources.iter().map(|used| used.cpu_us_per_op).sum()),
            ];
            for (measure, value) in values {
                figures.add(
                    Figure { clients: run.clients, case: case.clone(), function: None, measure },
                    position,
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
