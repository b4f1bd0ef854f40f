//! Generates the manual's reference of commands and settings from the definition of the command line.
//!
//! The pages do not use clap's rendered help, which depends on the terminal and shows the environment's values.

mod argument;
mod commands;
mod markdown;
mod settings;

use std::path::Path;

use clap::CommandFactory;
use hay_command::{CommandError, Exit};

use super::{Cli, with_tidy_help};

const NOTICE: &str = "<!-- Generated from the help texts by `make book`. Do not edit. -->";

/// Each page's file name and text.
fn pages() -> [(&'static str, String); 2] {
    let mut program = with_tidy_help(Cli::command());
    program.build();
    [("commands.md", commands::blocks(&program)), ("settings.md", settings::blocks(&program))]
        .map(|(name, blocks)| (name, format!("{}\n\n{NOTICE}\n", blocks.join("\n\n"))))
}

pub fn write_pages(dir: &Path) -> Result<Exit, CommandError> {
    for (name, text) in pages() {
        let path = dir.join(name);
        let written = std::fs::create_dir_all(dir).and_then(|()| std::fs::write(&path, text));
        written.map_err(|error| CommandError::local(format!("cannot write {}: {error}", path.display())))?;
    }
    Ok(Exit::Ok)
}
