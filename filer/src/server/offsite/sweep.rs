//! Ships the small copies of one sealed volume in their stored order, so that neighbours share a request to the cold
//! tier's bucket, or a disk seek. The scan meets copies in the order of their hashes, in which they are scattered.
//!
//! A *sweep* only saves reads, and records nothing about a copy that it cannot read. The scan visits every copy
//! afterwards, tries all replicas for those that are left, and decides whether they are lost.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::replicas::{ListCursor, ListedNeedle};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::limits::{RPC_BULK_PART_BYTES, SMALL_CONTENT_BYTES_MAX};
use hay_common::model::{CopyState, Location};
use hay_common::offsite::ObjectId;
use hay_namespace::command::offsite::Shipped;
use hay_namespace::offsite::is_shippable;
use hay_namespace::reconcile::copy_of_needle;
use hay_namespace::rows::{Rows, RowsError, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::CopyRow;
use hay_offsite::OffsiteError;
use hay_offsite::limits::{OBJECT_BYTES, OBJECT_CONTENTS_MAX, OBJECTS_IN_FLIGHT_MAX};

use super::query;
use super::upload::{Uploader, split_into_groups};
use crate::server::volumes::probe::{is_lost, list_needles, read_copies};
use crate::store::Effort;

/// With fewer unshipped copies in a page of the scan, listing their volumes costs more than it saves.
const UNSHIPPED_COPIES_MIN: usize = 64;
/// The needles of one query, and of one read.
const BATCH_NEEDLES: usize = 128;

/// Returns the volumes that are worth a sweep, judging by one page of the scan.
pub(super) fn volumes_to_sweep(page: &[(ContentHash, CopyRow)]) -> BTreeSet<VolumeId> {
    let mut volumes = Vec::new();
    for (hash, row) in page {
        if let Location::Volume { volume, .. } = row.copy.location
            && is_small_and_unshipped(hash, row)
        {
            volumes.push(volume);
        }
    }
    if volumes.len() < UNSHIPPED_COPIES_MIN { BTreeSet::new() } else { volumes.into_iter().collect() }
}

fn is_small_and_unshipped(hash: &ContentHash, row: &CopyRow) -> bool {
    row.shipment.is_none()
        && row.copy.state == CopyState::Live
        && row.copy.stored_bytes as usize <= SMALL_CONTENT_BYTES_MAX
        && is_shippable(hash, &row.copy)
}

pub(super) struct Sweep {
    pub volume: VolumeId,
    /// `None` before the first page of needles, and after the last.
    cursor: Option<ListCursor>,
    has_more_pages: bool,
    pending: Vec<(ContentHash, CopyRow)>,
}

impl Sweep {
    pub fn new(volume: VolumeId) -> Self {
        Self { volume, cursor: None, has_more_pages: true, pending: Vec::new() }
    }

    pub fn is_over(&self) -> bool {
        !self.has_more_pages && self.pending.is_empty()
    }

    /// Adds the objects that it writes to `uploaded`. An unavailable volume ends the sweep, and is no error. After an
    /// error, the step can be repeated.
    pub async fn step(
        &mut self,
        uploader: &Uploader<'_>,
        uploaded: &mut BTreeSet<ObjectId>,
    ) -> Result<(), OffsiteError> {
        match uploader.replicas.volume(self.volume).await {
            Ok(info) if self.pending.is_empty() => self.list_page(uploader, &info).await?,
            Ok(info) => self.ship_pending(uploader, &info, uploaded).await?,
            Err(failure) => self.give_up(&failure),
        }
        Ok(())
    }

    fn give_up(&mut self, failure: &Failure) {
        tracing::debug!(volume = %self.volume, reason = %failure.message, "volume not read in stored order");
        self.has_more_pages = false;
        self.pending.clear();
    }

    async fn list_page(&mut self, uploader: &Uploader<'_>, info: &VolumeInfo) -> Result<(), OffsiteError> {
        let page = match list_needles(uploader.replicas, info, self.cursor).await {
            Ok(page) => page,
            Err(failure) => {
                self.give_up(&failure);
                return Ok(());
            }
        };
        let volume = self.volume;
        let mut copies = Vec::new();
        for batch in page.needles.chunks(BATCH_NEEDLES) {
            let needles = batch.to_vec();
            let found =
                query(uploader.core, Effort::Large, move |rows| unshipped_copies(rows, volume, &needles))
                    .await?;
            copies.extend(found);
        }
        self.pending = copies;
        self.cursor = page.next;
        self.has_more_pages = page.next.is_some();
        Ok(())
    }

    async fn ship_pending(
        &mut self,
        uploader: &Uploader<'_>,
        info: &VolumeInfo,
        uploaded: &mut BTreeSet<ObjectId>,
    ) -> Result<(), OffsiteError> {
        let mut objects = split_into_groups(&self.pending, OBJECT_BYTES, OBJECT_CONTENTS_MAX);
        objects.truncate(OBJECTS_IN_FLIGHT_MAX);
        let mut count = 0;
        let mut uploads = Vec::new();
        for copies in objects {
            count += copies.len();
            uploads.push(ship_object(uploader, info, copies));
        }
        let outcomes = try_join_all(uploads).await?;
        self.pending.drain(..count);
        for outcome in outcomes {
            match outcome {
                Outcome::Shipped(records) => {
                    let placements = records.iter().filter_map(|record| record.placement);
                    uploaded.extend(placements.map(|placement| placement.object));
                }
                Outcome::VolumeUnavailable(failure) => self.give_up(&failure),
            }
        }
        Ok(())
    }
}

fn unshipped_copies(
    rows: &dyn Rows,
    volume: VolumeId,
    needles: &[ListedNeedle],
) -> Result<Vec<(ContentHash, CopyRow)>, RowsError> {
    let mut copies = Vec::new();
    for needle in needles {
        if let Some((hash, copy)) = copy_of_needle(rows, volume, needle.key, needle.cookie)?
            && let Some(row) = read::<CopyRow>(rows, &keys::copy(&hash, copy.id))?
            && is_small_and_unshipped(&hash, &row)
        {
            copies.push((hash, row));
        }
    }
    Ok(copies)
}

enum Outcome {
    Shipped(Vec<Shipped>),
    VolumeUnavailable(Failure),
}

/// Ships the intact ones among `copies`, or none if the volume is unavailable.
async fn ship_object(
    uploader: &Uploader<'_>,
    info: &VolumeInfo,
    copies: &[(ContentHash, CopyRow)],
) -> Result<Outcome, OffsiteError> {
    let mut intact = Vec::new();
    let mut contents = Vec::new();
    for batch in split_into_groups(copies, RPC_BULK_PART_BYTES, BATCH_NEEDLES) {
        let results = match read_copies(uploader.replicas, info, batch).await {
            Ok(results) => results,
            Err(failure) => return Ok(Outcome::VolumeUnavailable(failure)),
        };
        for (copy, result) in batch.iter().zip(results) {
            match result {
                Ok(data) => {
                    intact.push(*copy);
                    // A slice would retain all that the server has fetched, including the gaps between needles.
                    contents.push(Some(Bytes::copy_from_slice(&data)));
                }
                Err(failure) if is_lost(&failure) => {}
                Err(failure) => return Ok(Outcome::VolumeUnavailable(failure)),
            }
        }
    }
    uploader.store_object(&intact, contents).await.map(Outcome::Shipped)
}
