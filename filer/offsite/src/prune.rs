//! Deletes the objects that no retained point needs.
//!
//! Every object carries the number of the point for which it was written. Pruning chooses a number, the *cut*, and
//! keeps everything from there on. The shipper writes only higher numbers, so it needs no lock.
//!
//! Below the cut, only data objects can still be needed, because a file may be older than any retained point. Within a
//! timeline, a data object that the metadata has dropped is never used again. The timeline's oldest retained base
//! therefore names all old objects that the timeline needs. A later timeline may start from an earlier state, and
//! bring dropped objects back, so each timeline's base is read.

use std::collections::BTreeSet;

use bytes::Bytes;
use hay_common::model::Location;
use hay_common::offsite::ObjectId;
use hay_namespace::schema::copies::Shipment;
use hay_namespace::schema::keys::Family;
use hay_namespace::schema::values::{CopyRow, Row};

use crate::catalog::Catalog;
use crate::error::{OffsiteError, if_intact};
use crate::holds::{Hold, unknown_needs};
use crate::points::{Base, Point, point_name};

/// The deletes between two reports of progress.
const BATCH_OBJECTS: usize = 64;

/// What pruning would delete.
#[derive(Debug, Default)]
pub struct PrunePlan {
    cut: u32,
    /// The holds that the plan respects.
    holds: Vec<Hold>,
    /// Oldest first.
    pub points: Vec<u32>,
    /// The other objects.
    pub objects: Vec<String>,
    pub bytes: u64,
    /// When the last hold expires that keeps points which would otherwise be deleted.
    pub held_until_ms: Option<u64>,
}

impl Catalog<'_> {
    /// Keeps the newest restorable point that the bucket received by `since_ms`, all later points, and the held ones.
    /// The bucket's timestamps decide, because an intruder in the cluster could forge those in the points.
    pub async fn plan_prune(&self, since_ms: u64, now_ms: u64) -> Result<PrunePlan, OffsiteError> {
        // If the newest point is unreadable, it may have begun a timeline whose needs are unknown.
        let newest = self.find(None).await?;
        let Some(oldest) = self.restorable(self.last_written_by(since_ms)).await? else {
            return Ok(PrunePlan::default());
        };
        let holds = self.repository.holds(now_ms).await?;
        let mut plan = PrunePlan { cut: oldest.base.point(), objects: holds.expired, ..PrunePlan::default() };
        let mut needed = self.objects_in(oldest.base).await?;
        for hold in &holds.live {
            let base = self.repository.held_base(hold).await.map_err(|error| unknown_needs(hold, error))?;
            if base.point() < oldest.base.point() {
                needed.extend(self.objects_in(base).await.map_err(|error| unknown_needs(hold, error))?);
                plan.cut = plan.cut.min(base.point());
                plan.held_until_ms = plan.held_until_ms.max(Some(hold.expires_ms()));
            }
        }
        plan.holds = holds.live;
        needed.extend(self.objects_of_timelines_after(plan.cut, newest).await?);

        plan.points = self.written_ms.range(..plan.cut).map(|(number, _)| *number).collect();
        for folder in ["metadata", "data"] {
            for object in self.repository.bucket.list_after(folder, "").await? {
                // The parts of a stream are named `ID.PART`.
                let Some(id) = object.name.split('.').next().and_then(ObjectId::parse) else { continue };
                if id.point < plan.cut && !needed.contains(&id) {
                    plan.objects.push(format!("{folder}/{}", object.name));
                    plan.bytes += object.bytes;
                }
            }
        }
        Ok(plan)
    }

    /// The number up to which all points were written by `time_ms`, or 0.
    fn last_written_by(&self, time_ms: u64) -> u32 {
        let early = self.written_ms.iter().take_while(|(_, written_ms)| **written_ms <= time_ms);
        early.last().map_or(0, |(number, _)| *number)
    }

    /// The data objects with which the timelines that began after the cut started.
    async fn objects_of_timelines_after(
        &self,
        cut: u32,
        newest: Point,
    ) -> Result<BTreeSet<ObjectId>, OffsiteError> {
        let mut needed = BTreeSet::new();
        // Each round handles the timeline that ends with `last`, and moves on to the one before it.
        let mut last = newest;
        while last.timeline_start > cut && last.timeline_start <= last.number {
            match self.objects_in_first_base(&last).await? {
                Some(objects) => needed.extend(objects),
                // Its store will write another base, which may name any old object.
                None if last == newest => {
                    return Err(OffsiteError::other(
                        "the newest recovery points have no intact copy of the metadata; run `hay offsite wait` \
                         on the store, and prune again",
                    ));
                }
                // No point of this timeline can be restored.
                None => {}
            }
            let Some(earlier) = self.readable(last.timeline_start - 1).await? else { break };
            last = earlier;
        }
        Ok(needed)
    }

    /// The data objects in the oldest intact base of the timeline that ends with `last`.
    async fn objects_in_first_base(&self, last: &Point) -> Result<Option<BTreeSet<ObjectId>>, OffsiteError> {
        let mut damaged_base = None;
        for (number, _) in self.written_ms.range(last.timeline_start..=last.number) {
            let Some(point) = if_intact(self.repository.point(*number).await)? else { continue };
            if damaged_base == Some(point.base) {
                continue;
            }
            match if_intact(self.objects_in(point.base).await)? {
                Some(objects) => return Ok(Some(objects)),
                None => damaged_base = Some(point.base),
            }
        }
        Ok(None)
    }

    /// The data objects that the copies in a base refer to.
    async fn objects_in(&self, base: Base) -> Result<BTreeSet<ObjectId>, OffsiteError> {
        let mut objects = BTreeSet::new();
        let add_objects = |records: Vec<Bytes>| {
            let (rows, _) = records.as_chunks();
            for [_, value] in rows.iter().filter(|[key, _]| key.first() == Some(&(Family::Copy as u8))) {
                let row = CopyRow::decode(value).map_err(OffsiteError::other)?;
                if let Some(Shipment::Placed(placement)) = row.shipment {
                    objects.insert(placement.object);
                }
                // A restored store has yet to fetch this copy.
                if let Location::Offsite(placement) = row.copy.location {
                    objects.insert(placement.object);
                }
            }
            Ok(())
        };
        self.repository.read_stream(base.rows, add_objects).await?;
        Ok(objects)
    }

    /// Carries out a plan. `progress` gets the number of objects of each step.
    ///
    /// The points go first, oldest first, so that every point on offer stays restorable after an interruption. That
    /// order also settles a race with a restore, which writes its hold and then checks that its base's point is still
    /// listed. Either the restore sees that the point is gone, or the second check here sees the hold.
    pub async fn prune(
        &self,
        plan: &PrunePlan,
        now_ms: u64,
        progress: &dyn Fn(u64),
    ) -> Result<(), OffsiteError> {
        let bucket = &self.repository.bucket;
        self.check_new_holds(plan, now_ms).await?;
        for number in &plan.points {
            bucket.remove(&[point_name(*number)]).await?;
            progress(1);
        }
        self.check_new_holds(plan, now_ms).await?;
        for names in plan.objects.chunks(BATCH_OBJECTS) {
            bucket.remove(names).await?;
            progress(names.len() as u64);
        }
        let is_below_cut = |name: &str| {
            let number = name.split('-').next().and_then(|number| number.parse::<u32>().ok());
            number.is_some_and(|number| number < plan.cut)
        };
        for folder in ["points", "metadata", "data"] {
            bucket.remove_uploads(folder, &is_below_cut).await?;
        }
        Ok(())
    }

    async fn check_new_holds(&self, plan: &PrunePlan, now_ms: u64) -> Result<(), OffsiteError> {
        if plan.cut == 0 {
            return Ok(());
        }
        for hold in self.repository.holds(now_ms).await?.live {
            if !plan.holds.contains(&hold) && self.repository.held_base(&hold).await?.point() < plan.cut {
                return Err(OffsiteError::other(
                    "a restore of an old point has just begun, so no contents were deleted; prune again",
                ));
            }
        }
        Ok(())
    }
}
