//! No command can overlook the prefix of a store, because each argument that takes free text is classified.

use std::any::TypeId;
use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory};

use crate::support::stores::{ROLES, Role, role, subcommand_name};
use crate::syntax::Cli;
use crate::syntax::fallback::parse_arguments;

/// Ids that mean something other than a stored path in every command.
const OTHER_IDS: &str = "\
    after backup buckets content_type default_permission driver_name events exclude expires filer group hash holder \
    id ids include issuer key kind label lost_server master masters members mirror_user name node_id owner peer principal \
    reference server_flags snapshot source_region subject suffix tenant tenants url user volume_server";

/// The same holds for the ids that begin with these.
const OTHER_ID_PREFIXES: [&str; 3] = ["offsite_", "second_vault_", "vault_"];

/// Other arguments that are no stored paths, although their ids could be.
const OTHER_ARGUMENTS: &[(&str, &str)] = &[
    ("cluster move-leader", "from"),
    ("ls", "prefix"),
    ("migrate", "source"),
    ("migrate", "to"),
    ("permission check", "to"),
    ("permission grant", "to"),
    ("permission revoke", "to"),
    ("tenant assign", "provisioner"),
    ("tenant rename", "to"),
    ("usage export", "from"),
    ("usage export", "to"),
    ("usage report", "from"),
    ("usage report", "to"),
    ("volume move", "to"),
    ("webhook rule set", "prefix"),
    ("webhook rule set", "target"),
];

/// Commands that have only their own settings, and no connection to a store.
const SERVERS: [&str; 5] = ["server", "master", "volume-server", "filer", "gateway"];

/// Every argument below `command`, with the full name of its command.
fn arguments<'a>(command: &'a Command, name: &str) -> Vec<(String, &'a Arg)> {
    let mut found = Vec::new();
    for subcommand in command.get_subcommands() {
        let name = subcommand_name(name, subcommand.get_name());
        found.extend(subcommand.get_arguments().map(|argument| (name.clone(), argument)));
        found.extend(arguments(subcommand, &name));
    }
    found
}

#[test]
fn every_text_argument_is_classified() {
    let program = Cli::command();
    let mut faults = Vec::new();
    for (command, argument) in arguments(&program, "") {
        let id = argument.get_id().as_str();
        let is_text = argument.get_value_parser().type_id() == TypeId::of::<String>();
        let is_other = SERVERS.contains(&command.as_str())
            || OTHER_IDS.split(' ').any(|other| other == id)
            || OTHER_ID_PREFIXES.iter().any(|prefix| id.starts_with(prefix))
            || OTHER_ARGUMENTS.contains(&(command.as_str(), id))
            || (command.starts_with("offsite ") && id == "from");
        match role(&command, id) {
            None if is_text && !is_other => {
                faults
                    .push(format!("hay {command}: list `{id}` in `stores::ROLES`, or here if it is no path"));
            }
            Some(Role::Stored) if !is_text => faults.push(format!("hay {command}: `{id}` must be a String")),
            _ => {}
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_listed_argument_exists() {
    let program = Cli::command();
    let all = arguments(&program, "");
    let mut listed: Vec<_> = ROLES.iter().map(|listed| (listed.0, listed.1)).collect();
    listed.extend(OTHER_ARGUMENTS);
    listed.retain(|(command, id)| {
        !all.iter().any(|(name, argument)| name == command && argument.get_id() == *id)
    });
    assert!(listed.is_empty(), "{listed:?}");
}

#[test]
fn commands_see_no_profile_in_a_stored_path() {
    for (written, seen) in [
        ("berlin:/a/b:/c", "hay:/a/b:/c"),
        ("hay:/berlin:/a", "hay:/berlin:/a"),
        ("/berlin:/a", "/berlin:/a"),
        ("a/berlin:/b", "a/berlin:/b"),
        ("12:30.log", "12:30.log"),
        ("tenant:acme/a", "tenant:acme/a"),
        ("tenant:/@monday/a", "tenant:/@monday/a"),
    ] {
        let words = ["hay", "trash", "restore", written, "--to", written].map(OsString::from);
        let matches = parse_arguments(Cli::command(), &words).unwrap();
        let restore = matches.subcommand_matches("trash").unwrap().subcommand_matches("restore").unwrap();
        for id in ["path", "to"] {
            assert_eq!(restore.get_one::<String>(id).unwrap(), seen);
        }
    }
}
