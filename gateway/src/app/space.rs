//! Accounts for the bytes in the volumes, by comparing the masters' totals with the filers' counters.
//!
//! Needles that the metadata does not count are orphans, but also writes that are not committed yet and
//! deletions that the volume servers have not reported yet. They are therefore called orphans only once both
//! sides have stopped changing, which takes two requests for the status.

use std::time::Duration;

use hay_api::{OffsiteStatus, SpaceUse};
use hay_cluster_client::filer::FilerStatus;
use hay_cluster_client::master::VolumeInfo;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use parking_lot::Mutex;

use crate::app::App;
use crate::limits::{SPACE_PAGES_MAX, SPACE_RECOUNT_EVERY, SPACE_SETTLE_TIME};

// The overhead of the volume format; see docs/formats/volumes.md.
const SUPERBLOCK_BYTES: u64 = 4096;
/// A header, one checksum, padding, and the header of a batch.
const NEEDLE_OVERHEAD_BYTES: u64 = 72;
const BYTES_PER_CHECKSUM_BYTE: u64 = 16 << 10;

/// The totals of the volumes and of the metadata at about the same time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    size_bytes: u64,
    garbage_bytes: u64,
    needles: u64,
    /// An upper estimate of the bytes that the format adds to the live needles.
    overhead_bytes: u64,
    /// The copies that the metadata locates in volumes, including the queued and the marked ones.
    copies: u64,
    copy_bytes: u64,
    queued: u64,
    /// `None` if the filer has not measured them.
    queued_bytes: Option<u64>,
    marked: u64,
    marked_bytes: u64,
}

impl Totals {
    /// `abandoned` copies have no needle. They are assumed to be of average size.
    fn with_metadata(self, filer: &FilerStatus, abandoned: u64, offsite: Option<&OffsiteStatus>) -> Self {
        let (unfetched, unfetched_bytes) =
            offsite.map_or((0, 0), |status| (status.unfetched, status.unfetched_bytes));
        let copies = filer.copies.saturating_sub(filer.staging.contents + unfetched);
        let copy_bytes = filer.copy_bytes.saturating_sub(filer.staging.bytes + unfetched_bytes);
        Self {
            copies: copies.saturating_sub(abandoned),
            copy_bytes: copy_bytes.saturating_sub((copy_bytes / copies.max(1)).saturating_mul(abandoned)),
            queued: filer.delete_queue,
            marked: filer.garbage.marked,
            marked_bytes: filer.garbage.marked_bytes,
            ..self
        }
    }

    /// Adds up the masters' volume map, unless that takes several calls and was done recently.
    pub(crate) async fn of_volumes(app: &App) -> Result<Self, Failure> {
        let now = app.deps.clock.monotonic();
        if now < app.space.0.lock().next_count {
            return Err(Failure::new(ErrorCode::Overloaded, "the volumes were added up recently"));
        }
        let (mut totals, mut after) = (Self::default(), VolumeId(0));
        for _ in 0..SPACE_PAGES_MAX {
            let page = app.deps.master.volumes(after, 0).await?;
            page.volumes.iter().for_each(|volume| totals.add(volume));
            after = page.volumes.last().map_or(after, |last| last.id);
            if !page.more {
                return Ok(totals);
            }
            app.space.0.lock().next_count = now + SPACE_RECOUNT_EVERY;
        }
        Err(Failure::new(ErrorCode::TooLarge, "there are too many volumes to add up"))
    }

    pub(crate) fn with_queued_bytes(self, queued_bytes: Option<u64>) -> Self {
        Self { queued_bytes, ..self }
    }

    fn add(&mut self, volume: &VolumeInfo) {
        let VolumeInfo { size_bytes, garbage_bytes, needles, .. } = *volume;
        let overhead_bytes = if volume.is_cold_or_coded() {
            // Such a volume's size counts nothing but the needles' data.
            0
        } else {
            SUPERBLOCK_BYTES.min(size_bytes)
                + needles * NEEDLE_OVERHEAD_BYTES
                + size_bytes.saturating_sub(garbage_bytes) / BYTES_PER_CHECKSUM_BYTE
        };
        // A volume server rounds the lengths of deleted needles up. The excess must not hide the orphans of
        // other volumes.
        let data_bytes = size_bytes.saturating_sub(overhead_bytes);
        self.garbage_bytes += if needles == 0 { data_bytes } else { garbage_bytes.min(data_bytes) };
        self.size_bytes += size_bytes;
        self.overhead_bytes += overhead_bytes;
        self.needles += needles;
    }

    fn account(&self, is_settled: bool) -> SpaceUse {
        let unmarked_bytes = self.copy_bytes.saturating_sub(self.marked_bytes);
        let unmarked = self.copies.saturating_sub(self.marked).max(1);
        let by_average =
            u128::from(unmarked_bytes) * u128::from(self.queued.min(unmarked)) / u128::from(unmarked);
        let queued_bytes =
            self.queued_bytes.or(by_average.try_into().ok()).unwrap_or(u64::MAX).min(unmarked_bytes);
        // The metadata counts more than the volumes hold while a report is late or a server is down.
        let mut rest = self.size_bytes;
        let mut take = |bytes: u64| {
            let taken = bytes.min(rest);
            rest -= taken;
            taken
        };
        let in_use_bytes = take(unmarked_bytes - queued_bytes);
        let awaiting_collection_bytes = take(queued_bytes + self.marked_bytes);
        // Garbage and overhead are upper estimates, but each unrecorded needle has at least one byte.
        let unrecorded_min = take(self.needles.saturating_sub(self.copies));
        let garbage_bytes = take(self.garbage_bytes);
        let overhead_bytes = take(if unrecorded_min > 0 { self.overhead_bytes } else { u64::MAX });
        let rest = rest + unrecorded_min;
        SpaceUse {
            total_bytes: self.size_bytes,
            in_use_bytes,
            awaiting_collection_bytes,
            garbage_bytes,
            orphan_bytes: if is_settled { rest } else { 0 },
            unconfirmed_bytes: if is_settled { 0 } else { rest },
            overhead_bytes,
        }
    }

    /// The totals that uploads and deletions of needles change.
    fn activity(&self) -> [u64; 4] {
        [self.size_bytes, self.garbage_bytes, self.needles, self.copies]
    }
}

/// The last totals that this gateway read. Times are on the monotonic clock.
#[derive(Debug, Clone, Copy)]
struct Reading {
    totals: Totals,
    at: Duration,
    unchanged_since: Duration,
}

impl Reading {
    fn after(last: Option<Self>, totals: Totals, now: Duration) -> Self {
        let same = last.filter(|last| last.totals.activity() == totals.activity());
        Self { totals, at: now, unchanged_since: same.map_or(now, |same| same.unchanged_since) }
    }

    fn is_settled(&self) -> bool {
        self.at.saturating_sub(self.unchanged_since) >= SPACE_SETTLE_TIME
    }
}

/// Measures the use of space for the cluster status.
#[derive(Default)]
pub(crate) struct SpaceMeter(Mutex<MeterState>);

#[derive(Default)]
struct MeterState {
    last: Option<(Reading, SpaceUse)>,
    /// Until this time, the last result is reused.
    next_count: Duration,
    /// The unrecorded bytes at the last periodic check.
    unrecorded_before: u64,
}

impl SpaceMeter {
    /// Compares the result of [`Totals::of_volumes`] with the metadata, and with the previous reading.
    pub(crate) fn measure(
        &self,
        app: &App,
        volumes: Totals,
        filer: &FilerStatus,
        abandoned: u64,
        offsite: Option<&OffsiteStatus>,
    ) -> SpaceUse {
        let (mut state, totals) = (self.0.lock(), volumes.with_metadata(filer, abandoned, offsite));
        let reading = Reading::after(state.last.map(|(last, _)| last), totals, app.deps.clock.monotonic());
        // A slow upload can hold unrecorded needles for a long time without changing anything.
        let is_receiving = app.admission.has_uploads();
        let space = reading.totals.account(reading.is_settled() && !is_receiving);
        state.last = Some((reading, space));
        space
    }

    /// Records a periodic check, and returns [`SpaceMeter::orphan_bytes`] as of that check.
    pub(crate) fn record_check(&self, space: &SpaceUse) -> u64 {
        let orphan_bytes = self.orphan_bytes(space);
        self.0.lock().unrecorded_before = space.orphan_bytes + space.unconfirmed_bytes;
        orphan_bytes
    }

    /// The bytes that are orphans for certain, or were unrecorded at the last periodic check too. The totals of a busy
    /// cluster never settle.
    pub(crate) fn orphan_bytes(&self, space: &SpaceUse) -> u64 {
        space.orphan_bytes.max(space.unconfirmed_bytes.min(self.0.lock().unrecorded_before))
    }

    /// The last result, while [`Totals::of_volumes`] declines to count again.
    pub(crate) fn recent(&self, app: &App) -> Option<SpaceUse> {
        let state = self.0.lock();
        state.last.filter(|_| app.deps.clock.monotonic() < state.next_count).map(|(_, space)| space)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten copies of 100 bytes, of which three are queued and two marked, and one orphan.
    const TOTALS: Totals = Totals {
        size_bytes: 2_000,
        garbage_bytes: 500,
        needles: 11,
        overhead_bytes: 50,
        copies: 10,
        copy_bytes: 1_000,
        queued: 3,
        queued_bytes: None,
        marked: 2,
        marked_bytes: 200,
    };

    fn parts(space: SpaceUse) -> [u64; 6] {
        let parts = [
            space.in_use_bytes,
            space.awaiting_collection_bytes,
            space.garbage_bytes,
            space.orphan_bytes,
            space.unconfirmed_bytes,
            space.overhead_bytes,
        ];
        assert_eq!(parts.iter().sum::<u64>(), space.total_bytes);
        parts
    }

    #[test]
    fn every_byte_is_counted_once() {
        assert_eq!(parts(TOTALS.account(true)), [500, 500, 500, 450, 0, 50]);
        assert_eq!(parts(TOTALS.account(false)), [500, 500, 500, 0, 450, 50]);
        assert_eq!(parts(Totals { needles: 10, ..TOTALS }.account(true)), [500, 500, 500, 0, 0, 500]);
        assert_eq!(parts(Totals { queued: 12, ..TOTALS }.account(true)), [0, 1_000, 500, 450, 0, 50]);
        assert_eq!(parts(Totals { size_bytes: 700, ..TOTALS }.account(true)), [500, 200, 0, 0, 0, 0]);
        assert_eq!(parts(TOTALS.with_queued_bytes(Some(790)).account(true)), [10, 990, 500, 450, 0, 50]);
        assert_eq!(parts(Totals::default().account(true)), [0; 6]);
        assert_eq!(parts(Totals { garbage_bytes: 1_020, ..TOTALS }.account(true)), [500, 500, 999, 1, 0, 0]);
    }

    #[test]
    fn totals_settle_only_while_nothing_is_written_or_deleted() {
        let first = Reading::after(None, TOTALS, SPACE_SETTLE_TIME);
        let later = |totals| Reading::after(Some(first), totals, 2 * SPACE_SETTLE_TIME).is_settled();
        assert!(!first.is_settled() && later(TOTALS));
        assert!(!later(Totals { needles: 12, ..TOTALS }) && !later(Totals { copies: 9, ..TOTALS }));
    }
}
