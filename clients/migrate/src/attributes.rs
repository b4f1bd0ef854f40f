//! Turns the response to a HEAD request into the headers of an equal object.

use hay_common::limits::CONTENT_TYPE_BYTES_MAX;
use hay_metadata::s3::{ETag, ObjectSettings, Tags};
use hay_s3::address::ESCAPED;
use hay_s3::operation::STORAGE_CLASSES;
use hay_s3::time::parse_http_date;
use hay_s3::{checksum, headers};
use http::{HeaderMap, HeaderValue};
use percent_encoding::utf8_percent_encode;

use crate::error::{Error, Result, message_of};
use crate::limits::STORED_HEADERS_BYTES_MAX;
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
    /// Whether the ETag is known not to be derived from the bytes, as under SSE-KMS. SSE-S3 keeps the MD5.
    pub has_opaque_etag: bool,
    /// Whether a read may need a restore first.
    pub may_be_archived: bool,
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
        check_sizes(&stored)?;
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
        let has_opaque_etag = header(response, ENCRYPTION).is_some_and(|algorithm| algorithm != "AES256");
        let may_be_archived = matches!(header(response, STORAGE_CLASS), Some("GLACIER" | "DEEP_ARCHIVE"))
            || response.contains_key("x-amz-archive-status");
        Ok(Self {
            headers: copied,
            checksum,
            etag,
            tags,
            is_encrypted,
            has_opaque_etag,
            may_be_archived,
            differences,
            stored,
        })
    }

    /// Whether the ETag should have matched that of `copy` but does not, and no checksum shows that the bytes are
    /// right. Either the source's ETag only looks like an MD5, or the source has damaged the bytes.
    pub fn is_contradicted_by(&self, copy: &Version) -> bool {
        let (Some(claimed), Some(found)) =
            (ETag::parse(&self.etag), copy.etag.as_deref().and_then(ETag::parse))
        else {
            return false;
        };
        // The target verifies the checksum of an object that is not sent in parts.
        let is_verified = found.parts == 0 && !self.checksum.is_empty();
        !is_verified
            && !self.has_opaque_etag
            && copy.size > 0
            && claimed.parts == found.parts
            && claimed != found
    }

    /// Whether a copy has the attributes that only a new write could change.
    pub fn are_kept_by(&self, copy: &Self) -> bool {
        self.stored == copy.stored && (copy.is_encrypted || !self.is_encrypted)
    }
}

/// Checks the limits that only the target's filer would apply.
fn check_sizes(stored: &ObjectSettings) -> Result<()> {
    let refuse = |what: &str, bytes_max: usize| {
        Err(Error::NotCopyable(format!("{what} more than {bytes_max} bytes; shorten that in the source")))
    };
    if stored.content_type.as_ref().is_some_and(|content_type| content_type.len() > CONTENT_TYPE_BYTES_MAX) {
        return refuse("its Content-Type has", CONTENT_TYPE_BYTES_MAX);
    }
    if stored.headers.iter().map(|(_, value)| 1 + value.len()).sum::<usize>() > STORED_HEADERS_BYTES_MAX {
        return refuse("its headers such as Content-Disposition have", STORED_HEADERS_BYTES_MAX);
    }
    Ok(())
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
