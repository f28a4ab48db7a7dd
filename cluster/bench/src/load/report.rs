//! The result of one run of `bench load`.

use agora_admin::out;
use agora_runtime::LogStore;
use agora_workload::Table;
use serde::Serialize;

use super::kill::Killed;
use super::resources::Costs;
use crate::report::stats::{median, round};
use crate::report::{ms, steal};
use crate::runner::Rtt;
use crate::runner::recorder::{Errors, Outcome};

/// What was run, named after the flags.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Conditions {
    pub target: String,
    pub op: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    pub clients: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<usize>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hot_item: bool,
    /// The rate achieved, not the one requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_beside: Option<u64>,
    /// Logins per second that were answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logins_beside: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<LogStore>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow: Option<String>,
    #[serde(skip_serializing_if = "Rtt::is_zero")]
    pub rtt_ms: Rtt,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
}

impl Conditions {
    fn text(&self) -> String {
        let parts = [
            Some(format!("{} {}", self.target, self.op)),
            self.keys.as_ref().map(|keys| format!(" with {keys} keys")),
            self.items.map(|items| format!(" of {items} items")),
            self.hot_item.then(|| " of one hot item".into()),
            self.writes_beside.map(|writes| format!(" with {writes} background writes/s")),
            self.logins_beside.map(|logins| format!(" with {logins} logins/s")),
            self.node.as_ref().map(|node| format!(" at {node}")),
            (self.log == Some(LogStore::Files)).then(|| ", log in files".into()),
            self.down.as_ref().map(|node| format!(", {node} dead")),
            self.slow.as_ref().map(|node| format!(", {node} slow")),
            Some(format!("{}, {} clients", self.rtt_ms.label(), self.clients)),
            self.rate.map(|rate| format!(" at {rate} /s")),
        ];
        parts.into_iter().flatten().collect()
    }
}

/// Whole checkouts, which take three calls each.
#[derive(Clone, Serialize)]
pub struct Purchases {
    purchases: u64,
    purchases_per_s: f64,
    checkout_p50_us: u64,
    checkout_p99_us: u64,
    per_purchase: Costs,
}

impl Purchases {
    pub fn new(outcome: &Outcome, per_purchase: Costs) -> Self {
        let checkouts = &outcome.checkouts;
        Purchases {
            purchases: checkouts.count(),
            purchases_per_s: round(outcome.per_second(checkouts.count()), 1),
            checkout_p50_us: checkouts.quantile_us(0.5),
            checkout_p99_us: checkouts.quantile_us(0.99),
            per_purchase,
        }
    }

    /// A line with the medians of these runs, if they have purchases.
    fn line(runs: &[Report]) -> String {
        let runs = Vec::from_iter(runs.iter().flat_map(|run| &run.purchases));
        if runs.is_empty() {
            return String::new();
        }
        let median = |of: fn(&Purchases) -> f64| median(runs.iter().copied().map(of).collect());
        format!(
            "\n  {:.0} purchases/s   whole checkout: p50 {:.2} ms   p99 {:.2} ms",
            median(|run| run.purchases_per_s),
            median(|run| run.checkout_p50_us as f64) / 1000.0,
            median(|run| run.checkout_p99_us as f64) / 1000.0,
        )
    }
}

#[derive(Clone, Serialize)]
pub struct Report {
    #[serde(flatten)]
    conditions: Conditions,
    seconds: f64,
    pub ops: u64,
    ops_per_s: f64,
    mean_us: f64,
    p50_us: u64,
    p99_us: u64,
    p999_us: u64,
    max_us: u64,
    errors: u64,
    error_kinds: Errors,
    max_gap_us: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    killed: Option<Killed>,
    #[serde(flatten)]
    costs: Costs,
    #[serde(flatten)]
    purchases: Option<Purchases>,
    /// The cluster's CPU use before the first run, in percent of one core.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_cpu_percent: Option<f64>,
    /// An id shared by all interleaved runs of two clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub twin: Option<String>,
}

impl Report {
    pub fn new(
        conditions: Conditions,
        outcome: Outcome,
        killed: Option<Killed>,
        costs: Costs,
        purchases: Option<Purchases>,
    ) -> Self {
        let latencies = &outcome.latencies;
        Report {
            conditions,
            seconds: outcome.measured.as_secs_f64(),
            ops: latencies.count(),
            ops_per_s: round(outcome.per_second(latencies.count()), 1),
            mean_us: round(latencies.mean_us(), 1),
            p50_us: latencies.quantile_us(0.5),
            p99_us: latencies.quantile_us(0.99),
            p999_us: latencies.quantile_us(0.999),
            max_us: latencies.max_us(),
            errors: outcome.errors.values().sum(),
            error_kinds: outcome.errors,
            max_gap_us: outcome.max_gap_us,
            killed,
            costs,
            purchases,
            idle_cpu_percent: None,
            twin: None,
        }
    }

    /// One line for calls, one for purchases, and one for each kind of error.
    pub fn summary(&self) -> String {
        let Report { seconds, ops_per_s, errors, .. } = self;
        let [p50, p99, p999, max, gap] =
            [self.p50_us, self.p99_us, self.p999_us, self.max_us, self.max_gap_us].map(|us| ms(us, 2));
        let (conditions, steal) = (self.conditions.text(), steal(self.costs.steal_percent));
        let kinds: String = self.error_kinds.iter().map(|(kind, n)| format!("\n  {n} × {kind}")).collect();
        format!(
            "{conditions}, {seconds:.1} s: {ops_per_s:.0} /s   p50 {p50}   p99 {p99}   p99.9 {p999}   \
             max {max}   longest gap {gap}   errors {errors}{steal}{}{kinds}",
            Purchases::line(std::slice::from_ref(self))
        )
    }

    /// The medians of several runs, and the costs of the run with the median throughput.
    pub(crate) fn medians(runs: &[Report]) -> String {
        let median = |of: fn(&Report) -> f64| median(runs.iter().map(of).collect());
        let ms = |of| format!("{:.2} ms", median(of) / 1000.0);
        let mut by_rate: Vec<&Report> = runs.iter().collect();
        by_rate.sort_by(|a, b| a.ops_per_s.total_cmp(&b.ops_per_s));
        let costs = by_rate.get(runs.len() / 2).map(|run| run.costs()).unwrap_or_default();
        format!(
            "  medians of {} runs: {:.0} /s   p50 {}   p99 {}   max {}{}{costs}",
            runs.len(),
            median(|run| run.ops_per_s),
            ms(|run| run.p50_us as f64),
            ms(|run| run.p99_us as f64),
            ms(|run| run.max_us as f64),
            Purchases::line(runs),
        )
    }

    pub fn text(&self) -> String {
        let mut text = self.summary();
        if let Some(Killed { name, at_s, recovered_us, slowest_us }) = &self.killed {
            let slowest = ms(*slowest_us, 2);
            let recovery = recovered_us.map_or("nothing succeeded after that".into(), |us| {
                format!("the first new call succeeded {} later; the slowest call took {slowest}", ms(us, 2))
            });
            text += &format!("\n  {name} was killed at {at_s:.2} s; {recovery}");
        }
        text + &self.costs()
    }

    fn costs(&self) -> String {
        let (unit, costs) = match &self.purchases {
            Some(purchases) => ("per purchase", &purchases.per_purchase),
            None => ("per call", &self.costs),
        };
        let header = [
            unit,
            "µs of CPU",
            "log entries",
            "peer messages",
            "fsyncs",
            "context switches",
            "processes",
            "busiest",
            "total memory",
        ];
        let known = |count: Option<f64>| count.map(|count| format!("{count:.2}")).unwrap_or_default();
        let rows = costs.resources.iter().map(|usage| {
            vec![
                usage.part.to_owned(),
                format!("{:.1}", usage.cpu_us_per_op),
                known(usage.entries_per_op),
                known(usage.peer_messages_per_op),
                format!("{:.2}", usage.syncs_per_op),
                format!("{:.1}", usage.context_switches_per_op),
                usage.processes.to_string(),
                format!("{} %", usage.busiest_percent),
                out::bytes(usage.memory_bytes),
            ]
        });
        let mut text = format!("\n{}", Table::new(&header, rows));
        if let Some(cpu_us) = costs.busiest_cpu_us_per_op {
            text += &format!("\nCPU {unit}, busiest server: {cpu_us:.1} µs.");
        }
        if let Some(percent) = self.idle_cpu_percent {
            text += &format!("\nCPU of the idle cluster: {percent:.0} % of a core.");
        }
        if let Some(bytes) = costs.disk_bytes_per_op {
            text += &format!("\nDisk writes {unit}, whole machine: {}.", out::bytes(bytes as u64));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use agora_workload::latency::Latencies;
    use serde_json::json;

    use super::super::resources::Usage;
    use super::*;

    fn plain() -> Conditions {
        Conditions { target: "customer".into(), op: "write".into(), clients: 4, ..Conditions::default() }
    }

    #[test]
    fn only_unusual_conditions_are_named() {
        assert_eq!(plain().text(), "customer write, 4 clients");
        let [node, down, slow] = ["a", "b", "c"].map(|name| Some(name.to_owned()));
        assert_eq!(
            Conditions { node, down, slow, items: Some(7), writes_beside: Some(9), ..plain() }.text(),
            "customer write of 7 items with 9 background writes/s at a, b dead, c slow, 4 clients"
        );
    }

    #[test]
    fn the_json_has_the_documented_fields() {
        let mut latencies = Latencies::new().unwrap();
        (0..100).for_each(|_| latencies.record(Duration::from_micros(800)));
        let outcome = Outcome {
            latencies,
            checkouts: Latencies::new().unwrap(),
            errors: [("overloaded".to_owned(), 3)].into(),
            max_gap_us: 7000,
            measured: Duration::from_secs(2),
        };
        let killed =
            Killed { name: "customer-3".into(), at_s: 1.0, recovered_us: Some(70_000), slowest_us: 80_000 };
        let resources = vec![Usage { part: "customer nodes", cpu_us_per_op: 90.0, ..Usage::default() }];
        let costs = Costs {
            resources,
            busiest_cpu_us_per_op: Some(45.0),
            disk_bytes_per_op: Some(2048.0),
            steal_percent: Some(12.3),
        };
        let conditions = Conditions { node: Some("customer-2".into()), ..plain() };
        let report = Report::new(conditions, outcome, Some(killed), costs, None);
        let run = |ops_per_s, p50_us| Report { ops_per_s, p50_us, ..report.clone() };
        let medians = Report::medians(&[run(10.0, 700), run(30.0, 900), run(20.0, 5000)]);
        let (line, costs) = medians.split_once('\n').unwrap();
        assert_eq!(line, "  medians of 3 runs: 20 /s   p50 0.90 ms   p99 0.80 ms   max 0.80 ms");
        assert!(costs.contains("customer nodes"), "{costs}");
        let medians = Report::medians(&[run(10.0, 700), run(30.0, 900)]);
        assert!(medians.starts_with("  medians of 2 runs: 20 /s   p50 0.80 ms"), "{medians}");
        let text = report.text();
        assert!(text.starts_with("customer write at customer-2, 4 clients,"), "{text}");
        assert!(
            text.contains("customer-3 was killed at 1.00 s") && text.contains("70.00 ms later"),
            "{text}"
        );
        assert!(text.contains("customer nodes") && text.contains("90.0"), "{text}");
        assert!(text.contains("errors 3   steal 12 %"), "{text}");
        assert!(text.contains("CPU per call, busiest server: 45.0 µs"), "{text}");
        assert!(text.contains("whole machine: 2.0 KiB"), "{text}");
        let json = serde_json::to_value(&report).unwrap();
        for (field, value) in [
            ("target", json!("customer")),
            ("op", json!("write")),
            ("clients", json!(4)),
            ("node", json!("customer-2")),
            ("seconds", json!(2.0)),
            ("ops_per_s", json!(50.0)),
            ("p50_us", json!(800)),
            ("p99_us", json!(800)),
            ("max_us", json!(800)),
            ("errors", json!(3)),
            ("max_gap_us", json!(7000)),
            (
                "killed",
                json!({"name": "customer-3", "at_s": 1.0, "recovered_us": 70_000, "slowest_us": 80_000}),
            ),
        ] {
            assert_eq!(json[field], value, "{field}");
        }
    }
}
