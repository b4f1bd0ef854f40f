//! `hay upload`: lists, resumes and aborts unfinished uploads.

use std::path::Path;
use std::sync::Arc;

use hay_api::UploadKind;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Attributes, Compression};
use hay_transfer::file::upload::chunked::{self, SplitFile};
use hay_transfer::file::upload::destination::Destination;
use hay_transfer::file::upload::smaller::CHUNK_SIZES;
use hay_transfer::local::source::{self, Source};
use serde_json::json;

use crate::support::display::{optional, optional_size, print, table_of, text};
use crate::support::paging::all_pages;

/// `hay upload resume`.
pub async fn resume(id: &str, file: &Path, context: Context) -> Result<Exit, CommandError> {
    let upload = context
        .client
        .upload(id)
        .await
        .map_err(|error| CommandError::from(error).about(&escape_controls(id)))?;
    let name = escape_controls(&file.display().to_string());
    let open_file = match source::open(file, true) {
        Ok(Source::Stream(open_file)) if upload.total_size == Some(open_file.len()) => open_file,
        Ok(_) => {
            let size = upload.total_size.map_or_else(|| "unknown".to_owned(), format_bytes);
            return Err(CommandError::usage(format!(
                "{name} does not match the upload, whose size is {size}; pass the original file, or repeat `hay put`"
            )));
        }
        Err(error) => return Err(CommandError::local(format!("{name}: {error}"))),
    };
    let Some(chunk_bytes) = upload.chunk_size.filter(|bytes| CHUNK_SIZES.contains(bytes)) else {
        return Err(CommandError::usage(
            "the upload was started by another client with a different chunk size; resume it with that client",
        ));
    };
    let path = RemotePath::parse(&upload.path)?;
    let progress = Progress::new("uploading");
    progress.expect(open_file.len());
    let to = Destination {
        path: &path,
        attributes: &Attributes::default(),
        appends: false,
        clock: &context.clock,
        compression: &Compression::new(context.clock.clone()),
    };
    let data = SplitFile::new(Arc::new(open_file), chunk_bytes);
    let sent = chunked::upload(&context.client, data, &to, Some(id), &progress).await;
    progress.finish();
    let bytes = sent.map_err(|error| CommandError::from(error).about(&name))?;
    if context.out.json() {
        context.out.value(&json!({ "path": format!("/{}", path.as_str()), "bytes": bytes }))?;
    } else {
        context.out.line(format_args!("{}  {}", path.display(), format_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

/// `hay upload list`.
pub async fn list(path: &str, all: bool, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(path)?;
    let uploads = all_pages(async |after| {
        context.client.uploads(path.as_str(), all, after).await.map(|page| (page.uploads, page.next))
    })
    .await?;
    print(context.out, &json!({ "uploads": uploads }), |_| {
        table_of(["PATH", "KIND", "SIZE", "RECEIVED", "STARTED", "BY", "EXPIRES", "ID"], &uploads, |upload| {
            let kind = match upload.kind {
                UploadKind::Resumable => "resumable",
                UploadKind::Multipart => "multipart",
                UploadKind::Request => "request",
            };
            [
                text(&upload.path),
                kind.to_owned(),
                optional_size(upload.total_size),
                format_bytes(upload.received_bytes),
                optional(upload.started_at.as_ref()),
                optional(upload.started_by),
                optional(upload.expires_at.as_ref()),
                text(&upload.upload_id),
            ]
        })
    })
}

/// `hay upload abort`.
pub async fn abort(ids: &[String], context: Context) -> Result<Exit, CommandError> {
    for id in ids {
        let aborted = context.client.abort_upload(id).await;
        aborted.map_err(|error| CommandError::from(error).about(&escape_controls(id)))?;
        if !context.out.json() {
            context.out.line(format_args!("aborted upload {}", escape_controls(id)))?;
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "aborted": ids }))?;
    }
    Ok(Exit::Ok)
}
