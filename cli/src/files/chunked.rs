//! Resumable uploads of large files. Chunks are sent in parallel, skipping those that the server already has.
//!
//! The server reports the hashes of the chunks it received. The same command can therefore resume an upload
//! from any machine, and resends chunks that have changed since. The server publishes the file only if its
//! hash matches the one computed here.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::manifest;
use hay_common::model::Chunk;
use hay_common::text::shown;
use hay_common::units::show_bytes;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, Ongoing};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::source::{self, Opened, Source, SourceError};
use super::upload::{Destination, UploadError, blocking, compare};
use crate::admin::fields::{list as list_at, size, table, text};

const CHUNK: u64 = CHUNK_BYTES_MAX as u64;
/// Number of chunks of one file that are read or sent concurrently.
const AT_ONCE: usize = 4;
/// Limits the chunks in flight across all files, since each holds 8 MiB of memory.
static PLACES: Semaphore = Semaphore::const_new(2 * AT_ONCE);

/// Uploads a large file and returns its size. Resumes the upload `id` if given; otherwise resumes a matching
/// upload to the same path, or starts a new one.
///
/// # Errors
/// Received chunks stay on the server after a failure, unless the upload cannot be resumed.
pub async fn upload(
    client: &Client,
    opened: Opened,
    to: &Destination<'_>,
    id: Option<&str>,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let opened = Arc::new(opened);
    let (id, known) = match id {
        Some(id) => (id.to_owned(), client.chunks_of_upload(id).await?),
        None => resume_or_begin(client, &opened, to).await?,
    };
    let is_new = known.is_empty();
    let sent = send_all(client, &opened, (&id, known), progress).await;
    let is_useless = match &sent {
        Err(error) if !is_resumable(error) => true,
        // An upload that received nothing is not worth resuming, and the server limits their number.
        Err(UploadError::Api(ApiError::Refused { .. }) | UploadError::Source(_)) if is_new => {
            client.upload(&id).await.is_ok_and(|upload| upload.received_bytes == 0)
        }
        _ => false,
    };
    if is_useless {
        // If this fails, the upload expires, or the next attempt aborts it to get under the quota.
        let _ = client.abort_upload(&id).await;
    }
    sent
}

/// Whether running the command again can finish the upload that failed with `error`.
fn is_resumable(error: &UploadError) -> bool {
    match error {
        UploadError::Source(SourceError::Changed) => false,
        // Every chunk was sent, so "incomplete" means that the server can no longer use the stored ones.
        UploadError::Api(error) => error.code() != Some(ErrorCode::UploadIncomplete),
        _ => true,
    }
}

/// Returns the id and the received chunks of an interrupted upload of this file, or else of a new upload.
async fn resume_or_begin(
    client: &Client,
    opened: &Arc<Opened>,
    to: &Destination<'_>,
) -> Result<(String, BTreeMap<usize, String>), UploadError> {
    let mut superseded = Vec::new();
    if let Some(found) = begun_before(client, to.path, opened, &mut superseded).await? {
        return Ok(found);
    }
    let begin = || client.begin_upload(to.path, (opened.len(), CHUNK), to.content_type);
    let id = match begin().await {
        // Another command may still be sending them, so they are aborted only when their space is needed.
        Err(error) if error.code() == Some(ErrorCode::QuotaExceeded) && !superseded.is_empty() => {
            for id in &superseded {
                let _ = client.abort_upload(id).await;
            }
            begin().await?
        }
        begun => begun?,
    };
    Ok((id, BTreeMap::new()))
}

/// Sends the chunks that the upload is missing and completes it. Returns the file's size.
async fn send_all(
    client: &Client,
    opened: &Arc<Opened>,
    (id, known): (&str, BTreeMap<usize, String>),
    progress: &Progress,
) -> Result<u64, UploadError> {
    let size = opened.len();
    let known = Arc::new(known);
    let count = usize::try_from(size.div_ceil(CHUNK)).unwrap_or(usize::MAX);
    let mut chunks: Vec<Option<Chunk>> = vec![None; count];
    let mut sending = JoinSet::new();
    let mut numbers = 0..count;
    loop {
        while sending.len() < AT_ONCE
            && let Some(number) = numbers.next()
        {
            let (client, opened, known, id) = (client.clone(), opened.clone(), known.clone(), id.to_owned());
            let progress = progress.clone();
            sending.spawn(async move {
                let chunk = send(&client, &id, (&opened, number), &known, &progress).await?;
                Ok::<_, UploadError>((number, chunk))
            });
        }
        let Some(sent) = sending.join_next().await else { break };
        let (number, chunk) = sent.map_err(|error| SourceError::Io(std::io::Error::other(error)))??;
        if let Some(place) = chunks.get_mut(number) {
            *place = Some(chunk);
        }
    }
    if opened.has_changed().map_err(SourceError::Io)? {
        return Err(SourceError::Changed.into());
    }
    let chunks: Vec<Chunk> = chunks.into_iter().flatten().collect();
    let hash = manifest::content_hash(&chunks);
    compare(hash, &client.complete_upload(id, (hash, size)).await?)?;
    Ok(size)
}

fn extent(size: u64, number: usize) -> (u64, usize) {
    let offset = number as u64 * CHUNK;
    (offset, CHUNK.min(size.saturating_sub(offset)) as usize)
}

/// Reads a chunk and sends it, unless the server already has it.
async fn send(
    client: &Client,
    id: &str,
    (opened, number): (&Arc<Opened>, usize),
    known: &BTreeMap<usize, String>,
    progress: &Progress,
) -> Result<Chunk, UploadError> {
    // The semaphore is never closed, so this cannot fail.
    let _place = PLACES.acquire().await;
    let (bytes, hash) = read(opened, number).await?;
    let chunk = Chunk { hash, size: bytes.len() as u32 };
    if known.get(&number) == Some(&hash.to_string()) {
        progress.found(u64::from(chunk.size));
    } else {
        client.send_chunk(id, number, (bytes, hash)).await?;
        progress.advance(u64::from(chunk.size));
    }
    Ok(chunk)
}

async fn read(opened: &Arc<Opened>, number: usize) -> Result<(bytes::Bytes, ContentHash), UploadError> {
    let opened = opened.clone();
    let read = move || {
        let (offset, length) = extent(opened.len(), number);
        let bytes = opened.read_at(offset, length)?;
        if opened.has_changed()? {
            return Err(SourceError::Changed);
        }
        let hash = ContentHash(Sha256::digest(&bytes).into());
        Ok::<_, SourceError>((bytes, hash))
    };
    Ok(blocking(read).await??)
}

/// Finds an interrupted upload of this file: same path and size, and its first received chunk matches.
/// Adds the caller's uploads of other data to that path to `superseded`.
async fn begun_before(
    client: &Client,
    path: &RemotePath,
    opened: &Arc<Opened>,
    superseded: &mut Vec<String>,
) -> Result<Option<(String, BTreeMap<usize, String>)>, UploadError> {
    let mut after = String::new();
    loop {
        let page = client.uploads(path.as_str(), false, &after).await?;
        for upload in list_at(&page, &["uploads"]) {
            let Ok(upload) = serde_json::from_value::<Ongoing>(upload.clone()) else { continue };
            if upload.path != path.as_str() || upload.chunk_size != Some(CHUNK) || upload.received_bytes == 0
            {
                continue;
            }
            superseded.push(upload.upload_id.clone());
            if upload.total_size != Some(opened.len()) {
                continue;
            }
            let known = match client.chunks_of_upload(&upload.upload_id).await {
                Ok(known) => known,
                // The upload was completed or aborted since it was listed.
                Err(ApiError::Refused { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            if let Some((number, hash)) = known.first_key_value()
                && read(opened, *number).await?.1.to_string() == *hash
            {
                return Ok(Some((upload.upload_id, known)));
            }
        }
        match page.get("next").and_then(Value::as_str) {
            Some(next) => next.clone_into(&mut after),
            None => return Ok(None),
        }
    }
}

/// `hay upload resume`.
pub async fn resume(id: &str, file: &Path, context: Context) -> Result<Exit, Stop> {
    let upload = context.client.upload(id).await.map_err(|error| Stop::from(error).about(&shown(id)))?;
    let name = shown(&file.display().to_string());
    let opened = match source::open(file, true) {
        Ok(Source::Stream(opened)) if upload.total_size == Some(opened.len()) => opened,
        Ok(_) => {
            let size = upload.total_size.map_or_else(|| "unknown".to_owned(), show_bytes);
            return Err(Stop::usage(format!("{name} is not the file of this upload, whose size is {size}")));
        }
        Err(error) => return Err(Stop::local(format!("{name}: {error}"))),
    };
    if upload.chunk_size != Some(CHUNK) {
        return Err(Stop::usage("this upload was begun by another program, which has to go on with it"));
    }
    let path = RemotePath::parse(&upload.path)?;
    let progress = Progress::new("storing");
    progress.expect(opened.len());
    let to = Destination { path: &path, content_type: None, appends: false, clock: &context.clock };
    let sent = self::upload(&context.client, opened, &to, Some(id), &progress).await;
    progress.finish();
    let bytes = sent.map_err(|error| Stop::from(error).about(&name))?;
    if context.out.json() {
        context.out.value(&json!({ "path": format!("/{}", path.as_str()), "bytes": bytes }))?;
    } else {
        context.out.line(format_args!("{}  {}", path.shown(), show_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

/// `hay upload list`.
pub async fn list(path: &str, all: bool, context: Context) -> Result<Exit, Stop> {
    let path = RemotePath::parse(path)?;
    let (mut uploads, mut after): (Vec<Value>, _) = (Vec::new(), String::new());
    loop {
        let page = context.client.uploads(path.as_str(), all, &after).await?;
        uploads.extend(list_at(&page, &["uploads"]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => next.clone_into(&mut after),
            None => break,
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "uploads": uploads }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = table(&["PATH", "SIZE", "RECEIVED", "BEGUN", "BY", "KEPT UNTIL", "ID"]);
    for upload in &uploads {
        rows.add_row([
            text(upload, "path"),
            size(upload, "total_size"),
            size(upload, "received_bytes"),
            text(upload, "begun"),
            text(upload, "begun_by"),
            text(upload, "expires_at"),
            text(upload, "upload_id"),
        ]);
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

/// `hay upload abort`.
pub async fn abort(ids: &[String], context: Context) -> Result<Exit, Stop> {
    for id in ids {
        let aborted = context.client.abort_upload(id).await;
        aborted.map_err(|error| Stop::from(error).about(&shown(id)))?;
        if !context.out.json() {
            context.out.line(format_args!("upload {} is given up", shown(id)))?;
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "aborted": ids }))?;
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn an_upload_of_which_nothing_has_come_is_not_left_behind() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, vec![1; source::WHOLE_BYTES_MAX as usize + 1]).unwrap();
        let Ok(Source::Stream(opened)) = source::open(&file, false) else { panic!("it is large") };
        let refusal = br#"{"error":{"code":"quota_exceeded","message":"no room"}}"#;
        let begun = br#"{"upload_id":"ab","path":"x","received_bytes":0}"#;
        let (client, log) = play(vec![
            Act::Answer(answer("200 OK", "", br#"{"uploads":[]}"#)),
            Act::Answer(answer("201 Created", "", begun)),
            Act::Answer(answer("413 Payload Too Large", "", refusal)),
            Act::Answer(answer("200 OK", "", begun)),
            Act::Answer(answer("204 No Content", "", b"")),
        ])
        .await;
        let (path, clock) = (RemotePath::parse("/x").unwrap(), SystemClock::shared());
        let to = Destination { path: &path, content_type: None, appends: false, clock: &clock };
        let sent = upload(&client, opened, &to, None, &Progress::hidden()).await;
        assert!(matches!(sent, Err(UploadError::Api(ApiError::Refused { status: 413, .. }))), "{sent:?}");
        let log = log.lock().clone();
        assert!(log.last().unwrap().head.starts_with("DELETE /api/nfs/upload/ab "), "{log:?}");
    }

    #[test]
    fn chunks_cover_a_file() {
        assert_eq!(extent(CHUNK + 5, 0), (0, CHUNK_BYTES_MAX));
        assert_eq!(extent(CHUNK + 5, 1), (CHUNK, 5));
        assert_eq!(extent(CHUNK, 0), (0, CHUNK_BYTES_MAX));
    }
}
