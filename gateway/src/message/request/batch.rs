//! Parses the body of a batch write, which has one record for each file:
//!
//! ```text
//! ┌───────────────────────────────┬────┬────────────────────────┐
//! │ api::BatchWriteRecord as JSON │ \n │ `length` bytes of data │
//! └───────────────────────────────┴────┴────────────────────────┘
//! ```

use std::collections::HashSet;

use hay_api::BatchWriteRecord;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::USER_METADATA_PAIRS_MAX;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::attributes::USER_METADATA_PREFIX;
use crate::limits::{BATCH_FILE_BYTES_MAX, BATCH_PATHS_MAX, HTTP_JSON_BYTES_MAX};

/// Returns each file with its data.
///
/// # Errors
/// Returns `invalid_argument` or `too_large`, so that nothing of a malformed batch is stored.
pub(crate) fn parse(mut body: &[u8]) -> Result<Vec<(BatchWriteRecord, &[u8])>, Failure> {
    let mut files = Vec::new();
    let mut paths = HashSet::new();
    loop {
        let number = files.len() + 1;
        let refuse = |code, cause: &str| {
            Failure::new(code, format!("record {number} of the batch {cause}; nothing was stored"))
        };
        let invalid = |cause: &str| refuse(ErrorCode::InvalidArgument, cause);
        if number > BATCH_PATHS_MAX {
            return Err(refuse(
                ErrorCode::TooLarge,
                &format!("exceeds the limit of {BATCH_PATHS_MAX} files"),
            ));
        }
        let line_end = body.iter().take(HTTP_JSON_BYTES_MAX).position(|byte| *byte == b'\n');
        let line = line_end.and_then(|end| body.split_off(..=end));
        let line = line.ok_or_else(|| {
            invalid(&format!("must start with a line of JSON of at most {HTTP_JSON_BYTES_MAX} bytes"))
        })?;
        let record: BatchWriteRecord =
            serde_json::from_slice(line).map_err(|error| invalid(&format!("has invalid JSON ({error})")))?;
        if record.length > BATCH_FILE_BYTES_MAX || record.metadata.len() > USER_METADATA_PAIRS_MAX {
            let cause = format!(
                "exceeds the limit of {BATCH_FILE_BYTES_MAX} bytes or {USER_METADATA_PAIRS_MAX} pairs of metadata"
            );
            return Err(refuse(ErrorCode::TooLarge, &cause));
        }
        let data = body
            .split_off(..record.length as usize)
            .ok_or_else(|| invalid("has less data than its `length`"))?;
        // The files are written concurrently, so it would be undefined which one remains.
        if !paths.insert(record.path.trim_start_matches('/').to_owned()) {
            return Err(invalid("repeats an earlier path"));
        }
        files.push((record, data));
        if body.is_empty() {
            return Ok(files);
        }
    }
}

/// Returns the headers of the equivalent PUT, so that the same code checks both.
pub(crate) fn put_headers(record: &BatchWriteRecord) -> Result<HeaderMap, Failure> {
    let fields = [
        ("content-type", &record.content_type),
        ("x-haystore-sha256", &record.sha256),
        ("if-match", &record.if_match),
        ("if-none-match", &record.if_none_match),
        ("idempotency-key", &record.idempotency_key),
    ];
    let fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.as_ref()?)));
    let metadata =
        record.metadata.iter().map(|(name, value)| (format!("{USER_METADATA_PREFIX}{name}"), value));
    let mut headers = HeaderMap::new();
    for (name, value) in fields.chain(metadata) {
        let (Ok(header), Ok(value)) =
            (HeaderName::try_from(&name), HeaderValue::from_bytes(value.as_bytes()))
        else {
            return Err(Failure::new(
                ErrorCode::InvalidArgument,
                format!("{name:.100} has characters that a header cannot have; remove them"),
            ));
        };
        headers.append(header, value);
    }
    Ok(headers)
}

// The path is explicit because `tests/fuzz` includes this file.
#[cfg(test)]
#[path = "batch/tests.rs"]
mod tests;
