//! The old names of renamed commands, flags, variables and settings still work, and are hidden from the help.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{CommandFactory, FromArgMatches};
use hay_server::roles::with_settings;

use crate::admin::filer::FilerCommand;
use crate::syntax::{Cli, Command};

const GATEWAY: &str = "gateway --cluster-key k --masters a:1 --filers b:1";
const FILER: &str = "filer --dir d --cluster-key k --masters a:1";

/// Parses `line`, with `settings` as its configuration file unless that is empty.
fn parse(program: clap::Command, line: &str, settings: &str) -> Result<Command, String> {
    let dir = tempfile::tempdir().unwrap();
    let mut arguments: Vec<OsString> = format!("hay {line}").split_whitespace().map(Into::into).collect();
    if !settings.is_empty() {
        let path = dir.path().join("settings.toml");
        std::fs::write(&path, settings).unwrap();
        arguments.extend(["--config".into(), path.into()]);
    }
    let program = with_settings(program, &arguments).map_err(|error| error.to_string())?;
    let matches = program.try_get_matches_from(arguments).map_err(|error| error.to_string())?;
    Ok(Cli::from_arg_matches(&matches).unwrap().command)
}

fn spill_dir(program: clap::Command, flags: &str, settings: &str) -> PathBuf {
    match parse(program, &format!("{GATEWAY} {flags}"), settings).unwrap() {
        Command::Gateway(args) => args.spill_dir.unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Makes the gateway's argument `id` read `PATH` instead of `variable`. Tests run in parallel, so they cannot
/// set variables.
fn with_variable_set(id: &str, variable: &str) -> clap::Command {
    Cli::command().mut_subcommand("gateway", |gateway| {
        gateway.mut_arg(id, |argument| {
            assert_eq!(argument.get_env().unwrap(), variable);
            argument.env("PATH")
        })
    })
}

#[test]
fn spill_dir_accepts_old_and_new_names() {
    for (flags, settings) in [
        ("--spill-dir s", ""),
        ("--aside-dir s", ""),
        ("", "spill_dir = 's'"),
        ("", "aside_dir = 's'"),
        ("", "aside-dir = 's'"),
        ("--aside-dir s", "spill_dir = 'file'"),
        ("--spill-dir s", "aside_dir = 'file'"),
    ] {
        assert_eq!(spill_dir(Cli::command(), flags, settings).as_os_str(), "s", "{flags} {settings}");
    }
    let error = parse(Cli::command(), GATEWAY, "spill_dir = 'a'\naside_dir = 'b'").unwrap_err();
    assert!(error.contains("twice"), "{error}");
}

#[test]
fn old_and_new_variables_override_the_file_but_not_flags() {
    let value = PathBuf::from(std::env::var_os("PATH").unwrap());
    for (id, variable) in [("aside_dir", "HAY_ASIDE_DIR"), ("spill_dir", "HAY_SPILL_DIR")] {
        let program = || with_variable_set(id, variable);
        for settings in ["", "spill_dir = 'file'", "aside_dir = 'file'"] {
            assert_eq!(spill_dir(program(), "", settings), value, "{variable} {settings}");
        }
        for flags in ["--spill-dir s", "--aside-dir s"] {
            assert_eq!(spill_dir(program(), flags, "").as_os_str(), "s", "{variable} {flags}");
        }
    }
}

#[test]
fn retention_accepts_old_flags_and_settings() {
    let flags = "--changes-kept 1s --audit-kept 2s --usage-kept 3s";
    let settings = "changes-kept = '1s'\naudit-kept = '2s'\nusage-kept = '3s'";
    for role in [FILER, "server"] {
        for (flags, settings) in [(flags, ""), ("", settings)] {
            let periods = match parse(Cli::command(), &format!("{role} {flags}"), settings).unwrap() {
                Command::Filer(FilerCommand::Run(args)) => {
                    [args.changes_retention, args.audit_retention, args.usage_retention]
                }
                Command::Server(args) => [args.changes_retention, args.audit_retention, args.usage_retention],
                other => panic!("{other:?}"),
            };
            assert_eq!(periods.map(|period| period.as_secs()), [1, 2, 3], "{role} {flags} {settings}");
        }
    }
}

#[test]
fn aliases_parse_like_current_names() {
    for (old, current) in [
        (
            "cluster go-on-alone --dir d --although-others-answer",
            "cluster force-recover --dir d --ignore-reachable-members",
        ),
        ("volume list --lacking", "volume list --unhealthy"),
        ("volume repair 3 --give-up", "volume repair 3 --cancel"),
        ("volume repair 3 --without a:1", "volume repair 3 --lost-server a:1"),
        (
            "filer restore --from a --dir b --even-if-contents-may-be-gone",
            "filer restore --from a --dir b --allow-expired",
        ),
        ("bench --floor-dir d", "bench --baseline-dir d"),
    ] {
        let parsed = |line| format!("{:?}", parse(Cli::command(), line, "").unwrap());
        assert_eq!(parsed(old), parsed(current));
    }
}

#[test]
fn help_omits_old_names() {
    fn check(command: &mut clap::Command) {
        let help = command.render_long_help().to_string().to_lowercase();
        for old in ["aside", "-kept", "_kept", "go-on-alone", "although-", "--lacking", "--give-up", "floor-"]
        {
            assert!(!help.contains(old), "{}: {old}", command.get_name());
        }
        command.get_subcommands_mut().for_each(check);
    }
    let mut program = Cli::command();
    program.build();
    check(&mut program);
}
