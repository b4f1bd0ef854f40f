//! Refuses variables that would move `hay server` away from an existing store.
//!
//! Releases before 0.5.0 ignored `HAY_DIR` and `HAY_CONFIG` for this command. The same command line would now start an
//! empty store in another directory, where all files would seem lost.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::SettingsError;
use super::defaults::FlagDefault;

/// `matches` are the flags and variables of `hay server`, and `file` is the contents of its configuration file.
pub(super) fn check(
    matches: &ArgMatches,
    file: &[FlagDefault],
    default_dir: &Path,
) -> Result<(), SettingsError> {
    let in_file = file.iter().find(|default| default.id == "dir").and_then(|dir| dir.values.first());
    let in_file = in_file.map(Path::new);
    let is_file_from_variable = matches.value_source("config") == Some(ValueSource::EnvVariable);
    let (variable, chosen) = match matches.value_source("dir") {
        Some(ValueSource::CommandLine) => return Ok(()),
        Some(ValueSource::EnvVariable) => {
            ("HAY_DIR", matches.get_one::<PathBuf>("dir").map(PathBuf::as_path))
        }
        _ => ("HAY_CONFIG", in_file),
    };
    let without_variables = in_file.filter(|_| !is_file_from_variable).unwrap_or(default_dir);
    let Some(chosen) = chosen else { return Ok(()) };
    let holds_store = ["format", "master"].iter().all(|name| without_variables.join(name).exists());
    if holds_store && chosen.canonicalize().ok() != without_variables.canonicalize().ok() {
        return Err(SettingsError::Displaced {
            variable,
            chosen: chosen.to_owned(),
            store: without_variables.to_owned(),
        });
    }
    Ok(())
}
