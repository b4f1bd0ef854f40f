//! Reads many small files in one request.

use bytes::Bytes;
use hay_api as api;
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_common::model::EntryKind;
use http::Method;
use http::header::CONTENT_TYPE;

use super::client::{Client, RESPONSE_TIMEOUT, json_body};
use super::error::ApiError;
use super::files::Attributes;
use super::nodes::{FileVersion, Node, parse_etag, parse_time};
use super::routes;
use crate::limits::BATCH_RECORD_BYTES_MAX;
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
        let json = json_body(&api::BatchReadRequest {
            paths: paths.iter().map(RemotePath::absolute).collect(),
            cached: cached.iter().map(ContentHash::to_string).collect(),
        });
        let body = self
            .with_retries(|| async {
                let request = self.request(Method::POST, routes::BATCH_READ).timeout(RESPONSE_TIMEOUT);
                let request = request.header(CONTENT_TYPE, "application/json").body(json.clone());
                self.body(self.send(request).await?, paths.len() * BATCH_RECORD_BYTES_MAX).await
            })
            .await?;
        self.throttle_download(body.len()).await;
        let (mut rest, mut items) = (body.as_slice(), Vec::new());
        for path in paths {
            items.push(next_item(&mut rest, path).ok_or_else(|| ApiError::InvalidResponse {
                request: routes::BATCH_READ.to_owned(),
                cause: format!("the record of {} is incomplete or corrupt", path.display()),
            })?);
        }
        Ok(items)
    }
}

/// Takes one record from `rest`. Returns `None` if it is malformed or its data does not match its hashes.
fn next_item(rest: &mut &[u8], path: &RemotePath) -> Option<Result<BatchItem, ApiError>> {
    let line_end = rest.iter().position(|byte| *byte == b'\n')?;
    let api::BatchRecord::<api::BatchEntry> { status, length, file, error } =
        serde_json::from_slice(rest.split_off(..line_end + 1)?).ok()?;
    let mut bytes = rest.split_off(..usize::try_from(length).ok()?)?;
    if let Some(api::ErrorFields { code, message }) = error {
        return Some(Err(ApiError::Server { status, code: ErrorCode::parse(&code), message }));
    }
    let api::BatchEntry { file, id, content_type, metadata } = file?;
    let mut data = Vec::new();
    for chunk in file.chunks.iter().filter(|_| status == 200) {
        let content = bytes.split_off(..chunk.size as usize)?;
        let hash = chunk.hash.parse::<ContentHash>().ok().filter(|hash| *hash == content_hash(content))?;
        // A slice would keep the whole response in memory.
        data.push((hash, Bytes::copy_from_slice(content)));
    }
    let node = Node {
        id: id.unwrap_or_default(),
        name: path.name().ok()?.to_owned(),
        kind: EntryKind::File,
        size: file.size,
        etag: file.etag.as_deref().and_then(parse_etag),
        modified: parse_time(&file.modified),
        attributes: Attributes { content_type, metadata },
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
