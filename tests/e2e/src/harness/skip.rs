//! Reports a test that cannot run on this machine.

use std::io::Write;

use super::is_soak_run;

/// Call this before returning from a test that cannot run. It fails the test in CI and in the release check.
#[track_caller]
pub fn report_skipped(reason: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci && !is_soak_run(), "this run may skip no test, but {reason}");
    // The test runner has no such outcome, so `scripts/test-steps.sh` counts these lines. It would capture `eprintln`.
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or_default());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
