//! Predicts the keys that a command will read, so that the rows of many commands can be prefetched in one
//! call. The prediction need not be exact: a missed row is read on demand, and an extra row is harmless.

use hay_common::ids::{ManifestId, TenantId};
use hay_metadata::files::{Compose, PutStaged};
use hay_metadata::s3::ObjectData;
use hay_metadata::uploads::{ChunkSource, UploadOp};

use crate::command::description::describe;
use crate::command::{Action, ChunkRef, NewContent, Op, Packed, Proposal};
use crate::contents::fences;
use crate::rows::add_path_keys;
use crate::s3;
use crate::schema::hints::FilePath;
use crate::schema::keys::{self, Key};

/// Adds the keys of the copies that a proposal packs into volumes, and of the entries that get their hints.
pub fn add_packed_keys(proposal: &Proposal, out: &mut Vec<Key>) {
    let copy_key = |packed: &Packed| keys::copy(&packed.hash, packed.copy.id);
    match proposal.op.inner() {
        Op::Pack { packed } => out.extend(packed.iter().map(copy_key)),
        Op::PackFiles { packed } => {
            for (packed, file) in packed {
                out.push(copy_key(packed));
                out.extend(file.as_ref().map(FilePath::key));
            }
        }
        _ => {}
    }
}

/// Adds the keys of an action's new copies, which the command checks for existence.
pub fn add_new_copy_keys(action: &Action, out: &mut Vec<Key>) {
    if let Action::PutStaged(put) | Action::AppendStaged(put, _) = action
        && let NewContent::Chunk(chunk) = &put.file.content
    {
        out.push(keys::copy(&chunk.chunk.hash, put.copy));
    }
    if let Action::S3(command) = action
        && let Some(ObjectData::Staged(staged)) = command.op.data()
    {
        out.push(keys::copy(&staged.chunk.hash, staged.copy));
    }
    let new = |chunk: &ChunkRef| Some(keys::copy(&chunk.chunk.hash, chunk.new_copy?.id));
    out.extend(action.chunks().iter().filter_map(new));
}

/// Adds the keys of the fences that would refuse an action's new copies.
pub fn add_fence_keys(action: &Action, out: &mut Vec<Key>) {
    out.extend(action.chunks().iter().filter_map(|chunk| fences::key_of(chunk.new_copy.as_ref()?)));
}

/// Adds the keys of the entries, content references and manifests that an action will read in the tree of
/// `tenant`.
pub fn add_action_keys(action: &Action, tenant: TenantId, out: &mut Vec<Key>) {
    // These read their rows on demand.
    if matches!(action, Action::Sharing(_) | Action::MirrorFence(_) | Action::Upload(UploadOp::Join(_))) {
        return;
    }
    let mut path = |path: &str| add_path_keys(path, tenant, out);
    describe(action).paths.all().for_each(&mut path);
    match action {
        Action::PutFile(put)
        | Action::PutStaged(PutStaged { file: put, .. })
        | Action::Append(put, _)
        | Action::AppendStaged(PutStaged { file: put, .. }, _)
        | Action::Compose(Compose { file: put, .. }) => {
            if let Action::Compose(compose) = action {
                compose
                    .sources
                    .iter()
                    .filter(|source| source.tree.is_none())
                    .for_each(|source| path(&source.path));
            }
            match &put.content {
                NewContent::Empty => {}
                NewContent::Chunk(chunk) => add_chunk_key(chunk, tenant, out),
                NewContent::Manifest { id, .. } => {
                    out.push(keys::manifest(tenant, *id));
                }
            }
        }
        Action::AddReferences(add)
        | Action::AddCreditedReferences { request: add, .. }
        | Action::Upload(UploadOp::AddReferences { request: add, .. }) => {
            out.push(keys::manifest(tenant, add.manifest));
            add.chunks.iter().for_each(|chunk| add_chunk_key(chunk, tenant, out));
        }
        Action::ReplaceCopy(chunk) => add_chunk_key(chunk, tenant, out),
        Action::AbandonManifest { manifest } => {
            out.push(keys::manifest(tenant, *manifest));
        }
        Action::ReportDamaged { hash, copy } => {
            out.extend([keys::content_ref(tenant, hash), keys::copy(hash, *copy)])
        }
        Action::Upload(UploadOp::AddChunks(addition)) => {
            out.push(keys::manifest(tenant, ManifestId(addition.upload.0)));
            if let ChunkSource::Inline(chunks) = &addition.chunks {
                chunks.iter().for_each(|chunk| add_chunk_key(chunk, tenant, out));
            }
        }
        Action::Discard(discard) => {
            if let Some(manifest) = discard.manifest {
                out.push(keys::manifest(tenant, manifest));
            }
        }
        // Most buckets are in the caller's own tree.
        Action::S3(command) => {
            s3::prefetch::add_command_keys(&command.op, tenant, &[&command.bucket, "/"].concat(), out);
        }
        _ => {}
    }
}

fn add_chunk_key(chunk: &ChunkRef, tenant: TenantId, out: &mut Vec<Key>) {
    out.push(keys::content_ref(tenant, &chunk.chunk.hash));
}
