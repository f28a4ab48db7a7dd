//! Skipping a test that lacks a tool. Other crates' tests include this file.

/// Prints why the calling test is skipped. With `CI=true`, fails it instead.
#[track_caller]
pub fn skip(why: &str) {
    assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "CI=true forbids skipping: {why}");
    eprintln!("skipped: {why}");
}
