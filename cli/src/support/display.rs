//! Formats values for display, and prints results as text or JSON.

use std::fmt::Display;

use hay_command::{CommandError, Exit, Output};
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use serde::Serialize;
use serde_json::json;

/// Formats a value with its control characters escaped. An empty value is shown as a dash.
pub fn text(value: impl Display) -> String {
    match value.to_string() {
        text if text.is_empty() => "-".to_owned(),
        text => escape_controls(&text),
    }
}

/// Like [`text`], with a dash for `None`.
pub fn optional(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), text)
}

/// Formats a byte size, with a dash for `None`.
pub fn optional_size(bytes: Option<u64>) -> String {
    optional(bytes.map(format_bytes))
}

/// Joins values with commas.
pub fn comma_separated(values: impl IntoIterator<Item = impl Display>) -> String {
    values.into_iter().map(text).collect::<Vec<_>>().join(", ")
}

/// Returns an enum variant's name in JSON, such as `writable`.
pub fn variant_name(variant: impl Serialize) -> String {
    optional(json!(variant).as_str())
}

/// Creates a table without borders.
pub fn table(header: &[&str]) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(header);
    table
}

/// Formats a table with one row for each item.
pub fn table_of<T, const N: usize>(
    header: [&str; N],
    items: &[T],
    row: impl Fn(&T) -> [String; N],
) -> String {
    table(&header).add_rows(items.iter().map(row)).trim_fmt()
}

/// Prints `value` as JSON with sorted keys, or as the text that `describe` returns.
pub fn print<T: Serialize>(
    out: Output,
    value: &T,
    describe: impl FnOnce(&T) -> String,
) -> Result<Exit, CommandError> {
    match out.json() {
        true => out.value(&json!(value))?,
        false => out.line(describe(value))?,
    }
    Ok(Exit::Ok)
}

/// Like [`print()`], but JSON keys keep the order of the type's fields.
pub fn print_unsorted<T: Serialize>(
    out: Output,
    value: &T,
    describe: impl FnOnce(&T) -> String,
) -> Result<Exit, CommandError> {
    match out.json() {
        true => out.value(value)?,
        false => out.line(describe(value))?,
    }
    Ok(Exit::Ok)
}

/// Names who made a change.
pub fn describe_actor(actor: &hay_api::ChangeActor) -> String {
    match (actor.name.as_ref().or(actor.principal.as_ref()), &actor.tenant) {
        (Some(who), Some(tenant)) => format!("{who} of {tenant}"),
        (Some(who), None) => who.clone(),
        (None, Some(tenant)) => format!("tenant:{tenant}"),
        (None, None) if actor.kind == "principal" => "another tenant".to_owned(),
        (None, None) => actor.kind.clone(),
    }
}
