//! Files that are made of others: copies, several joined, or one with something appended or replaced (docs/design/large-files.md).
//!
//! Whoever makes one has looked at the others before, and counts on what they hold. Here is seen to it, in the same commit, that they are still what
//! they were, that the caller may still read them, and that what can be taken back of them can be taken back of the new one.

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

/// The version of what commands do from which on files are made of others.
pub const SINCE: u8 = 4;

/// Makes a file appear, or replaces it, that was made of others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compose {
    /// The put. Its content may be the very list of chunks that an original has.
    pub file: PutFile,
    /// What it was made of. Nothing, where it begins with new bytes alone.
    pub of: Vec<Original>,
}

/// A file of which another was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Original {
    /// As in [`Caller::tree`].
    pub tree: Option<TenantId>,
    /// Where it stands.
    pub path: String,
    /// What stood there when it was looked at.
    pub entry: EntryId,
    /// What that held.
    pub hash: ContentHash,
    /// When it was stored, in ms since 1970: it may have come again with another type or other metadata, and these go along.
    pub modified_ms: u64,
}

/// Applies it.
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

/// Whether an original is what it was, and open to the caller. Gives the share that it came by, where that can be withdrawn. `target`: whose tree the new
/// file is to stand in.
fn look_at(
    context: &Context<'_, '_>,
    (token, target): (TokenHash, TenantId),
    original: &Original,
) -> Applied<Option<ShareId>> {
    let visitor = visit(context.batch, Caller { token, tree: original.tree })?;
    let tenant = visitor.who.tenant;
    // The batch looks through the lens of the target's tree already.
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

/// Has a new list of chunks say by which share it came. One that another file has already says so, but not how secret its chunks are kept.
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
