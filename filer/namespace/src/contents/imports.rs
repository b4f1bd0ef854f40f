//! The records that tie an imported content to its owner and its share.

use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ShareId, TenantId};
use hay_common::model::Chunk;

use crate::command::Context;
use crate::limits::IMPORT_SOURCES_MAX;
use crate::rows::{OpResult, Rows, RowsError, meter, refuse};
use crate::schema::charging::{ContentRefRow, ImportedRow, SharedContentRow, Side, Source, shared_content};
use crate::schema::shares;

/// First state-machine version whose rows name the shares that a content was imported through.
pub const SOURCES_SINCE: u8 = 6;

/// Whether the files that were imported from `source` can still be read.
pub(crate) fn is_unrevoked(rows: &dyn Rows, source: &Source) -> Result<bool, RowsError> {
    source.revocable_share.map_or(Ok(true), |share| Ok(!is_share_revoked(rows, share)?))
}

/// Records that `importer` imported a content from `owner`, unless an unrevoked import from another owner is
/// already recorded.
pub(crate) fn record_import(
    context: &mut Context<'_, '_>,
    owner: TenantId,
    importer: TenantId,
    chunk: &Chunk,
    source: Source,
    reference_row: &mut ContentRefRow,
) -> Result<(), RowsError> {
    let has_sources = context.version >= SOURCES_SINCE;
    if context.version < meter::SINCE || (reference_row.from.is_some() && !has_sources) {
        return Ok(());
    }
    let first = SharedContentRow {
        size: chunk.size,
        share_type: source.share_type,
        since_ms: context.timestamp_ms(),
    };
    let mut row = ImportedRow { first, sources: has_sources.then_some(source).into_iter().collect() };
    if let Some(earlier_owner) = reference_row.from {
        let existing =
            context.read::<ImportedRow>(&shared_content(importer, Side::From, &chunk.hash, earlier_owner))?;
        let Some(existing) = existing.filter(|existing| !existing.sources.is_empty()) else { return Ok(()) };
        if earlier_owner == owner && existing.sources.contains(&source) {
            return Ok(());
        }
        let mut sources = Vec::new();
        for earlier_source in existing.sources {
            sources.extend(is_unrevoked(context.batch, &earlier_source)?.then_some(earlier_source));
        }
        match (sources.len(), earlier_owner == owner) {
            // All earlier shares are revoked, so this import replaces the earlier one.
            (0, _) => remove_import(context, earlier_owner, importer, &chunk.hash),
            // An unrevoked import from another owner stays recorded.
            (_, false) => return Ok(()),
            // The same owner has too many shares to list. An empty list means that they are unknown.
            (IMPORT_SOURCES_MAX.., true) => row = ImportedRow { first: existing.first, sources: Vec::new() },
            (_, true) => {
                row = ImportedRow { first: existing.first, sources: [sources, row.sources].concat() }
            }
        }
    }
    reference_row.from = Some(owner);
    // The importer has the content *from* the owner, and the owner gave it *to* the importer.
    context.batch.put(shared_content(importer, Side::From, &chunk.hash, owner), &row);
    context.batch.put(shared_content(owner, Side::To, &chunk.hash, importer), &row);
    Ok(())
}

/// Removes both index rows when the importer drops the content.
pub(crate) fn remove_import(
    context: &mut Context<'_, '_>,
    owner: TenantId,
    importer: TenantId,
    hash: &ContentHash,
) {
    // The importer had the content *from* the owner, and the owner gave it *to* the importer.
    context.batch.remove(shared_content(importer, Side::From, hash, owner));
    context.batch.remove(shared_content(owner, Side::To, hash, importer));
}

/// Whether a share was revoked, making its imported files unreadable.
pub(crate) fn is_share_revoked(rows: &dyn Rows, share: ShareId) -> Result<bool, RowsError> {
    Ok(rows.get(&shares::revoked_share(share))?.is_some())
}

/// Checks that a file is either not imported or comes from an unrevoked share. Other tenants (`is_foreign`)
/// may not read revocable files, because only the share's owner chooses its recipients.
///
/// # Errors
/// `share_withdrawn`; `forbidden` for other tenants.
pub(crate) fn check_import_readable(
    rows: &dyn Rows,
    source_share: Option<ShareId>,
    is_foreign: bool,
) -> OpResult<()> {
    match source_share {
        Some(_) if is_foreign => refuse(
            ErrorCode::Forbidden,
            "the file was imported from a revocable share; ask the share's owner for a reference",
        ),
        Some(share) if is_share_revoked(rows, share)? => refuse(
            ErrorCode::ShareWithdrawn,
            "the file was imported from a share that has been revoked; it can only be renamed, \
             replaced or deleted",
        ),
        Some(_) | None => Ok(()),
    }
}
