//! Reads and sets labels ([`hay_metadata::labels`]) for native requests, with the rights that S3 needs for them.

use hay_common::error::ErrorCode;
use hay_common::model::Md5;
use hay_metadata::labels::{Labels, NewLabels};
use hay_metadata::s3::{Digests, ETag, S3Action, is_markup};
use hay_metadata::undo::Address;

use crate::access::buckets::Denials;
use crate::access::permissions::Requester;
use crate::limits::{OBJECT_HEADERS_BYTES_MAX, OBJECT_TAGS_BYTES_MAX, OBJECT_TAGS_MAX};
use crate::rows::{OpResult, Rows, RowsError, refuse};
use crate::schema::s3::multipart::PartList;
use crate::schema::s3::objects::ObjectAttributes;
use crate::schema::values::{Attribute, Content, EntryRow};

/// First state-machine version in which native writes set labels, and the feed reports updates of an object.
pub const SINCE: u8 = 26;

/// Returns the labels of the file at `path`, as far as the caller may read them.
pub(crate) fn of_entry(denials: &mut Denials<'_>, path: &str, entry: &EntryRow) -> Result<Labels, RowsError> {
    let tags = entry.object().map(|object| object.tags.clone()).unwrap_or_default();
    let mut is_denied = !tags.is_empty() && denials.denies(S3Action::GetObjectTagging, path, Some(entry))?;
    if !tags.is_empty() && Address::parse(path).is_version() {
        is_denied |= denials.denies(S3Action::GetObjectVersionTagging, path, Some(entry))?;
    }
    let digests = entry.object().and_then(|object| object.digests.as_ref());
    let native_etag = entry.content.hash().as_ref().map(ETag::of_native);
    Ok(Labels {
        headers: entry.stored_headers().to_vec(),
        tags: (!is_denied).then_some(tags),
        runs_scripts: is_page(&entry.attributes)
            && digests.is_some_and(|found| Some(found.etag) != native_etag),
    })
}

pub(crate) fn content_type(attributes: &[Attribute]) -> Option<&str> {
    attributes.iter().find_map(|attribute| match attribute {
        Attribute::ContentType(text) => Some(text.as_str()),
        _ => None,
    })
}

fn is_page(attributes: &[Attribute]) -> bool {
    content_type(attributes).is_some_and(|text| is_markup(text.as_bytes()))
}

/// Checks the labels that a write to `path` states.
pub(crate) fn check_stated(
    rows: &dyn Rows,
    requester: &Requester,
    path: &str,
    labels: Option<&NewLabels>,
) -> OpResult<()> {
    let Some(NewLabels::Stated(labels)) = labels else { return Ok(()) };
    let tags = labels.tags.as_deref().unwrap_or_default();
    let header_bytes: usize = labels.headers.iter().map(|(_, value)| 1 + value.len()).sum();
    let tag_bytes: usize = tags.iter().map(|(name, value)| name.len() + value.len()).sum();
    if header_bytes > OBJECT_HEADERS_BYTES_MAX
        || tags.len() > OBJECT_TAGS_MAX
        || tag_bytes > OBJECT_TAGS_BYTES_MAX
    {
        let text = format!(
            "a file can have {OBJECT_HEADERS_BYTES_MAX} bytes of stored headers, and {OBJECT_TAGS_MAX} tags of \
             {OBJECT_TAGS_BYTES_MAX} bytes in all"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    if Denials::new(rows, requester).denies_tags(path, tags)? {
        let text = format!(
            "the bucket's policy denies these tags on {path:?}; an owner can see it with `hay permission list`"
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(())
}

/// Puts `labels` among the `attributes` of a new file, in place of any that it has kept from its predecessor.
pub(crate) fn apply(labels: &Labels, content: &Content, md5: Option<Md5>, attributes: &mut Vec<Attribute>) {
    let mut object = Box::<ObjectAttributes>::default();
    attributes.retain_mut(|attribute| match attribute {
        Attribute::Object(kept) => {
            object = std::mem::take(kept);
            false
        }
        _ => true,
    });
    object.headers.clone_from(&labels.headers);
    if let Some(tags) = &labels.tags {
        object.tags.clone_from(tags);
    }
    // S3 sandboxes a page unless it has the digests of an S3 write.
    if is_page(attributes) && labels.runs_scripts != object.digests.is_some() {
        object.parts = PartList::None;
        object.digests = s3_etag(content, md5).filter(|_| labels.runs_scripts).map(|etag| Digests {
            etag,
            checksum: None,
            nonce: None,
        });
    }
    if *object != ObjectAttributes::default() {
        attributes.push(Attribute::Object(object));
    }
}

/// Without an MD5, the tag looks like that of a multipart upload. The suffix `-1` would mark a native file.
fn s3_etag(content: &Content, md5: Option<Md5>) -> Option<ETag> {
    match md5 {
        Some(digest) => Some(ETag { digest, parts: 0 }),
        None => content.hash().map(|hash| ETag { parts: 2, ..ETag::of_native(&hash) }),
    }
}
