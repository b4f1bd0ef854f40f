//! Loads the `--config` file. Its values become the defaults of the flags with the same names. Flags and
//! environment variables therefore override it, and values from all three sources use the same parser.

use std::path::{Path, PathBuf};

use clap::{ArgAction, ArgMatches, Command};
use toml::{Table, Value};

/// Size limit for the configuration file, far above any realistic size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Alternative names of settings in TOML tables, each with the flag that it sets.
const IN_TABLES: [(&str, &str); 3] = [
    ("storage.path_index.mode", "path_index_mode"),
    ("storage.path_index.layout", "path_index_layout"),
    ("storage.path_index.cache_size_mb", "cache_size_mb"),
];

/// Why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The file is missing or unreadable.
    #[error("the settings {} can't be read: {source}", .path.display())]
    Io { path: PathBuf, source: std::io::Error },
    /// The file is not valid TOML.
    #[error("the settings {} are not understood: {source}", .path.display())]
    NotToml { path: PathBuf, source: Box<toml::de::Error> },
    /// A setting matches no flag of the command.
    #[error("{}: there is no setting {name:?} of `hay {role}`; see `hay help {role}`", .path.display())]
    Unknown { path: PathBuf, name: String, role: String },
    /// A setting appears twice, for example spelled with `-` and with `_`.
    #[error("{}: {name:?} stands there twice", .path.display())]
    Twice { path: PathBuf, name: String },
    /// A single-valued setting was given a list.
    #[error("{}: {name:?} takes one value, not {count}", .path.display())]
    Several { path: PathBuf, name: String, count: usize },
    /// A value is not a string, integer, boolean or a list of these.
    #[error("{}: {name:?} must be text, a number, true or false, or a list of text", .path.display())]
    Shape { path: PathBuf, name: String },
}

/// Returns `command` with the values from the `--config` file as defaults of the selected subcommand.
/// `arguments` is the process's command line.
///
/// # Errors
/// See [`SettingsError`]. Other errors in the arguments are left for the caller's parsing to report.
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

/// Flattens nested tables into dotted names such as `storage.path_index.mode`. The TOML parser bounds the
/// recursion depth.
fn flat(table: Table) -> Vec<(String, Value)> {
    let named = |(name, value)| match value {
        Value::Table(inner) => {
            flat(inner).into_iter().map(|(own, value)| (format!("{name}.{own}"), value)).collect()
        }
        value => vec![(name, value)],
    };
    table.into_iter().flat_map(named).collect()
}

/// Returns the subcommand's name and its configuration file, set by flag or environment variable.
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

/// Converts a TOML value to command-line strings. Returns `None` for unsupported types.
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
