//! ListObjects, ListObjectsV2, ListObjectVersions and ListMultipartUploads.

mod document;
mod metadata;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hay_cluster_client::filer::s3::{KeyRange, Listed, ListingRead, ListingReply, S3Code, S3Read, VersionId};
use hay_common::error::Failure;
use hay_common::ids::UploadId;
use hay_s3::params::Params;

use self::document::{Document, KeyEncoding};
use super::request::S3Request;
use super::response;
use crate::message::reply::Reply;

pub(super) async fn list_objects(request: &S3Request) -> Result<Reply, Failure> {
    let params = &request.params;
    let (range, encoding) = (key_range(params, "marker", "max-keys")?, KeyEncoding::parse(params)?);
    let page: ListingReply = request.query(S3Read::Listing(ListingRead::Objects(range.clone()))).await?;
    let document = Document { page: &page, range: &range, encoding, has_owner: true, metadata: &[] };
    Ok(response::xml(document.write("ListBucketResult", |xml| {
        xml.field("Name", &request.bucket);
        xml.field("Prefix", encoding.apply(&range.prefix));
        xml.field("Marker", encoding.apply(&range.after));
        xml.optional("NextMarker", page.next.as_deref().map(|next| encoding.apply(next)));
        xml.field("MaxKeys", range.limit);
    })))
}

pub(super) async fn list_objects_v2(request: &S3Request) -> Result<Reply, Failure> {
    let params = &request.params;
    if params.get("list-type") != Some("2") {
        return S3Code::InvalidArgument.fail("list-type must be 2");
    }
    let (mut range, encoding) = (key_range(params, "start-after", "max-keys")?, KeyEncoding::parse(params)?);
    if let Some(token) = given(params, "continuation-token") {
        let after = URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        range.after = after.ok_or_else(|| not_from_previous_page("continuation-token"))?;
    }
    metadata::limit_page(params, &mut range);
    let page: ListingReply = request.query(S3Read::Listing(ListingRead::Objects(range.clone()))).await?;
    let has_owner = params.get("fetch-owner").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let metadata = &metadata::of_page(request, &page).await?;
    let document = Document { page: &page, range: &range, encoding, has_owner, metadata };
    Ok(response::xml(document.write("ListBucketResult", |xml| {
        xml.field("Name", &request.bucket);
        xml.field("Prefix", encoding.apply(&range.prefix));
        xml.optional("StartAfter", given(params, "start-after").map(|after| encoding.apply(after)));
        xml.optional("ContinuationToken", params.get("continuation-token"));
        xml.optional("NextContinuationToken", page.next.as_ref().map(|next| URL_SAFE_NO_PAD.encode(next)));
        xml.field("KeyCount", page.count());
        xml.field("MaxKeys", range.limit);
    })))
}

pub(super) async fn list_versions(request: &S3Request) -> Result<Reply, Failure> {
    let params = &request.params;
    let (mut range, encoding) = (key_range(params, "key-marker", "max-keys")?, KeyEncoding::parse(params)?);
    metadata::limit_page(params, &mut range);
    let marker = given(params, "version-id-marker");
    if marker.is_some() && range.after.is_empty() {
        return S3Code::InvalidArgument.fail("version-id-marker requires key-marker");
    }
    let parse = |text| VersionId::parse(text).ok_or_else(|| not_from_previous_page("version-id-marker"));
    let read = ListingRead::Versions(range.clone(), marker.map(parse).transpose()?);
    let page: ListingReply = request.query(S3Read::Listing(read)).await?;
    let metadata = &metadata::of_page(request, &page).await?;
    let document = Document { page: &page, range: &range, encoding, has_owner: true, metadata };
    Ok(response::xml(document.write("ListVersionsResult", |xml| {
        xml.field("Name", &request.bucket);
        xml.field("Prefix", encoding.apply(&range.prefix));
        xml.field("KeyMarker", encoding.apply(&range.after));
        xml.field("VersionIdMarker", marker.unwrap_or_default());
        xml.optional("NextKeyMarker", page.next.as_deref().map(|next| encoding.apply(next)));
        if let Some(Listed::Version { id, .. } | Listed::DeleteMarker { id, .. }) = page.next_item() {
            xml.field("NextVersionIdMarker", id);
        }
        xml.field("MaxKeys", range.limit);
    })))
}

pub(super) async fn list_uploads(request: &S3Request) -> Result<Reply, Failure> {
    let params = &request.params;
    let (range, encoding) = (key_range(params, "key-marker", "max-uploads")?, KeyEncoding::parse(params)?);
    // S3 ignores this marker if it comes without a key.
    let marker = given(params, "upload-id-marker").filter(|_| !range.after.is_empty());
    let parse = |text: &str| text.parse::<UploadId>().map_err(|_| not_from_previous_page("upload-id-marker"));
    let read = ListingRead::Uploads(range.clone(), marker.map(parse).transpose()?);
    let page: ListingReply = request.query(S3Read::Listing(read)).await?;
    let document = Document { page: &page, range: &range, encoding, has_owner: true, metadata: &[] };
    Ok(response::xml(document.write("ListMultipartUploadsResult", |xml| {
        xml.field("Bucket", &request.bucket);
        xml.field("Prefix", encoding.apply(&range.prefix));
        xml.field("KeyMarker", encoding.apply(&range.after));
        xml.field("UploadIdMarker", marker.unwrap_or_default());
        xml.optional("NextKeyMarker", page.next.as_deref().map(|next| encoding.apply(next)));
        match page.next_item() {
            Some(Listed::Upload { id, .. }) => xml.field("NextUploadIdMarker", id),
            // Clients expect both markers, even if the page ends with a common prefix.
            _ => xml.optional("NextUploadIdMarker", page.next.as_ref().map(|_| "")),
        }
        xml.field("MaxUploads", range.limit);
    })))
}

/// The value of a parameter that is present and not empty.
fn given<'p>(params: &'p Params, name: &str) -> Option<&'p str> {
    params.get(name).filter(|value| !value.is_empty())
}

/// Reads the parameters that all listings have, two of them under the given names.
fn key_range(params: &Params, after: &str, limit: &str) -> Result<KeyRange, Failure> {
    let text = |name| params.get(name).unwrap_or_default().to_owned();
    // This parameter is Ceph's. An ordered listing satisfies it, but Ceph defines it only without a
    // delimiter.
    if params.get("allow-unordered") == Some("true") && given(params, "delimiter").is_some() {
        return S3Code::InvalidArgument.fail("allow-unordered cannot be combined with a delimiter");
    }
    let limit = params.number(limit)?.unwrap_or(ListingReply::ITEMS_MAX);
    Ok(KeyRange { prefix: text("prefix"), delimiter: text("delimiter"), after: text(after), limit })
}

fn not_from_previous_page(name: &str) -> Failure {
    S3Code::InvalidArgument.failure(format_args!("{name} is invalid; use the value from the previous page"))
}
