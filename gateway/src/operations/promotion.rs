//! Has the volume servers keep promoted copies of a directory's chunks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_api::DirectoryPromotion;
use hay_common::error::Failure;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::model::Location;
use hay_common::tiers::{PinOutcome, Tier};

use super::directory_chunks::DirectoryChunks;
use crate::app::App;
use crate::transfer::download::tiers::needle;

/// A needle, and the bytes of the file that it holds.
type SizedNeedle = ((NeedleKey, Cookie), u64);

/// Promotes one page. Each server gets all of the page's needles in a volume at once, so that it can read them in
/// their stored order.
pub(crate) async fn promote(
    app: &App,
    page: DirectoryChunks,
    duration: Duration,
) -> Result<DirectoryPromotion, Failure> {
    let DirectoryChunks { files, chunks, unreadable_bytes, next } = page;
    let next = next.map(|cursor| cursor.to_string());
    let mut totals = DirectoryPromotion { files, unreadable_bytes, next, ..DirectoryPromotion::default() };
    let mut by_volume: BTreeMap<VolumeId, Vec<SizedNeedle>> = BTreeMap::new();
    for located in chunks {
        let bytes = u64::from(located.chunk.size);
        match needle(&located) {
            Some(needle) => {
                by_volume.entry(needle.volume).or_default().push(((needle.key, needle.cookie), bytes))
            }
            // No volume holds it until the restore has fetched it.
            None if matches!(located.copy.location, Location::Offsite(_)) => totals.unreadable_bytes += bytes,
            None => totals.already_hot_bytes += bytes,
        }
    }
    for (volume, needles) in by_volume {
        let info = app.deps.master.volume(volume).await?;
        if Tier::from_label(&info.tier).is_none_or(|tier| tier == Tier::Hot) {
            totals.already_hot_bytes += needles.iter().map(|(_, bytes)| bytes).sum::<u64>();
            continue;
        }
        let mut seen = BTreeSet::new();
        let names: Vec<_> = needles.iter().map(|(name, _)| *name).filter(|name| seen.insert(*name)).collect();
        let outcomes = app.reads.deps.volumes.pin(&info.addresses(), volume, &names, duration).await?;
        for (name, bytes) in needles {
            match outcomes.get(&name) {
                Some(PinOutcome::Pinned) => totals.promoted_bytes += bytes,
                Some(PinOutcome::NoSpace) => totals.no_space_bytes += bytes,
                Some(PinOutcome::Unreadable | PinOutcome::Pending) | None => totals.unreadable_bytes += bytes,
            }
        }
    }
    Ok(totals)
}
