//! Decides whether an imported content is still readable by its importer. A revocation writes only one
//! marker, so the rows of [`crate::features::charging::shared`] outlive it and are filtered when they are
//! listed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{ContentHash, ShareId, TenantId};

use crate::contents::imports::{is_share_revoked, is_unrevoked};
use crate::contents::leaves;
use crate::limits::IMPORTER_SCAN_ROWS_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::charging::{ImportedRow, ShareType};
use crate::schema::s3::objects::history_under;
use crate::schema::shares::{ShareRow, share};
use crate::schema::values::{Content, EntryRow, Row};
use crate::schema::{keys, saved};

/// Maps each content of a tenant's revocable files to the shares that it came from. `None` represents a
/// revoked share.
type SharesByContent = BTreeMap<ContentHash, BTreeSet<Option<ShareId>>>;

/// The revocation checks of one query.
pub(super) struct Revocations<'r> {
    rows: &'r dyn Rows,
    scanned: BTreeMap<TenantId, SharesByContent>,
    rows_left: usize,
}

impl<'r> Revocations<'r> {
    pub fn new(rows: &'r dyn Rows) -> Self {
        Self { rows, scanned: BTreeMap::new(), rows_left: IMPORTER_SCAN_ROWS_MAX }
    }

    /// Returns the type of a share that still gives `importer` the content, or `None` if all are revoked.
    pub fn active_share_type(
        &mut self,
        owner: TenantId,
        importer: TenantId,
        hash: &ContentHash,
        row: &ImportedRow,
    ) -> Result<Option<ShareType>, RowsError> {
        if row.sources.is_empty() {
            // The row does not list its shares, so find them in the importer's entries.
            let shares_by_content = match self.scanned.entry(importer) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(scan(self.rows, importer, &mut self.rows_left)?),
            };
            let Some(shares) = shares_by_content.get(hash).filter(|shares| shares.contains(&None)) else {
                return Ok(Some(row.first.share_type));
            };
            // Another owner's share must not count, or this owner would learn of it.
            for id in shares.iter().flatten() {
                if read::<ShareRow>(self.rows, &share(owner, *id))?.is_some() {
                    return Ok(Some(row.first.share_type));
                }
            }
            return Ok(None);
        }
        for source in &row.sources {
            if is_unrevoked(self.rows, source)? {
                return Ok(Some(source.share_type));
            }
        }
        Ok(None)
    }
}

/// Scans a tenant's revocable files. Returns an empty map if the budget `rows_left` runs out, because a file
/// that was not scanned could still be readable.
fn scan(rows: &dyn Rows, tenant: TenantId, rows_left: &mut usize) -> Result<SharesByContent, RowsError> {
    let mut imported = Vec::new();
    // Old versions, the trash and snapshots can be read too.
    for range in [keys::under(keys::entry(tenant, b"")), history_under(tenant, b""), saved::entries(tenant)] {
        rows.walk(&range, Order::Forward, &mut |_, value| {
            let entry = EntryRow::decode(value)?;
            imported.extend(entry.source_share().map(|share| (share, entry.content)));
            *rows_left = rows_left.saturating_sub(1);
            Ok(if *rows_left == 0 { Walk::Stop } else { Walk::Continue })
        })?;
    }
    let mut shares_by_content = SharesByContent::new();
    for (share, content) in imported {
        if *rows_left == 0 {
            break;
        }
        let is_unrevoked = !is_share_revoked(rows, share)?;
        let chunks = match content {
            Content::Chunk(chunk) => vec![chunk],
            Content::Manifest { id, .. } => {
                let chunks_with_offsets = leaves::chunks_from(rows, tenant, id, 0, *rows_left)?;
                *rows_left = rows_left.saturating_sub(chunks_with_offsets.len());
                chunks_with_offsets.into_iter().map(|(_, _, chunk)| chunk).collect()
            }
            Content::Directory | Content::Empty | Content::Link | Content::Mount => Vec::new(),
        };
        for chunk in chunks {
            shares_by_content.entry(chunk.hash).or_default().insert(is_unrevoked.then_some(share));
        }
    }
    Ok(if *rows_left == 0 { SharesByContent::new() } else { shares_by_content })
}
