//! CompleteMultipartUpload. The gateway hashes the parts' chunk lists, and the filer joins them. Data is read
//! only if it must be [rechunked](super::rechunk).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_cluster_client::filer::s3::{
    ChunkBatch, CompleteMultipart, CompletedUpload, CompletionPlan, Digests, MultipartRead, MultipartReply,
    MultipartWrite, ObjectEncryption, OpenUpload, S3Code, S3Write, UnexpectedReply, UploadRef,
    WriteCondition, WriteTarget, Written,
};
use hay_cluster_client::filer::{Discard, NewIds};
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::manifest::RootBuilder;
use hay_s3::xml::XmlWriter;
use hay_s3::{checksum, headers};

use super::part_list::{ClaimedParts, write_digests};
use super::rechunk::{self, Parts};
use super::window::window;
use super::{query, upload_ref};
use crate::message::reply::Reply;
use crate::operations::resumable::rechunk::is_out_of_space;
use crate::s3::request::S3Request;
use crate::s3::response::xml;
use crate::s3::{keep_alive, objects};

/// How often a completion starts while other requests replace parts of the upload.
const ATTEMPTS_MAX: usize = 4;

/// Handles CompleteMultipartUpload.
pub(in crate::s3) async fn complete_upload(
    request: &Arc<S3Request>,
    document: &[u8],
) -> Result<Reply, Failure> {
    let completion = Completion {
        request: Arc::clone(request),
        upload: upload_ref(request)?,
        list: ClaimedParts::parse(&request.headers, document)?,
        condition: headers::write_condition(&request.headers)?,
        may_have_version: Arc::new(AtomicBool::new(true)),
    };
    let may_have_version = Arc::clone(&completion.may_have_version);
    request.app.admission.mark_upload();
    let task = async move { Ok(result_reply(&completion.request, completion.run().await?)) };
    keep_alive::respond(request, task, || may_have_version.load(Ordering::Relaxed)).await
}

fn result_reply(request: &S3Request, result: CompletedUpload) -> Reply {
    let CompletedUpload { digests, written, .. } = result;
    let mut reply = xml(XmlWriter::document("CompleteMultipartUploadResult", |xml| {
        xml.field("Location", request.object_url());
        xml.field("Bucket", &request.bucket);
        xml.field("Key", &request.key);
        write_digests(xml, &digests);
        xml.optional("ChecksumType", digests.checksum.as_ref().map(checksum::type_name));
    }));
    objects::written_headers(request, &written, reply.headers_mut());
    reply
}

struct Completion {
    request: Arc<S3Request>,
    upload: UploadRef,
    list: ClaimedParts,
    condition: WriteCondition,
    /// Cleared once the bucket is known to have no versions.
    may_have_version: Arc<AtomicBool>,
}

impl Completion {
    async fn run(&self) -> Result<CompletedUpload, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let prepare = MultipartRead::Prepare { upload: self.upload.clone(), parts: self.list.numbers() };
            let open = match query(&self.request, prepare).await? {
                MultipartReply::Open(open) => open,
                MultipartReply::Completed(result) if self.list.makes(&result.digests.etag) => {
                    self.check_key(&result.encryption, result.digests.checksum.is_some())?;
                    return Ok(result);
                }
                MultipartReply::Completed(_) => {
                    return S3Code::NoSuchUpload.fail("the upload was already completed with other parts");
                }
                _ => return Err(UnexpectedReply.into()),
            };
            self.check_key(&open.encryption, open.checksum.is_some())?;
            let digests = self.list.verify(&open)?;
            match self.attempt(&open, &digests).await {
                Ok(written) => return Ok(CompletedUpload { digests, encryption: open.encryption, written }),
                // Another request replaced a part or closed the upload. The next query finds out which.
                Err(failure) if matches!(failure.code, ErrorCode::SourceChanged | ErrorCode::CopyGone) => {}
                Err(failure) if S3Code::of(&failure).0 == S3Code::NoSuchUpload => {}
                Err(failure) => return Err(failure),
            }
        }
        S3Code::OperationAborted.fail("the upload's parts keep changing; wait for them and complete it again")
    }

    /// As in S3, the customer's key is needed only for a checksum, which is derived from the plaintext.
    fn check_key(&self, encryption: &ObjectEncryption, has_checksum: bool) -> Result<(), Failure> {
        let has_key = headers::CustomerKey::parse(&self.request.headers)?.is_some();
        match has_key || has_checksum || self.list.has_checksum() {
            true => objects::check_customer_key(&self.request, encryption),
            false => Ok(()),
        }
    }

    /// Publishes the object. It keeps the parts' chunks if they are right, or if there is no space for others.
    async fn attempt(&self, open: &OpenUpload, digests: &Digests) -> Result<Written, Failure> {
        if rechunk::may_help(open) {
            // A client that retries waits for its first request, and then finds the upload completed.
            let rechunked = Box::pin(self.rechunk(open, digests));
            match self.request.app.rereads.exclusive(self.upload.id, rechunked).await {
                Ok(Some(written)) => return Ok(written),
                Ok(None) => {}
                Err(failure) if is_out_of_space(&failure) => {
                    tracing::info!(upload = %self.upload.id, reason = %failure.message, "upload not rechunked");
                }
                Err(failure) => return Err(failure),
            }
        }
        self.join_parts(open, digests).await
    }

    /// Returns `None` if the object should keep the parts' chunks.
    async fn rechunk(&self, open: &OpenUpload, digests: &Digests) -> Result<Option<Written>, Failure> {
        let read = MultipartRead::Plan { upload: self.upload.clone(), condition: self.condition.clone() };
        let CompletionPlan { chunking, required_encryption, is_versioned } =
            match query(&self.request, read).await? {
                MultipartReply::Plan(plan) => plan,
                _ => return Err(UnexpectedReply.into()),
            };
        self.may_have_version.store(is_versioned, Ordering::Relaxed);
        let finder = match chunking {
            Some(Chunking::Content) => {
                Some(self.request.app.writes.boundary_finder(required_encryption.as_ref()).await?)
            }
            Some(Chunking::Fixed) if !rechunk::has_fixed_chunks(open) => None,
            _ => return Ok(None),
        };
        let parts = Parts::new(Arc::clone(&self.request), self.upload.clone(), open.clone());
        parts.publish(finder, self.command(open, digests)).await.map(Some)
    }

    /// The final command, with new random ids and without a root hash.
    fn command(&self, open: &OpenUpload, digests: &Digests) -> CompleteMultipart {
        let random = self.request.app.deps.random.as_ref();
        let ids = NewIds::generate(random);
        CompleteMultipart {
            last_batch: self.batch(open, self.list.numbers(), 0),
            manifest: ManifestId::from_random(random.u128()),
            root: ContentHash([0; 32]),
            digests: digests.clone(),
            condition: self.condition.clone(),
            entry_id: ids.entry,
            directory_seed: ids.directories,
        }
    }

    /// Publishes the parts' chunks, or discards the manifest that was begun for them.
    async fn join_parts(&self, open: &OpenUpload, digests: &Digests) -> Result<Written, Failure> {
        let mut complete = self.command(open, digests);
        let (manifest, mut assembled) = (complete.manifest, 0);
        let result = async {
            complete.root = self.assemble(open, manifest, &mut assembled).await?;
            complete.last_batch.skip = assembled;
            self.request.commit(S3Write::Multipart(MultipartWrite::Complete(complete))).await
        }
        .await;
        if result.is_err() && assembled > 0 {
            let target = WriteTarget { key: self.upload.key.clone(), upload: None, wants_encryption: false };
            let discard = Discard { manifest: Some(manifest), stored_bytes: 0, chunks: Vec::new() };
            if let Err(error) = self.request.commit(S3Write::Discard(target, discard)).await {
                tracing::debug!(%manifest, %error, "manifest not discarded; it will expire");
            }
        }
        result
    }

    /// Adds all batches but the last to the manifest, counting their chunks in `assembled`. Returns the root
    /// hash of all chunks.
    async fn assemble(
        &self,
        open: &OpenUpload,
        manifest: ManifestId,
        assembled: &mut u32,
    ) -> Result<ContentHash, Failure> {
        let total: u64 = open.parts.iter().map(|part| u64::from(part.chunk_count)).sum();
        let mut root = RootBuilder::new();
        while total > 1 && root.chunk_count() < total {
            let (parts, skip) = window(open, *assembled);
            let batch = self.batch(open, parts, skip);
            let chunks = match query(&self.request, MultipartRead::Chunks(batch.clone())).await? {
                MultipartReply::Chunks(chunks) if !chunks.is_empty() => chunks,
                _ => return Err(UnexpectedReply.into()),
            };
            chunks.iter().for_each(|chunk| root.push(*chunk));
            if root.chunk_count() < total {
                *assembled += chunks.len() as u32;
                self.request.commit(S3Write::Multipart(MultipartWrite::Assemble(manifest, batch))).await?;
            }
        }
        Ok(root.finish().unwrap_or(ContentHash([0; 32])))
    }

    fn batch(&self, open: &OpenUpload, parts: Vec<u16>, skip: u32) -> ChunkBatch {
        ChunkBatch { upload: self.upload.clone(), revision: open.revision, parts, skip }
    }
}
