//! Output that survives a closed pipe or terminal, because the cluster must still be stopped.

use std::fmt::Arguments;
use std::io::Write;

/// Like `println!`, but ignores write errors.
macro_rules! say {
    ($($what:tt)*) => { $crate::say::line(format_args!($($what)*)) };
}
pub(crate) use say;

pub(crate) fn line(what: Arguments<'_>) {
    let mut out = std::io::stdout().lock();
    drop(writeln!(out, "{what}").and_then(|()| out.flush()));
}
