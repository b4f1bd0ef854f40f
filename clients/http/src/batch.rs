//! Reads, writes and copies many files in one request.

use bytes::Bytes;
use hay_api as api;
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_common::model::EntryKind;
use http::header::CONTENT_TYPE;

use super::client::{Client, parse_json};
use super::error::ApiError;
use super::files::{Attributes, Stored};
use super::nodes::{FileVersion, Node, parse_etag, parse_time};
use super::routes::{json_body, route};
use crate::limits::{BATCH_RECORD_BYTES_MAX, JSON_BYTES_MAX};
use crate::remote::RemotePath;

/// A file of a batch read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchItem {
    /// The file, with all its chunks.
    pub version: FileVersion,
    /// The hash and verified data of each chunk. Empty if the caller has them all.
    pub data: Vec<(ContentHash, Bytes)>,
}

impl Client {
    /// Reads up to 512 files of up to 1 MiB into memory, and returns a result for each path, in order. `cached`
    /// names up to 512 chunks that the caller has. The failure of a single path is not retried.
    pub async fn read_batch(
        &self,
        paths: &[RemotePath],
        cached: &[ContentHash],
    ) -> Result<Vec<Result<BatchItem, ApiError>>, ApiError> {
        self.with_retries(|| self.read_batch_once(paths, cached)).await
    }

    /// Makes one attempt at [`Client::read_batch`].
    pub async fn read_batch_once(
        &self,
        paths: &[RemotePath],
        cached: &[ContentHash],
    ) -> Result<Vec<Result<BatchItem, ApiError>>, ApiError> {
        let route = route(&api::READ_BATCH).json(&api::BatchReadRequest {
            paths: paths.iter().map(RemotePath::absolute).collect(),
            cached: cached.iter().map(ContentHash::to_string).collect(),
        });
        let mut response = self.send_buffered(self.request(&route), route.json.clone()).await?;
        let mut body = Vec::new();
        while body.len() <= paths.len() * BATCH_RECORD_BYTES_MAX
            && let Some(piece) = self.next_piece(&mut response).await?
        {
            self.throttle_download(piece.len()).await;
            body.extend_from_slice(&piece);
        }
        let (mut rest, mut items) = (body.as_slice(), Vec::new());
        for path in paths {
            items.push(next_item(&mut rest, path).ok_or_else(|| ApiError::InvalidResponse {
                request: route.to_string(),
                cause: format!("the record of {} is incomplete or corrupt", path.display()),
            })?);
        }
        Ok(items)
    }

    /// Makes one attempt to write up to 512 files of up to 1 MiB, with 4 MiB in all. Returns a result for each file, in
    /// order. The `length` of each record is set from its data.
    pub async fn write_batch_once(
        &self,
        files: Vec<(api::BatchWriteRecord, Bytes)>,
    ) -> Result<Vec<Result<Stored, ApiError>>, ApiError> {
        let count = files.len();
        let mut body = Vec::new();
        for (mut record, data) in files {
            record.length = data.len() as u64;
            body.extend_from_slice(&json_body(&record));
            body.push(b'\n');
            body.extend_from_slice(&data);
        }
        let route = route(&api::WRITE_BATCH);
        let request = self.request(&route).header(CONTENT_TYPE, api::BATCH_MEDIA_TYPE);
        let mut response = self.send_buffered(request, body.into()).await?;
        let mut json = Vec::new();
        while json.len() <= JSON_BYTES_MAX
            && let Some(piece) = self.next_piece(&mut response).await?
        {
            json.extend_from_slice(&piece);
        }
        let api::BatchWriteResults { results, .. } = parse_json(&route, &json)?;
        if results.len() != count {
            let cause = format!("{} results for {count} files", results.len());
            return Err(ApiError::InvalidResponse { request: route.to_string(), cause });
        }
        let stored = |result: api::BatchWriteResult| match result.error {
            Some(error) => Err(file_error(result.status, error)),
            None => Ok(Stored { etag: result.entry.and_then(|found| parse_etag(&found.etag?)) }),
        };
        Ok(results.into_iter().map(stored).collect())
    }

    /// Makes one attempt to read the labels of up to 128 files.
    pub async fn labels_once(&self, paths: &[RemotePath]) -> Result<api::LabelsList, ApiError> {
        let mut body = api::LabelsRequest::default();
        body.paths = paths.iter().map(RemotePath::absolute).collect();
        let list = self.call_once(route(&api::READ_LABELS).json(&body)).await?;
        if list.files.len() != paths.len() {
            let cause = format!("{} results for {} files", list.files.len(), paths.len());
            return Err(ApiError::InvalidResponse {
                request: api::READ_LABELS.definition.path.to_owned(),
                cause,
            });
        }
        Ok(list)
    }

    /// Copies up to 250 files within the caller's tree, all or none.
    ///
    /// # Errors
    /// After `precondition_failed`, [`Client::copy`] may still be able to copy each.
    pub async fn copy_batch(
        &self,
        request: &api::BatchCopyRequest,
    ) -> Result<api::BatchCopyResult, ApiError> {
        self.mutate(route(&api::COPY_BATCH).json(request)).await
    }
}

fn file_error(status: u16, error: api::ErrorFields) -> ApiError {
    ApiError::Server { status, code: ErrorCode::parse(&error.code), message: error.message }
}

/// Takes one record from `rest`. Returns `None` if it is malformed or its data does not match its hashes.
fn next_item(rest: &mut &[u8], path: &RemotePath) -> Option<Result<BatchItem, ApiError>> {
    let line_end = rest.iter().position(|byte| *byte == b'\n')?;
    let api::BatchRecord { status, length, file, error } =
        serde_json::from_slice(rest.split_off(..line_end + 1)?).ok()?;
    let mut bytes = rest.split_off(..usize::try_from(length).ok()?)?;
    if let Some(error) = error {
        return Some(Err(file_error(status, error)));
    }
    let file = file?;
    let mut data = Vec::new();
    for chunk in file.chunks.iter().filter(|_| status == 200) {
        let content = bytes.split_off(..chunk.size as usize)?;
        let hash = chunk.hash.parse::<ContentHash>().ok().filter(|hash| *hash == content_hash(content))?;
        // A slice would keep the whole response in memory.
        data.push((hash, Bytes::copy_from_slice(content)));
    }
    let node = Node {
        id: file.id.unwrap_or_default(),
        name: path.name().ok()?.to_owned(),
        kind: EntryKind::File,
        size: file.size,
        etag: file.etag.as_deref().and_then(parse_etag),
        modified: parse_time(&file.modified),
        attributes: Attributes { content_type: file.content_type, metadata: file.metadata },
        is_revocable: file.revocable,
    };
    Some(Ok(BatchItem { version: FileVersion { node, chunks: file.chunks }, data }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_and_corrupt_records_are_rejected() {
        let (path, hash) = (RemotePath::parse("a").unwrap(), content_hash(b"a\nb"));
        let file = serde_json::json!({
            "id": "1", "size": 3, "modified": "1970-01-01T00:00:01Z", "metadata": {},
            "chunks": [{ "hash": hash.to_string(), "offset": 0, "size": 3 }],
        });
        let record = format!("{}\na\nb", serde_json::json!({ "status": 200, "length": 3, "file": file }));
        let parse = |text: &str| next_item(&mut text.as_bytes(), &path);
        assert_eq!(parse(&record).unwrap().unwrap().data, [(hash, Bytes::from("a\nb"))]);
        assert_eq!(parse(&record.replace("a\nb", "a\nc")), None);
        assert!((0..record.len()).all(|length| parse(&record[..length]).is_none()));
    }
}
