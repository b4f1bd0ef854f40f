//! Prints the report of any benchmark. A report's JSON form is its `Serialize`, and its text is its `Display`.

use std::fmt::Display;

use hay_command::{CommandError, Exit, Output};
use hay_common::units::format_bytes;
use serde::Serialize;

/// Prints `report` as JSON or text.
pub fn print(out: Output, report: &(impl Serialize + Display)) -> Result<Exit, CommandError> {
    match out.json() {
        true => out.value(report)?,
        false => out.line(report.to_string().trim_end_matches('\n'))?,
    }
    Ok(Exit::Ok)
}

/// Formats a measurement, or a dash if it is missing.
pub fn optional<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), format)
}

/// Formats a number with `digits` decimal places.
pub fn number(value: Option<f64>, digits: usize) -> String {
    optional(value, |value| format!("{value:.digits$}"))
}

/// Formats a ratio in whole percent.
pub fn percent(ratio: Option<f64>) -> String {
    optional(ratio, |ratio| format!("{:.0} %", ratio * 100.0))
}

pub fn throughput(bytes_per_s: f64) -> String {
    format!("{}/s", format_bytes(bytes_per_s as u64))
}
