//! Holds the current value of every series, and writes them in Prometheus's text format.
//!
//! A series is never removed, so callers take label values only from bounded sets, such as routes and members.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use metrics::atomics::AtomicU64;
use metrics::{Counter, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};
use parking_lot::RwLock;

/// The inclusive upper bounds of every histogram's buckets.
const BUCKET_SECONDS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 10.0,
];

#[derive(Default)]
pub(crate) struct Registry {
    /// Every series has these, unless it has a label of the same name.
    common_labels: Vec<(String, String)>,
    help: RwLock<HashMap<KeyName, SharedString>>,
    counters: Series<AtomicU64>,
    /// Each holds the bits of an `f64`.
    gauges: Series<AtomicU64>,
    histograms: Series<Buckets>,
}

type Series<T> = RwLock<HashMap<Key, Arc<T>>>;

#[derive(Default)]
struct Buckets {
    /// The last one counts the samples above all bounds.
    counts: [AtomicU64; BUCKET_SECONDS.len() + 1],
    /// The bits of an `f64`.
    sum: AtomicU64,
}

impl HistogramFn for Buckets {
    fn record(&self, seconds: f64) {
        self.counts[BUCKET_SECONDS.partition_point(|bound| *bound < seconds)].fetch_add(1, Relaxed);
        self.sum.increment(seconds);
    }
}

impl Registry {
    pub fn new(labels: &[(&str, &str)]) -> Registry {
        let common_labels = labels.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        Registry { common_labels, ..Registry::default() }
    }

    pub fn render(&self) -> String {
        let float = |bits: &AtomicU64| f64::from_bits(bits.load(Relaxed));
        // The format requires the lines of one metric to stand together.
        let mut metrics = BTreeMap::<String, String>::new();
        let mut add = |kind: &str, key: &Key, suffix: &str, bound: Option<&str>, value: String| {
            let text = metrics.entry(key.name().into()).or_insert_with(|| self.header(key.name(), kind));
            *text += &format!("{}{suffix}{} {value}\n", identifier(key.name()), self.labels(key, bound));
        };
        for (key, count) in self.counters.read().iter() {
            add("counter", key, "", None, count.load(Relaxed).to_string());
        }
        for (key, bits) in self.gauges.read().iter() {
            add("gauge", key, "", None, float(bits).to_string());
        }
        for (key, buckets) in self.histograms.read().iter() {
            let bounds = BUCKET_SECONDS.iter().map(f64::to_string).chain(["+Inf".into()]);
            let mut total = 0;
            for (bound, count) in bounds.zip(&buckets.counts) {
                total += count.load(Relaxed);
                add("histogram", key, "_bucket", Some(&bound), total.to_string());
            }
            add("histogram", key, "_sum", None, float(&buckets.sum).to_string());
            add("histogram", key, "_count", None, total.to_string());
        }
        metrics.into_values().map(|text| text + "\n").collect()
    }

    fn header(&self, name: &str, kind: &str) -> String {
        let help = self.help.read().get(name).map(|help| escape(help));
        let name = identifier(name);
        let help = help.map(|help| format!("# HELP {name} {help}\n")).unwrap_or_default();
        format!("{help}# TYPE {name} {kind}\n")
    }

    fn labels(&self, key: &Key, bound: Option<&str>) -> String {
        let own = || key.labels().map(|label| (label.key(), label.value()));
        let common = self.common_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels: Vec<String> = common
            .filter(|(name, _)| own().all(|(other, _)| other != *name))
            .chain(own())
            .chain(bound.map(|bound| ("le", bound)))
            .map(|(name, value)| format!("{}=\"{}\"", identifier(name), escape(value).replace('"', "\\\"")))
            .collect();
        if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) }
    }
}

/// A program that embeds a server may record names with dots, which the format does not allow.
fn identifier(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != ':', "_")
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n")
}

fn get_or_create<T: Default>(series: &Series<T>, key: &Key) -> Arc<T> {
    let known = series.read().get(key).cloned();
    known.unwrap_or_else(|| Arc::clone(series.write().entry(key.clone()).or_default()))
}

impl metrics::Recorder for Registry {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.help.write().insert(name, help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.help.write().insert(name, help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.help.write().insert(name, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(get_or_create(&self.counters, key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(get_or_create(&self.gauges, key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(get_or_create(&self.histograms, key))
    }
}

#[cfg(test)]
mod tests {
    use metrics::{counter, describe_counter, gauge, histogram};

    use super::*;

    fn rendered(labels: &[(&str, &str)], record: impl FnOnce()) -> String {
        let registry = Registry::new(labels);
        metrics::with_local_recorder(&registry, record);
        registry.render()
    }

    #[test]
    fn counters_add_up_and_gauges_keep_their_last_value() {
        let text = rendered(&[], || {
            describe_counter!("calls", "Calls answered");
            for value in [2, 3_u32] {
                counter!("calls").increment(value.into());
                gauge!("lag").set(f64::from(value) / 2.0);
            }
        });
        assert_eq!(
            text,
            "# HELP calls Calls answered\n# TYPE calls counter\ncalls 5\n\n# TYPE lag gauge\nlag 1.5\n\n"
        );
    }

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let text = rendered(&[], || [0.25, 0.5, 60.0].into_iter().for_each(|s| histogram!("took").record(s)));
        for (bound, count) in [("0.1", 0), ("0.25", 1), ("1", 2), ("10", 2), ("+Inf", 3)] {
            assert!(text.contains(&format!("took_bucket{{le=\"{bound}\"}} {count}\n")), "{text}");
        }
        assert!(text.ends_with("took_sum 60.75\ntook_count 3\n\n"), "{text}");
    }

    #[test]
    fn names_and_labels_cannot_break_the_format() {
        let common = [("database", "product"), ("file", "hidden")];
        let text = rendered(&common, || gauge!("a.b", "file" => "\\\"\n").set(1));
        assert_eq!(text.lines().nth(1), Some(r#"a_b{database="product",file="\\\"\n"} 1"#));
    }
}
