//! Stores a request body as an object or a part.

use std::sync::Arc;

use hay_client::filer::s3::{
    ChecksumAlgorithm, Digests, ErrorFields, NewObject, ObjectData, S3Code, StagedChunk, UploadRef,
    WriteCheck, Written,
};
use hay_client::filer::{NewContent, Ticket};
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{CopyId, ManifestId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::Chunk;
use hay_common::staged::StagedData;
use hay_s3::limits::PUT_BYTES_MAX;

use super::encryption::{CustomerWrite, StoredBody};
use super::write::{Goal, Write};
use crate::ingest::chunk::{BufferedChunk, Chunker, Start};
use crate::ingest::large::{BodyIngest, IngestedBody};
use crate::ingest::small::{commit_with, encoded_bytes_max, is_retryable, new_ticket, retry_ticket};
use crate::ingest::store::{Destination, chunk_of, encode, hash_of, reuse_or_append};
use crate::limits::{CDC_FILE_BYTES_MAX, SMALL_BODY_BYTES_MAX};
use crate::operations::store::read_start;
use crate::s3::payload::{Payload, Verdict};
use crate::s3::request::S3Request;
use crate::tasks::run_detached;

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
    store(Write { request: Arc::clone(request), goal: Goal::Object(object) }, payload, customer, None).await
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
    let write = Write { request: Arc::clone(request), goal: Goal::Part(upload, number) };
    let check = write.check(payload.declared_length()).await?;
    let customer = CustomerWrite::new(request, &check.upload_encryption, number)?;
    if let Some(checksum) = check.upload_checksum {
        payload.require_checksum(checksum.algorithm)?;
    }
    store(write, payload, customer, Some(Box::new(check))).await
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

/// Yields a body's digests once it has ended.
struct PendingDigests {
    verdict: Verdict,
    customer: Option<CustomerWrite>,
}

impl PendingDigests {
    fn finish(&self) -> Result<Digests, Failure> {
        let digests = self.verdict.digests()?;
        Ok(match &self.customer {
            Some(customer) => customer.mask(digests),
            None => digests,
        })
    }
}

async fn store(
    write: Write,
    payload: Payload,
    customer: Option<CustomerWrite>,
    mut check: Option<Box<WriteCheck>>,
) -> Result<Stored, Failure> {
    let app = &write.request.app;
    let (length, expects_continue) = (payload.declared_length(), payload.expects_continue());
    let cipher = customer.as_ref().map(CustomerWrite::cipher).transpose()?;
    let (reader, verdict) = payload.into_reader_with(|payload| StoredBody::new(payload, cipher));
    let digests = PendingDigests { verdict, customer };
    let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    if length.is_none_or(|length| length <= SMALL_BODY_BYTES_MAX as u64) {
        // The first read of the body sends `100 Continue`.
        let verify_first = expects_continue || check.is_some();
        // Rare paths are boxed, so that small writes do not pay for the size of their futures.
        let verify = || Box::pin(checked(&write, check.take(), length));
        let start = read_start(&mut chunker, verify_first, verify).await;
        match start.map_err(|failure| digests.verdict.explain(failure))? {
            (Start::Small(buffered), check) => {
                let digests = digests.finish()?;
                return store_small(write, buffered, digests, check).await;
            }
            (Start::Large, verified) => check = verified,
        }
    }
    Box::pin(store_large(write, chunker, digests, length, check)).await
}

/// Checks the write, unless that has been done.
async fn checked(
    write: &Write,
    check: Option<Box<WriteCheck>>,
    size: Option<u64>,
) -> Result<Box<WriteCheck>, Failure> {
    match check {
        Some(check) => Ok(check),
        None => write.check(size).await.map(Box::new),
    }
}

/// Stores a body that has arrived completely. An empty or staged one takes one filer call, and leaves nothing
/// in a volume, so it needs no task of its own.
async fn store_small(
    write: Write,
    mut buffered: BufferedChunk,
    digests: Digests,
    check: Option<Box<WriteCheck>>,
) -> Result<Stored, Failure> {
    let app = &write.request.app;
    let permit = app.acquire_request_permit(&write.request.caller).await?;
    app.meters.received_bytes.increment(buffered.data.len() as u64);
    if buffered.data.is_empty() {
        let written = Box::pin(commit_empty(&write, &digests)).await?;
        return Ok(Stored { written, digests });
    }
    let chunk = chunk_of(hash_of(&buffered.data).await?, &buffered.data)?;
    let mut ticket = new_ticket(app).await?;
    if let Some(written) =
        try_staged(&write, chunk, &mut buffered, &digests, check.as_deref(), &mut ticket).await?
    {
        return Ok(Stored { written, digests });
    }
    let app = Arc::clone(app);
    // An appended needle must be reported to the filer even if the client disconnects.
    let work = Box::pin(async move {
        let _permit = permit;
        let written = store_chunk(&write, chunk, &mut buffered, &digests, check.is_some(), ticket).await?;
        Ok(Stored { written, digests })
    });
    run_detached(&app, work).await?
}

async fn commit_empty(write: &Write, digests: &Digests) -> Result<Written, Failure> {
    let (app, data) = (&write.request.app, || ObjectData::Stored(NewContent::Empty));
    let ticket = new_ticket(app).await?;
    match write.commit(&ticket, data(), digests).await {
        Err(error) if is_retryable(&error) => {
            write.commit(&retry_ticket(app, ticket, &error).await?, data(), digests).await
        }
        written => written,
    }
}

/// Commits an object together with its bytes, if they are within the staging limit. Returns `None` if nothing
/// was done, and `ticket` is then ready for another attempt.
async fn try_staged(
    write: &Write,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
    digests: &Digests,
    check: Option<&WriteCheck>,
    ticket: &mut Ticket,
) -> Result<Option<Written>, Failure> {
    let app = &write.request.app;
    let bytes_max = match check {
        _ if write.object().is_none() => 0,
        Some(check) => {
            buffered.required_encryption = check.required_encryption.clone().map(Box::new);
            check.stage_bytes_max
        }
        None if write.wants_encryption() => 0,
        // This is 0 if a policy may require encryption.
        None => app.deps.filer.stage_bytes_max(),
    };
    if encoded_bytes_max(&chunk, buffered) > bytes_max as usize {
        return Ok(None);
    }
    encode(app, &chunk, buffered).await?;
    let staged = StagedChunk {
        chunk,
        copy: CopyId::from_random(app.deps.random.u128()),
        codec: buffered.codec,
        data: StagedData::new(buffered.data.clone()),
        staged_bytes_max: 0,
    };
    match write.commit(ticket, ObjectData::Staged(staged), digests).await {
        Ok(written) => {
            app.meters.staged_chunks.increment(1);
            Ok(Some(written))
        }
        Err(error) if is_retryable(&error) => {
            *ticket = Box::pin(retry_ticket(app, ticket.clone(), &error)).await?;
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Stores a small body that was not staged at the first attempt.
async fn store_chunk(
    write: &Write,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
    digests: &Digests,
    is_checked: bool,
    mut ticket: Ticket,
) -> Result<Written, Failure> {
    let (app, size) = (&write.request.app, Some(u64::from(chunk.size)));
    // The lookup of the chunk also checks access and quota. A separate check pays only if it can lead to
    // staging, or spare an append.
    let exceeds_staging = (1..chunk.size).contains(&app.deps.filer.stage_bytes_max());
    if !is_checked && (!exceeds_staging || write.is_conditional()) {
        let check = write.check(size).await?;
        if let Some(written) = try_staged(write, chunk, buffered, digests, Some(&check), &mut ticket).await? {
            return Ok(written);
        }
    }
    let destination = (chunk, Destination::replacing(None, &chunk));
    let reference = match reuse_or_append(app, write, destination, buffered).await {
        // This is also the error if the tenant has no secret yet, which the check creates.
        Err(error) if error.code == ErrorCode::Overloaded => {
            write.check(size).await?;
            reuse_or_append(app, write, destination, buffered).await?
        }
        reference => reference?,
    };
    let publish =
        |ticket, content| async move { write.commit(&ticket, ObjectData::Stored(content), digests).await };
    commit_with(app, (chunk, buffered), ticket, Some(reference), publish).await
}

/// Checks the write with the filer, and only then receives the rest of the body.
async fn store_large(
    write: Write,
    mut chunker: Chunker<StoredBody>,
    digests: PendingDigests,
    length: Option<u64>,
    check: Option<Box<WriteCheck>>,
) -> Result<Stored, Failure> {
    let app = Arc::clone(&write.request.app);
    let check = checked(&write, check, length).await?;
    // Data under a customer's key never deduplicates.
    let may_deduplicate =
        digests.customer.is_none() && length.is_none_or(|length| length <= CDC_FILE_BYTES_MAX);
    if check.chunking == Chunking::Content && may_deduplicate {
        chunker.use_content_defined_chunks(app.boundary_finder(check.required_encryption.as_ref()).await?);
    }
    let ingest = BodyIngest {
        app: Arc::clone(&app),
        caller: write,
        session: app.deps.filer.session().await?,
        declared_length: length,
        digest: None,
        prefix_bytes: 0,
        size_max: PUT_BYTES_MAX,
        path: None,
        is_put: true,
    };
    // Run in a separate task, so that chunk references are released even if the client disconnects.
    let work = async move {
        let manifest = ManifestId::from_random(ingest.app.deps.random.u128());
        let received = ingest.run(manifest, &mut chunker).await;
        // Release the body before returning, so that the server can drain its unread remainder.
        drop(chunker);
        let mut body = received.map_err(|failure| digests.verdict.explain(failure))?;
        let stored = publish(&ingest, manifest, &mut body, &digests).await;
        let published = stored.as_ref().map(|_| (body.referenced_chunks > 1).then_some(manifest));
        ingest.release_manifest(manifest, &body, published).await;
        stored
    };
    run_detached(&app, work).await?
}

async fn publish(
    ingest: &BodyIngest<Write>,
    manifest: ManifestId,
    body: &mut IngestedBody,
    digests: &PendingDigests,
) -> Result<Stored, Failure> {
    let (write, ticket, digests) = (&ingest.caller, ingest.session.ticket(), digests.finish()?);
    let commit = |ticket, content| {
        let digests = &digests;
        async move { write.commit(&ticket, ObjectData::Stored(content), digests).await }
    };
    let written = match body.single_chunk.take() {
        Some(mut only) => {
            let chunk = (only.reference.chunk, &mut only.received_chunk.chunk);
            commit_with(&ingest.app, chunk, ticket, Some(only.reference), commit).await?
        }
        None => commit(ticket, body.content(manifest)?.1).await?,
    };
    Ok(Stored { written, digests })
}
