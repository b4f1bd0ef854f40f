//! CopyObject, and the source of UploadPartCopy.

use std::ops::Range;
use std::sync::Arc;

use futures::{TryStreamExt, stream};
use hay_cluster_client::filer::HintUse;
use hay_cluster_client::filer::s3::{
    ConditionKey, CopyObject, FoundObject, MultipartWrite, ObjectAspect, ObjectEncryption, ObjectLookup,
    ObjectSettings, PartSource, RequestContext, S3Code, S3Write, StoredHeader, UploadRef, VersionId,
};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::checksum;
use hay_s3::headers::{self, CopySourceName, CustomerKey, ReadConditions, ReadOutcome};
use hay_s3::limits::COPY_ATTEMPTS_MAX;
use hay_s3::time::iso8601;
use hay_s3::xml::XmlWriter;

use super::attributes::write_checksum;
use super::encryption::verify_key;
use super::source::Source;
use super::store::{Stored, store_object};
use super::{new_object, new_settings, written_headers};
use crate::message::reply::Reply;
use crate::operations::read::{ChunkPage, FileData};
use crate::s3::payload::Payload;
use crate::s3::request::S3Request;
use crate::s3::{keep_alive, response};

/// Headers with which a copy of an object onto itself changes something.
const CHANGING_HEADERS: [&str; 4] = [
    "x-amz-checksum-algorithm",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
];

/// The data that a part copy stores.
pub(crate) struct CopySource {
    pub(crate) payload: Payload,
    pub(crate) version: Option<VersionId>,
}

/// Opens the object or range that the `x-amz-copy-source` headers name, for a part of `upload`.
pub(crate) async fn open_copy_source(
    request: &Arc<S3Request>,
    upload: &UploadRef,
) -> Result<CopySource, Failure> {
    let range = headers::copy_range(&request.headers)?;
    let page = ChunkPage::at(range.as_ref().map_or(0, |range| range.start));
    let original = Original::find(request, page).await?;
    let (size, version) = (original.found.info.size, original.found.info.version);
    let range = range.unwrap_or(0..size);
    if range.end > size {
        return S3Code::InvalidRange
            .fail(format_args!("the range extends beyond the source of {size} bytes"));
    }
    let (Source { request: reader, object }, info) = (&original.source, &original.found.info);
    if info.is_revocable {
        let source = PartSource {
            bucket: reader.bucket.clone(),
            object: object.clone(),
            owner: reader.context.expected_owner.clone(),
            hash: info.content_hash,
            modified_ms: info.modified_ms,
        };
        match request.commit(S3Write::Multipart(MultipartWrite::InheritShare(upload.clone(), source))).await {
            Err(failure) if failure.code == ErrorCode::SourceChanged => {
                return S3Code::SlowDown.fail(failure.message);
            }
            result => result?,
        };
    }
    Ok(CopySource { payload: original.read(range).await?, version })
}

pub(crate) async fn copy_object(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    let owned = Arc::clone(request);
    keep_alive::respond(request, async move { copy(&owned).await }, || true).await
}

async fn copy(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    if request.headers.contains_key("x-amz-copy-source-range") {
        return S3Code::InvalidArgument.fail("x-amz-copy-source-range applies only to UploadPartCopy");
    }
    let mut attempt = 1;
    let (stored, source_version) = loop {
        match copy_once(request).await {
            Err(failure) if failure.code == ErrorCode::SourceChanged && attempt < COPY_ATTEMPTS_MAX => {
                attempt += 1
            }
            Err(failure) if failure.code == ErrorCode::SourceChanged => {
                return S3Code::SlowDown.fail("the source keeps changing during the copy; try again");
            }
            result => break result?,
        }
    };
    let mut reply = response::xml(XmlWriter::document("CopyObjectResult", |xml| {
        xml.field("LastModified", iso8601(stored.written.modified_ms));
        xml.field("ETag", format_args!("\"{}\"", stored.digests.etag));
        if let Some(checksum) = &stored.digests.checksum {
            write_checksum(xml, checksum);
            xml.field("ChecksumType", checksum::type_name(checksum));
        }
    }));
    written_headers(request, &stored.written, reply.headers_mut());
    headers::put_source_version(reply.headers_mut(), source_version);
    Ok(reply)
}

/// Shares the source's chunks if it can, and otherwise stores its data again. Also returns its version.
async fn copy_once(request: &Arc<S3Request>) -> Result<(Stored, Option<VersionId>), Failure> {
    let (requested, condition) = (new_settings(request)?, headers::write_condition(&request.headers)?);
    let wanted_algorithm = checksum::algorithm_from_headers(&request.headers)?;
    // Requesting a chunk counts as a read, so cross-tenant access is audited.
    let original = Original::find(request, ChunkPage::at(0).limit(1)).await?;
    let settings = merge_settings(request, requested, &original)?;
    let mut request = S3Request::clone(request);
    request.set_stored_tags(&settings.tags);
    let request = &Arc::new(request);
    let object = new_object(request, request.key.clone(), settings, condition);
    let (Source { request: reader, object: source }, info) = (&original.source, &original.found.info);
    let (version, size) = (info.version, info.size);
    let algorithm = info.digests.checksum.as_ref().map(|checksum| checksum.algorithm);
    let keeps_stored_bytes = match (object.settings.encryption, info.settings.encryption) {
        (new @ ObjectEncryption::Customer(_), old) | (new, old @ ObjectEncryption::Customer(_)) => new == old,
        _ => true,
    };
    if keeps_stored_bytes && wanted_algorithm.is_none_or(|wanted| Some(wanted) == algorithm) {
        let copy = CopyObject {
            object: object.clone(),
            source_bucket: reader.bucket.clone(),
            source: source.clone(),
            source_owner: reader.context.expected_owner.clone(),
            source_hash: info.content_hash,
            source_modified_ms: info.modified_ms,
        };
        match request.commit(S3Write::CopyObject(copy)).await {
            Err(failure) if failure.code == ErrorCode::CopyGone => {}
            written => return Ok((Stored { written: written?, digests: info.digests.clone() }, version)),
        }
    }
    if info.is_revocable {
        // The new chunks would stay readable after the share is revoked.
        return S3Code::AccessDenied.fail(
            "the source was imported from a revocable share, so CopyObject can only copy it unchanged within its \
             tenant; to change its encryption or checksum, use UploadPartCopy",
        );
    }
    let mut payload = Box::pin(original.read(0..size)).await?;
    if let Some(algorithm) = wanted_algorithm.or(algorithm) {
        payload.require_checksum(algorithm)?;
    }
    Ok((Box::pin(store_object(request, object, payload)).await?, version))
}

/// Applies the directives. The ACL, the lock, the storage class and the encryption always come from the request.
fn merge_settings(
    request: &S3Request,
    mut settings: ObjectSettings,
    original: &Original,
) -> Result<ObjectSettings, Failure> {
    let (source, old) = (&original.source, &original.found.info.settings);
    let replaces_tags = headers::replaces(&request.headers, "x-amz-tagging-directive")?;
    if !headers::replaces(&request.headers, "x-amz-metadata-directive")? {
        let is_itself = source.request.bucket == request.bucket
            && source.object.key == request.key
            && source.object.version.is_none();
        let changes = replaces_tags
            || original.key.is_some()
            || CHANGING_HEADERS.iter().any(|name| request.headers.contains_key(*name));
        if is_itself && !changes {
            return S3Code::InvalidRequest.fail(
                "a copy of an object onto itself must change its metadata, tags, checksum or encryption",
            );
        }
        settings.content_type.clone_from(&old.content_type);
        settings.user_metadata.clone_from(&old.user_metadata);
        let is_class = |header: &(StoredHeader, String)| header.0 == StoredHeader::StorageClass;
        settings.headers.retain(is_class);
        settings.headers.extend(old.headers.iter().filter(|header| !is_class(header)).cloned());
    }
    if !replaces_tags {
        if old.tags.len() < original.found.tag_count as usize {
            return S3Code::AccessDenied.fail(
                "copying the source's tags needs s3:GetObjectTagging; send x-amz-tagging-directive: REPLACE to \
                 copy it without them",
            );
        }
        settings.tags.clone_from(&old.tags);
    }
    // Under the same customer key, the stored bytes can be shared.
    if let (Some(key), ObjectEncryption::Customer(check)) =
        (CustomerKey::parse(&request.headers)?, old.encryption)
        && key.matches(&check)
    {
        settings.encryption = old.encryption;
    }
    Ok(settings)
}

/// The source of a copy, which has met the request's conditions.
struct Original {
    source: Source,
    found: Box<FoundObject>,
    key: Option<CustomerKey>,
}

impl Original {
    async fn find(request: &S3Request, page: ChunkPage) -> Result<Self, Failure> {
        let conditions = ReadConditions::of_copy_source(&request.headers)?;
        let key = CustomerKey::of_copy_source(&request.headers)?;
        let source = source_of(request, request.copy_source()?);
        let found = match source.look_up(ObjectAspect::Data, page.into(), false).await? {
            ObjectLookup::Found(found) => found,
            ObjectLookup::DeleteMarker { .. } => {
                let code =
                    if source.object.version.is_some() { S3Code::InvalidRequest } else { S3Code::NoSuchKey };
                return code.fail("the source of the copy is a delete marker");
            }
        };
        let key = verify_key(request, key, &found.info.settings.encryption)?;
        match conditions.evaluate(&found.info.digests.etag, found.info.modified_ms) {
            ReadOutcome::Proceed => Ok(Self { source, found, key }),
            _ => S3Code::PreconditionFailed.fail("the source of the copy does not satisfy the precondition"),
        }
    }

    async fn read(self, range: Range<u64>) -> Result<Payload, Failure> {
        let Self { source, mut found, key } = self;
        let (app, length) = (Arc::clone(&source.request.app), Some(range.end - range.start));
        if range.is_empty() {
            return Ok(Payload::from_stream(&app, stream::empty(), length));
        }
        Ok(match source.read(&mut found, HintUse::Ignore, key, range).await? {
            FileData::Buffered(bytes) => Payload::from_stream(&app, stream::iter([Ok(bytes)]), length),
            FileData::Streamed { stream, .. } => {
                let interrupted =
                    |cause| Failure::new(ErrorCode::Unavailable, format!("cannot copy the source: {cause}"));
                Payload::from_stream(&app, stream.map_err(interrupted), length)
            }
        })
    }
}

/// Turns a copy into the read of its source. The headers that describe the new object do not apply to it.
fn source_of(request: &S3Request, name: CopySourceName) -> Source {
    let CopySourceName { bucket, object, expected_owner } = name;
    let mut values = request.caller_values();
    values.extend(object.version.map(|version| (ConditionKey::VersionId, version.to_string())));
    let context = RequestContext { values, expected_owner };
    Source {
        request: Arc::new(S3Request { bucket, key: object.key.clone(), context, ..request.clone() }),
        object,
    }
}
