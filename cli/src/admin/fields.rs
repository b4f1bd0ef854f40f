//! Formats fields of JSON responses for display. A missing field is shown as a dash, so older servers cause
//! no errors.

use hay_command::{Exit, Output, Stop};
use hay_common::text::shown;
use serde::Serialize;
use serde_json::Value;

/// Looks up a nested field.
pub fn at<'v>(value: &'v Value, path: &[&str]) -> Option<&'v Value> {
    path.iter().try_fold(value, |value, name| value.get(name))
}

/// Formats a field as text, escaping control characters.
pub fn text(value: &Value, name: &str) -> String {
    match value.get(name) {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) if text.is_empty() => "-".to_owned(),
        Some(Value::String(text)) => shown(text),
        Some(other) => other.to_string(),
    }
}

/// Returns a numeric field, or 0 if it is missing.
pub fn number(value: &Value, name: &str) -> u64 {
    value.get(name).and_then(Value::as_u64).unwrap_or_default()
}

/// Formats a field as a byte size.
pub fn size(value: &Value, name: &str) -> String {
    value.get(name).and_then(Value::as_u64).map_or_else(|| "-".to_owned(), hay_common::units::show_bytes)
}

/// Returns a nested array, or an empty slice if it is missing.
pub fn list<'v>(value: &'v Value, path: &[&str]) -> &'v [Value] {
    at(value, path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Creates a table without borders.
pub fn table(head: &[&str]) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(head);
    table
}

/// Prints `value` as JSON, or as the text that `describe` makes of it.
pub fn print<T: Serialize>(
    out: Output,
    value: &T,
    describe: impl FnOnce(&T) -> String,
) -> Result<Exit, Stop> {
    match out.json() {
        true => out.value(value)?,
        false => out.line(describe(value))?,
    }
    Ok(Exit::Ok)
}
