//! Calls the handler of an operation.

use std::sync::Arc;

use futures::FutureExt;
use hay_cluster_client::filer::s3::S3Code;
use hay_common::error::Failure;
use hay_s3::limits::{DOCUMENT_BYTES_MAX, LIST_DOCUMENT_BYTES_MAX};
use hay_s3::operation::Operation;

use super::payload::Payload;
use super::request::S3Request;
use super::{buckets, listing, multipart, object_settings, objects};
use crate::message::reply::Reply;

/// Handles an authenticated request.
pub(super) async fn dispatch(
    request: &Arc<S3Request>,
    operation: Operation,
    payload: Payload,
) -> Result<Reply, Failure> {
    // Boxed, so that each request pays only for the size of its own handler.
    let document = match operation {
        Operation::GetObject => return objects::get_object(request).boxed().await,
        Operation::PutObject => return objects::put_object(request, payload).boxed().await,
        Operation::UploadPart => return multipart::upload_part(request, payload).boxed().await,
        Operation::CompleteMultipartUpload => payload.read_completion(LIST_DOCUMENT_BYTES_MAX).boxed(),
        Operation::DeleteObjects => payload.read_document(LIST_DOCUMENT_BYTES_MAX).boxed(),
        _ => payload.read_document(DOCUMENT_BYTES_MAX).boxed(),
    };
    let document = &document.await?;
    let handler = match operation {
        Operation::ListBuckets => buckets::list_buckets(request).boxed(),
        Operation::CreateBucket => buckets::create_bucket(request, document).boxed(),
        Operation::DeleteBucket => buckets::delete_bucket(request).boxed(),
        Operation::HeadBucket => buckets::head_bucket(request).boxed(),
        Operation::GetBucketLocation => buckets::get_location(request).boxed(),
        Operation::GetBucketPolicyStatus => buckets::get_policy_status(request).boxed(),
        Operation::GetSetting(kind) => buckets::get_setting(request, kind).boxed(),
        Operation::PutSetting(kind) => buckets::put_setting(request, kind, document).boxed(),
        Operation::DeleteSetting(kind) => buckets::delete_setting(request, kind).boxed(),
        Operation::ListObjects => listing::list_objects(request).boxed(),
        Operation::ListObjectsV2 => listing::list_objects_v2(request).boxed(),
        Operation::ListObjectVersions => listing::list_versions(request).boxed(),
        Operation::ListMultipartUploads => listing::list_uploads(request).boxed(),
        Operation::CopyObject => objects::copy_object(request).boxed(),
        Operation::GetObjectAttributes => objects::get_attributes(request).boxed(),
        Operation::DeleteObject => objects::delete_object(request).boxed(),
        Operation::DeleteObjects => objects::delete_objects(request, document).boxed(),
        Operation::GetObjectSetting(setting) => object_settings::get(request, setting).boxed(),
        Operation::PutObjectSetting(setting) => object_settings::put(request, setting, document).boxed(),
        Operation::DeleteObjectTagging => object_settings::delete_tags(request).boxed(),
        Operation::CreateMultipartUpload => multipart::create_upload(request).boxed(),
        Operation::UploadPartCopy => multipart::upload_part_copy(request).boxed(),
        Operation::CompleteMultipartUpload => multipart::complete_upload(request, document).boxed(),
        Operation::AbortMultipartUpload => multipart::abort_upload(request).boxed(),
        Operation::ListParts => multipart::list_parts(request).boxed(),
        Operation::GetObject | Operation::PutObject | Operation::UploadPart | Operation::PostObject => {
            return S3Code::InternalError.fail("a transfer was dispatched as a request with a document");
        }
    };
    handler.await
}
