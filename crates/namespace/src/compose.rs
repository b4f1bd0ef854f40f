//! Server-side copy, concatenation, append and patch: files built from existing files
//! (docs/design/large-files.md).
//!
//! The gateway reads the sources first and relies on their contents. The final commit verifies that they are
//! unchanged and still readable by the caller. If a source came from a revocable share, the new file inherits
//! that share.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, EntryId, ManifestId, ShareId, TenantId};
use hay_common::limits::COMPOSED_PARTS_MAX;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::command::{Caller, NewContent, PutFile, TokenHash};
use super::directory::entry_at;
use super::moves::Tree;
use super::permissions::{Need, visit};
use super::rows::Rows;
use super::shares::may_be_read;
use super::{encryption, put, quota};
use crate::schema::keys;
use crate::schema::values::{Answer, EntryRow, ManifestRow, ManifestState, TokenRow};

/// First state-machine version that can build files from existing files.
pub const SINCE: u8 = 4;

/// Creates or replaces a file that was built from existing files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compose {
    /// The new file. Its content may be the same manifest as a source's.
    pub file: PutFile,
    /// The source files. Empty if the file consists only of new bytes.
    pub of: Vec<Original>,
}

/// A source file, as the gateway read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Original {
    /// As in [`Caller::tree`].
    pub tree: Option<TenantId>,
    pub path: String,
    /// The entry that was at `path`.
    pub entry: EntryId,
    /// The entry's content hash.
    pub hash: ContentHash,
    /// The modification time, in ms since the Unix epoch. The same content may have been stored again with
    /// another media type or user metadata, which the new file inherits.
    pub modified_ms: u64,
}

/// Verifies the sources and commits the new file.
pub(super) fn compose(
    context: &mut Context<'_, '_>,
    (token, who): (TokenHash, &TokenRow),
    wanted: &Compose,
) -> Applied<Answer> {
    if wanted.of.len() > COMPOSED_PARTS_MAX {
        let text = format!("a file is made of at most {COMPOSED_PARTS_MAX} others at once");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let mut came_by = None;
    for original in &wanted.of {
        match (came_by, look_at(context, (token, who.tenant), original)?) {
            (Some(one), Some(other)) if one != other => {
                let text = "these files came by several shares, each of which can be withdrawn by itself: make a file of those of one";
                return refuse(ErrorCode::Forbidden, text);
            }
            (known, found) => came_by = known.or(found),
        }
    }
    let before = quota::usage(context.batch, who.tenant)?;
    if let NewContent::Manifest { id, .. } = wanted.file.content {
        prepare_list(context, who.tenant, (id, &wanted.file.path), came_by)?;
    }
    put::put_given(context, who, (&wanted.file, &wanted.file.content), (&before, came_by))
}

/// Checks that a source is unchanged and that the caller may read it. Returns the revocable share that it
/// came from, if any. `target` is the tree of the new file.
fn look_at(
    context: &Context<'_, '_>,
    (token, target): (TokenHash, TenantId),
    original: &Original,
) -> Applied<Option<ShareId>> {
    let visitor = visit(context.batch, Caller { token, tree: original.tree })?;
    let tenant = visitor.who.tenant;
    // The batch already applies the pending-rename overlay of the target's tree.
    let elsewhere = if tenant == target { None } else { Some(Tree::of(context.batch, tenant)?) };
    let rows: &dyn Rows = match &elsewhere {
        Some(tree) => tree,
        None => context.batch,
    };
    visitor.may(rows, Need::Read(&original.path), context.wall_ms.max(context.log_ms))?;
    let there = entry_at(rows, tenant, &original.path)?.filter(|there| there.id == original.entry);
    let is_same = |there: &EntryRow| {
        there.content.hash() == Some(original.hash) && there.modified_ms == original.modified_ms
    };
    let Some(there) = there.filter(is_same) else {
        let text = format!("{:?} was changed while another file was being made of it", original.path);
        return refuse(ErrorCode::SourceChanged, text);
    };
    let came_by = there.came_by();
    may_be_read(rows, came_by, visitor.is_stranger())?;
    if came_by.is_some() && tenant != target {
        let text = format!(
            "{:?} came from another tenant, which alone can give it on: no copy of it leaves this tree",
            original.path
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(came_by)
}

/// Tags a new manifest with the share that it came from. A manifest that another file uses is already tagged,
/// but it does not record whether its chunks are encrypted, so it is refused where encryption is required.
fn prepare_list(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (id, path): (ManifestId, &str),
    came_by: Option<ShareId>,
) -> Applied<()> {
    let key = keys::manifest(tenant, id);
    let Some(row) = context.read::<ManifestRow>(&key)? else { return Ok(()) };
    if matches!(row.state, ManifestState::Unpublished { .. }) {
        if came_by.is_some() {
            context.batch.put(key, &ManifestRow { came_by, ..row });
        }
        return Ok(());
    }
    if encryption::wanted(context.batch, tenant, Some(path))? > Encryption::None {
        let text = "contents there are encrypted, and nobody knows whether those of this file are";
        return refuse(ErrorCode::CopyGone, text);
    }
    Ok(())
}
