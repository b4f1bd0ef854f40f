//! `hay stat`.

use hay_command::{Context, Exit, Stop};
use hay_common::error::ErrorCode;
use hay_common::text::shown;
use hay_common::units::show_bytes;
use hay_http_client::remote::RemotePath;
use hay_http_client::{EntryType, FileChunk, Stat};

use crate::flags::StatArgs;

/// What a look gives at something of another tenant's that can't be read any more, by an import or a link: to remove it and to rename it is all that can
/// be done with it. The answer has no body that would say it in words.
pub const GONE: &str = "http_410";

/// Shows what HEAD tells of a path.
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

/// A path may be typed without the slash that a directory's name ends in.
pub async fn stat_either(context: &Context, path: &RemotePath) -> Result<Stat, Stop> {
    match context.client.stat(path).await {
        Err(error)
            if !path.is_directory()
                && matches!(error.code(), Some(ErrorCode::IsDirectory | ErrorCode::NotFound) | None) =>
        {
            // What the first answer said is the better word where the second try finds nothing either.
            context.client.stat(&path.as_directory()).await.map_err(|_| error.into())
        }
        other => Ok(other?),
    }
}
