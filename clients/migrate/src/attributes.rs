//! Turns the response to a HEAD request into the headers of an equal object.

use hay_metadata::s3::{ObjectSettings, Tags};
use hay_s3::address::ESCAPED;
use hay_s3::operation::STORAGE_CLASSES;
use hay_s3::time::parse_http_date;
use hay_s3::{checksum, headers};
use http::{HeaderMap, HeaderValue};
use percent_encoding::utf8_percent_encode;

use crate::error::{Error, Result, message_of};
use crate::version::{Version, unquoted};

const COPIED_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const STORAGE_CLASS: &str = "x-amz-storage-class";

pub(crate) const ETAG_CHANGES: &str =
    "its ETag changes, because the source's is not derived from the bytes and known parts";

/// Everything about a version except its bytes and locks.
#[derive(Debug, Clone)]
pub(crate) struct Attributes {
    /// The headers of PutObject or CreateMultipartUpload.
    pub headers: HeaderMap,
    /// The header with a checksum of the whole object, if it has one.
    pub checksum: HeaderMap,
    /// As the HEAD request returned it. A listing can have another for an encrypted object.
    pub etag: String,
    pub tags: Tags,
    pub is_encrypted: bool,
    pub differences: Vec<&'static str>,
    /// The headers as the target stores them, without the tags.
    stored: ObjectSettings,
}

/// Returns a header's value, unless it is missing or not ASCII.
pub(crate) fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    header(headers, "content-length")?.parse().ok()
}

/// Whether a response describes the version that was listed.
pub(crate) fn describes(response: &HeaderMap, version: &Version) -> bool {
    let modified_ms = header(response, "last-modified").and_then(parse_http_date);
    let has_same_time = modified_ms.is_some_and(|ms| ms / 1000 == version.modified_ms / 1000);
    let has_same_etag = header(response, "etag").map(unquoted) == version.etag;
    content_length(response).unwrap_or_default() == version.size
        && (has_same_etag || response.contains_key(ENCRYPTION) && has_same_time)
}

impl Attributes {
    pub fn parse(response: &HeaderMap, tags: Tags) -> Result<Self> {
        let mut copied = HeaderMap::new();
        let mut differences = Vec::new();
        for (name, value) in response {
            let is_copied = COPIED_HEADERS.contains(&name.as_str())
                || name.as_str().starts_with("x-amz-meta-")
                || name == STORAGE_CLASS && STORAGE_CLASSES.iter().any(|class| value == class);
            if name.as_str().starts_with("x-amz-meta-") && !value.as_bytes().is_ascii() {
                differences.push("its user metadata beyond ASCII is returned encoded by RFC 2047, as on AWS");
            }
            if is_copied {
                copied.append(name, value.clone());
                continue;
            }
            differences.extend(match name.as_str() {
                STORAGE_CLASS => Some("its storage class becomes STANDARD"),
                ENCRYPTION if value != "AES256" => Some("it is encrypted with SSE-S3 instead of SSE-KMS"),
                "x-amz-website-redirect-location" => Some("its website redirect is not copied"),
                "x-amz-missing-meta" => Some("the source does not return all of its user metadata"),
                _ => None,
            });
        }
        differences.sort_unstable();
        differences.dedup();
        let mut stored =
            headers::object_settings(&copied).map_err(|failure| Error::NotCopyable(message_of(&failure)))?;
        // The target returns this type for an object without one.
        stored.content_type.take_if(|content_type| content_type == "binary/octet-stream");
        let is_encrypted = response.contains_key(ENCRYPTION);
        if is_encrypted {
            copied.insert(ENCRYPTION, HeaderValue::from_static("AES256"));
        }
        if !tags.is_empty() {
            headers::put_text(&mut copied, "x-amz-tagging", &encode_tags(&tags));
        }
        let etag = header(response, "etag").map(unquoted).unwrap_or_default();
        let checksum = whole_checksum(response);
        Ok(Self { headers: copied, checksum, etag, tags, is_encrypted, differences, stored })
    }

    /// Whether a copy has the attributes that only a new write could change.
    pub fn are_kept_by(&self, copy: &Self) -> bool {
        self.stored == copy.stored && (copy.is_encrypted || !self.is_encrypted)
    }
}

fn encode_tags(tags: &Tags) -> String {
    let encode = |text| utf8_percent_encode(text, ESCAPED);
    let pairs: Vec<_> =
        tags.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
    pairs.join("&")
}

fn whole_checksum(response: &HeaderMap) -> HeaderMap {
    let names = checksum::ALGORITHMS.map(checksum::header);
    // A checksum of the parts' checksums ends in `-COUNT`.
    let found =
        response.iter().find(|(name, value)| names.contains(name) && !value.as_bytes().contains(&b'-'));
    found.map(|(name, value)| (name.clone(), value.clone())).into_iter().collect()
}
