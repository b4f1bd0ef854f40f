//! Chooses between a stored copy and the bytes of an upload (docs/design/recovery.md).
//!
//! The metadata cannot know whether a needle is intact. A gateway omits an upload's bytes only after it has verified
//! the copy that [`existing_copy`] names. A command that brings bytes has no such proof, so they replace the tenant's
//! copy.
//!
//! A write without bytes, such as a server-side copy, an append or an upload's completion, reads nothing of the
//! chunks that it keeps. It fails on a copy that is known to be unreadable. Two kinds of write succeed although
//! their files are then listed as lost:
//!
//! - an import from a share, so that one file does not stop the others;
//! - a file whose first 16,384 chunks are readable, because a command checks no more.

use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::ids::{ContentHash, TenantId};
use hay_common::model::Copy;

use crate::access::permissions::identify;
use crate::command::{Caller, Context};
use crate::contents::cross_tenant::find_shareable_copy;
use crate::contents::{encryption, losses};
use crate::rows::{OpResult, Rows, RowsError, read};
use crate::schema::keys;
use crate::schema::values::{ContentRefRow, CopyRow};

/// First state-machine version in which the bytes of an upload replace a copy that has no known fault.
pub const SINCE: u8 = 28;

/// The copy on which a write without bytes would rely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExistingCopy {
    pub copy: Copy,
    /// The secret that the tenant needs to read the copy, if it is encrypted.
    pub secret: Option<WrappedKey>,
}

/// Returns the tenant's copy of a content, or else the one that deduplication across tenants would give it.
pub fn existing_copy(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<ExistingCopy>, RowsError> {
    let copy = match own_copy(rows, tenant, hash)? {
        None => find_shareable_copy(rows, hash)?.map(|(copy, _)| copy),
        own => own,
    };
    let Some(copy) = copy else { return Ok(None) };
    let secret = encryption::key_material_for(rows, tenant, hash, &copy)?.map(|material| material.key);
    Ok(Some(ExistingCopy { copy, secret }))
}

/// Returns the [existing copies](existing_copy) of these contents, and the secrets of those that are encrypted.
///
/// # Errors
/// `unauthenticated`.
pub fn copies_and_secrets(
    rows: &dyn Rows,
    caller: Caller,
    hashes: impl IntoIterator<Item = ContentHash>,
) -> OpResult<(Vec<Copy>, Vec<WrappedKey>)> {
    Ok(copies_and_secrets_of(rows, identify(rows, caller)?.auth.tenant, hashes)?)
}

/// Like [`copies_and_secrets`], for a given tenant.
pub(crate) fn copies_and_secrets_of(
    rows: &dyn Rows,
    tenant: TenantId,
    hashes: impl IntoIterator<Item = ContentHash>,
) -> Result<(Vec<Copy>, Vec<WrappedKey>), RowsError> {
    let (mut copies, mut secrets) = (Vec::new(), Vec::new());
    for hash in hashes {
        if let Some(existing) = existing_copy(rows, tenant, &hash)? {
            copies.push(existing.copy);
            secrets.extend(existing.secret);
        }
    }
    Ok((copies, secrets))
}

pub(crate) fn own_copy(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<Copy>, RowsError> {
    let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))? else {
        return Ok(None);
    };
    Ok(read::<CopyRow>(rows, &keys::copy(hash, reference_row.copy))?.map(|row| row.copy))
}

/// Whether the tenant keeps its `current` copy, although a write that needs `min_mode` has stored a `new` one.
pub(crate) fn keeps_current(
    context: &Context<'_, '_>,
    current: &Copy,
    new: &Copy,
    min_mode: Encryption,
) -> Result<bool, RowsError> {
    let (current_mode, new_mode) = (current.codec.encryption(), new.codec.encryption());
    // The filer asks each upload for the encryption of the current copy. A copy with a stricter one was therefore
    // stored during this upload.
    let is_preferred = context.version < SINCE || new_mode < current_mode;
    Ok(is_preferred && current_mode >= min_mode.max(new_mode) && losses::is_trusted(context.batch, current)?)
}
