//! Compares all copies with the bucket's listing, and ships those that it lacks. This makes the first copy of an
//! existing store, and later replaces lost and damaged objects.
//!
//! A second pass ships the copies in mostly unused objects again, so that pruning can delete those objects.

use std::collections::BTreeMap;

use hay_common::ids::ContentHash;
use hay_common::model::{CopyState, Location};
use hay_common::offsite::{ObjectId, Placement};
use hay_namespace::offsite::{copies, is_shippable};
use hay_namespace::schema::keys::Key;
use hay_namespace::schema::offsite::Shipment;
use hay_namespace::schema::values::CopyRow;
use hay_offsite::limits::{OBJECT_BYTES, OBJECTS_IN_FLIGHT_MAX};
use hay_offsite::{DataListing, OffsiteError, extent};

use super::query;
use super::upload::{PAGE_COPIES, Uploader, count_for};
use crate::store::Effort;

/// The bytes that one step ships. Points are published only between steps.
const STEP_BYTES: usize = 2 * OBJECTS_IN_FLIGHT_MAX * OBJECT_BYTES;

pub(super) struct Scan {
    listing: DataListing,
    /// Objects from this point on may be newer than the listing.
    unlisted_from: u32,
    /// The contents that an audit could not read. The rest of their objects is shipped again too.
    damaged: Vec<Placement>,
    /// The oldest object that was found missing or truncated since the caller last took this.
    pub missing: Option<(ObjectId, OffsiteError)>,
    /// The bytes in use in each object. The second pass keeps only the mostly unused objects here.
    used: BTreeMap<ObjectId, u64>,
    pub is_repacking: bool,
    /// `None` at the end of a pass.
    cursor: Option<Key>,
    pending: Vec<(ContentHash, CopyRow)>,
    pub scanned: u64,
    /// The count of unreadable copies at the start. The first pass counts those again.
    pub recounted: u64,
}

impl Scan {
    pub fn new(listing: DataListing, unlisted_from: u32, damaged: Vec<Placement>, recounted: u64) -> Self {
        Self {
            listing,
            unlisted_from,
            damaged,
            missing: None,
            used: BTreeMap::new(),
            is_repacking: false,
            cursor: Some(Key::new()),
            pending: Vec::new(),
            scanned: 0,
            recounted,
        }
    }

    /// Returns whether the pass is complete. A step can be repeated after a failure.
    pub async fn step(&mut self, uploader: &Uploader<'_>) -> Result<bool, OffsiteError> {
        let count = count_for(&self.pending, STEP_BYTES).min(PAGE_COPIES);
        match self.cursor.clone().filter(|_| count == self.pending.len()) {
            Some(from) => {
                let (page, next) =
                    query(uploader.core, Effort::Large, move |rows| copies(rows, &from, PAGE_COPIES)).await?;
                self.scanned += page.len() as u64;
                self.cursor = next;
                page.into_iter().for_each(|(hash, row)| self.visit(hash, row));
            }
            None => {
                uploader.ship(self.pending.split_at(count).0).await?;
                self.pending.drain(..count);
            }
        }
        Ok(self.cursor.is_none() && self.pending.is_empty())
    }

    fn visit(&mut self, hash: ContentHash, row: CopyRow) {
        if !is_shippable(&hash, &row.copy) || matches!(row.shipment, Some(Shipment::Queued(_))) {
            return;
        }
        let placed = row.placed(hash);
        if self.is_repacking {
            let is_local =
                row.copy.state == CopyState::Live && matches!(row.copy.location, Location::Volume { .. });
            if is_local && placed.is_some_and(|content| self.used.contains_key(&content.placement.object)) {
                self.pending.push((hash, row));
            }
            return;
        }
        // If the volumes cannot serve a copy, its row keeps the placement that it is shipped with here.
        let without_placement = CopyRow { shipment: None, ..row };
        let Some(content) = placed.filter(|content| !self.damaged.contains(&content.placement)) else {
            return self.pending.push((hash, without_placement));
        };
        let object = content.placement.object;
        if object.point < self.unlisted_from
            && let Err(cause) = self.listing.check(&content)
        {
            if self.missing.as_ref().is_none_or(|(oldest, _)| object < *oldest) {
                self.missing = Some((object, cause));
            }
            self.pending.push((hash, without_placement));
        } else if self.damaged.iter().any(|placement| placement.object == object) {
            self.pending.push((hash, row));
        } else if object.point < self.unlisted_from {
            let extent = extent(&content);
            *self.used.entry(object).or_default() += extent.end - extent.start;
        }
    }

    /// Returns the second pass, if this was the first and found work for it.
    pub fn next_pass(mut self) -> Option<Self> {
        self.used.retain(|object, used| self.listing.0.get(object).is_some_and(|bytes| *used < bytes / 2));
        (!self.is_repacking && !self.used.is_empty()).then(|| Self {
            is_repacking: true,
            cursor: Some(Key::new()),
            scanned: 0,
            recounted: 0,
            ..self
        })
    }
}
