//! `hay bucket delete`.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_common::shell;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};
use serde_json::json;

use super::name::BucketName;
use crate::support::display::print;
use crate::support::prompt::{Confirmation, confirm};

/// Flags of `hay bucket delete`.
#[derive(Debug, Clone, Args)]
pub struct DeleteArgs {
    /// BUCKET or TENANT:BUCKET
    bucket: BucketName,
    /// Also delete the files and directories in it
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Default)]
struct Contents {
    files: u64,
    bytes: u64,
}

/// The checks here serve the dry run and the advice. The filer repeats them when it deletes.
pub async fn delete(args: DeleteArgs, context: &Context) -> Result<Exit, CommandError> {
    let DeleteArgs { bucket: name, force, confirmation: Confirmation { dry_run, yes } } = args;
    let client = &context.client;
    let directory = &name.directory;
    if name.fetch(client).await?.versioning != api::Versioning::Off && has_versions(client, directory).await?
    {
        return Err(not_empty(format!(
            "bucket {name} has object versions or delete markers; delete them through S3 first, as with \
             `mc rm --recursive --versions --force ALIAS/{}`, or expire them with a lifecycle rule",
            shell::word(&name.bucket)
        )));
    }
    if !force && !client.list(directory, false, None).await?.entries.is_empty() {
        return Err(not_empty(format!("bucket {name} is not empty; add --force to delete its contents too")));
    }
    let Contents { files, bytes } = measure(client, directory).await?;
    let subject = match files {
        0 => format!("bucket {name}"),
        _ => format!("bucket {name} with {} ({})", pluralize(files, "file", "files"), format_bytes(bytes)),
    };
    if !dry_run {
        let no_terminal = "--force needs confirmation, but stdin is not a terminal; add --yes";
        confirm(yes || !force, &format!("Delete {subject}?"), no_terminal, "nothing was deleted")?;
        client.remove(directory, force).await?;
    }
    let verb = if dry_run { "would delete" } else { "deleted" };
    let result = json!({ "name": name.bucket, "dry_run": dry_run, "files": files, "bytes": bytes });
    print(context.out, &result, |_| format!("{verb} {subject}"))
}

fn not_empty(message: String) -> CommandError {
    CommandError { exit: Exit::Failed, code: ErrorCode::DirectoryNotEmpty.to_string(), message }
}

/// Every key with versions is either a file or a deleted file.
async fn has_versions(client: &Client, directory: &RemotePath) -> Result<bool, ApiError> {
    let deleted = client.deleted_files(directory, None).await?;
    if !deleted.files.is_empty() || deleted.next.is_some() {
        return Ok(true);
    }
    let mut after = None;
    loop {
        let page = client.list(directory, true, after.as_deref()).await?;
        let has_files = page.entries.iter().any(is_file);
        after = page.next;
        if has_files || after.is_none() {
            return Ok(has_files);
        }
    }
}

/// Lists the bucket, because the last scan may be out of date.
async fn measure(client: &Client, directory: &RemotePath) -> Result<Contents, ApiError> {
    let progress = Progress::unknown_size("listing");
    let mut contents = Contents::default();
    let mut after = None;
    loop {
        let page = client.list(directory, true, after.as_deref()).await?;
        for file in page.entries.iter().filter(|entry| is_file(entry)) {
            contents.files += 1;
            contents.bytes = contents.bytes.saturating_add(file.size);
            progress.advance(file.size);
        }
        after = page.next;
        if after.is_none() {
            progress.finish();
            return Ok(contents);
        }
    }
}

fn is_file(entry: &api::Entry) -> bool {
    entry.kind == EntryKind::File
}
