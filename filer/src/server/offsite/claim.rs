//! Decides whether this store may add points to a prefix, and when it needs a base.
//!
//! With `--durability async`, a power loss can erase the record of the last point, so a store with that setting may
//! continue even if it is one point behind.
//!
//! If the bucket's newest point is older than the store's own, the bucket has lost points. The store starts a new
//! timeline, and does not use the lost numbers again.

use std::time::Duration;

use hay_namespace::schema::offsite::ShipperRow;
use hay_offsite::Point;

use crate::limits::OFFSITE_LOG_BYTES_PER_BASE_MIN;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// This metadata wrote the newest point.
    Continue,
    /// The prefix is empty, or an operator has restored this metadata and the previous writer has stopped.
    NewTimeline,
    /// The bucket has lost this store's newest points, and no other store has written since.
    Damaged,
    /// The previous writer may still be alive.
    Wait,
    /// This metadata is an old copy of the writer's, and nothing says that an operator has chosen it.
    Outdated,
    /// Another store writes there, or has taken the prefix over.
    Conflict,
}

/// What the store knows about its own part in the prefix.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claimant<'a> {
    pub row: &'a ShipperRow,
    pub incarnation: u128,
    /// Whether a power loss can take the record of the last attempt with it.
    pub may_forget_attempt: bool,
    /// The id of the first point that this process found to be another writer's.
    pub first_foreign: Option<u128>,
}

impl Claimant<'_> {
    /// The highest number that this store can have given a point.
    pub fn last_number(&self) -> u32 {
        let published = self.row.published;
        let has_open_attempt = self.row.attempted != published.map_or(0, |point| point.id);
        let number = published.map_or(0, |point| point.number);
        number.saturating_add(u32::from(has_open_attempt || self.may_forget_attempt))
    }

    /// `newest` is the newest readable point, and `last_listed` the highest number in the bucket.
    pub fn decide(&self, newest: Option<&Point>, last_listed: u32, now_ms: u64) -> Claim {
        let published = self.row.published;
        let may_own_all = last_listed <= self.last_number();
        let Some(newest) = newest else {
            return match (may_own_all, published) {
                (true, None) => Claim::NewTimeline,
                (true, Some(_)) => Claim::Damaged,
                // The writer may have a newer cluster key.
                (false, _) => Claim::Conflict,
            };
        };
        let is_own = newest.id == self.row.attempted || published.is_some_and(|point| point.id == newest.id);
        let is_restored = newest.incarnation != self.incarnation;
        if is_own && !is_restored && newest.number == last_listed {
            // Without a record of it, shipping may have been off since, and have queued nothing.
            return if published.is_some() { Claim::Continue } else { Claim::NewTimeline };
        }
        let precedes_own =
            published.is_some_and(|point| newest.number < point.number && newest.time_ms <= point.time_ms);
        if may_own_all && (precedes_own || is_own && !is_restored) {
            return Claim::Damaged;
        }
        let is_ancestor = is_own || newest.timeline == self.row.timeline;
        let is_writer_alive = self.first_foreign.is_some_and(|id| id != newest.id);
        // An upload that an earlier leader gave up can still arrive, under the number of the open attempt.
        if is_ancestor && !is_restored && !may_own_all {
            Claim::Outdated
        } else if !is_ancestor || is_writer_alive {
            Claim::Conflict
        } else if now_ms < newest.claimed_until_ms {
            Claim::Wait
        } else {
            Claim::NewTimeline
        }
    }
}

/// A base is also due once the commands are larger than the last one, which bounds the time of a restore.
pub(super) fn is_base_due(head: &Point, base_every: Duration, now_ms: u64) -> bool {
    let age_ms = now_ms.abs_diff(head.base.time_ms);
    let log_bytes = head.log_bytes.saturating_sub(head.base.log_bytes);
    u128::from(age_ms) >= base_every.as_millis()
        || log_bytes >= head.base.rows.bytes.max(OFFSITE_LOG_BYTES_PER_BASE_MIN)
}

#[cfg(test)]
mod tests {
    use hay_namespace::schema::offsite::PublishedPoint;

    use super::*;

    const TIMELINE: u128 = 3;

    /// A point's id and time equal its number.
    fn point(number: u32) -> Point {
        let zeros: Point = postcard::from_bytes(&[0; 128]).unwrap();
        let (id, time_ms) = (number.into(), number.into());
        Point { number, id, time_ms, timeline: TIMELINE, claimed_until_ms: 100, ..zeros }
    }

    fn row_at(number: u32) -> ShipperRow {
        let Point { id, time_ms, .. } = point(number);
        let published = Some(PublishedPoint { id, number, time_ms, log_index: 0 });
        ShipperRow { attempted: id, timeline: TIMELINE, published, ..ShipperRow::default() }
    }

    fn claimant(row: &ShipperRow) -> Claimant<'_> {
        Claimant { row, incarnation: 0, may_forget_attempt: false, first_foreign: None }
    }

    #[test]
    fn old_copy_never_succeeds_the_writer() {
        let row = row_at(5);
        for (newest, last_listed, expected) in [
            (Some(5), 5, Claim::Continue),
            (Some(6), 6, Claim::Outdated),
            (Some(5), 6, Claim::Outdated),
            (Some(4), 6, Claim::Outdated),
            (None, 6, Claim::Conflict),
        ] {
            assert_eq!(claimant(&row).decide(newest.map(point).as_ref(), last_listed, 100), expected);
        }
        let forgetful = Claimant { may_forget_attempt: true, ..claimant(&row) };
        assert_eq!(forgetful.decide(Some(&point(6)), 6, 100), Claim::NewTimeline);
        assert_eq!(forgetful.decide(Some(&point(7)), 7, 100), Claim::Outdated);
    }

    #[test]
    fn writer_continues_after_an_unrecorded_point_or_the_loss_of_its_points() {
        let row = ShipperRow { attempted: 6, ..row_at(5) };
        assert_eq!(claimant(&row).decide(Some(&point(6)), 6, 0), Claim::Continue);
        let late = Point { id: 66, ..point(6) };
        assert_eq!(claimant(&row).decide(Some(&late), 6, 100), Claim::NewTimeline);
        let paused = crate::server::offsite::session::retargeted(&row_at(5), None);
        assert_eq!(claimant(&paused).decide(Some(&point(5)), 5, 0), Claim::NewTimeline);
        assert_eq!(claimant(&paused).decide(Some(&point(6)), 6, 100), Claim::Outdated);
        let resumed = crate::server::offsite::session::with_ended_timeline(&paused, &point(5));
        let failed = ShipperRow { attempted: 66, ..resumed };
        assert_eq!(claimant(&failed).decide(Some(&point(5)), 5, 100), Claim::NewTimeline);
        let earlier_timeline = Point { timeline: 2, ..point(3) };
        for (newest, last_listed) in
            [(Some(point(5)), 6), (Some(point(4)), 5), (Some(earlier_timeline), 3), (None, 0)]
        {
            assert_eq!(claimant(&row).decide(newest.as_ref(), last_listed, 0), Claim::Damaged);
        }
        let of_later_store = Point { time_ms: 9, ..earlier_timeline };
        assert_eq!(claimant(&row).decide(Some(&of_later_store), 3, 100), Claim::Conflict);
    }

    #[test]
    fn only_a_restored_descendant_succeeds_a_writer_that_has_stopped() {
        let detached = |timeline| ShipperRow { timeline, ..ShipperRow::default() };
        for (row, first_foreign, now_ms, expected) in [
            (row_at(7), None, 99, Claim::Wait),
            (row_at(7), None, 100, Claim::NewTimeline),
            (row_at(5), None, 100, Claim::NewTimeline),
            (detached(TIMELINE), Some(7), 100, Claim::NewTimeline),
            (detached(TIMELINE), Some(5), 100, Claim::Conflict),
            (detached(0), None, 100, Claim::Conflict),
        ] {
            let restored = Claimant { incarnation: 1, first_foreign, ..claimant(&row) };
            assert_eq!(restored.decide(Some(&point(7)), 7, now_ms), expected, "{row:?}");
        }
    }
}
