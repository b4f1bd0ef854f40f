//! Appends to a file without visiting the chunks that stay. The gateway stores only the new end, and one command joins
//! it to them.
//!
//! The gateway looks up only the file's last 16 chunks. One command then stages a small new chunk, writes the kept
//! chunks into a new manifest, computes the root hash and replaces the file. A shared leaf stays one row, so the
//! command usually copies fewer than 1,024 chunks.
//!
//! The gateway builds the whole file instead, as for an overwrite, if:
//!
//! - the append merges every chunk, or the file ends in more small chunks than appends leave;
//! - over 4,096 chunks are not yet in shared leaves;
//! - encryption is required, and a chunk lacks it or the file has over 4,096 to check.

use std::sync::Arc;

use hay_cluster_client::filer::s3::StagedChunk;
use hay_cluster_client::filer::{
    ChunkRef, Extension, NewContent, Put, PutFile, PutStaged, SourceFile, Ticket,
};
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::{Chunk, EntryInfo, Md5};

use super::manifest::{ManifestBuilder, Position, Target};
use super::md5::appended_md5;
use super::source::{ByteSource, Segment};
use super::tail::merged_chunks;
use super::terms::{UploadEnd, WriteTerms};
use crate::app::App;
use crate::identity::auth::token;
use crate::memory::chunk::BufferedChunk;
use crate::operations::md5_states;
use crate::transfer::ingest::md5::Md5State;
use crate::transfer::ingest::store::{encode_staged, reuse_or_append};
use crate::transfer::ingest::uploader::Destination;
use crate::transfer::ingest::write::Policy;

/// An append to the file `entry`, which `source` reads and `version` identifies.
pub(crate) struct Append<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) target: &'a Target,
    /// From the check that preceded the body. The commit checks it again.
    pub(crate) policy: &'a Policy,
    pub(crate) entry: &'a EntryInfo,
    pub(crate) source: &'a Arc<ByteSource>,
    pub(crate) version: &'a SourceFile,
}

impl Append<'_> {
    /// Returns `None` if nothing was done, and the caller must build the whole file.
    ///
    /// # Errors
    /// As [`super::build_file`].
    pub(crate) async fn run(&self, added: &Segment) -> Result<Option<Put>, Failure> {
        let Self { app, target, policy, entry, source, version } = *self;
        let encryption = policy.encryption.as_ref().map_or(Encryption::None, |required| required.encryption);
        if added.is_empty() || (encryption > Encryption::None && entry.chunk_count > Extension::CHUNKS_MAX) {
            return Ok(None);
        }
        let Some(merged) = merged_chunks(app, &target.caller, entry, added.size()).await? else {
            return Ok(None);
        };
        let start = match merged.first() {
            Some(first) => Position { number: first.number, offset: first.offset },
            None => Position { number: entry.chunk_count, offset: entry.size },
        };
        let md5_state = appended_md5(app, entry, source, added).await?;
        let md5 = md5_state.as_ref().and_then(Md5State::digest);
        let session = app.deps.filer.session().await?;
        let terms = WriteTerms { encryption, credit_bytes: 0, upload: UploadEnd::Never };
        let size = entry.size.saturating_add(added.size());
        let mut builder = ManifestBuilder::new(app, target, Arc::clone(&session), size, terms, md5, None);
        let manifest = builder.manifest();
        let extension = Box::new(Extension { source: version.clone(), kept_chunks: start.number, manifest });
        let put = match builder.add_tail(start, source, merged, added).await {
            Ok(last) => self.commit(&session.ticket(), last, extension, md5).await,
            Err(failure) => Err(failure),
        };
        let put = match builder.finish(put).await {
            Err(failure) if failure.code == ErrorCode::CopyGone => return Ok(None),
            put => put?,
        };
        // With another manifest, the reply is that of an earlier request with the same idempotency key.
        if let Some(state) = md5_state.filter(|_| put.entry.manifest == Some(manifest)) {
            md5_states::save(app, &EntryInfo { md5, ..put.entry.clone() }, state);
        }
        Ok(Some(put))
    }

    /// Stores the `last` chunk, and publishes the file. A small chunk travels in the command.
    async fn commit(
        &self,
        ticket: &Ticket,
        last: Option<(Chunk, BufferedChunk)>,
        extension: Box<Extension>,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        let Target { caller, put } = self.target;
        let (filer, writes) = (&self.app.deps.filer, &self.app.writes);
        let ending_with = |content| PutFile { content, ..put.clone() };
        let Some((chunk, mut buffered)) = last else {
            return filer.append(token(caller), ticket, ending_with(NewContent::Empty), extension, md5).await;
        };
        if let Some(staged) = encode_staged(writes, chunk, &mut buffered, self.policy).await? {
            let StagedChunk { chunk, copy, codec, data, staged_bytes_max } = staged;
            let file = ending_with(NewContent::Chunk(ChunkRef { chunk, new_copy: None }));
            let staged = PutStaged { file, copy, codec, data, staged_bytes_max };
            match filer.append_staged(token(caller), ticket, staged, extension.clone(), md5).await {
                Err(failure) if failure.code == ErrorCode::CopyGone => {}
                put => return put.inspect(|_| writes.meters.staged_chunks.increment(1)),
            }
        }
        let destination = Destination::adding(Some(&put.path), chunk.size.into());
        let reference = reuse_or_append(writes, caller, chunk, destination, &mut buffered).await?;
        filer.append(token(caller), ticket, ending_with(NewContent::Chunk(reference)), extension, md5).await
    }
}
