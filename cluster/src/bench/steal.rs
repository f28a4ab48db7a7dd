//! Steal time: for how long the processors of a virtual machine had work, and its host let others run.
//!
//! It is the part of the noise that can be measured. Calls that wait for one wake-up after the other take twice as long with a
//! fifth of it, so figures tell little without it.

/// Of the times in the first line of `/proc/stat` this one is the last that is not part of another.
const STEAL_COLUMN: usize = 7;

/// How all processors have spent their time up to a moment, in ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticks {
    all: u64,
    stolen: u64,
}

impl Ticks {
    /// None: the system does not tell.
    pub fn now() -> Option<Ticks> {
        Ticks::read(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    fn read(stat: &str) -> Option<Ticks> {
        let columns = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(STEAL_COLUMN + 1);
        let ticks: Vec<u64> = columns.map(|column| column.parse().ok()).collect::<Option<_>>()?;
        Some(Ticks { all: ticks.iter().sum(), stolen: *ticks.get(STEAL_COLUMN)? })
    }
}

/// How much of the processors' time was stolen between two moments, in percent. None: it is not known.
pub(crate) fn percent(before: Option<Ticks>, after: Option<Ticks>) -> Option<f64> {
    let (before, after) = (before?, after?);
    let all = after.all.checked_sub(before.all).filter(|all| *all > 0)?;
    let stolen = after.stolen.checked_sub(before.stolen)?;
    Some((stolen as f64 / all as f64 * 1000.0).round() / 10.0)
}

/// For people, at the end of a line of figures; nothing if it is too little to matter.
pub(crate) fn told(percent: Option<f64>) -> String {
    percent
        .filter(|percent| *percent >= 1.0)
        .map(|percent| format!("   steal {percent:.0} %"))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_share_of_all_ticks_without_those_that_are_told_twice() {
        let before = Ticks::read("cpu  10 0 10 70 0 0 0 10 5 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n");
        let after = Ticks::read("cpu  60 0 60 145 0 0 0 35 50 0\n");
        assert_eq!(percent(before, after), Some(12.5));
        assert_eq!(
            (percent(after, before), percent(before, before), percent(None, after)),
            (None, None, None)
        );
        assert_eq!((Ticks::read("cpu  1 2 3 4\n"), Ticks::read("")), (None, None));
    }
}
