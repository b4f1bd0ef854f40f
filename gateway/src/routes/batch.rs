//! Reads many small files in one request.
//!
//! Each path takes the same steps as a GET, so access checks, the audit log and tiering cannot differ between
//! the two. The response has one record for each path, in order:
//!
//! ```text
//! ┌──────────────────────────┬────┬────────────────────────┐
//! │ api::BatchRecord as JSON │ \n │ `length` bytes of data │
//! └──────────────────────────┴────┴────────────────────────┘
//! ```

use std::collections::HashSet;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hay_api as api;
use hay_api::BATCH_MEDIA_TYPE;
use hay_cluster_client::filer::leases::WriteOptions;
use hay_cluster_client::filer::{HintUse, Intent};
use hay_cluster_client::run_in_task;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::EntryKind;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::Body;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::chunks::file_chunk_json;
use super::table::{HttpRequest, Operation, serve_raw};
use super::tree::BatchTrees;
use crate::admission::Admission;
use crate::admission::pace::Speed;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::{
    BATCH_FILE_BYTES_MAX, BATCH_JSON_BYTES_MAX, BATCH_PATHS_MAX, BATCH_READS_IN_FLIGHT, DOWNLOAD_PIECE_BYTES,
    HTTP_JSON_BYTES_MAX, MULTI_FILE_TRANSFER_PERMITS,
};
use crate::memory::downloads::Reservation;
use crate::memory::responses::ResponseReservation;
use crate::message::json;
use crate::message::reply::entry::{is_revocable, is_specified, sandbox};
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::request::conditions::entity_tag;
use crate::message::request::path::TreePath;
use crate::message::request::write_options;
use crate::message::unread::RequestBody;
use crate::meters::RouteLabel;
use crate::operations::read::{
    ChunkPage, FileData, FoundEntry, UNCOUNTED_BYTES_MAX, look_up, read_range, refuse_ciphertext,
};
use crate::transfer::download::plan::end_of;
use crate::transfer::download::producer::{StreamItem, forward, send, spawn_producer};

/// Files up to this size are read ahead, if the client is not slow and memory is free.
const READ_AHEAD_BYTES_MAX: u64 = 4 * DOWNLOAD_PIECE_BYTES as u64;

/// How long finished records wait for the next one, so that they are sent together.
const FLUSH_DELAY: Duration = Duration::from_millis(10);

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(READ_BATCH, |call| read_batch(call.app, call.caller, call.request)).label(RouteLabel::Get),
    ]
}

async fn read_batch(app: &Arc<App>, caller: Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    app.admission.begin_transfer(&Admission::current(), MULTI_FILE_TRANSFER_PERMITS)?;
    // The paths stay in memory until the last record has been sent.
    let (api::BatchReadRequest { paths, cached }, paths_memory) =
        read_paths(app, &api::READ_BATCH, request.body).await?;
    if paths.is_empty() {
        return Err(HttpError::new(ErrorCode::InvalidArgument, "`paths` is empty; name at least one file"));
    }
    for (field, count) in [("paths", paths.len()), ("cached", cached.len())] {
        if count > BATCH_PATHS_MAX {
            let message = format!("`{field}` has {count} items; send at most {BATCH_PATHS_MAX} in one batch");
            return Err(HttpError::new(ErrorCode::TooLarge, message));
        }
    }
    let cached =
        cached.iter().map(|hash| hash.parse::<ContentHash>()).collect::<Result<_, _>>().map_err(|_| {
            HttpError::new(ErrorCode::InvalidArgument, "each item of `cached` must be a hexadecimal SHA-256")
        })?;
    let trees = BatchTrees::new(caller, Intent::Read);
    let batch = Arc::new(Batch { app: Arc::clone(app), caller, trees, cached });
    let stream = spawn_producer(1, |sender| async move {
        let _paths_memory = paths_memory;
        batch.send_records(paths, sender).await
    });
    let mut reply = Response::new(ReplyBody::streamed(stream.await?));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(BATCH_MEDIA_TYPE));
    sandbox(reply.headers_mut());
    Ok(reply)
}

/// Reserves memory for an endpoint's JSON body with many paths, and reads it. Verify the token first.
pub(super) async fn read_paths<T: DeserializeOwned, R>(
    app: &App,
    _: &api::Endpoint<T, R>,
    body: RequestBody,
) -> Result<(T, Option<ResponseReservation>), HttpError> {
    let bytes = body.size_hint().upper().unwrap_or(u64::MAX).min(BATCH_JSON_BYTES_MAX as u64) as usize;
    let memory = (bytes > HTTP_JSON_BYTES_MAX).then(|| app.response_memory.reserve(bytes)).transpose()?;
    Ok((json::read_up_to(body, BATCH_JSON_BYTES_MAX).await?, memory))
}

/// Refuses the headers that describe a single write, because ignoring a condition could overwrite a file.
pub(super) fn refuse_file_headers(headers: &HeaderMap, further: &[&str]) -> Result<(), Failure> {
    let names = ["if-match", "if-none-match", "x-haystore-sha256", "content-digest", "repr-digest"];
    // The run of a mirror describes the writer, so it applies to every file.
    let options = WriteOptions { mirror_run: None, ..write_options::parse(headers)?.unwrap_or_default() };
    let file_options = (options != WriteOptions::default()).then_some(&"x-haystore-write");
    match names.iter().chain(further).find(|name| headers.contains_key(**name)).or(file_options) {
        Some(name) => Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("the header {name} does not apply to a batch; use the fields of its body"),
        )),
        None => Ok(()),
    }
}

/// Returns the status and error of one file.
pub(super) fn describe_failure(caller: &Authenticated, failure: Failure) -> (u16, api::ErrorFields) {
    let Failure { code, message, .. } = HttpError::from(caller.explain_failure(failure)).into_failure();
    let status = code.http_status();
    // The request as a whole is logged as a success. Refusals under load have their own metric.
    if status >= StatusCode::INTERNAL_SERVER_ERROR.as_u16() && code != ErrorCode::Overloaded {
        tracing::warn!(%code, reason = %message, "file in a batch failed");
    }
    (status, api::ErrorFields { code: code.as_str().to_owned(), message })
}

struct Batch {
    app: Arc<App>,
    caller: Authenticated,
    trees: BatchTrees,
    cached: HashSet<ContentHash>,
}

struct Record {
    header: api::BatchRecord,
    data: Option<FileData>,
}

/// A path whose turn in the response has not come yet.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
enum Prepared {
    Opened(Record, Option<Reservation>),
    Deferred { path: String, file: Box<FoundEntry> },
}

impl Batch {
    async fn send_records(
        self: Arc<Self>,
        paths: Vec<String>,
        sender: mpsc::Sender<StreamItem>,
    ) -> Result<(), Failure> {
        // Each read has its own task, because these futures are not polled while the client is slow.
        let prepare = |path: String| run_in_task(Arc::clone(&self).prepare(path));
        let mut files = futures::stream::iter(paths).map(prepare).buffered(BATCH_READS_IN_FLIGHT);
        let mut buffer = Vec::new();
        loop {
            let next = match tokio::time::timeout(FLUSH_DELAY, files.next()).await {
                Ok(next) => next,
                Err(_) => {
                    flush(&sender, &mut buffer).await?;
                    files.next().await
                }
            };
            let record = match next {
                None => return flush(&sender, &mut buffer).await,
                Some(Ok(Prepared::Opened(record, _memory))) => Ok(record),
                Some(Ok(Prepared::Deferred { path, file })) => {
                    flush(&sender, &mut buffer).await?;
                    self.open(&path, *file).await
                }
                Some(Err(failure)) => Err(failure),
            };
            let Record { header, data } = record.unwrap_or_else(|failure| self.error_record(failure));
            serde_json::to_writer(&mut buffer, &header).map_err(|error| {
                Failure::new(ErrorCode::Internal, format!("cannot encode a record: {error}"))
            })?;
            buffer.push(b'\n');
            match data {
                None => {}
                Some(FileData::Buffered(bytes)) => buffer.extend_from_slice(&bytes),
                Some(streamed) => {
                    flush(&sender, &mut buffer).await?;
                    forward(&sender, ReplyBody::from(streamed), Some).await?;
                }
            }
            if buffer.len() >= DOWNLOAD_PIECE_BYTES {
                flush(&sender, &mut buffer).await?;
            }
        }
    }

    async fn prepare(self: Arc<Self>, path: String) -> Result<Prepared, Failure> {
        let admission = Admission::current();
        let _permit = self.app.admission.requests.wait(admission.owner(), 1).await;
        let file = self.find(&path, HintUse::Accept).await?;
        let size = file.entry.size;
        let mut memory = None;
        if size > UNCOUNTED_BYTES_MAX as u64 {
            // This covers one piece. A larger file's download reserves the rest itself, if it can.
            if size <= READ_AHEAD_BYTES_MAX && admission.read_speed() != Speed::Slow {
                memory = self.app.reads.downloads.try_read_ahead((size as usize).min(DOWNLOAD_PIECE_BYTES));
            }
            if memory.is_none() {
                return Ok(Prepared::Deferred { path, file: Box::new(file) });
            }
        }
        Ok(Prepared::Opened(self.open(&path, file).await?, memory))
    }

    /// Checks access, and returns the file with all its chunks.
    async fn find(&self, path: &str, hints: HintUse) -> Result<FoundEntry, Failure> {
        // The filer does not know when a token expires.
        self.caller.check_not_expired(self.app.deps.clock.as_ref())?;
        let lookup = self.trees.lookup(&self.app, TreePath::parse_unencoded(path)?).await?;
        let found = look_up(&self.app, lookup, ChunkPage::at(0).hints(hints)).await?;
        let Some(file) = found.filter(|found| found.entry.kind == EntryKind::File) else {
            return Err(Failure::new(
                ErrorCode::IsDirectory,
                "the path is a directory; name its files instead",
            ));
        };
        refuse_ciphertext(&file.entry)?;
        let size = file.entry.size;
        if size > BATCH_FILE_BYTES_MAX || file.chunks.last().map_or(0, end_of) < size {
            let message = format!(
                "a batch reads files of up to {BATCH_FILE_BYTES_MAX} bytes and {REFS_PER_ROW_MAX} chunks; read \
                 this file with GET"
            );
            return Err(Failure::new(ErrorCode::TooLarge, message));
        }
        Ok(file)
    }

    async fn open(&self, path: &str, file: FoundEntry) -> Result<Record, Failure> {
        match self.open_version(file).await {
            // The location hint was stale and the file has changed, so the record describes its new state.
            Err(failure) if failure.code == ErrorCode::CopyGone => {
                Box::pin(async { self.open_version(self.find(path, HintUse::Ignore).await?).await }).await
            }
            result => result,
        }
    }

    async fn open_version(&self, found: FoundEntry) -> Result<Record, Failure> {
        let FoundEntry { entry, chunks, .. } = &found;
        let size = entry.size;
        let file = api::BatchFile {
            size,
            etag: entry.content_hash.map(entity_tag),
            modified: api::Timestamp::from_unix_ms(entry.modified_ms),
            chunks: chunks.iter().map(file_chunk_json).collect(),
            id: Some(entry.id.to_string()),
            content_type: entry.content_type.clone().filter(|text| is_specified(text)),
            metadata: entry.user_metadata.iter().cloned().collect(),
            revocable: is_revocable(entry),
        };
        let is_cached = size > 0 && chunks.iter().all(|located| self.cached.contains(&located.chunk.hash));
        let (status, length) = if is_cached { (StatusCode::NOT_MODIFIED, 0) } else { (StatusCode::OK, size) };
        let data = if length > 0 { Some(read_range(&self.app, found, 0..length).await?) } else { None };
        let header = api::BatchRecord { status: status.as_u16(), length, file: Some(file), error: None };
        Ok(Record { header, data })
    }

    fn error_record(&self, failure: Failure) -> Record {
        let (status, error) = describe_failure(&self.caller, failure);
        Record { header: api::BatchRecord { status, length: 0, file: None, error: Some(error) }, data: None }
    }
}

async fn flush(sender: &mpsc::Sender<StreamItem>, buffer: &mut Vec<u8>) -> Result<(), Failure> {
    if buffer.is_empty() { Ok(()) } else { send(sender, take(buffer)).await }
}
