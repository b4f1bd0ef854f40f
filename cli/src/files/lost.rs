//! `hay lost`, and the lookups with which uploads avoid skipping a file whose stored data is lost.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};

use hay_api::LostFile;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;

use super::scan::JsonList;
use crate::flags::LostArgs;

/// Lists the files that cannot be read. Finding some is not an error.
pub async fn lost(args: LostArgs, context: Context) -> Result<Exit, CommandError> {
    let (client, volume) = (&context.client, args.volume.map(VolumeId));
    let mut path = None;
    if args.all {
        if client.losses(volume).await?.is_auditing() {
            context.out.note("hay: volumes are being audited, so the list may be incomplete");
        }
    } else {
        let named = RemotePath::parse(&args.path)?;
        let is_file =
            !named.is_directory() && client.stat(&named).await?.kind == hay_common::model::EntryKind::File;
        path = Some(if is_file { named } else { named.as_directory() });
    }
    let mut out = BufWriter::new(io::stdout());
    let mut json = context.out.json().then(|| JsonList::begin(&mut out, "files")).transpose()?;
    let count = for_each(client, path.as_ref(), volume, |file| match &mut json {
        Some(json) => json.push(&mut out, &file),
        None => writeln!(out, "{}", line(&file)),
    })
    .await?;
    json.map(|json| json.end(&mut out)).transpose()?;
    out.flush()?;
    if count == 0 && !context.out.json() {
        context.out.note("no lost files are known");
    }
    Ok(Exit::Ok)
}

/// Calls `visit` for each lost file at `path`, or of all tenants, and returns their number.
pub async fn for_each(
    client: &Client,
    path: Option<&RemotePath>,
    volume: Option<VolumeId>,
    mut visit: impl FnMut(LostFile) -> io::Result<()>,
) -> Result<u64, CommandError> {
    let (mut count, mut after) = (0, Some(String::new()));
    while let Some(cursor) = after {
        let page = client.lost_files(path, volume, &cursor).await?;
        count += page.files.len() as u64;
        page.files.into_iter().try_for_each(&mut visit)?;
        after = page.next;
    }
    Ok(count)
}

/// Describes a file. Its path is in the form that other commands accept.
pub fn line(file: &LostFile) -> String {
    let tree = match file.tenant.as_deref() {
        Some(namespace) if namespace.contains('/') => format!("/{namespace}"),
        Some(tenant) => format!("/tenant:{tenant}"),
        None => String::new(),
    };
    let version = file.version.as_ref().map(|version| format!("  version {version}")).unwrap_or_default();
    let state = if file.abandoned { "abandoned" } else { "unreadable" };
    let path = format!("{tree}/{}{version}", file.path);
    format!(
        "{state:<10}  volume {:<5} {:>10}  {}",
        file.volume.0,
        format_bytes(file.size),
        escape_controls(&path)
    )
}

/// Returns the paths, relative to `path`, of the current files there that cannot be read.
///
/// # Errors
/// An older server, or a caller who may only write, gets an empty set.
pub async fn relative_paths(client: &Client, path: &RemotePath) -> Result<BTreeSet<String>, CommandError> {
    let mut paths = BTreeSet::new();
    let listed = for_each(client, Some(path), None, |file| {
        let relative = file.path.strip_prefix(path.as_str()).filter(|_| file.version.is_none());
        paths.extend(relative.map(str::to_owned));
        Ok(())
    });
    let tolerated = [ErrorCode::NotFound, ErrorCode::Forbidden, ErrorCode::PreconditionFailed];
    match listed.await {
        Err(error) if !tolerated.iter().any(|code| error.code == code.as_str()) => Err(error),
        _ => Ok(paths),
    }
}
