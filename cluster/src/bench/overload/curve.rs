//! All steps of a sweep, what they say of the promises that goodput stays near its peak and that the rest is told so at once,
//! and the same for people.

use std::fmt;
use std::path::Path;

use anyhow::Context;
use serde::Serialize;

use super::chart::chart;
use super::placement::Placed;
use super::step::Step;
use crate::bench::load::Op;
use crate::bench::scenarios::About;
use crate::cli::out;

/// At this load, as a multiple of the capacity, and beyond…
pub(super) const PROMISED_AT: f64 = 3.0;
/// …this share of the highest goodput is still done.
pub(super) const PROMISED_SHARE: f64 = 0.8;
/// …and 99 of 100 refusals are told within this…
const TOLD_WITHIN_US: u64 = 10_000;
/// …and of the calls that are not done in time no larger share than this is late or fails instead of being refused.
const UNTOLD_SHARE_MAX: f64 = 0.01;

/// The whole curve.
#[derive(Debug, Serialize)]
pub(crate) struct Curve {
    pub about: About,
    pub op: &'static str,
    pub seconds: u64,
    pub cores: Placed,
    pub capacity_per_s: f64,
    pub steps: Vec<AtMultiple>,
    pub verdict: Verdict,
    pub told: Told,
}

/// A step, and where it stands.
#[derive(Debug, Serialize)]
pub(crate) struct AtMultiple {
    pub multiple: f64,
    #[serde(flatten)]
    pub step: Step,
    /// Of the highest goodput of all steps.
    pub share_of_peak: f64,
}

/// What a curve says of the promise.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub(crate) enum Verdict {
    /// It holds at this load, and at all higher ones that were tried.
    Kept { multiple: f64, share_of_peak: f64 },
    /// Here least is done.
    NotKept { multiple: f64, share_of_peak: f64 },
    /// There was no load high enough: none was tried, or it could all be done. Or none near the capacity, which would show the peak.
    NotJudged,
}

/// What a curve says of the promise that refusals are told at once.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub(crate) enum Told {
    /// It holds at this load, and at all others where the promise does.
    Kept { multiple: f64, p99_us: u64 },
    /// Here they are told last.
    NotKept { multiple: f64, p99_us: u64 },
    /// Here the largest share of the calls is neither done in time nor refused: not kept, either.
    #[serde(rename = "not_kept")]
    Untold { multiple: f64, untold_share: f64 },
    /// There was no load high enough, or the callers were so late themselves that they can't tell.
    NotJudged,
}

/// What the promises are judged by.
fn judged(steps: &[AtMultiple]) -> impl Iterator<Item = &AtMultiple> {
    // Where more than half of what was asked for is done, the capacity is higher than it was taken for.
    let too_much = |at: &&AtMultiple| at.step.goodput_per_s <= at.step.offered_per_s / 2.0;
    steps.iter().filter(|at| at.multiple >= PROMISED_AT).filter(too_much)
}

impl Told {
    fn of(steps: &[AtMultiple]) -> Self {
        // Callers may be late themselves: so late do they send what is due, and notice what has come.
        let can_tell = |at: &&AtMultiple| {
            let Step { refused_p99_us, untold_share, behind_p99_us, .. } = at.step;
            let is_kept = refused_p99_us <= TOLD_WITHIN_US && untold_share <= UNTOLD_SHARE_MAX;
            is_kept || behind_p99_us <= TOLD_WITHIN_US
        };
        let told = || judged(steps).filter(can_tell);
        let untold = told().max_by(|a, b| a.step.untold_share.total_cmp(&b.step.untold_share));
        if let Some(&AtMultiple { multiple, step: Step { untold_share, .. }, .. }) = untold
            && untold_share > UNTOLD_SHARE_MAX
        {
            return Told::Untold { multiple, untold_share };
        }
        let refusing = told().filter(|at| at.step.refused_per_s > 0.0);
        let Some(last) = refusing.max_by_key(|at| at.step.refused_p99_us) else {
            return Told::NotJudged;
        };
        let (multiple, p99_us) = (last.multiple, last.step.refused_p99_us);
        if p99_us > TOLD_WITHIN_US {
            Told::NotKept { multiple, p99_us }
        } else if judged(steps).all(|at| can_tell(&at)) {
            Told::Kept { multiple, p99_us }
        } else {
            Told::NotJudged
        }
    }
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |us: u64| us as f64 / 1000.0;
        let promise = ms(TOLD_WITHIN_US);
        let mut told = |verdict: &str, multiple: f64, p99_us: u64| {
            let p99 = ms(p99_us);
            write!(
                f,
                "{verdict}: at {multiple} × capacity, p99 refusal latency is {p99:.1} ms; the target is \
                 {promise} ms"
            )
        };
        match *self {
            Told::Kept { multiple, p99_us } => told("met", multiple, p99_us),
            Told::NotKept { multiple, p99_us } => told("not met", multiple, p99_us),
            Told::Untold { multiple, untold_share } => write!(
                f,
                "not met: at {multiple} × capacity, {:.1} % of the excess calls are late or fail instead \
                 of being refused; the target is at most {} %",
                untold_share * 100.0,
                UNTOLD_SHARE_MAX * 100.0
            ),
            Told::NotJudged => write!(
                f,
                "not evaluated: the refusal latency target is {promise} ms at {PROMISED_AT} × capacity; \
                 no load was that high, or the load generator lagged by more than the target"
            ),
        }
    }
}

impl Verdict {
    fn of(steps: &[AtMultiple]) -> Self {
        // Without a load near the capacity the highest goodput that was seen is not the peak.
        let shows_peak = steps.iter().any(|at| (1.0..PROMISED_AT).contains(&at.multiple));
        match judged(steps).min_by(|a, b| a.share_of_peak.total_cmp(&b.share_of_peak)) {
            None => Verdict::NotJudged,
            Some(&AtMultiple { multiple, share_of_peak, .. }) if share_of_peak >= PROMISED_SHARE => {
                if shows_peak {
                    Verdict::Kept { multiple, share_of_peak }
                } else {
                    Verdict::NotJudged
                }
            }
            Some(&AtMultiple { multiple, share_of_peak, .. }) => Verdict::NotKept { multiple, share_of_peak },
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |share: f64| format!("{:.1} %", share * 100.0);
        let promise = percent(PROMISED_SHARE);
        match *self {
            Verdict::Kept { multiple, share_of_peak } => {
                let share = percent(share_of_peak);
                write!(
                    f,
                    "met: at {multiple} × capacity, goodput is {share} of peak; the target is {promise}"
                )
            }
            Verdict::NotKept { multiple, share_of_peak } => {
                let share = percent(share_of_peak);
                write!(
                    f,
                    "not met: at {multiple} × capacity, goodput is {share} of peak; the target is {promise}"
                )
            }
            Verdict::NotJudged => {
                write!(
                    f,
                    "not evaluated: the goodput target is {promise} of peak at {PROMISED_AT} × capacity; \
                     no load was that high, or none from 1 × to {PROMISED_AT} × established the peak"
                )
            }
        }
    }
}

const HEADER: [&str; 14] = [
    "load",
    "calls/s",
    "goodput/s",
    "of peak",
    "p50",
    "p99",
    "refused/s",
    "refusal p50",
    "refusal p99",
    "late",
    "failed",
    "lag p50",
    "lag p99",
    "client CPU",
];

impl AtMultiple {
    fn cells(&self) -> [String; 14] {
        let ms = |us: u64| if us == 0 { "-".to_owned() } else { format!("{:.1} ms", us as f64 / 1000.0) };
        let step = &self.step;
        [
            format!("{} ×", self.multiple),
            format!("{:.0}", step.offered_per_s),
            format!("{:.0}", step.goodput_per_s),
            format!("{:.0} %", self.share_of_peak * 100.0),
            ms(step.p50_us),
            ms(step.p99_us),
            format!("{:.0}", step.refused_per_s),
            ms(step.refused_p50_us),
            ms(step.refused_p99_us),
            step.late.to_string(),
            step.failed.to_string(),
            ms(step.behind_p50_us),
            ms(step.behind_p99_us),
            format!("{:.0} %", step.callers_share * 100.0),
        ]
    }
}

impl Curve {
    /// The curve through these steps: multiples of the capacity, and what was done there.
    pub fn new(op: Op, seconds: u64, cores: Placed, capacity_per_s: f64, steps: Vec<(f64, Step)>) -> Self {
        let peak = steps.iter().map(|(_, step)| step.goodput_per_s).fold(f64::MIN_POSITIVE, f64::max);
        let steps = steps.into_iter().map(|(multiple, step)| AtMultiple {
            multiple,
            share_of_peak: (step.goodput_per_s / peak * 1000.0).round() / 1000.0,
            step,
        });
        let steps: Vec<_> = steps.collect();
        let (verdict, told) = (Verdict::of(&steps), Told::of(&steps));
        Curve { about: About::here(), op: op.as_str(), seconds, cores, capacity_per_s, steps, verdict, told }
    }

    /// Whether both promises are kept; none if one is not judged and neither is broken.
    pub fn is_kept(&self) -> Option<bool> {
        match (self.verdict, self.told) {
            (Verdict::NotKept { .. }, _) | (_, Told::NotKept { .. } | Told::Untold { .. }) => Some(false),
            (Verdict::Kept { .. }, Told::Kept { .. }) => Some(true),
            (Verdict::NotJudged, _) | (_, Told::NotJudged) => None,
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

    /// For a terminal.
    pub fn text(&self) -> String {
        let mut table = out::table();
        table.set_header(HEADER);
        for step in &self.steps {
            table.add_row(step.cells());
        }
        format!("{}\n{table}\n{}\n{}", self.notes(), self.verdict, self.told)
    }

    fn markdown(&self, title: &str, caption: &str) -> String {
        let About { date, machine, version, command, .. } = &self.about;
        let mut text = format!(
            "# Goodput under overload\n\n{date} · {machine} · version \
             {version}\n\n```\n{command}\n```\n\n{} Refusals are 429 and 503; their latency is measured \
             from the send time. Calls are not retried.\n\n- **{}**\n- **{}**\n\n",
            self.notes(),
            self.verdict,
            self.told
        );
        text += &format!("| {} |\n|{}\n", HEADER.join(" | "), "---:|".repeat(HEADER.len()));
        for step in &self.steps {
            text += &format!("| {} |\n", step.cells().join(" | "));
        }
        text + &format!("\n![{title}](overload.svg)\n\n*{title}. {caption}*\n")
    }

    /// Writes `overload.md`, `overload.svg` and `overload.json` into a folder, which is made if it isn't there.
    ///
    /// # Errors
    /// It can't be written, or drawn.
    pub fn write(&self, folder: &Path) -> anyhow::Result<()> {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("can't create the directory {}", folder.display()))?;
        let chart = chart(self).context("can't draw the chart")?;
        let file = |ending: &str, text: &str| {
            let path = folder.join(&chart.name).with_extension(ending);
            std::fs::write(&path, text).with_context(|| format!("can't write {}", path.display()))
        };
        file("svg", &chart.svg)?;
        file("json", &(serde_json::to_string(self)? + "\n"))?;
        file("md", &self.markdown(&chart.title, chart.caption))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A curve through these: multiples of 100 calls a second, and how many of them were done.
    pub(in crate::bench::overload) fn curve(done: &[(f64, f64)]) -> Curve {
        let step = |(multiple, goodput_per_s): &(f64, f64)| {
            let offered_per_s = multiple * 100.0;
            let step = Step {
                offered_per_s,
                goodput_per_s: *goodput_per_s,
                p50_us: 2_000,
                p99_us: 9_000,
                refused_per_s: offered_per_s - goodput_per_s,
                refused_p50_us: 300,
                refused_p99_us: 1_000,
                late: 0,
                failed: 0,
                untold_share: 0.0,
                behind_p50_us: 100,
                behind_p99_us: 500,
                callers_share: 0.1,
            };
            (*multiple, step)
        };
        Curve::new(Op::Write, 5, Placed::Shared, 100.0, done.iter().map(step).collect())
    }

    #[test]
    fn the_promise_is_judged_where_least_is_done_at_three_times_the_capacity_and_beyond() {
        let verdict = |done: &[(f64, f64)]| curve(done).verdict;
        let kept = Verdict::Kept { multiple: 3.0, share_of_peak: 0.8 };
        assert_eq!(verdict(&[(1.0, 100.0), (2.0, 10.0), (3.0, 80.0), (5.0, 90.0)]), kept);
        let not_kept = Verdict::NotKept { multiple: 5.0, share_of_peak: 0.799 };
        assert_eq!(verdict(&[(1.0, 100.0), (3.0, 95.0), (5.0, 79.9)]), not_kept);
        assert_eq!(verdict(&[(0.5, 50.0), (2.0, 10.0)]), Verdict::NotJudged);
        assert_eq!(verdict(&[(1.0, 100.0), (3.0, 290.0)]), Verdict::NotJudged, "that was not too much");
        assert_eq!(verdict(&[(3.0, 0.0)]), Verdict::NotKept { multiple: 3.0, share_of_peak: 0.0 });
        assert_eq!(verdict(&[(0.5, 50.0), (3.0, 50.0)]), Verdict::NotJudged, "nobody saw the peak");
        assert!(not_kept.to_string().starts_with("not met: at 5 × capacity, goodput is 79.9 % of peak"));
    }

    #[test]
    fn refusals_are_judged_where_they_come_last_and_only_by_callers_who_are_in_time() {
        let told = |refused_p99_us, behind_p99_us| {
            let mut steps = curve(&[(1.0, 100.0), (3.0, 90.0), (5.0, 90.0)]).steps;
            steps[0].step.refused_p99_us = 50_000;
            (steps[2].step.refused_p99_us, steps[2].step.behind_p99_us) = (refused_p99_us, behind_p99_us);
            Told::of(&steps)
        };
        assert_eq!(told(10_000, 500), Told::Kept { multiple: 5.0, p99_us: 10_000 });
        assert_eq!(told(10_000, 90_000), Told::Kept { multiple: 5.0, p99_us: 10_000 });
        assert_eq!(told(10_001, 10_000), Told::NotKept { multiple: 5.0, p99_us: 10_001 });
        assert_eq!(told(10_001, 10_001), Told::NotJudged);
        assert_eq!(curve(&[(2.0, 10.0)]).told, Told::NotJudged);
        assert!(told(25_250, 0).to_string().starts_with("not met: at 5 × capacity, p99 refusal latency"));
    }

    #[test]
    fn calls_that_are_neither_done_in_time_nor_refused_break_the_promise_however_soon_others_are_told() {
        let told = |untold_share, refused_per_s| {
            let mut curve = curve(&[(1.0, 100.0), (3.0, 90.0), (5.0, 90.0)]);
            curve.steps[0].step.untold_share = 1.0;
            let step = &mut curve.steps[1].step;
            (step.untold_share, step.refused_per_s) = (untold_share, refused_per_s);
            curve.told = Told::of(&curve.steps);
            (curve.told, curve.is_kept())
        };
        assert_eq!(told(0.01, 210.0), (Told::Kept { multiple: 5.0, p99_us: 1_000 }, Some(true)));
        assert_eq!(told(0.011, 210.0).1, Some(false));
        let (all, is_kept) = told(1.0, 0.0);
        assert_eq!((all, is_kept), (Told::Untold { multiple: 3.0, untold_share: 1.0 }, Some(false)));
        assert!(
            all.to_string().starts_with("not met: at 3 × capacity, 100.0 % of the excess calls"),
            "{all}"
        );
        let json = serde_json::json!({"verdict": "not_kept", "multiple": 3.0, "untold_share": 1.0});
        assert_eq!(serde_json::to_value(all).unwrap(), json);
    }

    #[test]
    fn callers_who_are_late_at_one_load_hide_nothing_that_others_told() {
        let told = |untold_share| {
            let mut steps = curve(&[(1.0, 100.0), (3.0, 90.0), (5.0, 90.0)]).steps;
            steps[1].step.untold_share = untold_share;
            (steps[2].step.untold_share, steps[2].step.behind_p99_us) = (0.6, 90_000);
            Told::of(&steps)
        };
        assert_eq!(told(0.4), Told::Untold { multiple: 3.0, untold_share: 0.4 });
        assert_eq!(told(0.0), Told::NotJudged);
    }

    #[test]
    fn both_promises_must_be_kept_and_judged() {
        let kept = |steps: &[(f64, f64)], p99_us| {
            let mut curve = curve(steps);
            curve.steps.iter_mut().for_each(|at| at.step.refused_p99_us = p99_us);
            curve.told = Told::of(&curve.steps);
            curve.is_kept()
        };
        assert_eq!(kept(&[(1.0, 100.0), (3.0, 90.0)], 1_000), Some(true));
        assert_eq!(kept(&[(1.0, 100.0), (3.0, 70.0)], 1_000), Some(false));
        assert_eq!(kept(&[(1.0, 100.0), (3.0, 90.0)], 20_000), Some(false));
        assert_eq!(kept(&[(1.0, 100.0)], 1_000), None);
    }

    #[test]
    fn programs_and_people_are_told_the_verdict() {
        let mut curve = curve(&[(1.0, 100.0), (3.0, 90.0)]);
        assert!(curve.text().contains("share this machine's CPUs"), "{}", curve.text());
        curve.cores = Placed::Apart { cluster: 2, callers: 1 };
        assert!(
            curve
                .text()
                .contains("pinned to 2 of this machine's CPUs, and the load generator to the other 1"),
            "{}",
            curve.text()
        );
        let told = serde_json::to_value(&curve).unwrap();
        let verdict = serde_json::json!({"verdict": "kept", "multiple": 3.0, "share_of_peak": 0.9});
        assert_eq!(told["verdict"], verdict);
        assert_eq!(told["cores"], serde_json::json!({"placement": "apart", "cluster": 2, "callers": 1}));
        let verdict = serde_json::json!({"verdict": "kept", "multiple": 3.0, "p99_us": 1_000});
        assert_eq!(told["told"], verdict);
        let text = curve.text();
        let last: Vec<_> = text.lines().rev().take(2).collect();
        assert!(last[1].starts_with("met: ") && last[1].ends_with("the target is 80.0 %"), "{text}");
        assert!(last[0].starts_with("met: ") && last[0].ends_with("the target is 10 ms"), "{text}");
        let markdown = curve.markdown("Title", "Caption.");
        assert!(markdown.contains("**met: at 3 × capacity, goodput is 90.0 % of peak"), "{markdown}");
        assert!(markdown.contains("**met: at 3 × capacity, p99 refusal latency is 1.0 ms"));
        assert!(markdown.contains("| 3 × | 300 | 90 | 90 % |"), "{markdown}");
        assert!(markdown.contains("![Title](overload.svg)"), "{markdown}");
    }
}
