//! Keeps new copies out of wholly abandoned volumes (docs/design/recovery.md).
//!
//! Volume servers ignore the expiry of a write lease, so a writer can still append to a volume that the masters have
//! dropped. No reader would find those needles. A *fence* is a row that makes every command refuse to use them. If
//! the volume returns, they are collected as unused copies or as orphans.
//!
//! A write that commits before the fence is listed as lost, like the volume's other files. The leading filer lifts
//! a fence when the volume is in the map and not offline, as after an adoption. It also fences a missing volume
//! that an older release abandoned, if the metadata has copies in it.

use hay_common::ids::VolumeId;
use hay_common::model::{Copy, Location};

use crate::command::Context;
use crate::rows::{Order, Rows, RowsError, collect_keys};
use crate::schema::keys::{self, Family, Key};
use crate::schema::losses::{volume_fence, volume_in};

/// First state-machine version with fences.
pub const SINCE: u8 = 23;

pub fn is_fenced(rows: &dyn Rows, volume: VolumeId) -> Result<bool, RowsError> {
    Ok(rows.get(&volume_fence(volume))?.is_some())
}

/// All fenced volumes, in id order.
pub fn all(rows: &dyn Rows) -> Result<Vec<VolumeId>, RowsError> {
    let found = collect_keys(rows, &keys::all(Family::VolumeFence), Order::Forward, usize::MAX)?;
    let parse = |key: &Key| volume_in(key).ok_or_else(|| RowsError::truncated_key(Family::VolumeFence));
    found.iter().map(parse).collect()
}

/// The key of the fence that would cover `copy`.
pub(crate) fn key_of(copy: &Copy) -> Option<Key> {
    match copy.location {
        Location::Volume { volume, .. } => Some(volume_fence(volume)),
        Location::Staged { .. } | Location::Offsite(_) => None,
    }
}

/// Whether a command must not use `copy`, because its volume is fenced.
pub(crate) fn covers(context: &Context<'_, '_>, copy: &Copy) -> Result<bool, RowsError> {
    key_of(copy).filter(|_| context.version >= SINCE).map_or(Ok(false), |key| context.exists(&key))
}
