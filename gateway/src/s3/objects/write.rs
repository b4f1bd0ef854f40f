//! The filer calls of one write of an object or part.

use std::sync::Arc;

use hay_cluster_client::filer::s3::{
    Digests, NewObject, ObjectData, ObjectEncryption, PutObject, PutPart, S3Read, S3Write, UploadRef,
    WriteCheck, WriteCondition, WriteTarget, Written,
};
use hay_cluster_client::filer::{AddReferences, ChunkRef, Discard, OwnedContents, Session, Ticket};
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::model::Chunk;
use hay_s3::limits::PUT_BYTES_MAX;

use super::encryption::{CustomerWrite, ensure_secret};
use crate::identity::auth::Authenticated;
use crate::memory::chunk::BufferedChunk;
use crate::s3::payload::Verdict;
use crate::s3::request::S3Request;
use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::store::reuse_or_append;
use crate::transfer::ingest::uploader::{Destination, Uploader};
use crate::transfer::ingest::write::{ComputedDigests, FileWrite, LargePlan, Policy, SmallPlan};

/// What the data becomes.
#[expect(clippy::large_enum_variant, reason = "a write has one, and most writes are objects")]
pub(super) enum Goal {
    Object(NewObject),
    Part(UploadRef, u16),
}

impl Goal {
    fn target(&self) -> WriteTarget {
        let (key, upload) = match self {
            Self::Object(object) => (&object.key, None),
            Self::Part(upload, _) => (&upload.key, Some(upload.id)),
        };
        WriteTarget { key: key.clone(), upload, wants_encryption: self.wants_encryption() }
    }

    fn object(&self) -> Option<&NewObject> {
        match self {
            Self::Object(object) => Some(object),
            Self::Part(..) => None,
        }
    }

    /// Whether the request itself asks for SSE-S3.
    fn wants_encryption(&self) -> bool {
        self.object().is_some_and(|object| object.settings.encryption == ObjectEncryption::Server)
    }

    /// Checks the write before its data is stored, and creates the tenant's secret if it needs one.
    pub(super) async fn check(
        &self,
        request: &S3Request,
        size: Option<u64>,
    ) -> Result<Box<WriteCheck>, Failure> {
        let query = || {
            let object = self.object().cloned().map(Box::new);
            request.query::<WriteCheck>(S3Read::CheckWrite { target: self.target(), object, size })
        };
        let mut check = query().await?;
        if check.needs_secret {
            Box::pin(ensure_secret(request, self.target())).await?;
            check = query().await?;
        }
        if let Some(required) = &check.required_encryption {
            // Fail before reading the body if the encryption key is unavailable.
            request.app.secrets.unwrap_cached(&required.key).await?;
        }
        Ok(Box::new(check))
    }
}

/// A write in progress.
pub(super) struct Write {
    pub(super) request: Arc<S3Request>,
    pub(super) goal: Goal,
    /// The result of [`Goal::check`], if that has run. It always has for a part.
    pub(super) check: Option<Box<WriteCheck>>,
    pub(super) verdict: Verdict,
    pub(super) customer: Option<CustomerWrite>,
}

impl Write {
    /// Checks the write, unless that has been done.
    async fn checked(&mut self, size: Option<u64>) -> Result<&WriteCheck, Failure> {
        let check = match self.check.take() {
            Some(check) => check,
            // Boxed, so that small writes do not pay for this future's size.
            None => Box::pin(self.goal.check(&self.request, size)).await?,
        };
        Ok(self.check.insert(check))
    }
}

fn policy_of(check: &WriteCheck) -> Policy {
    Policy {
        encryption: check.required_encryption.clone().map(Box::new),
        stage_bytes_max: check.stage_bytes_max,
    }
}

impl FileWrite for Write {
    type Reply = Written;
    type Digests = Digests;
    type Uploader = Transfer;
    const BYTES_MAX: u64 = PUT_BYTES_MAX;
    const NEEDS_MD5: bool = false;

    fn caller(&self) -> &Authenticated {
        &self.request.caller
    }

    fn uploader(&self) -> (Transfer, Option<String>) {
        (Transfer { request: Arc::clone(&self.request), target: self.goal.target() }, None)
    }

    async fn verify(&mut self, _: &WritePath, length: Option<u64>) -> Result<(), Failure> {
        self.checked(length).await.map(drop)
    }

    fn known_policy(&self, writes: &WritePath) -> Policy {
        match &self.check {
            // Parts are never staged.
            _ if self.goal.object().is_none() => Policy::default(),
            Some(check) => policy_of(check),
            None if self.goal.wants_encryption() => Policy::default(),
            // This is 0 if a policy may require encryption.
            None => Policy { encryption: None, stage_bytes_max: writes.deps.filer.stage_bytes_max() },
        }
    }

    /// The commit, and the lookup of the chunk, check access and quota. A separate check pays only if it can
    /// lead to staging, or spare an append.
    async fn plan_small(
        &self,
        writes: &WritePath,
        _: &Ticket,
        chunk: Chunk,
        _: &Digests,
        _: bool,
    ) -> Result<SmallPlan<Written>, Failure> {
        let may_stage = !(1..chunk.size).contains(&writes.deps.filer.stage_bytes_max());
        let is_conditional =
            self.goal.object().is_some_and(|object| object.condition != WriteCondition::default());
        if chunk.size == 0 || self.check.is_some() || !(may_stage || is_conditional) {
            return Ok(SmallPlan::Store(Policy::default()));
        }
        let check = self.goal.check(&self.request, Some(chunk.size.into())).await?;
        Ok(SmallPlan::Store(policy_of(&check)))
    }

    async fn store_chunk(
        &self,
        writes: &WritePath,
        chunk: Chunk,
        buffered: &mut BufferedChunk,
    ) -> Result<ChunkRef, Failure> {
        let (transfer, destination) = (self.uploader().0, Destination::replacing(None, &chunk));
        match reuse_or_append(writes, &transfer, chunk, destination, buffered).await {
            // This is also the error if the tenant has no secret yet, which the check creates.
            Err(error) if error.code == ErrorCode::Overloaded => {
                self.goal.check(&self.request, Some(chunk.size.into())).await?;
                reuse_or_append(writes, &transfer, chunk, destination, buffered).await
            }
            reference => reference,
        }
    }

    async fn plan_large(
        &mut self,
        _: &WritePath,
        _: &Arc<Session>,
        length: Option<u64>,
    ) -> Result<LargePlan, Failure> {
        // Data under a customer's key never deduplicates.
        let may_deduplicate = self.customer.is_none();
        let check = self.checked(length).await?;
        let chunking = if may_deduplicate { check.chunking } else { Chunking::Fixed };
        Ok(LargePlan { encryption: check.required_encryption.clone(), chunking, is_retry: false })
    }

    fn digests(&self, _: ComputedDigests) -> Result<Digests, Failure> {
        let digests = self.verdict.digests()?;
        Ok(match &self.customer {
            Some(customer) => customer.mask(digests),
            None => digests,
        })
    }

    async fn commit(
        &self,
        _: &WritePath,
        ticket: &Ticket,
        _: ContentHash,
        data: ObjectData,
        digests: &Digests,
    ) -> Result<Written, Failure> {
        let digests = digests.clone();
        let command = match &self.goal {
            Goal::Object(object) => S3Write::PutObject(PutObject { object: object.clone(), data, digests }),
            Goal::Part(upload, number) => {
                S3Write::PutPart(PutPart { upload: upload.clone(), number: *number, data, digests })
            }
        };
        self.request.commit_with(ticket, command).await
    }
}

/// Stores the chunks of a write. Each call names the key, and is authorised again.
pub(super) struct Transfer {
    request: Arc<S3Request>,
    target: WriteTarget,
}

impl Uploader for Transfer {
    fn caller(&self) -> &Authenticated {
        &self.request.caller
    }

    async fn find_owned(
        &self,
        _: &WritePath,
        hash: ContentHash,
        destination: Destination<'_>,
    ) -> Result<OwnedContents, Failure> {
        let (target, incoming) = (self.target.clone(), destination.incoming);
        self.request.query(S3Read::FindOwned { target, hashes: vec![hash], incoming }).await
    }

    async fn add_references(
        &self,
        _: &WritePath,
        session: &Arc<Session>,
        references: AddReferences,
    ) -> Result<(), Failure> {
        let add = S3Write::AddChunks(self.target.clone(), references);
        self.request.commit_with(&session.ticket(), add).await.map(drop)
    }

    async fn discard(&self, _: &WritePath, session: &Arc<Session>, discard: Discard) -> Result<(), Failure> {
        let discard = S3Write::Discard(self.target.clone(), discard);
        self.request.commit_with(&session.ticket(), discard).await.map(drop)
    }
}
