//! `hay versions …`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Subcommand;
use hay_api::{FileVersion, OnExisting};
use hay_command::{CommandError, Context, Exit};
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::restore::{RestoreFlags, restore};
use crate::files;
use crate::flags::{GetArgs, SnapshotFlag};
use crate::support::display::{print, table_of, text};
use crate::support::lookup::not_found;
use crate::support::paging::all_pages;

/// `hay versions …`.
#[derive(Debug, Clone, Subcommand)]
pub enum VersionsCommand {
    /// List a file's versions and delete markers, newest first
    #[command(after_help = "Example:\n  hay versions list /records/report.pdf")]
    List {
        /// File in a versioned bucket
        path: String,
    },
    /// Download and verify an earlier version
    #[command(after_help = "\
Examples:
  hay versions get /records/report.pdf previous.pdf
  hay versions get /records/report.pdf first.pdf --id null")]
    Get {
        /// File in a versioned bucket
        path: String,
        /// Local file or directory, or `-` for stdout
        #[arg(default_value = ".")]
        target: PathBuf,
        /// Version to download, instead of the newest earlier one
        #[arg(long)]
        id: Option<String>,
    },
    /// Copy an earlier version, so that it becomes the newest one
    #[command(after_help = "\
Examples:
  hay versions restore /records/report.pdf        undo the last write or delete
  hay versions restore /records/report.pdf --id null --to /records/first.pdf

The history is kept. A current version with the id `null` needs --replace, because a write replaces it
while versioning is suspended.")]
    Restore {
        /// File in a versioned bucket
        path: String,
        /// Version to restore, instead of the newest earlier one
        #[arg(long)]
        id: Option<String>,
        #[command(flatten)]
        flags: RestoreFlags,
    },
}

/// Runs a subcommand of `hay versions`.
pub async fn run(command: VersionsCommand, context: Context) -> Result<Exit, CommandError> {
    use VersionsCommand::{Get, List, Restore};
    let (List { path } | Get { path, .. } | Restore { path, .. }) = &command;
    let (path, client) = (&RemotePath::parse_argument(path)?, &context.client);
    let pages =
        all_pages(async |after| client.versions(path, after).await.map(|page| (page.versions, page.next)));
    let versions = pages.await.map_err(|error| CommandError::from(error).about(&path.display()))?;
    match command {
        List { .. } => print(context.out, &json!({ "versions": versions }), |_| table(&versions)),
        Get { target, id, .. } => {
            let args = GetArgs {
                base: None,
                source: select(path, &versions, id)?.absolute(),
                target,
                snapshot: SnapshotFlag::default(),
                recursive: false,
                preserve: false,
                symlinks: false,
                jobs: NonZeroUsize::MIN,
                bandwidth: None,
                ciphertext: false,
            };
            files::get(args, context).await
        }
        Restore { id, flags, .. } => {
            let keeps_target =
                flags.to.is_none() && versions.first().is_some_and(|latest| latest.id != "null");
            let default = if keeps_target { OnExisting::Replace } else { OnExisting::Refuse };
            restore(path, &[select(path, &versions, id)?], default, &flags, &context).await
        }
    }
}

fn table(versions: &[FileVersion]) -> String {
    table_of(["ID", "MODIFIED", "SIZE", "LATEST"], versions, |version| {
        let size = if version.address.is_some() { format_bytes(version.size) } else { text("delete marker") };
        [text(&version.id), text(&version.modified), size, text(if version.latest { "yes" } else { "" })]
    })
}

/// The address of the version with this id, or else of the newest one that is not current.
fn select(
    path: &RemotePath,
    versions: &[FileVersion],
    id: Option<String>,
) -> Result<RemotePath, CommandError> {
    let is_wanted = |version: &&FileVersion| id.as_ref().map_or(!version.latest, |id| *id == version.id);
    let Some(address) = versions.iter().filter(is_wanted).find_map(|version| version.address.as_ref()) else {
        let wanted =
            id.map_or_else(|| "earlier version".to_owned(), |id| format!("version {id:?} with data"));
        return Err(not_found(format!("{} has no {wanted}; see `hay versions list`", path.display())));
    };
    Ok(RemotePath::parse(address)?)
}
