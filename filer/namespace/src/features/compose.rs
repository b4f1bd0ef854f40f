//! Server-side copy, concatenation, append and patch: files built from existing files
//! (docs/design/contents.md).
//!
//! The gateway reads the sources first and relies on their contents. The final commit verifies that they are
//! unchanged and still readable by the caller. If a source came from a revocable share, the new file inherits
//! that share.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ManifestId, ShareId, TenantId};
use hay_common::limits::COMPOSED_PARTS_MAX;
use hay_metadata::labels::{Labels, NewLabels};
use hay_metadata::s3::S3Action;

use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::{Context, NewContent, PutFile, TokenHash};
use crate::contents::imports::check_import_readable;
use crate::contents::{encryption, quota};
use crate::features::leases::handles::readable_entry;
use crate::rows::{OpResult, Rows, TreeView, refuse};
use crate::schema::keys;
use crate::schema::values::{Answer, EntryRow, ManifestRow, ManifestState};
use crate::tree::{labels, put};

pub use hay_metadata::files::{Compose, SourceFile};

/// First state-machine version that can build files from existing files.
pub const SINCE: u8 = 4;

/// Verifies the sources and commits the new file.
pub(crate) fn compose(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    request: &Compose,
) -> OpResult<Answer> {
    compose_with(context, requester, request, |context, source| {
        check_source(context, token, requester.auth.tenant, source, &request.file)
    })
}

/// Like [`compose`], if the sources are in the requester's tree, and this command has authorised reading them.
pub(crate) fn compose_authorized(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    request: &Compose,
) -> OpResult<Answer> {
    compose_with(context, requester, request, |context, source| {
        check_authorized_source(
            context,
            context.batch,
            requester,
            requester.auth.tenant,
            source,
            &request.file,
        )
    })
}

fn compose_with(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    request: &Compose,
    check: impl Fn(&Context<'_, '_>, &SourceFile) -> OpResult<CheckedSource>,
) -> OpResult<Answer> {
    let auth = &requester.auth;
    if request.sources.len() > COMPOSED_PARTS_MAX {
        let text =
            format!("a file can be composed from at most {COMPOSED_PARTS_MAX} source files per request");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let mut source_share = None;
    for source in &request.sources {
        let checked = check(context, source)?;
        if let Some(labels) = checked.labels {
            inherit_labels(context, requester, &request.file.path, labels)?;
        }
        match (source_share, checked.share) {
            (Some(one), Some(other)) if one != other => {
                let text = "the source files were imported from different revocable shares; use \
                     files from only one share";
                return refuse(ErrorCode::Forbidden, text);
            }
            (previous, found) => source_share = previous.or(found),
        }
    }
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    if let NewContent::Manifest { id, .. } = request.file.content {
        prepare_manifest(context, auth.tenant, id, &request.file.path, source_share)?;
    }
    put::put_with_share(context, auth, &request.file, &request.file.content, &usage_before, source_share)
}

/// Leaves out tags that the caller may not set, because it could copy the file before copies had tags.
fn inherit_labels(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    path: &str,
    mut labels: Labels,
) -> OpResult<()> {
    if Denials::new(context.batch, requester).denies_tags(path, labels.tags.as_deref().unwrap_or_default())? {
        labels.tags = None;
    }
    context.labels = Some(NewLabels::Stated(labels));
    Ok(())
}

pub(super) struct CheckedSource {
    /// The revocable share that it came from.
    pub(super) share: Option<ShareId>,
    /// Set if the new file inherits them.
    labels: Option<Labels>,
}

/// Checks that a source is unchanged and that the caller may read it. `target` is the tree of the new `file`.
pub(super) fn check_source(
    context: &Context<'_, '_>,
    token: TokenHash,
    target: TenantId,
    source: &SourceFile,
    file: &PutFile,
) -> OpResult<CheckedSource> {
    let requester = identify(context.batch, context.caller(token, source.tree))?;
    let tenant = requester.auth.tenant;
    // The batch already applies the pending-rename overlay of the target's tree.
    let other_tree = if tenant == target { None } else { Some(TreeView::new(context.batch, tenant)?) };
    let rows: &dyn Rows = match &other_tree {
        Some(tree) => tree,
        None => context.batch,
    };
    requester.authorize(rows, RequiredAccess::Read(&source.path), context.wall_ms.max(context.log_ms))?;
    check_authorized_source(context, rows, &requester, target, source, file)
}

/// The checks of [`check_source`] that follow its access check. `rows` are those of the requester's tree.
fn check_authorized_source(
    context: &Context<'_, '_>,
    rows: &dyn Rows,
    requester: &Requester,
    target: TenantId,
    source: &SourceFile,
    file: &PutFile,
) -> OpResult<CheckedSource> {
    let tenant = requester.auth.tenant;
    let entry = readable_entry(rows, &requester.auth, &source.path)?.filter(|entry| entry.id == source.entry);
    let is_unchanged = |entry: &EntryRow| {
        entry.content.hash() == Some(source.hash) && entry.modified_ms == source.modified_ms
    };
    let Some(entry) = entry.filter(is_unchanged) else {
        let text = format!("source file {:?} changed during the copy; try again", source.path);
        return refuse(ErrorCode::SourceChanged, text);
    };
    // The new file would have the ciphertext without the nonces that decrypt it.
    if entry.is_ciphertext() {
        let text = format!(
            "{:?} is encrypted with a customer's key (SSE-C) and cannot be copied or modified through the \
             native API; use S3's CopyObject with that key",
            source.path
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let mut denials = Denials::new(rows, requester);
    denials.check(S3Action::GetObject, &source.path, Some(&entry))?;
    let source_share = entry.source_share();
    check_import_readable(rows, source_share, requester.is_foreign())?;
    if source_share.is_some() && tenant != target {
        let text = format!(
            "{:?} was imported from a revocable share and cannot be copied out of this tree",
            source.path
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    if context.labels != Some(NewLabels::OfSource) {
        return Ok(CheckedSource { share: source_share, labels: None });
    }
    let mut labels = labels::of_entry(&mut denials, &source.path, &entry)?;
    labels.runs_scripts &= labels::content_type(&entry.attributes) == file.content_type.as_deref();
    Ok(CheckedSource { share: source_share, labels: Some(labels) })
}

/// Records `source_share` in a new manifest. A manifest that another file uses already records its share, but
/// not whether its chunks are encrypted, so it is refused where encryption is required.
fn prepare_manifest(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    path: &str,
    source_share: Option<ShareId>,
) -> OpResult<()> {
    let key = keys::manifest(tenant, id);
    let Some(row) = context.read::<ManifestRow>(&key)? else { return Ok(()) };
    if matches!(row.state, ManifestState::Unpublished { .. }) {
        if source_share.is_some() {
            context.batch.put(key, &ManifestRow { source_share, ..row });
        }
        return Ok(());
    }
    if encryption::required_mode(context.batch, tenant, Some(path))? > Encryption::None {
        let text = "the target directory requires encryption, and the source's chunks are not known to \
             be encrypted";
        return refuse(ErrorCode::CopyGone, text);
    }
    Ok(())
}
