//! Makes every command honour the prefix of a store, `hay:` or `PROFILE:`, or refuse it.
//!
//! This happens before a command runs. [`select`] connects it to the profile that its stored paths name, and
//! [`without_profiles`] has clap replace that name by `hay:`. So the commands themselves need to know only `hay:`.

use std::any::TypeId;
use std::borrow::Cow;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use hay_command::CommandError;
use hay_common::shell;
use hay_common::text::escape_controls;
use hay_http_client::remote::STORED_PREFIX;

use super::environment::Global;
use super::s3_urls;
use super::sides::split_profile;

/// What the values of an argument are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Stored,
    /// Local paths, followed by a stored one, from which the caller removes the profile.
    LocalThenStored,
    /// A [`Side`](super::sides::Side), which may be in another store than the command's other paths.
    Side,
}

/// The arguments whose role does not follow from the rules of [`role`], by command and id.
pub const ROLES: &[(&str, &str, Role)] = &[
    ("bench", "prefix", Role::Stored),
    ("concat", "parts", Role::Stored),
    ("concat", "target", Role::Stored),
    ("cp", "from", Role::Stored),
    ("cp", "to", Role::Stored),
    ("diff", "new", Role::Side),
    ("diff", "old", Role::Side),
    ("failover promote", "source", Role::Side),
    ("failover promote", "target", Role::Side),
    ("failover protect", "source", Role::Side),
    ("failover protect", "target", Role::Side),
    ("failover release", "directory", Role::Side),
    ("failover return", "source", Role::Side),
    ("failover return", "target", Role::Side),
    ("get", "source", Role::Stored),
    ("link", "source", Role::Stored),
    ("link", "target", Role::Stored),
    ("mv", "from", Role::Stored),
    ("mv", "to", Role::Stored),
    ("put", "base", Role::Stored),
    ("put", "paths", Role::LocalThenStored),
    ("snapshot restore", "to", Role::Stored),
    ("sync", "source", Role::Side),
    ("sync", "target", Role::Side),
    ("trash restore", "to", Role::Stored),
    ("usage content", "content", Role::Stored),
    ("versions restore", "to", Role::Stored),
    ("watch", "prefix", Role::Stored),
];

/// The commands whose namesakes in other tools take a bare path beside a prefixed one for a local path.
const COPY_COMMANDS: [&str; 2] = ["cp", "mv"];

/// An argument with the id `path` or `paths` is stored, unless [`ROLES`] lists it. A `PathBuf` without a role is local.
pub fn role(command: &str, id: &str) -> Option<Role> {
    let listed = ROLES.iter().find(|listed| (listed.0, listed.1) == (command, id));
    listed.map(|listed| listed.2).or_else(|| matches!(id, "path" | "paths").then_some(Role::Stored))
}

/// Has the stored paths of all commands parsed with [`without_profile`]. Their raw values stay.
pub fn without_profiles(program: Command) -> Command {
    fn rewrite(command: Command, parent: &str) -> Command {
        let name = subcommand_name(parent, command.get_name());
        let command = command.mut_args(|argument| {
            let is_text = argument.get_value_parser().type_id() == TypeId::of::<String>();
            if is_text && role(&name, argument.get_id().as_str()) == Some(Role::Stored) {
                return argument.value_parser(|text: &str| Ok::<_, Infallible>(without_profile(text)));
            }
            argument
        });
        command.mut_subcommands(|subcommand| rewrite(subcommand, &name))
    }
    program.mut_subcommands(|command| rewrite(command, ""))
}

/// Turns `PROFILE:/PATH` into `hay:/PATH`.
pub fn without_profile(text: &str) -> String {
    split_profile(text).map_or_else(|| text.to_owned(), |(_, path)| format!("{STORED_PREFIX}{path}"))
}

pub fn subcommand_name(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent} {name}") }
}

/// Returns the connection flags for the store that the command's paths name.
///
/// # Errors
/// Fails if they name several stores, or if a prefix cannot be honoured.
pub fn select(matches: &ArgMatches, global: &Global) -> Result<Global, CommandError> {
    let profiles = global.sources().profiles;
    let machine = Machine {
        has_profile: &|name| {
            profiles.as_ref().and_then(|all| all.path(name).ok()).is_some_and(|file| file.exists())
        },
        has_entry: &|path| path.symlink_metadata().is_ok(),
    };
    let profile = Arguments::of(matches).profile(&machine)?;
    Ok(profile.map_or_else(|| global.clone(), |name| global.for_profile(&name)))
}

/// What the meaning of a path depends on.
struct Machine<'a> {
    has_profile: &'a dyn Fn(&str) -> bool,
    has_entry: &'a dyn Fn(&Path) -> bool,
}

/// The paths on a command line, as they were written.
#[derive(Default)]
struct Arguments<'a> {
    command: String,
    stored: Vec<Cow<'a, str>>,
    local: Vec<Cow<'a, str>>,
    sides: Vec<Cow<'a, str>>,
    is_recursive: bool,
}

impl<'a> Arguments<'a> {
    fn of(mut matches: &'a ArgMatches) -> Self {
        let mut arguments = Self::default();
        while let Some((name, inner)) = matches.subcommand() {
            matches = inner;
            arguments.command = subcommand_name(&arguments.command, name);
            for id in matches.ids() {
                arguments.add(matches, id.as_str());
            }
        }
        arguments
    }

    fn add(&mut self, matches: &'a ArgMatches, id: &str) {
        if matches.value_source(id) != Some(ValueSource::CommandLine) {
            return;
        }
        self.is_recursive |= id == "recursive";
        let mut values = matches.get_raw(id).into_iter().flatten().map(OsStr::to_string_lossy);
        match role(&self.command, id) {
            Some(Role::Stored) => self.stored.extend(values),
            Some(Role::LocalThenStored) => {
                self.stored.extend(values.next_back());
                self.local.extend(values);
            }
            Some(Role::Side) => self.sides.extend(values),
            None if matches.try_get_many::<PathBuf>(id).is_ok() => self.local.extend(values),
            None => {}
        }
    }

    /// The profile that the stored paths name, if any.
    fn profile(&self, machine: &Machine<'_>) -> Result<Option<String>, CommandError> {
        self.check_s3_urls(machine)?;
        for text in self.local.iter().filter(|text| !machine.has_first_segment(text)) {
            if has_prefix(text) || machine.lacks_slash(text).is_some() {
                let remedy = format!("use `hay cp` or `hay sync` for stored files, or write ./{text}");
                return Err(refusal(text, &format!("this path must be local; {remedy}")));
            }
        }
        let sides = self.sides.iter().filter(|text| !machine.has_first_segment(text));
        for text in self.stored.iter().chain(sides) {
            if let Some((name, rest)) = machine.lacks_slash(text) {
                let advice = format!(
                    "write {name}:/{rest} for the store of that profile; if the colon is part of a name, \
                     begin a stored path with / and a local one with ./"
                );
                return Err(refusal(text, &advice));
            }
        }
        let Some((text, name)) = self.stored.iter().find_map(|text| Some((text, profile_of(text)?))) else {
            return self.check_copy(machine).map(|()| None);
        };
        if !(machine.has_profile)(name) {
            let remedy = format!("see `hay profile list`, or write /{text} for a directory named `{name}:`");
            return Err(refusal(text, &format!("there is no profile `{name}`; {remedy}")));
        }
        if let Some(other) = self.stored.iter().find(|other| profile_of(other) != Some(name)) {
            let advice = format!(
                "`hay {}` works within one store, and {other} lacks the prefix `{name}:`; add it, or copy with \
                 `hay put`, `hay get` or `hay sync`",
                self.command
            );
            return Err(refusal(text, &advice));
        }
        Ok(Some(name.to_owned()))
    }

    /// Refuses `s3://BUCKET/KEY`, even if a profile or a local directory would give it a meaning.
    fn check_s3_urls(&self, machine: &Machine<'_>) -> Result<(), CommandError> {
        if let Some(text) = self.local.iter().find(|text| s3_urls::location(text).is_some()) {
            let advice = "this path must be local, not an S3 URL; `hay get`, `hay put` and `hay cp` copy stored \
                          files, whose paths are /BUCKET/KEY";
            return Err(refusal(text, advice));
        }
        let stored = self.stored.iter().map(|text| (text, ""));
        let sides = self.sides.iter().map(|text| (text, STORED_PREFIX));
        for (text, prefix) in stored.chain(sides) {
            let Some(location) = s3_urls::location(text) else { continue };
            let remedy = self.transfer(machine).unwrap_or_else(|| s3_urls::replacement(location, prefix));
            let mut advice = format!("paths are not S3 URLs; for a bucket of this store, {remedy}");
            if (machine.has_profile)("s3") {
                advice.push_str("; a path in the profile `s3` has one slash, as in s3:/PATH");
            }
            return Err(refusal(text, &advice));
        }
        Ok(())
    }

    /// Names the command for a copy between a local path and an S3 URL.
    fn transfer(&self, machine: &Machine<'_>) -> Option<String> {
        let [from, to] = self.stored.as_slice() else { return None };
        if !COPY_COMMANDS.contains(&self.command.as_str()) {
            return None;
        }
        let local =
            |text: &str| (!has_prefix(text) && machine.could_be_local(text)).then(|| shell::word(text));
        let stored = |location: &str| {
            s3_urls::stored_path(location).map_or_else(|| "/BUCKET/KEY".to_owned(), shell::word)
        };
        let (command, from, to) = match (s3_urls::location(from), s3_urls::location(to)) {
            (None, Some(location)) => ("put", local(from)?, stored(location)),
            (Some(location), None) => ("get", stored(location), local(to)?),
            _ => return None,
        };
        let flag = if self.is_recursive { " -r" } else { "" };
        Some(format!("run `hay {command}{flag} {from} {to}`"))
    }

    /// Refuses a bare path beside `hay:/PATH` if it also makes sense as a local one.
    fn check_copy(&self, machine: &Machine<'_>) -> Result<(), CommandError> {
        if !COPY_COMMANDS.contains(&self.command.as_str()) || !self.stored.iter().any(|text| has_prefix(text))
        {
            return Ok(());
        }
        let Some(text) = self.stored.iter().find(|text| !has_prefix(text) && machine.could_be_local(text))
        else {
            return Ok(());
        };
        let advice = format!(
            "this looks like a local path, but `hay {}` works within the store; use `hay get` or `hay put`, or \
             write {STORED_PREFIX} before both paths",
            self.command
        );
        Err(refusal(text, &advice))
    }
}

impl Machine<'_> {
    fn has_first_segment(&self, text: &str) -> bool {
        text.split('/').next().is_some_and(|first| (self.has_entry)(Path::new(first)))
    }

    /// Splits `PROFILE:PATH`, as rclone and scp would write it, if the profile exists.
    fn lacks_slash<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str)> {
        let (name, rest) = text.split_once(':')?;
        let is_reserved = matches!(name, "hay" | "tenant");
        (!is_reserved && !rest.starts_with('/') && (self.has_profile)(name)).then_some((name, rest))
    }

    /// Whether the path or its directory exists here. The root always does, and so is no evidence.
    fn could_be_local(&self, text: &str) -> bool {
        let mut nearest = Path::new(text).ancestors().take(2).filter(|path| *path != Path::new("/"));
        nearest.any(|path| path.as_os_str().is_empty() || (self.has_entry)(path))
    }
}

fn profile_of(text: &str) -> Option<&str> {
    split_profile(text).map(|(name, _)| name)
}

fn has_prefix(text: &str) -> bool {
    text.starts_with(STORED_PREFIX) || profile_of(text).is_some()
}

fn refusal(text: &str, advice: &str) -> CommandError {
    CommandError::usage(escape_controls(&format!("{text}: {advice}")))
}
