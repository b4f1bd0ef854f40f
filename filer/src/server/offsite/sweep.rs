//! Ships the small copies of one sealed volume in their stored order, so that neighbours share a request to the cold
//! tier's bucket, or a disk seek. The scan meets copies in the order of their hashes, in which they are scattered.
//!
//! A *sweep* only saves reads, and records nothing about a copy that it cannot read. The scan visits every copy
//! afterwards, tries all replicas for those that are left, and decides whether they are lost.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::replicas::{ListCursor, ListedNeedle};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::limits::{RPC_BULK_PART_BYTES, SMALL_CONTENT_BYTES_MAX};
use hay_common::model::{CopyState, Location, VolumeState};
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
/// The first copy usually follows a restart, after which a replica refuses listings until a master has confirmed it.
/// All sweeps of a scan share these retries, so that many offline volumes delay it no longer than one.
const RETRIES_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The sweeps of one scan.
#[derive(Default)]
pub(super) struct Sweeps {
    /// The last one runs first.
    unfinished: Vec<Sweep>,
    /// The volumes that have been given a sweep. None gets a second one.
    swept: BTreeSet<VolumeId>,
    /// The objects that the sweeps have written.
    pub uploaded: BTreeSet<ObjectId>,
    retries: u32,
}

impl Sweeps {
    /// Adds the sweeps that one page of the scan calls for.
    pub fn plan(&mut self, page: &[(ContentHash, CopyRow)]) {
        for volume in volumes_to_sweep(page) {
            if self.swept.insert(volume) {
                self.unfinished.push(Sweep::new(volume));
            }
        }
    }

    /// Returns `None` if all sweeps are over.
    pub fn current_volume(&self) -> Option<VolumeId> {
        self.unfinished.last().map(|sweep| sweep.volume)
    }

    /// An unavailable volume is no error. After an error, the step can be repeated.
    pub async fn step(&mut self, uploader: &Uploader<'_>) -> Result<(), OffsiteError> {
        let Some(sweep) = self.unfinished.last_mut() else { return Ok(()) };
        let step = sweep.step(uploader, &mut self.uploaded).await?;
        if let Step::Unavailable(failure) = step {
            if self.retries < RETRIES_MAX && !is_lost(&failure) {
                self.retries += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            } else {
                sweep.give_up(&failure.message);
            }
        }
        if sweep.is_over() {
            self.unfinished.pop();
        }
        Ok(())
    }
}

/// Returns the volumes that are worth a sweep, judging by one page of the scan.
fn volumes_to_sweep(page: &[(ContentHash, CopyRow)]) -> BTreeSet<VolumeId> {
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

enum Step {
    Done,
    /// The volume could not be looked up or listed, and the sweep is unchanged.
    Unavailable(Failure),
}

struct Sweep {
    volume: VolumeId,
    /// `None` before the first page of needles, and after the last.
    cursor: Option<ListCursor>,
    has_more_pages: bool,
    pending: Vec<(ContentHash, CopyRow)>,
}

impl Sweep {
    fn new(volume: VolumeId) -> Self {
        Self { volume, cursor: None, has_more_pages: true, pending: Vec::new() }
    }

    fn is_over(&self) -> bool {
        !self.has_more_pages && self.pending.is_empty()
    }

    /// Adds the objects that it writes to `uploaded`.
    async fn step(
        &mut self,
        uploader: &Uploader<'_>,
        uploaded: &mut BTreeSet<ObjectId>,
    ) -> Result<Step, OffsiteError> {
        let info = match uploader.replicas.volume(self.volume).await {
            Ok(info) => info,
            Err(failure) => return Ok(Step::Unavailable(failure)),
        };
        if info.state == VolumeState::Writable {
            self.give_up("it is not sealed");
        } else if self.pending.is_empty() {
            return self.list_page(uploader, &info).await;
        } else {
            self.ship_pending(uploader, &info, uploaded).await?;
        }
        Ok(Step::Done)
    }

    fn give_up(&mut self, reason: &str) {
        tracing::debug!(volume = %self.volume, reason, "volume not read in stored order");
        self.has_more_pages = false;
        self.pending.clear();
    }

    async fn list_page(&mut self, uploader: &Uploader<'_>, info: &VolumeInfo) -> Result<Step, OffsiteError> {
        let page = match list_needles(uploader.replicas, info, self.cursor).await {
            Ok(page) => page,
            Err(failure) => return Ok(Step::Unavailable(failure)),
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
        Ok(Step::Done)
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
                Outcome::VolumeUnavailable(failure) => self.give_up(&failure.message),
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
