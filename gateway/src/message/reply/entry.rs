//! Formats entries for clients, as JSON and as a file's response headers.

use hay_api as api;
use hay_common::ids::ContentHash;
use hay_common::model::{EntryInfo, EntryKind, LinkTarget};
use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, LAST_MODIFIED, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::message::request::attributes::metadata_headers;
use crate::message::request::conditions::{entity_tag, http_date};
use crate::message::request::path::{MOUNT_DIRECTORY, public_path};

/// The entry's type: `file` or `directory`.
pub(crate) const TYPE_HEADER: HeaderName = HeaderName::from_static("x-haystore-type");

/// The resolved path, percent-encoded, if a link was followed.
const LINK_HEADER: HeaderName = HeaderName::from_static("x-haystore-link");

/// The chunk count of a multi-chunk file, whose ETag is not the SHA-256 of its data.
const CHUNKS_HEADER: HeaderName = HeaderName::from_static("x-haystore-chunks");

/// Has the value `customer` for an object that S3 stored with SSE-C.
const ENCRYPTION_HEADER: HeaderName = HeaderName::from_static("x-haystore-encryption");

/// Has the value `?1` for a file that comes from a revocable share.
const REVOCABLE_HEADER: HeaderName = HeaderName::from_static("x-haystore-revocable");

/// The ETag computed with the client's chunk boundaries. If the server stored different chunks, the client
/// cannot predict the file's real ETag, and verifies its upload against this one instead.
const SENT_ETAG_HEADER: HeaderName = HeaderName::from_static("x-haystore-sent-etag");

/// Characters to escape in a path header: all but RFC 3986's unreserved characters, slashes and the colon of
/// `tenant:`.
pub(crate) const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/').remove(b':');

/// The number of headers in a range response for a file without user metadata.
const FILE_HEADERS: usize = 12;

/// Formats a link's destination as a path of the file routes.
fn link_path(link: &LinkTarget) -> String {
    // A shared namespace is named by its mount path instead of a tenant name.
    let tree_prefix = if link.tenant_name.starts_with(MOUNT_DIRECTORY) { "" } else { "tenant:" };
    format!("{tree_prefix}{}/{}", link.tenant_name, link.path)
}

/// Converts an entry. `tree_prefix` is how the request addressed another tenant or a shared namespace, such
/// as `tenant:NAME/`, and is prepended to the path.
pub(crate) fn entry_json(entry: EntryInfo, tree_prefix: &str) -> api::Entry {
    let trimmed = entry.path.strip_suffix('/').unwrap_or(&entry.path);
    api::Entry {
        name: trimmed.rsplit('/').next().unwrap_or(trimmed).to_owned(),
        path: public_path(tree_prefix, &entry.path),
        kind: entry.kind,
        size: entry.size,
        etag: entry.content_hash.map(entity_tag),
        modified: api::Timestamp::from_unix_ms(entry.modified_ms),
        content_type: entry.content_type.filter(|t| is_specified(t)),
        target: entry.link.as_deref().map(link_path),
        metadata: None,
        revocable: false,
        id: Some(entry.id.to_string()),
    }
}

/// Whether a listed or looked-up entry is a file that comes from a revocable share.
pub(crate) fn is_revocable(entry: &EntryInfo) -> bool {
    entry.kind == EntryKind::File && !entry.is_irrevocable
}

/// Adds the headers of every response to a file read, including 304.
pub(crate) fn file_headers(entry: &EntryInfo, headers: &mut HeaderMap) {
    // Growing the map step by step would cost as much as filling it.
    headers.reserve(FILE_HEADERS);
    validators(entry.content_hash, entry.modified_ms, headers);
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    // A browser may keep the bytes, but must revalidate before each use, so that access is checked every
    // time.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    headers.insert(VARY, HeaderValue::from_static("Authorization"));
    sandbox(headers);
}

/// Adds the headers that keep stored content from running as a page of the gateway's origin.
pub(crate) fn sandbox(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// A blank content type, which browsers send for unknown extensions, counts as absent.
pub(crate) fn is_specified(content_type: &str) -> bool {
    !content_type.trim().is_empty()
}

/// Adds the resolved path if a link was followed.
pub(crate) fn link_header(entry: &EntryInfo, headers: &mut HeaderMap) {
    let path = entry.link.as_ref().map(|link| utf8_percent_encode(&link_path(link), ESCAPED).to_string());
    if let Some(value) = path.and_then(|path| HeaderValue::try_from(path).ok()) {
        headers.insert(LINK_HEADER, value);
    }
}

/// Adds `ETag` and `Last-Modified`, for later conditional requests.
pub(crate) fn validators(hash: Option<ContentHash>, modified_ms: u64, headers: &mut HeaderMap) {
    if let Some(value) = hash.and_then(etag_value) {
        headers.insert(ETAG, value);
    }
    if let Ok(value) = HeaderValue::try_from(http_date(modified_ms)) {
        headers.insert(LAST_MODIFIED, value);
    }
}

/// Adds [`SENT_ETAG_HEADER`], if there is such a hash.
pub(crate) fn sent_etag_header(hash: Option<ContentHash>, headers: &mut HeaderMap) {
    if let Some(value) = hash.and_then(etag_value) {
        headers.insert(SENT_ETAG_HEADER, value);
    }
}

/// Adds the headers that describe a file's content, for 200 and 206.
pub(crate) fn content_headers(entry: &EntryInfo, headers: &mut HeaderMap) {
    let content_type = entry
        .content_type
        .as_ref()
        .filter(|t| is_specified(t))
        .and_then(|t| HeaderValue::from_bytes(t.as_bytes()).ok())
        .unwrap_or(HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_TYPE, content_type);
    headers.insert(TYPE_HEADER, HeaderValue::from_static("file"));
    if entry.chunk_count > 1 {
        headers.insert(CHUNKS_HEADER, HeaderValue::from(entry.chunk_count));
    }
    if entry.is_ciphertext {
        headers.insert(ENCRYPTION_HEADER, HeaderValue::from_static("customer"));
    }
    if is_revocable(entry) {
        headers.insert(REVOCABLE_HEADER, HeaderValue::from_static("?1"));
    }
    link_header(entry, headers);
    headers.extend(metadata_headers(&entry.user_metadata));
}

/// Formats an ETag as a header value.
fn etag_value(hash: ContentHash) -> Option<HeaderValue> {
    HeaderValue::try_from(entity_tag(hash)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::ids::EntryId;

    #[test]
    fn entry_name_is_last_segment() {
        for (path, name) in [("a", "a"), ("a/b", "b"), ("a/b/", "b"), ("", "")] {
            let entry = EntryInfo {
                id: EntryId::from_random(1),
                path: path.into(),
                kind: EntryKind::File,
                size: 3,
                content_hash: Some(ContentHash([1; 32])),
                modified_ms: 0,
                content_type: None,
                user_metadata: vec![],
                manifest: None,
                chunk_count: 1,
                link: None,
                md5: None,
                is_ciphertext: false,
                is_irrevocable: true,
            };
            let json = serde_json::to_value(entry_json(entry, "")).unwrap();
            assert_eq!(json["name"], name);
            assert_eq!(json["path"], path);
            assert_eq!(json["type"], "file");
            assert_eq!(json["etag"], format!("\"{}\"", "01".repeat(32)));
        }
    }
}
