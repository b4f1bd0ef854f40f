//! Keeps the old names of renamed settings working (see docs/operations/upgrades.md).
//!
//! A clap argument has only one environment variable, so each old variable belongs to a hidden argument,
//! along with the old flag. Its value is forwarded to the current argument.

use std::ffi::OsStr;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// The old and the current id of each renamed argument.
const RENAMED: [(&str, &str); 4] = [
    ("aside_dir", "spill_dir"),
    ("audit_kept", "audit_retention"),
    ("changes_kept", "changes_retention"),
    ("usage_kept", "usage_retention"),
];

/// Returns the current argument id for a key of the configuration file, which may be an old name.
pub fn current_id(id: &str) -> &str {
    RENAMED.iter().find(|(old, _)| *old == id).map_or(id, |(_, current)| current)
}

/// Makes the values of old flags and variables in `matches` the defaults of `role`'s current arguments. As
/// with current names, a flag overrides the environment, which overrides the configuration file.
pub fn forward(role: Command, matches: &ArgMatches) -> Command {
    RENAMED.into_iter().fold(role, |role, (old, current)| {
        let Ok(Some(values)) = matches.try_get_raw(old) else { return role };
        let is_flag = matches.value_source(old) == Some(ValueSource::CommandLine);
        role.mut_arg(current, |argument| {
            let argument = if is_flag { argument.env(None::<&str>) } else { argument };
            argument.default_values(values.map(OsStr::to_owned))
        })
    })
}
