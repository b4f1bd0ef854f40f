//! Queries for comparing the metadata with the volumes: which needles are orphans, and which copies should
//! exist.
//!
//! `hay fsck --cluster` counts a needle as an orphan only after two days, by both log time and the filer's clock.
//!
//! The check also reads the first byte of each referenced copy, which is lost if every replica reports it missing or
//! corrupt. Comparing one hash of each volume's needle names instead would need metadata ordered by volume, which would
//! slow every write.

use hay_common::ids::{ContentHash, Cookie, NeedleKey, VolumeId};
use hay_common::model::{Copy, Location};

use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::encryption::{EncryptedNeedleRow, encrypted_copy, encrypted_needles};
use crate::schema::keys::{self, Family};
use crate::schema::values::{CopyRow, Row, TenantRow};

/// Returns, for each of a volume's needles, whether a copy's row refers to it.
pub fn needles_referenced(
    rows: &dyn Rows,
    volume: VolumeId,
    needles: &[(NeedleKey, Cookie)],
) -> Result<Vec<bool>, RowsError> {
    needles.iter().map(|(key, cookie)| Ok(copy_of_needle(rows, volume, *key, *cookie)?.is_some())).collect()
}

/// Returns the copy whose row refers to a needle, with its content's hash.
pub fn copy_of_needle(
    rows: &dyn Rows,
    volume: VolumeId,
    key: NeedleKey,
    cookie: Cookie,
) -> Result<Option<(ContentHash, Copy)>, RowsError> {
    let location = Location::Volume { volume, cookie };
    let mut found = None;
    rows.walk(&keys::copies_of_key(key), Order::Forward, &mut |key, value| {
        let copy = CopyRow::decode(value)?.copy;
        if copy.codec.encryption_params().is_none() && copy.location == location {
            found = Some((keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy))?.0, copy));
        }
        Ok(if found.is_some() { Walk::Stop } else { Walk::Continue })
    })?;
    if found.is_some() {
        return Ok(found);
    }
    // An encrypted needle's key does not reveal its content hash, so use the needle index.
    let mut copies = Vec::new();
    rows.walk(&encrypted_needles(key), Order::Forward, &mut |key, value| {
        let copy = encrypted_copy(key).ok_or_else(|| RowsError::truncated_key(Family::EncryptedNeedle))?;
        copies.push((EncryptedNeedleRow::decode(value)?.hash, copy));
        Ok(Walk::Continue)
    })?;
    for (hash, copy) in copies {
        let row = read::<CopyRow>(rows, &keys::copy(&hash, copy))?;
        if let Some(row) = row.filter(|row| row.copy.location == location) {
            return Ok(Some((hash, row.copy)));
        }
    }
    Ok(None)
}

/// Copies, and the last content hash as a cursor (`None` at the end).
pub type CopyPage = (Vec<(ContentHash, Copy)>, Option<ContentHash>);

/// Returns about `max` copies of the contents after `after`. A content's copies are never split across pages.
pub fn copies_after(rows: &dyn Rows, after: Option<ContentHash>, max: usize) -> Result<CopyPage, RowsError> {
    let all = keys::all(Family::Copy);
    let from = after.map_or(all.start, |hash| keys::copies(&hash).end);
    let (mut copies, mut last, mut more) = (Vec::new(), None, false);
    rows.walk(&(from..all.end), Order::Forward, &mut |key, value| {
        let (hash, _) = keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy))?;
        if copies.len() >= max && last != Some(hash) {
            more = true;
            return Ok(Walk::Stop);
        }
        last = Some(hash);
        copies.push((hash, CopyRow::decode(value)?.copy));
        Ok(Walk::Continue)
    })?;
    Ok((copies, last.filter(|_| more)))
}

/// Whether the metadata existed at the wall-clock time `ms`, judging by its oldest tenant.
pub fn existed_at(rows: &dyn Rows, ms: u64) -> Result<bool, RowsError> {
    let mut existed = false;
    rows.walk(&keys::all(Family::Tenant), Order::Forward, &mut |_, value| {
        existed = TenantRow::decode(value)?.created_ms <= ms;
        Ok(if existed { Walk::Stop } else { Walk::Continue })
    })?;
    Ok(existed)
}
