//! The file of `--config`: its values become the defaults of the flags of the same names, so that flags and environment
//! go before it, and every value is read by the same parser wherever it stands.

use std::path::{Path, PathBuf};

use clap::{ArgAction, ArgMatches, Command};
use toml::{Table, Value};

/// Larger than any such file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Settings that may stand in a table as well, with their flags.
const IN_TABLES: [(&str, &str); 3] = [
    ("storage.path_index.mode", "path_index_mode"),
    ("storage.path_index.layout", "path_index_layout"),
    ("storage.path_index.cache_size_mb", "cache_size_mb"),
];

/// A file of settings that can't be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// Not there, or not readable.
    #[error("the settings {} can't be read: {source}", .path.display())]
    Io {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// No TOML.
    #[error("the settings {} are not understood: {source}", .path.display())]
    NotToml {
        /// Which file.
        path: PathBuf,
        /// Where.
        source: Box<toml::de::Error>,
    },
    /// A name that is no flag.
    #[error("{}: there is no setting {name:?} of `hay {role}`; see `hay help {role}`", .path.display())]
    Unknown {
        /// Which file.
        path: PathBuf,
        /// Which setting.
        name: String,
        /// Of which command.
        role: String,
    },
    /// A name that stands twice, as with `-` and with `_`.
    #[error("{}: {name:?} stands there twice", .path.display())]
    Twice {
        /// Which file.
        path: PathBuf,
        /// Which setting.
        name: String,
    },
    /// A list where there can be one value.
    #[error("{}: {name:?} takes one value, not {count}", .path.display())]
    Several {
        /// Which file.
        path: PathBuf,
        /// Which setting.
        name: String,
        /// How many stand there.
        count: usize,
    },
    /// Neither text nor number, switch or list of these.
    #[error("{}: {name:?} must be text, a number, true or false, or a list of text", .path.display())]
    Shape {
        /// Which file.
        path: PathBuf,
        /// Which setting.
        name: String,
    },
}

/// `command`, with the values of the file that its subcommand names as the defaults of that subcommand. `arguments`: the
/// process's own.
///
/// # Errors
/// See [`SettingsError`]. What else is wrong with the arguments is left to the caller's own parsing.
pub fn with_settings(command: Command, arguments: &[std::ffi::OsString]) -> Result<Command, SettingsError> {
    let lenient = command.clone().ignore_errors(true).try_get_matches_from(arguments);
    let Some((role, path)) = lenient.ok().as_ref().and_then(named_file) else { return Ok(command) };
    let table = read(&path)?;
    let Some(known) = command.find_subcommand(&role) else { return Ok(command) };
    let mut defaults: Vec<(String, Vec<String>)> = Vec::new();
    for (name, value) in flat(table) {
        let id = name.replace('-', "_");
        let id = IN_TABLES.iter().find(|(long, _)| *long == id).map_or(id, |(_, flag)| (*flag).to_owned());
        let argument = known.get_arguments().find(|argument| argument.get_id() == id.as_str());
        let Some(argument) = argument.filter(|_| id != "config") else {
            return Err(SettingsError::Unknown { path, name, role });
        };
        if defaults.iter().any(|(earlier, _)| *earlier == id) {
            return Err(SettingsError::Twice { path, name });
        }
        let Some(values) = texts(&value) else { return Err(SettingsError::Shape { path, name }) };
        let takes_many = matches!(argument.get_action(), ArgAction::Append);
        if values.len() > 1 && !takes_many {
            return Err(SettingsError::Several { path, name, count: values.len() });
        }
        defaults.push((id, values));
    }
    Ok(command.mut_subcommand(role, |sub| {
        defaults.into_iter().fold(sub, |sub, (id, values)| {
            sub.mut_arg(id, |argument| argument.required(false).default_values(values))
        })
    }))
}

/// All values, those in tables under names like `storage.path_index.mode`. The parser of TOML bounds how deep these are.
fn flat(table: Table) -> Vec<(String, Value)> {
    let named = |(name, value)| match value {
        Value::Table(inner) => {
            flat(inner).into_iter().map(|(own, value)| (format!("{name}.{own}"), value)).collect()
        }
        value => vec![(name, value)],
    };
    table.into_iter().flat_map(named).collect()
}

/// The role and its `--config`, from wherever that came.
fn named_file(matches: &ArgMatches) -> Option<(String, PathBuf)> {
    let (role, flags) = matches.subcommand()?;
    let path = flags.try_get_one::<PathBuf>("config").ok().flatten()?;
    Some((role.to_owned(), path.clone()))
}

fn read(path: &Path) -> Result<Table, SettingsError> {
    let io = |source| SettingsError::Io { path: path.to_owned(), source };
    let mut text = String::new();
    let file = std::fs::File::open(path).map_err(io)?;
    let read = std::io::Read::read_to_string(&mut std::io::Read::take(file, FILE_BYTES_MAX + 1), &mut text);
    if read.map_err(io)? as u64 > FILE_BYTES_MAX {
        return Err(io(std::io::Error::other("it is too long for settings")));
    }
    text.parse::<Table>()
        .map_err(|source| SettingsError::NotToml { path: path.to_owned(), source: Box::new(source) })
}

/// A value as it would be typed.
fn texts(value: &Value) -> Option<Vec<String>> {
    let one = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Boolean(switch) => Some(switch.to_string()),
        _ => None,
    };
    match value {
        Value::Array(list) => list.iter().map(one).collect(),
        value => one(value).map(|text| vec![text]),
    }
}
