//! Decides whether this store may add points to a prefix, and when it needs a base.

use std::time::Duration;

use hay_namespace::schema::offsite::ShipperRow;
use hay_offsite::Point;

use crate::limits::OFFSITE_LOG_BYTES_PER_BASE_MIN;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// This metadata wrote the newest point.
    Continue,
    /// The prefix is empty, or this metadata is an earlier state of a store that has stopped writing.
    NewTimeline,
    /// That store may still be alive.
    Wait,
    /// Another store writes there, or has taken the prefix over.
    Conflict,
}

/// `foreign` is the id of the first point that this process found to be another writer's.
pub(super) fn decide(
    row: &ShipperRow,
    incarnation: u128,
    newest: Option<&Point>,
    foreign: Option<u128>,
    now_ms: u64,
) -> Claim {
    let Some(newest) = newest else { return Claim::NewTimeline };
    let is_known = newest.id == row.attempted || row.published.is_some_and(|point| point.id == newest.id);
    if is_known && newest.incarnation == incarnation {
        Claim::Continue
    } else if !(is_known || newest.timeline == row.timeline) || foreign.is_some_and(|id| id != newest.id) {
        Claim::Conflict
    } else if now_ms < newest.claimed_until_ms {
        Claim::Wait
    } else {
        Claim::NewTimeline
    }
}

/// A base is also due once the commands are larger than the last one, which bounds the time of a restore.
pub(super) fn is_base_due(head: &Point, base_every: Duration, now_ms: u64) -> bool {
    u128::from(now_ms.abs_diff(head.base.time_ms)) >= base_every.as_millis()
        || head.log_bytes.saturating_sub(head.base.log_bytes)
            >= head.base.rows.bytes.max(OFFSITE_LOG_BYTES_PER_BASE_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_descendant_succeeds_a_writer_that_has_stopped() {
        let zeros: Point = postcard::from_bytes(&[0; 128]).unwrap();
        let newest = Point { id: 7, timeline: 3, claimed_until_ms: 100, ..zeros };
        for (attempted, timeline, incarnation, foreign, now_ms, expected) in [
            (7, 0, 0, None, 0, Claim::Continue),
            (7, 3, 1, None, 100, Claim::NewTimeline),
            (6, 3, 0, None, 99, Claim::Wait),
            (6, 3, 0, Some(7), 100, Claim::NewTimeline),
            (6, 3, 0, Some(5), 100, Claim::Conflict),
            (6, 2, 0, None, 100, Claim::Conflict),
        ] {
            let row = ShipperRow { attempted, timeline, ..ShipperRow::default() };
            assert_eq!(decide(&row, incarnation, Some(&newest), foreign, now_ms), expected, "{row:?}");
        }
    }
}
