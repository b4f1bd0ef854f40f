//! `hay stat`.

use hay_api::FileChunk;
use hay_command::{CommandError, Context, Exit};
use hay_common::model::EntryKind;
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;

use crate::flags::StatArgs;
use crate::support::lookup::stat_file_or_directory;

/// Error code of a HEAD request for a revoked import or a broken link, which can only be removed or renamed.
/// HEAD responses have no body with a more specific code.
pub const GONE_CODE: &str = "http_410";

/// Prints the metadata of a file or directory.
pub async fn stat(args: StatArgs, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let mut stat =
        stat_file_or_directory(&context, &path).await.map_err(|error| error.about(&path.display()))?;
    if args.chunks {
        let Some(etag) = &stat.etag else {
            return Err(CommandError::usage("only files have chunks").about(&path.display()));
        };
        let mut chunks = Vec::new();
        let list_result = context.client.chunks(&path, etag, |chunk| chunks.push(chunk)).await;
        list_result.map_err(|error| CommandError::from(error).about(&path.display()))?;
        stat.chunks = Some(chunks);
    }
    if context.out.json() {
        context.out.value(&stat)?;
        return Ok(Exit::Ok);
    }
    let kind = match stat.kind {
        EntryKind::File => "file",
        EntryKind::Directory => "directory",
        EntryKind::Symlink => "symlink",
        EntryKind::Mount => "mount",
    };
    context.out.line(format_args!("path          {}", escape_controls(&stat.path)))?;
    context.out.line(format_args!("type          {kind}"))?;
    if let Some(size) = stat.size {
        context.out.line(format_args!("size          {size} ({})", format_bytes(size)))?;
    }
    if let Some(target) = &stat.link {
        context.out.line(format_args!("link target   /{}", escape_controls(target)))?;
    }
    let fields = [("etag", &stat.etag), ("modified", &stat.modified), ("content type", &stat.content_type)];
    for (name, value) in fields {
        if let Some(value) = value {
            context.out.line(format_args!("{name:<12}  {}", escape_controls(value)))?;
        }
    }
    for (name, value) in &stat.metadata {
        context.out.line(format_args!("meta {}: {}", escape_controls(name), escape_controls(value)))?;
    }
    for FileChunk { hash, offset, size } in stat.chunks.iter().flatten() {
        context
            .out
            .line(format_args!("chunk         {}  {size} bytes at offset {offset}", escape_controls(hash)))?;
    }
    Ok(Exit::Ok)
}
