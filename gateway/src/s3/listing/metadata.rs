//! MinIO's parameter `metadata=true`, which adds each object's headers and tags to a listing. `mc mirror
//! --preserve` and `mc find --tags` depend on it.

use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::filer::ChunkRange;
use hay_cluster_client::filer::s3::{
    ConditionKey, KeyRange, Listed, ListingReply, ObjectAspect, ObjectEncryption, ObjectLookup, ObjectQuery,
    ObjectRef, ObjectSettings, S3Code, S3Read,
};
use hay_common::error::Failure;
use hay_s3::documents::tags;
use hay_s3::headers;
use hay_s3::limits::{METADATA_LISTING_KEYS_MAX, METADATA_LOOKUPS_IN_FLIGHT};
use hay_s3::params::Params;
use hay_s3::xml::XmlWriter;
use http::HeaderMap;

use crate::s3::request::S3Request;

/// A version 2 URL does not sign this parameter, so its holder could add it and read more than the listing.
fn is_requested(params: &Params) -> bool {
    params.get("metadata") == Some("true") && params.get("AWSAccessKeyId").is_none()
}

/// Shortens the page if each of its objects needs a lookup.
pub(super) fn limit_page(params: &Params, range: &mut KeyRange) {
    if is_requested(params) {
        range.limit = range.limit.min(METADATA_LISTING_KEYS_MAX);
    }
}

/// Returns the settings of each item, in the page's order. The result is empty unless the request asks for them.
pub(super) async fn of_page(
    request: &S3Request,
    page: &ListingReply,
) -> Result<Vec<Option<ObjectSettings>>, Failure> {
    if !is_requested(&request.params) {
        return Ok(Vec::new());
    }
    let lookups: Vec<_> = page.items().map(|(key, item)| of_item(request, key, item)).collect();
    stream::iter(lookups).buffered(METADATA_LOOKUPS_IN_FLIGHT).try_collect().await
}

/// The lookup is authorised like HeadObject, so the listing reveals no more than that would.
async fn of_item(listing: &S3Request, key: &str, item: &Listed) -> Result<Option<ObjectSettings>, Failure> {
    let version = match item.split_class().0 {
        Listed::Object(_) => None,
        Listed::Version { id, .. } => Some(*id),
        _ => return Ok(None),
    };
    let mut request = listing.clone();
    request.context.values = listing.caller_values();
    request.context.values.extend(version.map(|version| (ConditionKey::VersionId, version.to_string())));
    let object = ObjectRef { key: key.to_owned(), version };
    let query =
        ObjectQuery { object, aspect: ObjectAspect::Data, chunks: ChunkRange::default(), wants_parts: false };
    match request.query(S3Read::Object(query)).await {
        Ok(ObjectLookup::Found(found)) => Ok(Some(found.info.settings)),
        Ok(ObjectLookup::DeleteMarker { .. }) => Ok(None),
        Err(failure) => match S3Code::of(&failure).0 {
            S3Code::AccessDenied | S3Code::NoSuchKey | S3Code::NoSuchVersion => Ok(None),
            _ => Err(failure),
        },
    }
}

pub(super) fn write(xml: &mut XmlWriter, settings: &ObjectSettings) {
    let mut stored = HeaderMap::new();
    // Only the holder of an SSE-C key may see the object's metadata.
    if !matches!(settings.encryption, ObjectEncryption::Customer(_)) {
        headers::put_stored(&mut stored, settings);
    }
    xml.element("UserMetadata", |xml| {
        for (name, value) in &stored {
            if let Some(name) = element_name(name.as_str()) {
                xml.field(&name, String::from_utf8_lossy(value.as_bytes()));
            }
        }
    });
    if !settings.tags.is_empty() {
        xml.field("UserTags", tags::to_header(&settings.tags));
    }
}

/// Spells a header as MinIO does, since clients look it up by that name. `None` if XML does not allow the name.
fn element_name(header: &str) -> Option<String> {
    if !header.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return None;
    }
    if !header.starts_with("x-amz-meta-") {
        return Some(header.to_owned());
    }
    let mut name = String::new();
    for letter in header.chars() {
        let starts_word = name.is_empty() || name.ends_with('-');
        name.push(if starts_word { letter.to_ascii_uppercase() } else { letter });
    }
    Some(name)
}
