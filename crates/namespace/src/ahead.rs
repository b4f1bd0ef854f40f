//! Predicts the keys that a command will read, so that the rows of many commands can be prefetched in one
//! call. The prediction need not be exact: a missed row is read on demand, and an extra row is harmless.

use hay_common::ids::{ManifestId, TenantId};

use super::command::{Action, ChunkRef, ClientCommand, NewContent, Op, Proposal};
use super::compose::Compose;
use super::staging::PutStaged;
use super::uploads::{Arrived, Uploading};
use crate::schema::keys::{self, Key};

/// Returns the client command in a proposal, if there is one.
pub fn client(proposal: &Proposal) -> Option<&ClientCommand> {
    match proposal.op.bare() {
        Op::Client(command) | Op::ClientIn { command, .. } => Some(command),
        _ => None,
    }
}

/// Adds the keys of the copies that an `Op::Pack` proposal moves to volumes.
pub fn of_packed(proposal: &Proposal, wanted: &mut Vec<Key>) {
    if let Op::Pack { packed } = proposal.op.bare() {
        wanted.extend(packed.iter().map(|packed| keys::copy(&packed.hash, packed.copy.id)));
    }
}

/// Adds the keys of an action's new copies, which the command checks for existence.
pub fn of_copies(action: &Action, wanted: &mut Vec<Key>) {
    if let Action::PutStaged(PutStaged { file, copy, .. }) = action
        && let NewContent::Chunk(chunk) = &file.content
    {
        wanted.push(keys::copy(&chunk.chunk.hash, *copy));
    }
    let new = |chunk: &ChunkRef| Some(keys::copy(&chunk.chunk.hash, chunk.new_copy?.id));
    wanted.extend(action.chunks().iter().filter_map(new));
}

/// Adds the keys of the entries, content references and manifests that an action will read in the tree of
/// `tenant`.
pub fn of_action(action: &Action, tenant: TenantId, wanted: &mut Vec<Key>) {
    let mut path = |path: &str| {
        wanted.push(keys::entry(tenant, path.as_bytes()));
        let inner = path.trim_end_matches('/');
        // The same name as the other entry kind (file or directory), and the parent directory.
        wanted.push(keys::entry(
            tenant,
            if inner == path { format!("{path}/") } else { inner.to_owned() }.as_bytes(),
        ));
        if let Some((above, _)) = inner.rsplit_once('/') {
            wanted.push(keys::entry(tenant, format!("{above}/").as_bytes()));
        }
    };
    match action {
        Action::PutFile(put)
        | Action::PutStaged(PutStaged { file: put, .. })
        | Action::Compose(Compose { file: put, .. }) => {
            path(&put.path);
            if let Action::Compose(compose) = action {
                compose.of.iter().filter(|of| of.tree.is_none()).for_each(|of| path(&of.path));
            }
            match &put.content {
                NewContent::Empty => {}
                NewContent::Chunk(chunk) => of_chunk(chunk, tenant, wanted),
                NewContent::Manifest { id, .. } => {
                    wanted.push(keys::manifest(tenant, *id));
                }
            }
        }
        Action::AddReferences(add) => {
            wanted.push(keys::manifest(tenant, add.manifest));
            add.chunks.iter().for_each(|chunk| of_chunk(chunk, tenant, wanted));
        }
        Action::MakeDirectory(make) => path(&make.path),
        Action::Delete(delete) | Action::DeleteRest(_, delete) => path(&delete.path),
        Action::Permit(permit) => path(&permit.path),
        Action::Rename(rename) => {
            path(&rename.from);
            path(&rename.to);
        }
        Action::AbandonManifest { manifest } => {
            wanted.push(keys::manifest(tenant, *manifest));
        }
        Action::ReportDamaged { hash, copy } => {
            wanted.extend([keys::own(tenant, hash), keys::copy(hash, *copy)])
        }
        Action::Upload(Uploading::Take(take)) => {
            wanted.push(keys::manifest(tenant, ManifestId(take.upload.0)));
            if let Arrived::Here(chunks) = &take.chunks {
                chunks.iter().for_each(|chunk| of_chunk(chunk, tenant, wanted));
            }
        }
        Action::Upload(Uploading::Begin(begin)) => path(&begin.file.path),
        Action::Upload(Uploading::Complete(complete)) => path(&complete.path),
        Action::Upload(Uploading::CompleteCut(complete)) => path(&complete.path),
        Action::Discard(discard) => {
            if let Some(manifest) = discard.manifest {
                wanted.push(keys::manifest(tenant, manifest));
            }
        }
        Action::Administer(_) | Action::Sharing(_) | Action::Upload(_) => {}
    }
}

fn of_chunk(chunk: &ChunkRef, tenant: TenantId, wanted: &mut Vec<Key>) {
    wanted.push(keys::own(tenant, &chunk.chunk.hash));
}
