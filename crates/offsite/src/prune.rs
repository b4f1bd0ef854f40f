//! Deletes the objects that no retained point needs.
//!
//! Pruning cuts at a base. A timeline never comes to use an older object that its metadata has dropped, so that
//! base and the first base of each later timeline name all older objects that must stay. The shipper writes only
//! objects with higher numbers, so it needs no lock.

use std::collections::BTreeSet;

use hay_common::model::Location;
use hay_common::offsite::ObjectId;
use hay_namespace::schema::keys::Family;
use hay_namespace::schema::offsite::Shipment;
use hay_namespace::schema::values::{CopyRow, Row};

use crate::error::OffsiteError;
use crate::points::{Base, Catalog, point_name};

/// What pruning would delete.
#[derive(Debug, Default)]
pub struct PrunePlan {
    /// The number of the oldest base to keep.
    cut: u32,
    /// Oldest first.
    pub points: Vec<u32>,
    /// The other objects.
    pub objects: Vec<String>,
    pub bytes: u64,
}

/// The deletes between two reports of progress.
const BATCH_OBJECTS: usize = 64;

impl Catalog<'_> {
    /// Keeps the newest point that the bucket received by `since_ms`, and all later ones. The bucket's timestamps
    /// decide, because an intruder in the cluster could forge those in the points.
    pub async fn plan_prune(&self, since_ms: u64) -> Result<PrunePlan, OffsiteError> {
        let mut point = self.find(None).await?;
        let expired = self.written.iter().take_while(|(_, written_ms)| **written_ms <= since_ms).last();
        let Some(oldest) = self.restorable(expired.map_or(0, |(number, _)| *number)).await? else {
            return Ok(PrunePlan::default());
        };
        let (cut, mut needed) = (oldest.base.point(), BTreeSet::new());
        self.add_objects(oldest.base, &mut needed).await?;
        while (cut + 1..=point.number).contains(&point.timeline_start) {
            self.add_objects(self.repository.point(point.timeline_start).await?.base, &mut needed).await?;
            let Some(earlier) = self.readable(point.timeline_start - 1).await? else { break };
            point = earlier;
        }
        let points = self.written.range(..cut).map(|(number, _)| *number).collect();
        let mut plan = PrunePlan { cut, points, ..PrunePlan::default() };
        for folder in ["metadata", "data"] {
            for object in self.repository.bucket.list_after(folder, "").await? {
                let id = object.name.split('.').next().and_then(ObjectId::parse);
                if id.is_some_and(|id| id.point < cut && !needed.contains(&id)) {
                    plan.objects.push(format!("{folder}/{}", object.name));
                    plan.bytes += object.bytes;
                }
            }
        }
        Ok(plan)
    }

    async fn add_objects(&self, base: Base, objects: &mut BTreeSet<ObjectId>) -> Result<(), OffsiteError> {
        let add = |records: Vec<bytes::Bytes>| {
            for [_, value] in
                records.as_chunks().0.iter().filter(|[key, _]| key.first() == Some(&(Family::Copy as u8)))
            {
                let row = CopyRow::decode(value).map_err(OffsiteError::other)?;
                if let Some(Shipment::Placed(placement)) = row.shipment {
                    objects.insert(placement.object);
                }
                if let Location::Offsite(placement) = row.copy.location {
                    objects.insert(placement.object);
                }
            }
            Ok(())
        };
        self.repository.read_stream(base.rows, add).await
    }

    /// Deletes the points one by one, and then the rest, so that every point on offer stays restorable after an
    /// interruption. `progress` gets the number of objects of each step.
    pub async fn prune(&self, plan: &PrunePlan, progress: &dyn Fn(u64)) -> Result<(), OffsiteError> {
        let (bucket, points) =
            (&self.repository.bucket, Vec::from_iter(plan.points.iter().copied().map(point_name)));
        for names in points.chunks(1).chain(plan.objects.chunks(BATCH_OBJECTS)) {
            bucket.remove(names).await?;
            progress(names.len() as u64);
        }
        let is_old = |name: &str| {
            name.split('-')
                .next()
                .and_then(|point| point.parse().ok())
                .is_some_and(|point: u32| point < plan.cut)
        };
        for folder in ["points", "metadata", "data"] {
            bucket.remove_uploads(folder, &is_old).await?;
        }
        Ok(())
    }
}
