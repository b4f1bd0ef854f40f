//! Parses one page of a listing of objects or versions.

use hay_common::error::Failure;
use hay_s3::time::parse_iso8601;
use hay_s3::xml::{Element, malformed};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use crate::version::{NULL_ID, Version, unquoted};

/// An entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Item {
    pub key: String,
    pub version: Version,
    pub is_latest: bool,
}

/// Where the next page starts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Marker {
    Token(String),
    Key { key: String, version_id: Option<String> },
}

#[derive(Debug)]
pub(super) struct Page {
    pub items: Vec<Item>,
    /// `None` on the last page.
    pub next: Option<Marker>,
}

impl Page {
    /// Parses a response to ListObjectsV2.
    pub fn of_objects(document: &[u8]) -> Result<Self, Failure> {
        let page = Element::parse(document, "ListBucketResult")?;
        Self::new(&page, || Ok(Marker::Token(page.required("NextContinuationToken")?.text.clone())))
    }

    /// Parses a response to ListObjectVersions.
    pub fn of_versions(document: &[u8]) -> Result<Self, Failure> {
        let page = Element::parse(document, "ListVersionsResult")?;
        Self::new(&page, || {
            let key = decode_key(&page.required("NextKeyMarker")?.text, is_encoded(&page)?)?;
            let version_id = page.text_of("NextVersionIdMarker")?.filter(|id| !id.is_empty());
            Ok(Marker::Key { key, version_id: version_id.map(str::to_owned) })
        })
    }

    fn new(page: &Element, marker: impl FnOnce() -> Result<Marker, Failure>) -> Result<Self, Failure> {
        let is_encoded = is_encoded(page)?;
        let mut items = Vec::new();
        for element in &page.children {
            if matches!(element.name.as_str(), "Contents" | "Version" | "DeleteMarker") {
                let key = decode_key(&element.required("Key")?.text, is_encoded)?;
                let is_latest = element.value_of("IsLatest")?.unwrap_or_default();
                items.push(Item { key, version: parse_version(element)?, is_latest });
            }
        }
        let is_truncated = page.value_of("IsTruncated")? == Some(true);
        Ok(Self { items, next: is_truncated.then(marker).transpose()? })
    }
}

fn is_encoded(page: &Element) -> Result<bool, Failure> {
    Ok(page.text_of("EncodingType")? == Some("url"))
}

fn decode_key(text: &str, is_encoded: bool) -> Result<String, Failure> {
    if !is_encoded {
        return Ok(text.to_owned());
    }
    let text = text.replace('+', " ");
    let key =
        percent_decode_str(&text).decode_utf8().map_err(|_| malformed(format!("key {text} is not UTF-8")))?;
    Ok(key.into_owned())
}

fn parse_version(element: &Element) -> Result<Version, Failure> {
    let modified_ms = parse_iso8601(&element.required("LastModified")?.text);
    let is_object = element.name != "DeleteMarker";
    Ok(Version {
        id: element.text_of("VersionId")?.filter(|id| !id.is_empty()).unwrap_or(NULL_ID).to_owned(),
        modified_ms: modified_ms.ok_or_else(|| malformed("a listing has an invalid LastModified"))?,
        size: element.value_of("Size")?.filter(|_| is_object).unwrap_or_default(),
        etag: is_object.then_some(unquoted(element.text_of("ETag")?.unwrap_or_default())),
    })
}
