//! Keeps the holder of a narrow token to its scope (docs/design/tenants.md). These checks come in addition to those
//! of the token's key. A request or action that is not listed here is refused.
//!
//! Lookups, listings and manifests are checked by the functions that serve them, which also know about links.
//!
//! A scope is the token's tree, path, access and size limit. A token follows no link or mount, and never deduplicates.
//!
//! - The scope holds the path's length and digest. A caller thus keeps a fixed size, and other requests allocate
//!   nothing.
//! - The tree is resolved only at creation. A request's prefix is compared, never looked up, so it reveals no tenant or
//!   mount.
//! - Uploads are stored under an id that derives from the principal and the scope, without the size limit. The existing
//!   rules for principals then isolate and limit them. A limit for all tokens of a key would let one visitor block the
//!   others.
//! - Parts for concatenation are refused. They have no path, so they would escape the quota of the visitor's directory.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{TenantId, UploadId};
use hay_metadata::call::AnyRequest;
use hay_metadata::files::PutStaged;
use hay_metadata::scope::{Scope, ScopeAccess};
use hay_metadata::uploads::{ChunkSource, UploadOp};

use super::permissions::{Requester, RequiredAccess};
use crate::command::{Action, AddReferences, Caller, ChunkRef, Condition, Context, NewContent, PutFile};
use crate::rows::{OpResult, refuse};
use crate::schema::keys;
use crate::schema::uploads::{UploadKey, UploadRow};
use crate::schema::values::{ManifestRow, ManifestState, TokenRow};

/// Checks a request of `hay_metadata::call`, before any row is read.
///
/// # Errors
/// `forbidden`.
pub fn check_request(caller: &Caller, request: &AnyRequest) -> Result<(), Failure> {
    let Some(scope) = &caller.scope else { return Ok(()) };
    match request {
        AnyRequest::Identify(query) if query.action.is_none() => Ok(()),
        AnyRequest::CheckSignIn(_) | AnyRequest::ListQuery(_) | AnyRequest::ManifestQuery(_) => Ok(()),
        AnyRequest::FindUpload(_) | AnyRequest::UploadChunks(_) if scope.access.may_write() => Ok(()),
        AnyRequest::OwnedQuery(query) => match caller.tree.zip(query.path.as_deref()) {
            Some((tree, path)) => scope.check_write(tree, path),
            None => Err(scope.refusal()),
        },
        _ => Err(scope.refusal()),
    }
}

/// Checks a lookup or listing in `tree`.
pub(crate) fn check_read(caller: &Caller, tree: TenantId, path: &str) -> OpResult<()> {
    let Some(scope) = &caller.scope else { return Ok(()) };
    Ok(scope.check_read(tree, path)?)
}

/// Checks a put whose bytes have not been stored yet. Its command checks the rest.
pub(crate) fn check_put(
    caller: &Caller,
    tree: TenantId,
    path: &str,
    content: Option<&NewContent>,
    size: Option<u64>,
) -> OpResult<()> {
    let Some(scope) = &caller.scope else { return Ok(()) };
    scope.check_write(tree, path)?;
    Ok(scope.check_size(content.map(size_of_content).or(size).unwrap_or_default())?)
}

/// Refuses to follow the link at `link_path`, wherever it leads.
pub(crate) fn check_may_follow(caller: &Caller, link_path: &str) -> OpResult<()> {
    match caller.scope {
        Some(_) => refuse(ErrorCode::IsLink, link_message(link_path)),
        None => Ok(()),
    }
}

pub(crate) fn link_message(link_path: &str) -> String {
    format!(
        "{link_path:?} is a link or a mount, which a narrow token does not follow; its target needs its own token"
    )
}

/// Returns `auth` as the owner of the caller's uploads. The result must not be used to check access.
pub(crate) fn as_uploader(scope: Option<Scope>, auth: &TokenRow) -> TokenRow {
    TokenRow { principal: scope.map_or(auth.principal, |scope| scope.uploader(auth.principal)), ..*auth }
}

/// Checks the action of a command.
pub(crate) fn check_action(
    context: &Context<'_, '_>,
    requester: &Requester,
    action: &Action,
) -> OpResult<()> {
    let Some(scope) = &context.scope else { return Ok(()) };
    let tree = requester.auth.tenant;
    match action {
        Action::NarrowToken(event) if event.grant.is_use => Ok(scope.check_path(tree, &event.grant.path)?),
        Action::ReportDamaged { .. } => Ok(()),
        _ if !scope.access.may_write() => Err(scope.refusal().into()),
        Action::PutFile(file) | Action::PutStaged(PutStaged { file, .. }) => {
            check_file(scope, tree, file, size_of_content(&file.content))
        }
        Action::MakeDirectory(request) if scope.access == ScopeAccess::Write || !request.exist_ok => {
            Ok(scope.check_write(tree, &request.path)?)
        }
        Action::AddReferences(request) => Ok(scope.check_size(end_of(request))?),
        Action::AbandonManifest { .. } | Action::Discard(_) => Ok(()),
        Action::Upload(op) => check_upload(context, requester, scope, op),
        _ => Err(scope.refusal().into()),
    }
}

/// Only `Begin` checks the path and the precondition, because [`as_uploader`] keeps the token from other uploads.
/// Every step checks the size, because a renewed token may have a lower limit.
fn check_upload(
    context: &Context<'_, '_>,
    requester: &Requester,
    scope: &Scope,
    op: &UploadOp,
) -> OpResult<()> {
    let bytes = match op {
        // A part for concatenation has no path, so no scope includes it, and no directory's quota counts it.
        UploadOp::Begin(begin) if !begin.file.path.is_empty() => {
            return check_file(scope, requester.auth.tenant, &begin.file, begin.size.unwrap_or_default());
        }
        UploadOp::AddChunks(addition) => {
            authorize_target(context, requester, addition.upload)?;
            addition.offset.saturating_add(added_bytes(context, requester.auth.tenant, &addition.chunks)?)
        }
        UploadOp::AddReferences { upload, request } => {
            authorize_target(context, requester, *upload)?;
            end_of(request)
        }
        UploadOp::SetSize { size, .. } => *size,
        UploadOp::Complete(complete) => complete.progress.bytes,
        UploadOp::CompleteRechunked(complete) => complete.progress.bytes,
        UploadOp::Abort { started_by: None, .. } | UploadOp::Forget { .. } => return Ok(()),
        _ => return Err(scope.refusal().into()),
    };
    Ok(scope.check_size(bytes)?)
}

fn check_file(scope: &Scope, tree: TenantId, file: &PutFile, bytes: u64) -> OpResult<()> {
    scope.check_write(tree, &file.path)?;
    // Any other precondition could replace a file, or test its hash.
    let only_if_absent = Condition { if_none_match_any: true, ..Condition::default() };
    if scope.access == ScopeAccess::Create && file.condition != only_if_absent {
        return Err(scope.refusal().into());
    }
    // Clients take a file with a certain `mode` for a symlink or a program.
    if !file.user_metadata.is_empty() {
        return refuse(
            ErrorCode::Forbidden,
            "a narrow token cannot set user metadata; send the file without it",
        );
    }
    Ok(scope.check_size(bytes)?)
}

/// Checks that the token's key may still write to the upload's path. The key's own check does not find the upload.
fn authorize_target(context: &Context<'_, '_>, requester: &Requester, id: UploadId) -> OpResult<()> {
    let TokenRow { tenant, principal, .. } = as_uploader(context.scope, &requester.auth);
    let upload_key = UploadKey { tenant, principal, id };
    let Some(row) = context.read::<UploadRow>(&upload_key.upload())? else { return Ok(()) };
    let now_ms = context.wall_ms.max(context.log_ms);
    requester.authorize(context.batch, RequiredAccess::Write(&row.file.path), now_ms)
}

fn added_bytes(context: &Context<'_, '_>, tree: TenantId, source: &ChunkSource) -> OpResult<u64> {
    let manifest = match source {
        ChunkSource::Inline(chunks) => return Ok(size_of_chunks(chunks)),
        ChunkSource::Manifest(id) => context.read::<ManifestRow>(&keys::manifest(tree, *id))?,
    };
    Ok(match manifest.map(|row| row.state) {
        Some(ManifestState::Unpublished { bytes, .. }) => bytes,
        // The operation refuses the command.
        _ => 0,
    })
}

/// The size of a manifest after the addition.
fn end_of(addition: &AddReferences) -> u64 {
    addition.first_offset.saturating_add(size_of_chunks(&addition.chunks))
}

fn size_of_chunks(chunks: &[ChunkRef]) -> u64 {
    chunks.iter().map(|reference| u64::from(reference.chunk.size)).sum()
}

fn size_of_content(content: &NewContent) -> u64 {
    match content {
        NewContent::Empty => 0,
        NewContent::Chunk(reference) => reference.chunk.size.into(),
        NewContent::Manifest { size, .. } => *size,
    }
}
