//! The report on the terminal, and as a page that adds the timeline.

use std::collections::BTreeMap;

use agora_checker::check::Check;
use agora_checker::history::Event;
use agora_workload::report::{Tone, Verdict};
use agora_workload::{Block, Table, to_html, to_text};

use super::availability::KINDS;
use super::picture::Picture;
use super::{Availability, Ending, FaultGap, Report};
use crate::faults::Happening;

const OVERLAP_NOTE: &str = "The longest gap between successes, by fault. A gap counts for every kind of fault that \
    overlaps it, whichever caused it. In brackets: the longest gap that overlapped this kind alone.";

/// Prints a run's summary.
pub fn print(report: &Report) {
    say!("\n{}", verdict(report).detail);
    say!("{}", to_text(&[availability(report), checks(&report.checks), caveats(report)].concat()));
    let Verdict { headline, .. } = verdict(report);
    say!("{headline}. Seed {}. Reproduce: {}", report.plan.seed, report.again);
    say!("({})", report.program);
}

/// Prints the checks' results, with evidence for violations.
pub(crate) fn print_checks(checks: &[Check]) {
    say!("{}", to_text(&self::checks(checks)));
}

pub(super) fn page(report: &Report) -> String {
    let plan = report.plan.kind;
    let end_ns = report.course.step_ns.saturating_mul(report.course.steps.len() as u64);
    let picture = Picture { bars: &report.bars, timeline: &report.timeline, course: &report.course, end_ns };
    let mut blocks = caveats(report);
    blocks.push(match picture.draw() {
        Ok(chart) => Block::Chart(chart),
        Err(error) => Block::Problem(format!("The timeline can't be drawn: {error}")),
    });
    blocks.extend([checks(&report.checks), availability(report), events(report)].into_iter().flatten());
    blocks.extend([Block::Heading("Reproduce".into()), Block::Code(report.again.clone())]);
    blocks.push(Block::Remark(format!("Build: {}.", report.program)));
    to_html(&format!("Chaos run, plan {plan}, seed {}", report.plan.seed), &verdict(report), &blocks)
}

fn verdict(report: &Report) -> Verdict {
    let Report { ending, clients, seconds, availability: Availability { operations, .. }, .. } = report;
    let tone = match ending {
        Ending::Held => Tone::Good,
        Ending::Violation => Tone::Bad,
        Ending::Undecided | Ending::Interrupted | Ending::Vacuous | Ending::Failed => Tone::Inconclusive,
    };
    let hits: usize = report.availability.gaps_by_fault.iter().map(|gap| gap.times).sum();
    let detail = format!(
        "{operations} operations of {clients} clients in {seconds:.1} s; processes were hit by faults {hits} times."
    );
    let skipped = report.timeline.iter().filter(|entry| matches!(entry.happening, Happening::LeftOut { .. }));
    Verdict { tone, headline: format!("{} (faults skipped: {})", ending.tell(), skipped.count()), detail }
}

fn caveats(report: &Report) -> Vec<Block> {
    report.caveats().map(|caveat| Block::Note(format!("Note: {caveat}"))).collect()
}

fn checks(checks: &[Check]) -> Vec<Block> {
    let row = |it: &Check| vec![it.name.into(), it.promise.into(), it.examined.to_string(), it.result()];
    let table = Table::new(&["check", "guarantee", "examined", "result"], checks.iter().map(row));
    let tone = |(row, check): (usize, &Check)| ((row, 3), if check.held() { Tone::Good } else { Tone::Bad });
    let table =
        Table { text_columns: &[0, 1], tones: checks.iter().enumerate().map(tone).collect(), ..table };
    let mut blocks = vec![Block::Heading("Checks".into()), Block::Table(table)];
    for Check { name, violations, more, undecided, note, .. } in checks {
        for violation in violations {
            let json = |event: &Event| serde_json::to_string(event).unwrap_or_else(|error| error.to_string());
            let mut lines: Vec<_> = violation.evidence.iter().map(json).collect();
            if violation.omitted > 0 {
                lines.push(format!("{} operations from the middle are omitted", violation.omitted));
            }
            blocks.push(Block::Problem(format!("{name}: {}", violation.what)));
            blocks.extend((!lines.is_empty()).then(|| Block::Code(lines.join("\n"))));
        }
        blocks.extend((*more > 0).then(|| Block::Problem(format!("{name}: and {more} more"))));
        if !undecided.is_empty() {
            blocks.push(Block::Problem(format!("{name}: search limit reached for {}", undecided.join(", "))));
        }
        blocks.extend(note.iter().map(|note| Block::Remark(format!("{name}: {note}"))));
    }
    blocks
}

fn availability(Report { availability: figures, call_errors, .. }: &Report) -> Vec<Block> {
    let row = |name: &str, shares: [f64; 3]| {
        [name.to_owned()].into_iter().chain(shares.map(|share| format!("{:.3} %", share * 100.0))).collect()
    };
    let shares = [
        row("succeeded", [figures.succeeded_within_100_ms, figures.succeeded_within_1_s, figures.succeeded]),
        row("answered", [figures.answered_within_100_ms, figures.answered_within_1_s, figures.answered]),
    ];
    let gaps = figures.longest_gaps.iter();
    let gaps =
        gaps.map(|gap| vec![gap.of.to_owned(), format!("{:.0}", gap.ms), format!("{:.1} s", gap.at_s)]);
    let kinds: Vec<_> = KINDS.iter().map(|kind| format!("{}, ms (alone)", kind.name)).collect();
    let Availability { ok, refused, failed, unknown, .. } = figures;
    let mut blocks = vec![
        Block::Heading("Availability".into()),
        Block::Remark(format!("done {ok}, refused {refused}, failed {failed}, outcome unknown {unknown}")),
        Block::Remark(format!("calls that ended without an answer: {}", call_errors.values().sum::<u64>())),
        Block::Table(Table::new(&["share of calls", "within 100 ms", "within 1 s", "ever"], shares)),
        Block::Remark("A call refused by a business rule counts as answered, but not as succeeded.".into()),
        Block::Table(Table::new(&["longest time without a success", "ms", "at"], gaps)),
        Block::Table(by_fault(figures, &kinds, |gap| KINDS.iter().map(|kind| gap.cell(kind.name)).collect())),
        Block::Remark(OVERLAP_NOTE.into()),
    ];
    for (what, errors) in [("error", &figures.errors), ("call without an answer", call_errors)] {
        let rows = errors.iter().map(|(error, times)| vec![error.clone(), times.to_string()]);
        blocks.extend((!errors.is_empty()).then(|| Block::Table(Table::new(&[what, "times"], rows))));
    }
    blocks
}

fn by_fault(figures: &Availability, header: &[String], cells: fn(&FaultGap) -> Vec<String>) -> Table {
    let fault = |gap: &FaultGap| vec![format!("{} was {}", gap.whom, gap.fault), gap.times.to_string()];
    let rows = figures.gaps_by_fault.iter().map(|gap| [fault(gap), cells(gap)].concat());
    Table::new(&[&["while".into(), "times".into()], header].concat(), rows)
}

/// All events, in collapsible groups so that a long run stays readable.
fn events(report: &Report) -> Vec<Block> {
    let mut folds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for bar in &report.bars {
        folds.entry(format!("{}: faults", bar.fault)).or_default().push(bar.to_string());
    }
    for entry in &report.timeline {
        let fold = match &entry.happening {
            // Already listed as bars.
            Happening::Began { .. } | Happening::Undone { .. } | Happening::Ready { .. } => continue,
            Happening::LeftOut { why, .. } => format!("skipped: {why}"),
            Happening::Leads { group, .. } => format!("leader: {group}"),
            Happening::Died { .. } => "exited unexpectedly".to_owned(),
            Happening::Background { .. } => "whole run".to_owned(),
        };
        let line = format!("{:9.3} s  {}", entry.at().as_secs_f64(), entry.happening);
        folds.entry(fold).or_default().push(line);
    }
    let folds =
        folds.iter().map(|(fold, lines)| Block::Fold(format!("{fold} ({})", lines.len()), lines.join("\n")));
    let times =
        by_fault(&report.availability, &["first", "last", "longest recovery"].map(Into::into), |gap| {
            [gap.first_s, gap.last_s, gap.longest_recovery_s].map(|seconds| format!("{seconds:.1} s")).into()
        });
    [Block::Heading("Events".into()), Block::Table(times)].into_iter().chain(folds).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;
    use crate::faults::{CustomerNodes, Entry, Fault, Kind, Plan, Reach, bars};
    use crate::report::{Course, Program};
    use agora_checker::check::check_history;

    fn page(report: &Report) -> String {
        super::page(report)
    }

    fn escaped(text: &str) -> String {
        text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
    }

    /// A price is set, and a buyer then reads the old one.
    fn stale_read() -> Vec<Event> {
        let lines = [
            r#"{"client":0,"op":"add_item","key":"seller:1","arg":{"name":"lamp <1>","category":1,"price":"1.00","quantity":5},"result":{"item_id":"1-1","quantity":5,"merged":false},"outcome":"ok","start_ns":1,"end_ns":2,"session":0}"#,
            r#"{"client":0,"op":"set_price","key":"1-1","arg":"7.00","result":null,"outcome":"ok","start_ns":3,"end_ns":4,"session":0}"#,
            r#"{"client":1,"op":"get_item","key":"1-1","arg":null,"result":{"item_id":"1-1","name":"lamp <1>","price":"1.00","quantity":5,"thumbs_up":0,"thumbs_down":0},"outcome":"ok","start_ns":5,"end_ns":6,"session":1}"#,
        ];
        lines.iter().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn report(history: &[Event], timeline: Vec<Entry>) -> Report {
        let second = Duration::from_secs(1);
        let plan = Plan::draw(Kind::ReplicaKill, 1, second, CustomerNodes::Spared, Reach::Everything);
        let bars = bars(&timeline, 1_000_000_000);
        let checks = check_history(history);
        Report {
            ending: Ending::of(&checks, None, true, &[]),
            failure: None,
            doubts: Vec::new(),
            program: Program::THIS,
            again: "cargo run -- run".into(),
            limits: Some("not in this run: <clocks>".into()),
            cut_short: None,
            customer_nodes: plan.customer_nodes(),
            plan,
            seconds: 1.0,
            clients: 2,
            availability: Availability::of(history, &bars, 0, 1_000_000_000),
            course: Course::of(history, 1_000_000_000),
            bars,
            timeline,
            call_errors: BTreeMap::new(),
            checks,
            readings: None,
        }
    }

    #[test]
    fn a_violation_is_shown_with_its_operations() {
        let history = stale_read();
        let report = report(&history, Vec::new());
        let violation = &report.checks[0].violations[0];
        assert_eq!((report.checks[0].name, &violation.evidence[..]), ("prices", &history[1..]));
        let page = page(&report);
        for event in &violation.evidence {
            assert!(page.contains(&escaped(&serde_json::to_string(event).unwrap())), "{page}");
        }
        assert!(page.contains(&escaped(&violation.what)) && !page.contains("lamp <1>"));
        let json = serde_json::to_value(&report).unwrap();
        let evidence = &json["checks"][0]["violations"][0]["evidence"];
        assert_eq!(evidence, &serde_json::to_value(&history[1..]).unwrap());
    }

    #[test]
    fn page_shows_the_build_and_caveats() {
        let page = page(&report(&stale_read(), Vec::new()));
        assert!(page.contains(&Program::THIS.to_string()) && page.contains("cargo run -- run"));
        assert!(page.contains("not in this run: &lt;clocks&gt;"));
    }

    #[test]
    fn long_timeline_is_listed_in_full_with_tooltips() {
        let process = || "product-1".to_owned();
        let mut timeline = Vec::new();
        for n in 0..3_000 {
            let fault = Fault::Kill;
            let entry = |offset: u64, happening| Entry { at_ns: n * 100_000 + offset, happening };
            let part = format!("part {n}");
            timeline.push(entry(0, Happening::Began { fault, process: process(), part }));
            timeline.push(entry(10, Happening::Undone { fault, process: process() }));
            timeline.push(entry(20, Happening::Ready { fault, process: process() }));
            let (target, why) = (format!("target {n}"), "enough is out".to_owned());
            timeline.push(entry(30, Happening::LeftOut { fault, target, why }));
        }
        let page = page(&report(&[], timeline));
        for n in (0..3_000).step_by(300) {
            assert!(page.contains(&format!("target {n} ")));
            assert_eq!(page.matches(&format!("part {n},")).count(), 2, "a line, and the tooltip of its bar");
        }
        assert!(page.contains("<summary>skipped: enough is out (3000)</summary>"));
    }
}
