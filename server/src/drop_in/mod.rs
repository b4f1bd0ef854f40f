//! The drop-in mode for MinIO (docs/guides/from-minio.md): called by the name `minio`, the program takes MinIO's
//! command line and variables, and runs `hay server`.
//!
//! `command_line`, `variables` and `translate` do no I/O. `data_directory` only reads.

mod command_line;
mod data_directory;
#[cfg(test)]
mod tests;
mod translate;
mod variables;

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args as _, FromArgMatches};
use hay_common::text_file;
use hay_gateway::InitialBucket;

use crate::limits::SETTINGS_BYTES_MAX;
use crate::standalone::{self, Args};
use command_line::CommandLine;
use variables::Variables;

/// Whether the program was called by the name `minio`.
pub fn is_selected() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("minio"))
}

/// Runs the server until it receives a stop signal.
pub fn main() -> ExitCode {
    crate::allocator::tune();
    let command_line = CommandLine::from_words(std::env::args_os()).unwrap_or_else(|error| error.exit());
    match run(&command_line) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "hay: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command_line: &CommandLine) -> anyhow::Result<()> {
    let variables = Variables::load(std::env::vars_os(), &read_file)?;
    let translation = translate::translate(command_line, variables, &read_file)?;
    let subdirectories = data_directory::inspect(&translation.directory)?;
    let server = Args::augment_args(clap::Command::new("hay server").no_binary_name(true));
    let server = server.mut_args(ignore_empty_variable);
    let parsed =
        server.try_get_matches_from(translation.flags).and_then(|found| Args::from_arg_matches(&found));
    let mut args = parsed.context("cannot translate MinIO's settings; see docs/guides/from-minio.md")?;
    anyhow::ensure!(args.cluster.peers.is_empty(), "the drop-in mode runs a single server; unset HAY_PEERS");
    anyhow::ensure!(
        args.process.config.is_none(),
        "the drop-in mode reads no configuration file; unset HAY_CONFIG"
    );
    args.data.dir = translation.directory.join(data_directory::STORE_SUBDIR);
    args.gateway.s3.add_initial_buckets(translation.buckets);
    args.gateway.s3.add_initial_buckets(subdirectories.iter().map(|name| InitialBucket::private(name)));
    // MinIO serves plain HTTP on all addresses unless it finds a certificate.
    args.gateway.https.allow_plain_http = true;
    args.drop_in = Some(Box::new(translation.settings));
    if let Some(link) = std::env::var_os("HAY_STORE_LINK")
        && let Err(error) = link_store(Path::new(&link), &args.data.dir)
    {
        let _ = writeln!(
            io::stderr(),
            "hay: cannot update {} ({error}); `hay` commands need --credentials {}/credentials.toml",
            link.display(),
            args.data.dir.display()
        );
    }
    standalone::run(args)
}

/// Compose passes an unset variable as an empty one.
fn ignore_empty_variable(flag: clap::Arg) -> clap::Arg {
    let is_empty = flag.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    if is_empty { flag.env(None) } else { flag }
}

fn read_file(path: &Path) -> anyhow::Result<Option<String>> {
    match text_file::read_path(path, SETTINGS_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Updates the image's symbolic link, through which `hay` commands find the administrator's token.
fn link_store(link: &Path, store: &Path) -> io::Result<()> {
    let store = std::path::absolute(store)?;
    match link.read_link() {
        Ok(target) if target == store => return Ok(()),
        Ok(_) => std::fs::remove_file(link)?,
        Err(_) => {}
    }
    std::os::unix::fs::symlink(store, link)
}
