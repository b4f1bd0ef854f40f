//! The headers of CopyObject and UploadPartCopy.

use std::ops::Range;

use hay_common::error::Failure;
use hay_metadata::s3::{ObjectRef, S3Code, VersionId};
use http::HeaderMap;
use percent_encoding::percent_decode_str;

use super::text;

/// The object that a copy reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySourceName {
    pub bucket: String,
    pub object: ObjectRef,
    /// The tenant that must own the bucket.
    pub expected_owner: Option<String>,
}

impl CopySourceName {
    /// Parses `x-amz-copy-source`, which has the form `[/]BUCKET/KEY[?versionId=ID]`.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for any other form.
    pub fn parse(headers: &HeaderMap) -> Result<Self, Failure> {
        let source = text(headers, "x-amz-copy-source")?.unwrap_or_default();
        let invalid = || {
            let message =
                "x-amz-copy-source must be a URL-encoded BUCKET/KEY, with an optional ?versionId=ID";
            S3Code::invalid_argument("x-amz-copy-source", source, message)
        };
        let (path, version) = match source.split_once('?') {
            None => (source, None),
            Some((path, "versionId=")) => (path, None),
            Some((path, query)) => {
                (path, Some(query.strip_prefix("versionId=").and_then(VersionId::parse).ok_or_else(invalid)?))
            }
        };
        let path = percent_decode_str(path).decode_utf8().map_err(|_| invalid())?;
        let names = path.strip_prefix('/').unwrap_or(&path).split_once('/');
        let (bucket, key) =
            names.filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty()).ok_or_else(invalid)?;
        Ok(Self {
            bucket: bucket.to_owned(),
            object: ObjectRef { key: key.to_owned(), version },
            expected_owner: text(headers, "x-amz-source-expected-bucket-owner")?.map(str::to_owned),
        })
    }
}

/// Parses `x-amz-copy-source-range`.
///
/// # Errors
/// Returns `InvalidArgument` unless it has the form `bytes=FIRST-LAST`.
pub fn copy_range(headers: &HeaderMap) -> Result<Option<Range<u64>>, Failure> {
    let Some(value) = text(headers, "x-amz-copy-source-range")? else { return Ok(None) };
    let number = |digits: &str| digits.parse::<u64>().ok().filter(|_| !digits.starts_with('+'));
    let bounds = value.strip_prefix("bytes=").and_then(|range| range.split_once('-'));
    match bounds.and_then(|(first, last)| number(first).zip(number(last)?.checked_add(1))) {
        Some((start, end)) if start < end => Ok(Some(start..end)),
        _ => Err(S3Code::invalid_argument(
            "x-amz-copy-source-range",
            value,
            "x-amz-copy-source-range must have the form bytes=FIRST-LAST",
        )),
    }
}

/// Whether the header `directive` replaces the source's values with those of the request.
///
/// # Errors
/// Returns `InvalidArgument` for an unknown value.
pub fn replaces(headers: &HeaderMap, directive: &str) -> Result<bool, Failure> {
    match text(headers, directive)? {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(value) => Err(S3Code::invalid_argument(
            directive,
            value,
            format_args!("{directive} must be COPY or REPLACE"),
        )),
    }
}
