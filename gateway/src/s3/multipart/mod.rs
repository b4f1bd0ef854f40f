//! Handlers of multipart uploads. ListMultipartUploads is in [`super::listing`].

mod complete;
mod part_list;
mod rechunk;
mod window;

use std::sync::Arc;

use hay_cluster_client::filer::s3::{
    CreateUpload, MultipartRead, MultipartReply, MultipartWrite, PART_NUMBER_MAX, S3Code, S3Read, S3Write,
    STANDARD_CLASS, UnexpectedReply, UploadChecksum, UploadRef, UploadedPart,
};
use hay_common::error::Failure;
use hay_common::ids::UploadId;
use hay_s3::limits::LIST_PARTS_MAX;
use hay_s3::xml::XmlWriter;
use hay_s3::{checksum, headers, time};
use http::StatusCode;

use super::keep_alive;
use super::objects::{self, Stored};
use super::payload::Payload;
use super::request::S3Request;
use super::response::{set_header, xml};
use crate::message::reply::{Reply, empty};

pub(super) use complete::complete_upload;

/// Handles CreateMultipartUpload.
pub(super) async fn create_upload(request: &S3Request) -> Result<Reply, Failure> {
    let settings = objects::new_settings(request)?;
    let checksum = part_list::upload_checksum(&request.headers)?;
    let deps = &request.app.deps;
    // The first 48 bits are the time.
    let id = UploadId::from_random(u128::from(deps.clock.wall_ms()) << 80 | deps.random.u128() >> 48);
    let create = CreateUpload { upload: UploadRef { key: request.key.clone(), id }, settings, checksum };
    let written = request.commit(S3Write::Multipart(MultipartWrite::Create(create))).await?;
    let mut reply = xml(XmlWriter::document("InitiateMultipartUploadResult", |xml| {
        xml.field("Bucket", &request.bucket);
        xml.field("Key", &request.key);
        xml.field("UploadId", id);
    }));
    objects::written_headers(request, &written, reply.headers_mut());
    if let Some(checksum) = checksum {
        set_header(&mut reply, "x-amz-checksum-algorithm", checksum::name(checksum.algorithm));
        set_header(&mut reply, "x-amz-checksum-type", type_name(checksum));
    }
    Ok(reply)
}

/// Handles UploadPart.
pub(super) async fn upload_part(request: &Arc<S3Request>, payload: Payload) -> Result<Reply, Failure> {
    let (number, upload) = (part_number(request)?, upload_ref(request)?);
    Ok(objects::store_part(request, upload, number, payload).await?.reply(request))
}

/// Handles UploadPartCopy. The data is read, because the part needs its own MD5.
pub(super) async fn upload_part_copy(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    let owned = Arc::clone(request);
    keep_alive::respond(request, async move { copy_part(&owned).await }, || false).await
}

async fn copy_part(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    let (number, upload) = (part_number(request)?, upload_ref(request)?);
    let source = objects::open_copy_source(request, &upload).await?;
    let Stored { written, digests, .. } =
        objects::store_part(request, upload, number, source.payload).await?;
    let mut reply = xml(XmlWriter::document("CopyPartResult", |xml| {
        xml.field("LastModified", time::iso8601(written.modified_ms));
        part_list::write_digests(xml, &digests);
    }));
    objects::written_headers(request, &written, reply.headers_mut());
    headers::put_source_version(reply.headers_mut(), source.version);
    Ok(reply)
}

/// Handles AbortMultipartUpload.
pub(super) async fn abort_upload(request: &S3Request) -> Result<Reply, Failure> {
    request.commit(S3Write::Multipart(MultipartWrite::Abort(upload_ref(request)?))).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Handles ListParts.
pub(super) async fn list_parts(request: &S3Request) -> Result<Reply, Failure> {
    let upload = upload_ref(request)?;
    let marker: u32 = request.params.number("part-number-marker")?.unwrap_or(0);
    let limit = request.params.number("max-parts")?.unwrap_or(LIST_PARTS_MAX).min(LIST_PARTS_MAX);
    let (id, after) = (upload.id, u16::try_from(marker).unwrap_or(u16::MAX));
    let read = MultipartRead::ListParts { upload: upload.clone(), after, limit };
    let (mut page, class) = match query(request, read).await? {
        MultipartReply::Page(page) => (page, STANDARD_CLASS.to_owned()),
        MultipartReply::PageInClass(page, class) => (page, class),
        _ => return Err(UnexpectedReply.into()),
    };
    protect_checksums(request, upload, &mut page.parts).await?;
    Ok(xml(XmlWriter::document("ListPartsResult", |xml| {
        xml.field("Bucket", &request.bucket);
        xml.field("Key", &request.key);
        xml.field("UploadId", id);
        for (element, name) in [("Initiator", &page.initiator), ("Owner", &page.owner)] {
            xml.element(element, |xml| {
                xml.field("ID", name);
                xml.field("DisplayName", name);
            });
        }
        xml.field("StorageClass", class);
        xml.optional("ChecksumAlgorithm", page.checksum.map(|checksum| checksum::name(checksum.algorithm)));
        xml.optional("ChecksumType", page.checksum.map(type_name));
        xml.field("PartNumberMarker", marker);
        xml.field("NextPartNumberMarker", page.parts.last().map_or(marker, |part| part.info.number.into()));
        xml.field("MaxParts", limit);
        xml.field("IsTruncated", page.is_truncated);
        for part in &page.parts {
            xml.element("Part", |xml| {
                xml.field("PartNumber", part.info.number);
                xml.field("LastModified", time::iso8601(part.modified_ms));
                xml.field("Size", part.info.size);
                part_list::write_digests(xml, &part.info.digests);
            });
        }
    })))
}

/// Removes the checksums of SSE-C parts, which are derived from the plaintext, unless the request has the key.
async fn protect_checksums(
    request: &S3Request,
    upload: UploadRef,
    parts: &mut [UploadedPart],
) -> Result<(), Failure> {
    let Some(first) = parts.first().filter(|part| part.info.digests.nonce.is_some()) else { return Ok(()) };
    if headers::CustomerKey::parse(&request.headers)?.is_none() {
        parts.iter_mut().for_each(|part| part.info.digests.checksum = None);
        return Ok(());
    }
    match query(request, MultipartRead::Prepare { upload, parts: vec![first.info.number] }).await? {
        MultipartReply::Open(open) => objects::check_customer_key(request, &open.encryption),
        _ => S3Code::NoSuchUpload.fail("the upload was completed while its parts were listed"),
    }
}

async fn query(request: &S3Request, read: MultipartRead) -> Result<MultipartReply, Failure> {
    request.query(S3Read::Multipart(read)).await
}

/// The upload that a request names. A malformed id becomes one that is never assigned, so that the filer
/// still reports a missing bucket or permission first.
fn upload_ref(request: &S3Request) -> Result<UploadRef, Failure> {
    let Some(id) = request.params.get("uploadId") else {
        return S3Code::InvalidArgument.fail("the query parameter uploadId is missing");
    };
    Ok(UploadRef { key: request.key.clone(), id: id.parse().unwrap_or_else(|_| UploadId::from_random(0)) })
}

fn part_number(request: &S3Request) -> Result<u16, Failure> {
    match request.params.number("partNumber") {
        Ok(Some(number @ 1..=PART_NUMBER_MAX)) => Ok(number),
        _ => S3Code::InvalidArgument.fail(format_args!("partNumber must be 1 to {PART_NUMBER_MAX}")),
    }
}

fn type_name(checksum: UploadChecksum) -> &'static str {
    if checksum.is_full_object { "FULL_OBJECT" } else { "COMPOSITE" }
}
