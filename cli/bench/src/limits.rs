//! Limits of the benchmarks.

/// Fewest samples from which a report prints a 99th percentile. Ten of them are then slower.
pub const P99_SAMPLES_MIN: u64 = 1_000;
/// The same for a 99.9th percentile.
pub const P999_SAMPLES_MIN: u64 = 10_000;
