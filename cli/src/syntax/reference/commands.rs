//! The page with every command.

use clap::{Arg, Command};

use super::argument::{describe, is_documented};
use super::markdown::{self, code_block, sentences, table};
use crate::syntax::is_server;

const INTRODUCTION: &str = "\
This page has the text of `hay COMMAND --help` for every command. The [guide](../guides/files.md) shows common tasks,
and the flags of the servers are under [Settings](settings.md).";

pub fn blocks(program: &Command) -> Vec<String> {
    let mut blocks = vec!["# Commands".to_owned(), INTRODUCTION.to_owned(), index(program, &[])];
    blocks.push("## Flags of all commands".to_owned());
    blocks.extend(argument_table(program.get_arguments()));
    blocks.extend(notes(program));
    for command in subcommands(program) {
        blocks.extend(section(command, &[command.get_name()]));
    }
    blocks
}

/// In alphabetical order.
fn subcommands(command: &Command) -> Vec<&Command> {
    let is_listed = |inner: &&Command| !inner.is_hide_set() && inner.get_name() != "help";
    let mut listed: Vec<_> = command.get_subcommands().filter(is_listed).collect();
    listed.sort_by(|first, second| first.get_name().cmp(second.get_name()));
    listed
}

fn index(command: &Command, path: &[&str]) -> String {
    let rows = subcommands(command).into_iter().map(|inner| {
        let words = [["hay"].as_slice(), path, &[inner.get_name()]].concat();
        let about = inner.get_about().map(ToString::to_string).unwrap_or_default();
        [format!("[`{}`](#{})", words.join(" "), words.join("-")), sentences(&about)]
    });
    table(["Command", "Purpose"], rows)
}

/// `path` holds the names that lead to `command`.
fn section(command: &Command, path: &[&str]) -> Vec<String> {
    let level = if path.len() == 1 { "##" } else { "###" };
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let usage = command.clone().render_usage().to_string();
    let mut blocks = vec![
        format!("{level} hay {}", path.join(" ")),
        sentences(&about),
        code_block(usage.trim_start_matches("Usage:").lines().map(str::trim)),
    ];
    if is_server(path) {
        blocks.push("Its flags are under [Settings](settings.md).".to_owned());
    } else {
        blocks.extend(argument_table(command.get_arguments().filter(|argument| !argument.is_global_set())));
    }
    blocks.extend(notes(command));
    if command.has_subcommands() {
        blocks.push(index(command, path));
    }
    for inner in subcommands(command) {
        blocks.extend(section(inner, &[path, &[inner.get_name()]].concat()));
    }
    blocks
}

fn argument_table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> Option<String> {
    let described: Vec<_> = arguments.filter(|argument| is_documented(argument)).map(describe).collect();
    if described.is_empty() {
        return None;
    }
    let rows = described.into_iter().map(|row| [row.names.join("<br>"), row.default, row.meaning]);
    Some(table(["Argument", "Default", "Meaning"], rows))
}

/// The examples and explanations that follow the flags.
fn notes(command: &Command) -> Vec<String> {
    let text = command.get_after_long_help().or(command.get_after_help());
    text.map(|text| markdown::blocks(&text.to_string())).unwrap_or_default()
}
