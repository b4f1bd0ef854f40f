//! The state of a repair, from the discovery of a damaged object to the first point that no longer needs it.
//!
//! Nothing in the bucket is changed or deleted, because earlier points may need the intact part of an object. A scan
//! ships damaged contents again under new names, and a new chain then replaces all metadata. Every point in the current
//! chain is therefore free of the damage that was known when the chain began.
//!
//! The progress of a repair is only in the leader's memory. The next leader takes a base and scans anyway, but a
//! scan sees only the bucket's listing, and misses altered bytes. The contents that the audit has found altered are
//! therefore shipped first. A copy that the volumes cannot serve keeps its placement in a missing object, because
//! that object may return.

use std::collections::BTreeSet;

use hay_common::ids::ContentHash;
use hay_common::offsite::ObjectId;
use hay_namespace::schema::values::CopyRow;
use hay_offsite::{OffsiteError, Point, Repository};

use crate::server::state::offsite::NewestPoint;

pub(super) struct Repair {
    cause: String,
    /// The number of the first point that may need the damaged object.
    first_affected: u32,
    /// The data objects in which an audit could not read a content.
    damaged_objects: BTreeSet<ObjectId>,
    /// The copies whose bytes in the bucket are wrong, until they have been shipped again.
    pub altered_copies: Vec<(ContentHash, CopyRow)>,
    needs_scan: bool,
    /// `None` until the search for it has succeeded.
    earlier_point: Option<NewestPoint>,
}

impl Repair {
    pub fn of_metadata(first_affected: u32, cause: &OffsiteError) -> Self {
        Self {
            cause: cause.to_string(),
            first_affected,
            damaged_objects: BTreeSet::new(),
            altered_copies: Vec::new(),
            needs_scan: false,
            earlier_point: None,
        }
    }

    /// The next point starts a timeline, which has a scan of its own.
    pub fn of_lost_points() -> Self {
        Self::of_metadata(
            0,
            &OffsiteError::other("the newest off-site recovery points are missing or altered"),
        )
    }

    pub fn of_missing_object(object: ObjectId, cause: OffsiteError) -> Self {
        Self { needs_scan: true, ..Self::of_metadata(object.point, &cause) }
    }

    pub fn of_contents(
        damaged_objects: BTreeSet<ObjectId>,
        altered_copies: Vec<(ContentHash, CopyRow)>,
        cause: &OffsiteError,
    ) -> Self {
        let first_affected = damaged_objects.first().map_or(0, |object| object.point);
        Self { damaged_objects, altered_copies, needs_scan: true, ..Self::of_metadata(first_affected, cause) }
    }

    /// Adds damage that the scan has found meanwhile.
    pub fn extend(&mut self, other: &Self) {
        self.needs_scan |= other.needs_scan;
        if other.first_affected < self.first_affected {
            self.first_affected = other.first_affected;
            // A search for each object would delay the scan.
            self.earlier_point = self.earlier_point.map(|_| NewestPoint::None);
        }
    }

    pub fn describe(&self) -> String {
        format!("{}, and the store is shipping a replacement", self.cause)
    }

    pub fn damaged_objects(&self) -> BTreeSet<ObjectId> {
        self.damaged_objects.clone()
    }

    pub fn needs_scan(&self) -> bool {
        self.needs_scan
    }

    pub fn finish_scan(&mut self) {
        self.needs_scan = false;
    }

    /// Whether only a new chain is missing, which ends the repair.
    pub fn needs_chain(&self) -> bool {
        !self.needs_scan
    }

    pub fn newest_point(&self) -> NewestPoint {
        self.earlier_point.unwrap_or(NewestPoint::None)
    }

    /// Looks for the newest point before the damage, once. Earlier chains may lack the objects of earlier repairs.
    pub async fn find_earlier_point(&mut self, repository: &Repository, head: &Point) {
        if self.earlier_point.is_some() {
            return;
        }
        let last = self.first_affected.saturating_sub(1);
        let search = async { repository.catalog(head.chain.point).await?.restorable(last).await };
        // After a failure, the status names no point, and the next step tries again.
        self.earlier_point = search.await.ok().map(|found| match found {
            Some(point) if point.chain == head.chain => NewestPoint::Earlier { time_ms: point.time_ms },
            _ => NewestPoint::None,
        });
    }
}
