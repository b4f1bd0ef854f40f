//! Checks that the bucket holds the data that a server's stubs point to. An *audit* compares the stubs with the
//! bucket's listing, which is cheap, and uploads missing indexes. A *verification* reads all data.

use hay_bucket::IndexName;
use hay_common::ids::VolumeId;

use super::cold::{Cold, ColdError, all_blocks, first_block, runs};
use super::cold_state::Audited;
use super::findings::Damage;
use super::index::own_objects;
use super::references::{ObjectUse, References, end};
use crate::limits::{BUCKET_AUDIT_EVERY, BUCKET_REQUESTS_CONCURRENT_MAX};
use crate::store::LiveStubs;

/// How much an audit reads besides the listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Listing,
    /// One block of one object.
    Sample,
    /// Every index.
    Indexes,
}

/// The progress of a full verification.
#[derive(Default)]
pub(crate) struct Verification {
    from: u64,
    pub is_finished: bool,
    pub bytes: u64,
    /// Needles whose data is missing or altered.
    pub damaged: usize,
    /// The first object that cannot be read.
    pub problem: Option<ColdError>,
}

impl Cold {
    /// Compares the stubs with the listing, records the result, and uploads the indexes that are missing.
    ///
    /// # Errors
    /// Fails if the stubs cannot be read, a bucket request fails, or an object is missing or too short.
    pub async fn audit(&self, volume: VolumeId, depth: Depth) -> Result<(), ColdError> {
        let _guard = self.auditing.lock().await;
        let (owner, version) = (self.owner(), self.store.version(volume));
        let (mut search, has_new_findings) = self.findings.lock().begin_audit(volume);
        let found = self.references(volume, |stub| search.offer(stub)).await?;
        self.findings.lock().finish_audit(volume, search);
        let listing = self.bucket.list(volume).await?;
        let mut first_loss = None;
        for ObjectUse { last, .. } in found.objects.values().filter(|used| used.last.length > 0) {
            let damage = match listing.objects.get(&last.object) {
                None => Damage::Missing,
                Some(size) if *size < end(last) => Damage::Altered,
                Some(_) => continue,
            };
            // The audit after a restart finds this again.
            self.note_damage(volume, last, damage);
            first_loss.get_or_insert(ColdError::Object(last.object, damage));
        }
        let has_archived = self.findings.lock().has(volume, Damage::Archived);
        // A lifecycle rule seldom archives just one object, and a listing does not show which.
        let samples = match depth {
            _ if has_archived && has_new_findings => found.objects.len(),
            Depth::Sample => 1,
            Depth::Listing | Depth::Indexes => 0,
        };
        self.sample(volume, &found, samples).await;

        let own = own_objects(&listing, &found, owner);
        let index = async {
            let mut unindexed = Vec::new();
            for &object in own.keys() {
                let name = IndexName { object, owner };
                let size =
                    listing.indexes.get(&name).copied().filter(|size| *size >= found.index_bytes(object));
                if !self.has_index(volume, name, size, depth == Depth::Indexes).await? {
                    unindexed.push(object);
                }
            }
            self.upload_indexes(volume, owner, unindexed, &found).await
        };
        let indexed = index.await;
        let (mut state, at) = (self.state.lock(), self.clock.monotonic());
        let last_sample = state.audited.get(&volume).filter(|_| depth == Depth::Listing);
        let audited = Audited {
            live: version.map(|version| LiveStubs::new(version, found.live_bytes)),
            at,
            sampled_at: last_sample.map_or(at, |last| last.sampled_at),
            stored_bytes: own.values().sum(),
            has_losses: first_loss.is_some(),
            is_unknown_to_bucket: own.is_empty()
                && !listing.indexes.keys().any(|name| found.objects.contains_key(&name.object)),
            is_indexed: indexed.is_ok(),
            problem: None,
        };
        if state.owner == owner {
            state.audited.insert(volume, audited);
        }
        first_loss.map_or(indexed, Err)
    }

    /// Reads one block of `count` objects, starting at another one each day. Damage is recorded as for any read.
    async fn sample(&self, volume: VolumeId, found: &References, count: usize) {
        let day = (self.clock.wall_ms() / BUCKET_AUDIT_EVERY.as_millis() as u64) as usize;
        let objects = found.objects.values().cycle().skip(day.checked_rem(found.objects.len()).unwrap_or(0));
        let ranges: Vec<_> = objects.take(count).map(|used| first_block(used.last.clone())).collect();
        for group in ranges.chunks(BUCKET_REQUESTS_CONCURRENT_MAX) {
            self.fetch(volume, group).await;
        }
    }

    /// Reads the data of the next stubs from the bucket, and returns the bytes read.
    ///
    /// # Errors
    /// Fails if the bucket fails. Objects that cannot be read are recorded in `progress` instead.
    pub async fn verify_more(&self, volume: VolumeId, progress: &mut Verification) -> Result<u64, ColdError> {
        let (stubs, next) = self.stubs(volume, progress.from).await?;
        let ranges: Vec<_> = stubs.into_iter().map(|entry| all_blocks(entry.stub)).collect();
        for run in runs(&ranges) {
            for error in self.fetch_run(volume, run).await.into_iter().filter_map(Result::err) {
                let ColdError::Object(_, damage) = error else { return Err(error) };
                progress.damaged += usize::from(damage.is_loss());
                progress.problem.get_or_insert(error);
            }
        }
        let bytes = ranges.iter().map(|(stub, _)| u64::from(stub.length)).sum();
        progress.bytes += bytes;
        (progress.from, progress.is_finished) = (next.unwrap_or_default(), next.is_none());
        if progress.is_finished && progress.problem.is_none() {
            self.audit(volume, Depth::Indexes).await?;
        }
        Ok(bytes)
    }
}
