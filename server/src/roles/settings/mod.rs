//! Loads the `--config` file. Its values become the defaults of the flags with the same names. Flags and
//! environment variables therefore override it, and values from all three sources use the same parser.

mod defaults;
mod displaced;
mod identity;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use clap::Command;
use hay_common::text_file;

use crate::limits::SETTINGS_BYTES_MAX;
use crate::standalone::DEFAULT_DIR;
use defaults::FlagDefault;
pub use defaults::setting_keys;
use hay_settings::tree::{self, Problem};

/// Why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The file is missing or unreadable.
    #[error("cannot read the configuration file {}: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
    /// The file has a syntax error, or a setting that is unknown, repeated or invalid.
    #[error("{}, line {line}: {problem}", .path.display())]
    Invalid { path: PathBuf, line: usize, problem: String },
    /// A variable names another data directory than the one that holds the store.
    #[error(
        "{variable} selects the data directory {}, which would leave the store in {} behind; name the one to use with \
         --dir, or move the store", .chosen.display(), .store.display()
    )]
    Displaced { variable: &'static str, chosen: PathBuf, store: PathBuf },
}

/// Returns `command` with the values from the `--config` file as defaults of the selected subcommand.
/// `arguments` is the process's command line.
///
/// # Errors
/// See [`SettingsError`]. Other errors in the arguments are left for the caller's parsing to report.
pub fn with_settings(command: Command, arguments: &[OsString]) -> Result<Command, SettingsError> {
    // The trial parse would take a client command a sixth of its time.
    if !arguments.iter().filter_map(|word| command.find_subcommand(word)).any(defaults::has_config) {
        return Ok(command);
    }
    let lenient = command.clone().ignore_errors(true).try_get_matches_from(arguments).ok();
    let Some((role, matches)) = lenient.as_ref().and_then(|matches| matches.subcommand()) else {
        return Ok(command);
    };
    let Some(subcommand) = command.find_subcommand(role).filter(|role| defaults::has_config(role)) else {
        return Ok(command);
    };
    let defaults = match matches.try_get_one::<PathBuf>("config") {
        Ok(Some(path)) => load(&command, subcommand, path)?,
        _ => Vec::new(),
    };
    let default_dir = matches.try_get_one::<String>("default_dir").ok().flatten();
    if role == "server" {
        displaced::check(matches, &defaults, Path::new(default_dir.map_or(DEFAULT_DIR, String::as_str)))?;
    }
    Ok(command.mut_subcommand(role, |sub| {
        let sub = match default_dir {
            Some(dir) => sub.mut_arg("dir", |argument| argument.default_value(dir.clone())),
            None => sub,
        };
        defaults.into_iter().fold(sub, |sub, default| {
            sub.mut_arg(default.id, |argument| argument.required(false).default_values(default.values))
        })
    }))
}

fn load(program: &Command, role: &Command, path: &Path) -> Result<Vec<FlagDefault>, SettingsError> {
    let text = text_file::read_path(path, SETTINGS_BYTES_MAX)
        .map_err(|source| SettingsError::Io { path: path.to_owned(), source })?;
    let entries = if is_yaml(path) { tree::from_yaml(&text) } else { tree::from_toml(&text) };
    entries.and_then(|entries| defaults::resolve(program, role, entries)).map_err(|Problem { line, text }| {
        SettingsError::Invalid { path: path.to_owned(), line, problem: text }
    })
}

fn is_yaml(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| ["yaml", "yml"].iter().any(|yaml| extension.eq_ignore_ascii_case(yaml)))
}
