//! Predicts the keys that a command will read, so that the rows of many commands can be prefetched in one
//! call. The prediction need not be exact: a missed row is read on demand, and an extra row is harmless.
//!
//! A *content* is a chunk of file data, identified by its hash, and a *copy* is one stored instance of it. A
//! *manifest* is the chunk list of a large file. A *staged* copy is a small one whose bytes are kept in the
//! metadata until they are *packed* into a volume.

use hay_common::ids::{ManifestId, TenantId};
use hay_metadata::s3::ObjectData;

use super::command::{Action, ChunkRef, ClientCommand, NewContent, Op, Proposal};
use super::compose::Compose;
use super::s3;
use super::staging::{Packed, PutStaged};
use super::uploads::{ChunkSource, UploadOp};
use crate::schema::hints::FilePath;
use crate::schema::keys::{self, Key};

/// Returns the client command in a proposal, if there is one.
pub fn client_command(proposal: &Proposal) -> Option<&ClientCommand> {
    match proposal.op.inner() {
        Op::Client(command) | Op::ClientInTree { command, .. } => Some(command),
        _ => None,
    }
}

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
    if let Action::PutStaged(PutStaged { file, copy, .. }) = action
        && let NewContent::Chunk(chunk) = &file.content
    {
        out.push(keys::copy(&chunk.chunk.hash, *copy));
    }
    if let Action::S3(command) = action
        && let Some(ObjectData::Staged(staged)) = command.op.data()
    {
        out.push(keys::copy(&staged.chunk.hash, staged.copy));
    }
    let new = |chunk: &ChunkRef| Some(keys::copy(&chunk.chunk.hash, chunk.new_copy?.id));
    out.extend(action.chunks().iter().filter_map(new));
}

/// Adds the keys of the entries, content references and manifests that an action will read in the tree of
/// `tenant`.
pub fn add_action_keys(action: &Action, tenant: TenantId, out: &mut Vec<Key>) {
    let mut path = |path: &str| add_path_keys(path, tenant, out);
    match action {
        Action::PutFile(put)
        | Action::PutStaged(PutStaged { file: put, .. })
        | Action::Compose(Compose { file: put, .. }) => {
            path(&put.path);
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
        Action::AddReferences(add) => {
            out.push(keys::manifest(tenant, add.manifest));
            add.chunks.iter().for_each(|chunk| add_chunk_key(chunk, tenant, out));
        }
        Action::MakeDirectory(make) => path(&make.path),
        Action::Delete(delete) | Action::ContinueDelete(_, delete) => path(&delete.path),
        Action::SetPermission(permit) => path(&permit.path),
        Action::Presigned(event) => path(&event.path),
        Action::Rename(rename) => {
            path(&rename.from);
            path(&rename.to);
        }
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
        Action::Upload(UploadOp::Begin(begin)) => path(&begin.file.path),
        Action::Upload(UploadOp::Complete(complete)) => path(&complete.path),
        Action::Upload(UploadOp::CompleteRechunked(complete)) => path(&complete.path),
        Action::Discard(discard) => {
            if let Some(manifest) = discard.manifest {
                out.push(keys::manifest(tenant, manifest));
            }
        }
        // Most buckets are in the caller's own tree.
        Action::S3(command) => {
            s3::prefetch::add_command_keys(&command.op, tenant, &[&command.bucket, "/"].concat(), out);
        }
        Action::Administer(_) | Action::Sharing(_) | Action::Upload(_) => {}
    }
}

/// Adds the keys of the entry at `path`, of the same name as the other entry kind (file or directory), and of
/// the parent directory.
pub fn add_path_keys(path: &str, tenant: TenantId, out: &mut Vec<Key>) {
    out.push(keys::entry(tenant, path.as_bytes()));
    let without_slash = path.trim_end_matches('/');
    let other_kind = if without_slash == path { format!("{path}/") } else { without_slash.to_owned() };
    out.push(keys::entry(tenant, other_kind.as_bytes()));
    if let Some((parent, _)) = without_slash.rsplit_once('/') {
        out.push(keys::entry(tenant, format!("{parent}/").as_bytes()));
    }
}

fn add_chunk_key(chunk: &ChunkRef, tenant: TenantId, out: &mut Vec<Key>) {
    out.push(keys::content_ref(tenant, &chunk.chunk.hash));
}
