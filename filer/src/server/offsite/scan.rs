//! Compares all copies with the bucket's listing, and ships those that it lacks. This makes the first copy of an
//! existing store, and later replaces lost and damaged objects.
//!
//! A second pass ships the copies in mostly unused objects again, so that pruning can delete those objects.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::{CopyState, Location};
use hay_common::offsite::ObjectId;
use hay_namespace::offsite::{copies, is_shippable};
use hay_namespace::schema::copies::Shipment;
use hay_namespace::schema::keys::Key;
use hay_namespace::schema::values::CopyRow;
use hay_offsite::limits::{OBJECT_BYTES, OBJECTS_IN_FLIGHT_MAX};
use hay_offsite::{DataListing, OffsiteError, extent};

use super::query;
use super::sweep::Sweeps;
use super::upload::{PAGE_COPIES, Uploader, count_for};
use crate::store::Effort;

/// The bytes that one step ships. Points are published only between steps.
const STEP_BYTES: usize = 2 * OBJECTS_IN_FLIGHT_MAX * OBJECT_BYTES;

pub(super) struct Scan {
    listing: DataListing,
    /// Objects from this point on may be newer than the listing. `None` before a timeline's first point.
    unlisted_from: Option<u32>,
    /// The objects in which an audit has found damage. All their contents are shipped again.
    damaged: BTreeSet<ObjectId>,
    /// The oldest missing or truncated object that has not been reported yet.
    missing: Option<(ObjectId, OffsiteError)>,
    /// The copies in such objects that have not been shipped again.
    unreplaced: BTreeSet<CopyId>,
    has_replaced: bool,
    /// The bytes in use in each object. The second pass keeps only the mostly unused objects here.
    used: BTreeMap<ObjectId, u64>,
    pub is_repacking: bool,
    /// `None` at the end of a pass.
    cursor: Option<Key>,
    pending: Vec<(ContentHash, CopyRow)>,
    sweeps: Sweeps,
    scanned: u64,
    /// The count of unreadable copies at the start. The first pass counts those again.
    recounted: u64,
}

impl Scan {
    pub fn new(
        listing: DataListing,
        unlisted_from: Option<u32>,
        damaged: BTreeSet<ObjectId>,
        recounted: u64,
    ) -> Self {
        Self {
            listing,
            unlisted_from,
            damaged,
            missing: None,
            unreplaced: BTreeSet::new(),
            has_replaced: false,
            used: BTreeMap::new(),
            is_repacking: false,
            cursor: Some(Key::new()),
            pending: Vec::new(),
            sweeps: Sweeps::default(),
            scanned: 0,
            recounted,
        }
    }

    pub fn describe(&self) -> String {
        match self.sweeps.current_volume() {
            Some(volume) => format!("copying existing contents: volume {volume}"),
            None => format!("copying existing contents: {} examined", self.scanned),
        }
    }

    /// Returns whether the pass is complete. A step can be repeated after a failure.
    pub async fn step(&mut self, uploader: &Uploader<'_>) -> Result<bool, OffsiteError> {
        let is_sweeping = self.sweeps.current_volume().is_some();
        // The pending copies go first, because a sweep could ship them too.
        if is_sweeping && self.pending.is_empty() {
            Box::pin(self.sweeps.step(uploader)).await?;
            return Ok(false);
        }
        let count = count_for(&self.pending, STEP_BYTES).min(PAGE_COPIES);
        match self.cursor.clone().filter(|_| !is_sweeping && count == self.pending.len()) {
            Some(from) => {
                let (page, next) =
                    query(uploader.core, Effort::Large, move |rows| copies(rows, &from, PAGE_COPIES)).await?;
                if self.may_sweep() {
                    self.sweeps.plan(&page);
                }
                if self.sweeps.current_volume().is_some() {
                    // The sweeps change the rows, so the page is read again after them.
                    return Ok(false);
                }
                self.scanned += page.len() as u64;
                self.cursor = next;
                page.into_iter().for_each(|(hash, row)| self.visit(hash, row));
            }
            None => {
                for shipped in uploader.ship(self.pending.split_at(count).0).await? {
                    self.has_replaced |= self.unreplaced.remove(&shipped.copy);
                }
                self.pending.drain(..count);
            }
        }
        Ok(self.cursor.is_none() && self.pending.is_empty())
    }

    /// After a timeline's first point, only unreadable copies are neither queued nor placed. Scans are frequent while
    /// those exist, and each would list their volumes again.
    fn may_sweep(&self) -> bool {
        self.unlisted_from.is_none() && !self.is_repacking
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
        let Some(content) = placed else { return self.pending.push((hash, row)) };
        let object = content.placement.object;
        let is_damaged = self.damaged.contains(&object);
        let is_unlisted = self.unlisted_from.is_some_and(|point| object.point >= point)
            || self.sweeps.uploaded.contains(&object);
        if is_unlisted && !is_damaged {
            return;
        }
        if let Err(cause) = self.listing.check(&content) {
            if row.copy.state == CopyState::Abandoned {
                return self.pending.push((hash, CopyRow { shipment: None, ..row }));
            }
            if self.missing.as_ref().is_none_or(|(oldest, _)| object < *oldest) {
                self.missing = Some((object, cause));
            }
            // If the volumes cannot serve the copy either, it keeps its placement, because the object may return.
            self.unreplaced.insert(row.copy.id);
            self.pending.push((hash, row));
        } else if is_damaged {
            self.pending.push((hash, row));
        } else {
            let extent = extent(&content);
            *self.used.entry(object).or_default() += extent.end - extent.start;
        }
    }

    /// Returns a missing object that calls for a repair. While some copies cannot be shipped at all, every scan finds
    /// their objects missing, and only a replacement is news.
    pub fn take_new_damage(&mut self) -> Option<(ObjectId, OffsiteError)> {
        self.missing.take_if(|_| self.recounted == 0 || self.has_replaced)
    }

    /// Corrects the count of unreadable copies at the end of a pass, which has counted them again.
    pub fn recount(&self, unreadable: u64) -> u64 {
        unreadable.saturating_sub(self.recounted) + self.unreplaced.len() as u64
    }

    /// Returns the second pass, if this was the first and found work for it.
    pub fn next_pass(mut self) -> Option<Self> {
        self.used.retain(|object, used| self.listing.0.get(object).is_some_and(|bytes| *used < bytes / 2));
        (!self.is_repacking && !self.used.is_empty()).then(|| Self {
            is_repacking: true,
            cursor: Some(Key::new()),
            scanned: 0,
            recounted: 0,
            unreplaced: BTreeSet::new(),
            missing: None,
            ..self
        })
    }
}
