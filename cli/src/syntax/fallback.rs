//! Handles what clap cannot: an omitted tenant, the command names of other tools, and the two meanings of `-h`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory};

use crate::admin::own_tenant::OMITTED;
use crate::support::stores::without_profiles;
use crate::syntax::{Cli, with_tidy_help};

/// The commands whose subcommands take a tenant as their optional first argument.
const TENANT_COMMANDS: [&str; 3] = ["user", "group", "key"];

/// Parses `arguments` with `program`. clap cannot skip a first positional argument, so a command line that lacks an
/// argument is parsed again without the tenant.
pub fn parse_arguments(program: Command, arguments: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let matches =
        without_profiles(program).try_get_matches_from(arguments).or_else(|error| match error.kind() {
            ErrorKind::MissingRequiredArgument => TENANT_COMMANDS
                .iter()
                .fold(without_profiles(Cli::command()), |program, name| {
                    program.mut_subcommand(name, without_tenant)
                })
                .try_get_matches_from(arguments)
                .map_err(|second| if second.kind() == ErrorKind::InvalidValue { second } else { error }),
            ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument => Err(with_tip(error, arguments)),
            _ => Err(error),
        })?;
    match matches.subcommand() {
        Some((name, flags)) if asks_for_help(name, flags) => {
            with_tidy_help(Cli::command()).try_get_matches_from(["hay", name, "--help"])
        }
        _ => Ok(matches),
    }
}

/// In `ls` and `du`, `-h` asks for sizes with units only beside one of these arguments. Otherwise it asks for help.
fn asks_for_help(command: &str, flags: &ArgMatches) -> bool {
    let companions: &[&str] = match command {
        "ls" => &["long"],
        "du" => &["path", "summarize", "depth"],
        _ => return false,
    };
    let is_given = |id: &str| flags.value_source(id) == Some(ValueSource::CommandLine);
    is_given("human_readable") && !companions.iter().copied().any(is_given)
}

fn without_tenant(command: Command) -> Command {
    command.mut_subcommands(without_tenant).mut_args(|argument| match argument.get_id().as_str() {
        "tenant" => argument.long("tenant").required(false).default_value(OMITTED),
        _ => argument,
    })
}

/// Shows the tenant as optional in the usage line of the subcommand at `path`.
pub(crate) fn with_optional_tenant(command: Command, path: &[&str]) -> Command {
    if command.has_subcommands() || !path.first().is_some_and(|name| TENANT_COMMANDS.contains(name)) {
        return command;
    }
    let usage = command.clone().bin_name(format!("hay {}", path.join(" "))).render_usage().to_string();
    command.override_usage(usage.trim_start_matches("Usage: ").replace("<TENANT>", "[TENANT]"))
}

fn with_tip(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    let Ok(parsed) = Cli::command().ignore_errors(true).try_get_matches_from(arguments) else { return error };
    let tip = match (parsed.subcommand(), error.get(ContextKind::InvalidSubcommand)) {
        (group, Some(ContextValue::String(name)))
            if !cfg!(feature = "servers") && needs_servers(group.map(|group| group.0), name) =>
        {
            error.remove(ContextKind::SuggestedSubcommand);
            "this is the client-only build of hay; run the command with the full build, on Linux"
        }
        (Some(("upload", rest)), _) if rest.subcommand().is_none() => {
            "to upload a file, run `hay put FILE /PATH`; `hay upload` manages unfinished uploads"
        }
        (None, Some(ContextValue::String(name))) => {
            let Some(tip) = equivalent(name) else { return error };
            // A similar spelling would mislead, as `mv` does for `mb`.
            error.remove(ContextKind::SuggestedSubcommand);
            tip
        }
        _ => return error,
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// Whether the command `name` of `group` exists only with the feature `servers`.
fn needs_servers(group: Option<&str>, name: &str) -> bool {
    let names = match group {
        None => "server master volume-server filer gateway mount csi offsite bench inspect fsck openapi",
        Some("cluster") => {
            "grow replace-machine remove-machine force-recover rejoin new-key rotate-key first-token take-over-bucket"
        }
        Some("encryption") => "new-master-key",
        Some(_) => return false,
    };
    names.split(' ').any(|known| known == name)
}

fn equivalent(name: &str) -> Option<&'static str> {
    Some(match name {
        "download" => "to download a file, run `hay get /PATH FILE`",
        "mb" => "a bucket is a top-level directory; create one with `hay mkdir /NAME`",
        "rb" | "rmdir" | "delete" => "to remove a file, directory or bucket, run `hay rm /PATH`",
        "list" => "to list a directory, run `hay ls /PATH`",
        "mirror" => "to copy what is new or changed, run `hay sync DIR hay:/PATH`",
        _ => return None,
    })
}
