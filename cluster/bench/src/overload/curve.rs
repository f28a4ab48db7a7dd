//! The result of `bench overload`.

use std::fmt;

use agora_launcher::Cores;
use agora_workload::report::{ALARM, COLOURS, Chart, FAINT};
use agora_workload::{Axis, Block, Mark, Panel, RGBColor, Table, draw, to_markdown};
use serde::Serialize;

use super::step::Step;
use super::verdict::{OVERLOAD, SHARE_OF_PEAK_MIN, Verdict, explain};
use crate::clients::Op;
use crate::report::stats::round;
use crate::report::{About, Document, ms, name};

const CAPTION: &str = "Offered load in multiples of capacity, goodput in calls/s. The red line is the goodput \
    target at three times capacity and above.";
const REFUSALS: &str =
    "Refusals are 429 and 503; their latency is measured from the send time. Calls are not retried.";

#[derive(Serialize)]
pub struct Curve {
    about: About,
    op: String,
    seconds: u64,
    cores: Placement,
    capacity_per_s: f64,
    steps: Vec<Step>,
    #[serde(rename = "verdict")]
    goodput: Verdict,
    #[serde(rename = "told")]
    refusals: Verdict,
}

/// How CPUs are divided. Real clients have their own machines, which separate CPUs approximate.
#[derive(Serialize)]
#[serde(tag = "placement", rename_all = "snake_case")]
pub enum Placement {
    Apart { cluster: usize, callers: usize },
    Shared,
}

impl Placement {
    pub fn apart([cluster, generator]: &[Cores; 2]) -> Self {
        Placement::Apart { cluster: cluster.count(), callers: generator.count() }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Placement::Apart { cluster, callers } => write!(
                f,
                "The cluster is pinned to {cluster} of this machine's CPUs, and the load generator to \
                 the other {callers}."
            ),
            Placement::Shared => write!(f, "The load generator and the cluster share this machine's CPUs."),
        }
    }
}

type Column = (&'static str, fn(&Step) -> String);

const COLUMNS: [Column; 14] = [
    ("load", |step| format!("{} ×", step.multiple)),
    ("calls/s", |step| format!("{:.0}", step.offered_per_s)),
    ("goodput/s", |step| format!("{:.0}", step.goodput_per_s)),
    ("of peak", |step| format!("{:.0} %", step.share_of_peak * 100.0)),
    ("p50", |step| latency(step.p50_us)),
    ("p99", |step| latency(step.p99_us)),
    ("refused/s", |step| format!("{:.0}", step.refused_per_s)),
    ("refusal p50", |step| latency(step.refused_p50_us)),
    ("refusal p99", |step| latency(step.refused_p99_us)),
    ("late", |step| step.late.to_string()),
    ("failed", |step| step.failed.to_string()),
    ("lag p50", |step| latency(step.behind_p50_us)),
    ("lag p99", |step| latency(step.behind_p99_us)),
    ("client CPU", |step| format!("{:.0} %", step.callers_share * 100.0)),
];

fn latency(us: u64) -> String {
    if us == 0 { "-".to_owned() } else { ms(us, 1) }
}

impl Curve {
    pub fn new(
        about: About,
        op: Op,
        seconds: u64,
        cores: Placement,
        capacity: f64,
        mut steps: Vec<Step>,
    ) -> Self {
        let peak = steps.iter().map(|step| step.goodput_per_s).fold(f64::MIN_POSITIVE, f64::max);
        steps.iter_mut().for_each(|step| step.share_of_peak = round(step.goodput_per_s / peak, 3));
        let (goodput, refusals) = (Verdict::goodput(&steps), Verdict::refusals(&steps));
        Curve { about, op: name(op), seconds, cores, capacity_per_s: capacity, steps, goodput, refusals }
    }

    pub(crate) fn exit_status(&self) -> u8 {
        match (self.goodput, self.refusals) {
            (Verdict::Kept(_), Verdict::Kept(_)) => 0,
            (Verdict::NotKept(_), _) | (_, Verdict::NotKept(_)) => 1,
            (Verdict::NotJudged, _) | (_, Verdict::NotJudged) => 2,
        }
    }

    fn notes(&self) -> String {
        format!(
            "{} at the buyer frontends, {} s at each rate; capacity {:.0} /s. {} Goodput: calls \
             completed within 1 s of their scheduled time. Client CPU: the load generator's share of all \
             CPUs. Lag: its delay in sending calls, and so in reading responses.",
            self.op, self.seconds, self.capacity_per_s, self.cores
        )
    }

    fn table(&self) -> Table {
        let rows = self.steps.iter().map(|step| COLUMNS.iter().map(|(_, cell)| cell(step)).collect());
        Table { text_columns: &[], ..Table::new(&COLUMNS.map(|(name, _)| name), rows) }
    }
}

impl fmt::Display for Curve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}\n{}", self.notes(), self.table(), explain(self.goodput, self.refusals).join("\n"))
    }
}

impl Document for Curve {
    const NAME: &str = "overload";

    fn charts(&self) -> anyhow::Result<Vec<Chart>> {
        Ok(vec![Chart {
            name: "overload".into(),
            title: format!("Goodput by offered load: {}", self.op),
            caption: CAPTION,
            svg: plot(self.capacity_per_s, &self.steps)?,
        }])
    }

    fn pages(&self, charts: &[Chart]) -> Vec<(&'static str, String)> {
        let mut blocks = Vec::from(self.about.blocks());
        blocks.push(Block::Remark(format!("{} {REFUSALS}", self.notes())));
        blocks.extend(explain(self.goodput, self.refusals).map(Block::Note));
        blocks.push(Block::Table(self.table()));
        blocks.extend(charts.iter().cloned().map(Block::Chart));
        vec![("md", to_markdown("Goodput under overload", None, &blocks))]
    }
}

fn plot(capacity: f64, steps: &[Step]) -> anyhow::Result<String> {
    const GOODPUT: RGBColor = COLOURS[1];
    const REFUSED: RGBColor = COLOURS[6];
    let peak = |figure: fn(&Step) -> f64| steps.iter().map(figure).fold(1.0, f64::max);
    let (goodput, refused) = (peak(|step| step.goodput_per_s), peak(|step| step.refused_per_s));
    let (end, top) = (peak(|step| step.multiple).max(OVERLOAD) * 1.05, goodput.max(refused) * 1.1);
    let load = Axis::linear(0.0..end, 11, &|multiple| format!("{multiple} ×"));
    let mut panel = Panel::new("", 340, load, Axis::rate(top, 11));
    // Clipped, because the offered load far exceeds the goodput.
    let last = end.min(top / capacity.max(f64::MIN_POSITIVE));
    panel.add(Mark::Line(2), FAINT, vec![(0.0, 0.0), (last, last * capacity)]);
    panel.add(Mark::Line(2), ALARM, [OVERLOAD, end].map(|x| (x, goodput * SHARE_OF_PEAK_MIN)).into());
    let mut add = |colour, figure: fn(&Step) -> f64| {
        let mut line: Vec<_> = steps.iter().map(|at| (at.multiple, figure(at))).collect();
        line.sort_by(|a, b| a.0.total_cmp(&b.0));
        panel.add(Mark::Dots(3), colour, line.clone());
        panel.add(Mark::Line(2), colour, line);
    };
    add(REFUSED, |step| step.refused_per_s);
    add(GOODPUT, |step| step.goodput_per_s);
    let target = &format!("{:.0} % of the peak", SHARE_OF_PEAK_MIN * 100.0);
    let legend =
        [("offered", FAINT), ("goodput (within 1 s)", GOODPUT), ("refused", REFUSED), (target, ALARM)];
    draw(&legend.map(|(name, colour)| (name.to_owned(), colour)), 1, &[panel])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::verdict::Figure::*;
    use super::Verdict::*;
    use super::*;

    /// From multiples of 100 calls/s, and the goodput at each.
    fn curve(points: &[(f64, f64)]) -> Curve {
        let step = |&(multiple, goodput_per_s): &(f64, f64)| Step {
            multiple,
            offered_per_s: multiple * 100.0,
            goodput_per_s,
            refused_per_s: multiple * 100.0 - goodput_per_s,
            refused_p99_us: 1_000,
            ..Step::default()
        };
        Curve::new(
            About::default(),
            Op::Write,
            5,
            Placement::Shared,
            100.0,
            points.iter().map(step).collect(),
        )
    }

    /// Changes the steps at 3 and 5 times the capacity. The bad refusals at 1 must not matter.
    fn edited(edit: impl Fn(&mut [Step])) -> Curve {
        let mut curve = curve(&[(3.0, 90.0), (5.0, 90.0), (1.0, 100.0)]);
        (curve.steps[2].refused_p99_us, curve.steps[2].untold_share) = (50_000, 1.0);
        edit(&mut curve.steps);
        Curve { refusals: Verdict::refusals(&curve.steps), ..curve }
    }

    #[test]
    fn goodput_is_judged_at_the_worst_overloaded_step() {
        let verdict = |points: &[(f64, f64)]| curve(points).goodput;
        let at = |multiple, share_of_peak| Goodput { multiple, share_of_peak };
        assert_eq!(verdict(&[(1.0, 100.0), (2.0, 10.0), (3.0, 80.0), (5.0, 90.0)]), Kept(at(3.0, 0.8)));
        let missed = curve(&[(1.0, 100.0), (3.0, 95.0), (5.0, 79.9)]);
        assert_eq!((missed.goodput, missed.exit_status()), (NotKept(at(5.0, 0.799)), 1));
        assert!(missed.to_string().contains("not met: at 5 × capacity, goodput is 79.9 % of peak"));
        assert_eq!(verdict(&[(1.0, 100.0), (3.0, 290.0)]), NotJudged, "that was no overload");
        assert_eq!(verdict(&[(3.0, 0.0)]), NotKept(at(3.0, 0.0)));
        assert_eq!(verdict(&[(0.5, 50.0), (3.0, 50.0)]), NotJudged, "the peak is unknown");
        let low = curve(&[(0.5, 50.0), (2.0, 10.0)]);
        assert_eq!((low.goodput, low.refusals, low.exit_status()), (NotJudged, NotJudged, 2));
    }

    #[test]
    fn the_latency_of_refusals_is_reported_and_not_judged() {
        let with = |p99, lag| edited(|steps| (steps[1].refused_p99_us, steps[1].behind_p99_us) = (p99, lag));
        let slow = Kept(RefusalLatency { multiple: 5.0, p99_us: 80_000 });
        assert_eq!([500, 90_000].map(|lag| with(80_000, lag).refusals), [slow; 2]);
        assert_eq!(with(80_000, 500).exit_status(), 0);
    }

    #[test]
    fn unrefused_excess_calls_miss_the_target_despite_fast_refusals() {
        let with =
            |share, rate| edited(|steps| (steps[0].untold_share, steps[0].refused_per_s) = (share, rate));
        assert_eq!(with(0.01, 210.0).refusals, Kept(RefusalLatency { multiple: 5.0, p99_us: 1_000 }));
        assert_eq!([0.01, 0.011].map(|share| with(share, 210.0).exit_status()), [0, 1]);
        let all = with(1.0, 0.0);
        assert!(all.to_string().contains("not met: at 3 × capacity, 100.0 % of the excess calls"), "{all}");
        assert_eq!(json!(all.refusals), json!({"verdict": "not_kept", "multiple": 3.0, "untold_share": 1.0}));
    }

    #[test]
    fn lag_at_one_step_does_not_hide_a_miss_at_another() {
        let with = |share| {
            edited(|it| (it[0].untold_share, it[1].untold_share, it[1].behind_p99_us) = (share, 0.6, 90_000))
        };
        assert_eq!(with(0.4).refusals, NotKept(Unrefused { multiple: 3.0, untold_share: 0.4 }));
        assert_eq!(with(0.0).refusals, NotJudged);
    }

    #[test]
    fn every_format_has_the_verdicts() {
        let mut curve = curve(&[(1.0, 100.0), (3.0, 90.0)]);
        assert!(curve.to_string().contains("share this machine's CPUs"), "{curve}");
        curve.cores = Placement::Apart { cluster: 2, callers: 1 };
        assert!(
            curve
                .to_string()
                .contains("pinned to 2 of this machine's CPUs, and the load generator to the other 1"),
            "{curve}"
        );
        let json = serde_json::to_value(&curve).unwrap();
        let verdict = json!({"verdict": "kept", "multiple": 3.0, "share_of_peak": 0.9});
        assert_eq!(json["verdict"], verdict);
        assert_eq!(json["cores"], json!({"placement": "apart", "cluster": 2, "callers": 1}));
        let verdict = json!({"verdict": "kept", "multiple": 3.0, "p99_us": 1_000});
        assert_eq!(json["told"], verdict);
        let text = curve.to_string();
        let last: Vec<_> = text.lines().rev().take(2).collect();
        assert!(last[1].starts_with("met: ") && last[1].ends_with("the target is 80.0 %"), "{text}");
        assert!(last[0].starts_with("met: ") && last[0].ends_with("a p99 latency of 1.0 ms"), "{text}");
        let markdown = &curve.pages(&curve.charts().unwrap())[0].1;
        assert!(markdown.contains("**met: at 3 × capacity, goodput is 90.0 % of peak"), "{markdown}");
        assert!(markdown.contains("**met: at 3 × capacity, the excess is refused, with a p99"));
        assert!(markdown.contains("| 3 × | 300 | 90 | 90 % |"), "{markdown}");
        assert!(markdown.contains("![Goodput by offered load: write](overload.svg)"), "{markdown}");
    }

    #[test]
    fn the_chart_has_a_legend_and_points_for_each_step() {
        let steps = [(0.5, 50.0), (1.0, 100.0), (3.0, 90.0)];
        let chart = &curve(&steps).charts().unwrap()[0];
        assert!(chart.svg.starts_with("<svg") && chart.svg.trim_end().ends_with("</svg>"));
        for name in ["offered", "goodput (within 1 s)", "refused", "80 % of the peak"] {
            assert!(chart.svg.contains(name), "{name}");
        }
        assert_eq!(chart.svg.matches("<circle").count(), 2 * steps.len());
        assert!(curve(&[(3.0, 0.0)]).charts().unwrap()[0].svg.contains("<svg"), "even without goodput");
    }
}
