//! Turns the metadata of a recovery point into that of a store without volumes.

use hay_common::ids::{BackupId, Cookie};
use hay_common::model::{CopyState, Location};
use hay_common::offsite::LossSite;
use hay_metadata::offsite::PlacedContent;

use super::{is_shippable, shipper_row};
use crate::contents::gc::is_held;
use crate::rows::log_state::supported_log_row;
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::encryption::encrypted_needle;
use crate::schema::keys::{self, Family, Key};
use crate::schema::losses::{VolumeLoss, volume_loss};
use crate::schema::offsite::{
    FetchRow, QueuedFetchRow, ReplicaCountRow, SavedKeyRow, ShipperRow, SourceRow, fetch_queue,
    replica_count, saved_key, shipper, source,
};
use crate::schema::values::{CopyRow, Counters, GcCountersRow, LogTimeRow, RestoredRow, Row, STATE_VERSION};

/// These rows describe the lost store's log, gateways, volumes or key file.
const OMITTED: [Family; 15] = [
    Family::Applied,
    Family::Session,
    Family::SessionExpiry,
    Family::Answer,
    Family::Backup,
    Family::Marked,
    Family::Pinned,
    Family::VolumeLoss,
    Family::VolumeFence,
    Family::MergeQueue,
    Family::WeakCopy,
    Family::Residue,
    Family::ShipQueue,
    Family::FetchQueue,
    Family::SavedKey,
];

/// Where the metadata comes from.
pub struct Origin {
    /// See [`SourceRow::bucket`].
    pub bucket: Vec<u8>,
    pub url: String,
    pub point: (u32, u128),
    /// The timeline that the restored store may succeed, or 0.
    pub timeline: u128,
    /// See [`RestoredRow::incarnation`].
    pub incarnation: u128,
}

/// The contents of a restored store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// The copies in data objects.
    pub copies: u64,
    pub bytes: u64,
    /// Referenced copies that the lost store could not read, and so never shipped.
    pub unshipped: u64,
    /// Referenced copies whose object is missing or too short.
    pub missing: u64,
    /// The one of those that was shipped first.
    pub first_missing: Option<PlacedContent>,
    /// The fingerprint of the seed for which the original store awaited a confirmation.
    pub unconfirmed_key: Option<String>,
}

/// Writes a row, or removes it.
pub type Write<'w> = dyn FnMut(Key, Option<Vec<u8>>) -> Result<(), RowsError> + 'w;

/// Points every copy at the bucket, and queues it for fetching. `is_listed` tells whether the bucket has it.
pub fn detach(
    rows: &dyn Rows,
    origin: Origin,
    is_listed: &dyn Fn(&PlacedContent) -> bool,
    write: &mut Write<'_>,
) -> Result<Contents, RowsError> {
    let unsaved_key = read::<SavedKeyRow>(rows, &saved_key())?.filter(|row| !row.is_saved);
    for family in OMITTED {
        rows.walk(&keys::all(family), Order::Forward, &mut |key, _| {
            write(key.to_vec(), None).map(|()| Walk::Continue)
        })?;
    }
    let mut counters = Counters { sessions: 0, ..read(rows, &keys::counters())?.unwrap_or_default() };
    let contents = detach_copies(rows, &mut counters, is_listed, write)?;
    let collected = read(rows, &keys::gc_counters())?.unwrap_or_default();
    let Origin { bucket, url, point, timeline, incarnation } = origin;
    // A store that takes over is meant to continue the copy, so it reports a start without the setting. A drill has no copy.
    let url = (timeline != 0).then_some(url);
    let log_row = LogTimeRow { ship_epoch: None, ..supported_log_row(rows, STATE_VERSION)? };
    for (key, value) in [
        (keys::counters(), counters.encode()),
        (keys::gc_counters(), GcCountersRow { marked: 0, marked_bytes: 0, ..collected }.encode()),
        (keys::log_time(), log_row.encode()),
        (keys::restored(), RestoredRow { backup: BackupId::from_random(incarnation), incarnation }.encode()),
        (
            shipper(),
            ShipperRow { epoch: shipper_row(rows)?.epoch, url, timeline, ..ShipperRow::default() }.encode(),
        ),
        (source(), SourceRow { bucket, point, copies: contents.copies, bytes: contents.bytes }.encode()),
    ] {
        write(key, Some(value))?;
    }
    if let Some(row) = read(rows, &replica_count())? {
        write(replica_count(), Some(ReplicaCountRow { is_pending: true, ..row }.encode()))?;
    }
    Ok(Contents { unconfirmed_key: unsaved_key.map(|row| row.fingerprint), ..contents })
}

fn detach_copies(
    rows: &dyn Rows,
    counters: &mut Counters,
    is_listed: &dyn Fn(&PlacedContent) -> bool,
    write: &mut Write<'_>,
) -> Result<Contents, RowsError> {
    let mut contents = Contents::default();
    rows.walk(&keys::all(Family::Copy), Order::Forward, &mut |key, value| {
        let (hash, id) = keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy))?;
        let mut row = CopyRow::decode(value)?;
        if matches!(row.copy.location, Location::Staged { .. }) {
            return Ok(Walk::Continue);
        }
        let placed = row.placed(hash).filter(|_| is_shippable(&hash, &row.copy));
        let is_in_bucket = placed.as_ref().is_some_and(is_listed);
        let is_lacking = !is_in_bucket && is_held(rows, id)?;
        if is_lacking && row.copy.state != CopyState::Abandoned {
            *if placed.is_some() { &mut contents.missing } else { &mut contents.unshipped } += 1;
            let missing = contents.first_missing.into_iter().chain(placed);
            contents.first_missing = missing.min_by_key(|content| content.placement.object);
        }
        // A copy whose object is missing may still be in a volume that has survived.
        let may_survive = is_lacking && row.copy.state == CopyState::Live;
        if let Some(content) = placed.filter(|_| is_in_bucket || may_survive) {
            let origin = (row.copy.state == CopyState::Live).then_some(row.copy.location);
            let queued = QueuedFetchRow { fetch: FetchRow { content, copy: id }, origin };
            write(fetch_queue(&content.placement), Some(queued.encode()))?;
            // The bucket may have a copy that the volumes had lost.
            row.copy.state = CopyState::Live;
            row.copy.location = Location::Offsite(content.placement);
            contents.copies += 1;
            contents.bytes += u64::from(content.stored_bytes);
        } else if is_lacking {
            (row.copy.location, row.shipment) =
                (Location::Volume { volume: LossSite::Offsite.into(), cookie: Cookie(0) }, None);
            let loss = VolumeLoss::suspected("the off-site copy lacked these contents");
            write(volume_loss(LossSite::Offsite.into()), Some(loss.encode()))?;
        } else {
            counters.copies = counters.copies.saturating_sub(1);
            counters.copy_bytes = counters.copy_bytes.saturating_sub(row.copy.stored_bytes.into());
            if let Some(params) = row.copy.codec.encryption_params() {
                write(encrypted_needle(params.needle, id), None)?;
            }
            return write(key.to_vec(), None).map(|()| Walk::Continue);
        }
        write(key.to_vec(), Some(row.encode())).map(|()| Walk::Continue)
    })?;
    Ok(contents)
}
