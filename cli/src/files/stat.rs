//! `hay stat`.

use hay_command::{Context, Exit, Stop};
use hay_common::error::ErrorCode;
use hay_common::text::shown;
use hay_common::units::show_bytes;
use hay_http_client::remote::RemotePath;
use hay_http_client::{EntryType, FileChunk, Stat};

use crate::flags::StatArgs;

/// Error code of a HEAD request for a revoked import or a broken link, which can only be removed or renamed.
/// HEAD responses have no body with a more specific code.
pub const GONE: &str = "http_410";

/// Prints the metadata of a file or directory.
pub async fn stat(args: StatArgs, context: Context) -> Result<Exit, Stop> {
    let path = RemotePath::parse(&args.path)?;
    let mut stat = stat_either(&context, &path).await.map_err(|stop| stop.about(&path.shown()))?;
    if args.chunks {
        let Some(etag) = &stat.etag else {
            return Err(Stop::usage("only files have chunks").about(&path.shown()));
        };
        let mut chunks = Vec::new();
        let listed = context.client.chunks(&path, etag, |chunk| chunks.push(chunk)).await;
        listed.map_err(|error| Stop::from(error).about(&path.shown()))?;
        stat.chunks = Some(chunks);
    }
    if context.out.json() {
        context.out.value(&stat)?;
        return Ok(Exit::Ok);
    }
    let kind = match stat.kind {
        EntryType::File => "file",
        EntryType::Directory => "directory",
        EntryType::Symlink => "symlink",
        EntryType::Mount => "mount",
    };
    context.out.line(format_args!("path          {}", shown(&stat.path)))?;
    context.out.line(format_args!("type          {kind}"))?;
    if let Some(size) = stat.size {
        context.out.line(format_args!("size          {size} ({})", show_bytes(size)))?;
    }
    if let Some(place) = &stat.link {
        context.out.line(format_args!("by a link to  /{}", shown(place)))?;
    }
    let fields = [("etag", &stat.etag), ("modified", &stat.modified), ("content type", &stat.content_type)];
    for (name, value) in fields {
        if let Some(value) = value {
            context.out.line(format_args!("{name:<12}  {}", shown(value)))?;
        }
    }
    for (name, value) in &stat.metadata {
        context.out.line(format_args!("meta {}: {}", shown(name), shown(value)))?;
    }
    for FileChunk { hash, offset, size } in stat.chunks.iter().flatten() {
        context.out.line(format_args!("chunk         {}  {size} bytes from {offset} on", shown(hash)))?;
    }
    Ok(Exit::Ok)
}

/// Looks up a path as given, then as a directory, since users may omit the trailing slash.
pub async fn stat_either(context: &Context, path: &RemotePath) -> Result<Stat, Stop> {
    match context.client.stat(path).await {
        Err(error)
            if !path.is_directory()
                && matches!(error.code(), Some(ErrorCode::IsDirectory | ErrorCode::NotFound) | None) =>
        {
            // If both fail, the first error is the more informative one.
            context.client.stat(&path.as_directory()).await.map_err(|_| error.into())
        }
        other => Ok(other?),
    }
}
