//! Stores a request body as an object or a part.

use std::sync::Arc;

use hay_cluster_client::filer::s3::{
    ChecksumAlgorithm, Digests, ErrorFields, NewObject, S3Code, UploadRef, WriteCheck, Written,
};
use hay_common::error::Failure;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_s3::limits::PUT_BYTES_MAX;

use super::encryption::{CustomerWrite, StoredBody};
use super::write::{Goal, Write};
use crate::limits::S3_SMALL_BODY_BYTES_MAX;
use crate::operations::store::{StoreOptions, store_file};
use crate::s3::payload::Payload;
use crate::s3::request::S3Request;
use crate::transfer::ingest::chunk::Chunker;

/// A committed object or part.
pub(crate) struct Stored {
    pub(crate) written: Written,
    pub(crate) digests: Digests,
}

/// Creates or replaces an object. For SSE-C, the key comes from the request's headers.
///
/// # Errors
/// Returns any error from the body, the filer or the volume servers. A partial object is never visible.
pub(crate) async fn store_object(
    request: &Arc<S3Request>,
    object: NewObject,
    mut payload: Payload,
) -> Result<Stored, Failure> {
    check_size(&payload)?;
    let customer = CustomerWrite::new(request, &object.settings.encryption, 0)?;
    // Checksums are stored unencrypted, so SSE-C data gets one only on request.
    if customer.is_none() {
        payload.default_checksum(ChecksumAlgorithm::Crc64Nvme);
    }
    store(request, Goal::Object(object), payload, customer, None).await
}

/// Adds or replaces a part. The request must have the upload's customer key and checksum algorithm.
///
/// # Errors
/// See [`store_object`].
pub(crate) async fn store_part(
    request: &Arc<S3Request>,
    upload: UploadRef,
    number: u16,
    mut payload: Payload,
) -> Result<Stored, Failure> {
    check_size(&payload)?;
    let goal = Goal::Part(upload, number);
    let check = goal.check(request, payload.declared_length()).await?;
    let customer = CustomerWrite::new(request, &check.upload_encryption, number)?;
    if let Some(checksum) = check.upload_checksum {
        payload.require_checksum(checksum.algorithm)?;
    }
    store(request, goal, payload, customer, Some(check)).await
}

fn check_size(payload: &Payload) -> Result<(), Failure> {
    match payload.declared_length() {
        Some(length) if length > PUT_BYTES_MAX => Err(S3Code::EntityTooLarge
            .failure(format_args!(
                "one request stores at most {PUT_BYTES_MAX} bytes; upload the object in smaller parts"
            ))
            .with("ProposedSize", length)
            .with("MaxSizeAllowed", PUT_BYTES_MAX)),
        _ => Ok(()),
    }
}

async fn store(
    request: &Arc<S3Request>,
    goal: Goal,
    payload: Payload,
    customer: Option<CustomerWrite>,
    check: Option<Box<WriteCheck>>,
) -> Result<Stored, Failure> {
    let options = StoreOptions {
        verify_first: payload.expects_continue() || check.is_some(),
        ..StoreOptions::default()
    };
    let cipher = customer.as_ref().map(CustomerWrite::cipher).transpose()?;
    let signed =
        payload.signed_content().filter(|body| cipher.is_none() && body.size as usize <= CHUNK_BYTES_MAX);
    let is_short = payload.declared_length().is_some_and(|length| length <= S3_SMALL_BODY_BYTES_MAX as u64);
    let (reader, verdict) = payload.into_reader_with(|payload| StoredBody::new(payload, cipher));
    let body = Chunker::new(reader, request.app.writes.uploads.clone(), CHUNK_BYTES_MAX);
    let mut body = if signed.is_some() { body.with_verified_body(signed) } else { body.hashing_on_arrival() };
    // The search for duplicates checks access too, so a caller who has proved a key needs no check before it.
    if is_short && !request.is_anonymous {
        body = body.with_small_bytes_max(S3_SMALL_BODY_BYTES_MAX);
    }
    let write = Write { request: Arc::clone(request), goal, check, verdict: verdict.clone(), customer };
    let stored = store_file(&request.app, write, body, options).await;
    let (written, digests) = stored.map_err(|error| verdict.explain(error.failure))?;
    Ok(Stored { written, digests })
}
