//! The response headers that describe an object. No stored value makes a response fail.

use hay_common::error::Failure;
use hay_metadata::s3::{
    ETag, FoundObject, ObjectEncryption, ObjectInfo, ObjectSettings, S3Code, StoredHeader, VersionId,
};
use http::header::{ACCEPT_RANGES, CONTENT_TYPE, ETAG, LAST_MODIFIED};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::settings::{METADATA_PREFIX, name_of};
use super::{encoded_words, put_server_encryption};
use crate::documents::lock::{hold_name, mode_name};
use crate::time::{http_date, iso8601};

/// The query parameters that override a response header, each with that header.
const OVERRIDES: [(&str, &str); 6] = [
    ("response-cache-control", "cache-control"),
    ("response-content-disposition", "content-disposition"),
    ("response-content-encoding", "content-encoding"),
    ("response-content-language", "content-language"),
    ("response-content-type", "content-type"),
    ("response-expires", "expires"),
];

/// The characters of a lifecycle rule's id that cannot appear in a quoted string.
const RULE_ID_ESCAPED: &AsciiSet = &CONTROLS.add(b'"').add(b'\\').add(b'%');

/// Sets a header, unless the value has control characters.
pub fn put_text(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}

pub fn put_etag(headers: &mut HeaderMap, etag: &ETag) {
    if let Ok(value) = HeaderValue::try_from(format!("\"{etag}\"")) {
        headers.insert(ETAG, value);
    }
}

pub fn put_last_modified(headers: &mut HeaderMap, modified_ms: u64) {
    if let Ok(value) = HeaderValue::try_from(http_date(modified_ms)) {
        headers.insert(LAST_MODIFIED, value);
    }
}

pub fn put_version(headers: &mut HeaderMap, version: Option<VersionId>) {
    if let Some(version) = version {
        put_text(headers, "x-amz-version-id", &version.to_string());
    }
}

/// Names the version that a copy has read.
pub fn put_source_version(headers: &mut HeaderMap, version: Option<VersionId>) {
    if let Some(version) = version {
        put_text(headers, "x-amz-copy-source-version-id", &version.to_string());
    }
}

pub fn put_delete_marker(headers: &mut HeaderMap, is_delete_marker: bool) {
    put_text(headers, "x-amz-delete-marker", if is_delete_marker { "true" } else { "false" });
}

/// Reports when a lifecycle rule expires the object.
pub fn put_expiry(headers: &mut HeaderMap, expiry: Option<&(u64, String)>) {
    if let Some((expiry_ms, rule)) = expiry {
        let (date, rule) = (http_date(*expiry_ms), utf8_percent_encode(rule, RULE_ID_ESCAPED));
        put_text(headers, "x-amz-expiration", &format!("expiry-date=\"{date}\", rule-id=\"{rule}\""));
    }
}

/// Adds the headers that a 304 response shares with the full response.
pub fn put_validators(headers: &mut HeaderMap, info: &ObjectInfo) {
    put_etag(headers, &info.digests.etag);
    put_last_modified(headers, info.modified_ms);
    put_version(headers, info.version);
    for (header, value) in &info.settings.headers {
        if matches!(header, StoredHeader::CacheControl | StoredHeader::Expires) {
            put_text(headers, name_of(*header), value);
        }
    }
}

/// Adds the content type, the stored headers and the user metadata.
pub fn put_stored(headers: &mut HeaderMap, settings: &ObjectSettings) {
    let content_type = settings.content_type.as_deref().filter(|value| !value.trim().is_empty());
    let content_type = content_type.and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok());
    headers.insert(CONTENT_TYPE, content_type.unwrap_or(HeaderValue::from_static("binary/octet-stream")));
    for (header, value) in &settings.headers {
        put_text(headers, name_of(*header), value);
    }
    put_user_metadata(headers, &settings.user_metadata);
}

/// Adds the headers of GetObject and HeadObject that do not depend on the request.
pub fn put_object(headers: &mut HeaderMap, object: &FoundObject) {
    let (info, settings) = (&object.info, &object.info.settings);
    put_validators(headers, info);
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    put_stored(headers, settings);
    if !object.info.settings.tags.is_empty() {
        headers.insert("x-amz-tagging-count", object.tag_count.into());
    }
    if let Some(retention) = settings.retention {
        put_text(headers, "x-amz-object-lock-mode", mode_name(retention.mode));
        put_text(headers, "x-amz-object-lock-retain-until-date", &iso8601(retention.until_ms));
    }
    if let Some(is_held) = settings.legal_hold {
        put_text(headers, "x-amz-object-lock-legal-hold", hold_name(is_held));
    }
    if settings.encryption == ObjectEncryption::Server {
        put_server_encryption(headers);
    }
    put_expiry(headers, info.expiry.as_ref());
}

/// The native API can store names that are not valid in a header. Such a pair is only counted.
fn put_user_metadata(headers: &mut HeaderMap, pairs: &[(String, String)]) {
    let mut missing = 0u32;
    for (name, value) in pairs {
        let value = HeaderValue::from_str(&encoded_words::encode(value));
        match (HeaderName::try_from(format!("{METADATA_PREFIX}{name}")), value) {
            (Ok(name), Ok(value)) => drop(headers.insert(name, value)),
            _ => missing += 1,
        }
    }
    if missing > 0 {
        headers.insert("x-amz-missing-meta", missing.into());
    }
}

/// Returns the headers that a read's `response-*` parameters set. `parameter` looks one up by its name.
///
/// # Errors
/// Returns `InvalidArgument` for a value with control characters.
pub fn overrides<'p>(
    parameter: impl Fn(&'static str) -> Option<&'p str>,
) -> Result<Vec<(&'static str, HeaderValue)>, Failure> {
    let mut headers = Vec::new();
    for (name, header) in OVERRIDES {
        let Some(value) = parameter(name) else { continue };
        let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) else {
            return S3Code::InvalidArgument.fail(format_args!("{name} contains a control character"));
        };
        headers.push((header, value));
    }
    Ok(headers)
}
