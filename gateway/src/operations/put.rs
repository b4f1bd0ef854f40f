//! The filer calls of a native write. Unlike S3, it follows links and has idempotency keys.

use std::sync::Arc;

use hay_cluster_client::filer::labels::NewLabels;
use hay_cluster_client::filer::s3::{ANONYMOUS, ObjectData, StagedChunk};
use hay_cluster_client::filer::{
    Attributes, BeginResult, ChunkRef, Condition, Idempotency, NewContent, NewIds, Put, PutFile, PutStaged,
    Session, Ticket,
};
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::FILE_BYTES_MAX;
use hay_common::model::Chunk;

use super::copy::Destination;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::transfer::ingest::links::follow_link;
use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::replay::stored_response;
use crate::transfer::ingest::write::{ComputedDigests, FileWrite, LargePlan, Policy, SmallPlan};

/// Everything about a native write except its bytes.
#[derive(Clone)]
pub(crate) struct PutParams {
    /// As the request names it.
    destination: Destination,
    /// If the path contains a link, the resolved path and the caller in its tree.
    link_target: Option<Box<(String, Authenticated)>>,
    attributes: Attributes,
    labels: Option<Box<NewLabels>>,
    ids: NewIds,
    /// The content hash of the file to which the write only appends.
    extended: Option<ContentHash>,
}

impl PutParams {
    pub(crate) fn new(app: &App, destination: Destination, attributes: Attributes) -> Self {
        let ids = NewIds::generate(app.deps.random.as_ref());
        Self { destination, link_target: None, attributes, labels: None, ids, extended: None }
    }

    pub(crate) fn with_labels(self, labels: Option<Box<NewLabels>>) -> Self {
        Self { labels, ..self }
    }

    /// Makes the write an append to the file with the content hash `old`. It then fails with `precondition_failed` on any
    /// other file. The request must have no `If-Match` of its own.
    pub(crate) fn extending(mut self, old: ContentHash) -> Self {
        self.destination.caller = self.destination.caller.appending();
        Self { extended: Some(old), ..self }
    }

    /// The path that is written, after following any link.
    pub(super) fn path(&self) -> &str {
        self.link_target.as_ref().map_or(&self.destination.path, |target| &target.0)
    }

    fn command(&self, condition: Condition, idempotency: Option<Idempotency>) -> PutFile {
        let file = PutFile::new(self.path().to_owned(), self.attributes.clone(), self.ids);
        PutFile { condition, idempotency, labels: self.labels.clone(), ..file }
    }

    fn commit_command(&self, hash: ContentHash) -> PutFile {
        let idempotency = self.destination.idempotency_key.clone().map(|key| {
            let fingerprint = self.destination.fingerprint("PUT").with_attributes(&self.attributes);
            let fingerprint = fingerprint.with_labels(self.labels.as_deref());
            Idempotency { key, fingerprint: fingerprint.with(&hash.0).finish() }
        });
        // The fingerprint omits this condition, because a retry finds another file.
        let mut condition = self.destination.condition.clone();
        condition.if_match.extend(self.extended);
        self.command(condition, idempotency)
    }

    /// Checks the write before its content is known, and follows a link in its path. With an idempotency key,
    /// preconditions are checked only at commit, so that a retry does not fail on the effect of its first
    /// attempt.
    pub(super) async fn begin(
        &mut self,
        writes: &WritePath,
        session: &Arc<Session>,
        length: Option<u64>,
    ) -> Result<BeginResult, Failure> {
        let command = |params: &Self| match params.destination.idempotency_key.as_deref() {
            Some(key) => params.command(Condition::default(), Some(Idempotency::without_fingerprint(key))),
            None => params.command(params.destination.condition.clone(), None),
        };
        let (filer, ticket) = (&writes.deps.filer, session.ticket());
        let begun = filer.begin(token(self.caller()), &ticket, &command(self), None, length).await;
        let Err(error) = begun else { return begun };
        self.follow_link(writes, error).await?;
        filer.begin(token(self.caller()), &ticket, &command(self), None, length).await
    }
}

impl FileWrite for PutParams {
    type Reply = Put;
    type Digests = ComputedDigests;
    type Uploader = Authenticated;
    const BYTES_MAX: u64 = FILE_BYTES_MAX;
    const NEEDS_MD5: bool = true;

    fn caller(&self) -> &Authenticated {
        self.link_target.as_ref().map_or(&self.destination.caller, |target| &target.1)
    }

    fn uploader(&self) -> (Authenticated, Option<String>) {
        (*self.caller(), Some(self.path().to_owned()))
    }

    async fn verify(&mut self, writes: &WritePath, _: Option<u64>) -> Result<(), Failure> {
        writes.deps.filer.whoami(token(self.caller())).await.map(drop)
    }

    fn known_policy(&self, writes: &WritePath) -> Policy {
        // The gateway learns the limit when it opens a session. It is 0 if encryption may be required.
        Policy { encryption: None, stage_bytes_max: writes.deps.filer.stage_bytes_max() }
    }

    /// `Begin` always gets the hash, because new bytes need the encryption of the copy that they replace.
    async fn plan_small(
        &self,
        writes: &WritePath,
        ticket: &Ticket,
        chunk: Chunk,
        digests: &ComputedDigests,
        was_refused: bool,
    ) -> Result<SmallPlan<Put>, Failure> {
        let content = match chunk.size {
            0 => NewContent::Empty,
            _ => NewContent::Chunk(ChunkRef { chunk, new_copy: None }),
        };
        let (caller, command) = (self.caller(), self.commit_command(chunk.hash));
        let content = Some((content, digests.md5));
        match writes
            .deps
            .filer
            .begin(token(caller), ticket, &command, content, Some(chunk.size.into()))
            .await?
        {
            BeginResult::Finished(put) => Ok(SmallPlan::Finished(put)),
            BeginResult::Proceed {
                required_encryption,
                stage_bytes_max,
                required_secret,
                existing_copy,
                ..
            } => {
                let policy = Policy {
                    encryption: required_encryption.map(Box::new),
                    stage_bytes_max: if was_refused { 0 } else { stage_bytes_max },
                };
                let Some(copy) = existing_copy.filter(|_| caller.may_deduplicate()) else {
                    return Ok(SmallPlan::Store(policy));
                };
                // Verify that the stored copy can be decrypted, because the client may delete its own copy
                // once this write succeeds.
                if let Some(secret) = required_secret {
                    writes.secrets.unwrap_cached(&secret).await?;
                }
                Ok(SmallPlan::Duplicate(Box::new(copy), policy))
            }
        }
    }

    async fn plan_large(
        &mut self,
        writes: &WritePath,
        session: &Arc<Session>,
        length: Option<u64>,
    ) -> Result<LargePlan, Failure> {
        let begun = self.begin(writes, session, length).await?;
        let BeginResult::Proceed { required_encryption: encryption, chunking, is_key_used, .. } = begun
        else {
            let message = "the filer committed a write before its content was known";
            return Err(Failure::new(ErrorCode::Internal, message));
        };
        if let Some(required) = &encryption {
            writes.secrets.unwrap_cached(&required.key).await?;
        }
        Ok(LargePlan { encryption, chunking, is_retry: is_key_used })
    }

    fn digests(&self, computed: ComputedDigests) -> Result<ComputedDigests, Failure> {
        Ok(computed)
    }

    async fn commit(
        &self,
        writes: &WritePath,
        ticket: &Ticket,
        hash: ContentHash,
        data: ObjectData,
        digests: &ComputedDigests,
    ) -> Result<Put, Failure> {
        let (filer, mut caller, file) = (&writes.deps.filer, token(self.caller()), self.commit_command(hash));
        match writes.check_public_link(self.caller()).await {
            // The filer must refuse the command itself, because it then collects the chunk that was stored.
            Err(failure) if failure.code.remedy() == Remedy::FixRequest => caller.token = ANONYMOUS,
            checked => checked?,
        }
        match data {
            // Boxed, so that staged writes do not pay for this future's size.
            ObjectData::Stored(content) => {
                Box::pin(filer.put(caller, ticket, file, content, digests.md5)).await
            }
            ObjectData::Staged(StagedChunk { chunk, copy, codec, data, staged_bytes_max }) => {
                let file = PutFile { content: NewContent::Chunk(ChunkRef { chunk, new_copy: None }), ..file };
                let staged = PutStaged { file, staged_bytes_max, copy, codec, data };
                filer.put_staged(caller, ticket, staged, digests.md5).await
            }
        }
    }

    /// An earlier request with the same idempotency key may have finished first.
    fn has_manifest(put: &Put, manifest: ManifestId) -> bool {
        put.entry.manifest == Some(manifest)
    }

    async fn follow_link(&mut self, writes: &WritePath, error: Failure) -> Result<(), Failure> {
        let Destination { caller, path, .. } = &self.destination;
        self.link_target = Some(Box::new(follow_link(writes, caller, path, error).await?));
        Ok(())
    }

    async fn stored_reply(&self, writes: &WritePath, hash: ContentHash) -> Result<Put, Failure> {
        stored_response(writes, self.caller(), &self.commit_command(hash)).await
    }
}
