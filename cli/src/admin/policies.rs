//! Formats per-directory policies, for `hay chunking` and `hay encryption`.

use hay_common::text::escape_controls;

use crate::support::display::{table_of, text};

/// Describes the policy that applies to `path`. `set_on` is the directory that sets it.
pub fn policy_line(path: &str, policy: &str, set_on: Option<&str>) -> String {
    let origin = set_on
        .map_or_else(|| "default".to_owned(), |directory| format!("set on {}", escape_controls(directory)));
    format!("{}: {policy} ({origin})", text(path))
}

/// Appends a table of the directories that have a policy to `line`, unless there are none.
pub fn with_policy_table<T>(
    line: String,
    column: &str,
    policies: &[T],
    row: impl Fn(&T) -> [String; 3],
) -> String {
    if policies.is_empty() {
        return line;
    }
    format!("{line}\n\n{}", table_of(["DIRECTORY", column, "SINCE"], policies, row))
}
