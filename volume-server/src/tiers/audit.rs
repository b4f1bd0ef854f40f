//! Checks that the bucket holds the data that a server's stubs point to. An *audit* compares the stubs with the
//! bucket's listing, which is cheap, and uploads missing indexes. A *verification* reads all data.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_bucket::IndexName;
use hay_common::ids::{Incarnation, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::ObjectName;
use hay_needle::{IndexEntry, ObjectIndex, STUB_CODEC, Stub};

use super::cold::{Cold, ColdError, all_blocks, decode_stub, first_block, runs};
use super::findings::Damage;
use super::index::own_objects;
use crate::limits::{BUCKET_AUDIT_EVERY, BUCKET_REQUESTS_CONCURRENT_MAX};
use crate::store::{LiveStubs, ReadError};

/// How much an audit reads besides the listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Listing,
    /// One block of one object.
    Sample,
    /// Every index.
    Indexes,
}

/// The result of a volume's last audit.
#[derive(Default)]
pub(super) struct Audited {
    pub live: Option<LiveStubs>,
    /// The times of the audit and of the last sample, on the monotonic clock.
    pub at: Duration,
    pub sampled_at: Duration,
    pub stored_bytes: u64,
    /// Some objects were missing or too short.
    pub has_losses: bool,
    /// The bucket has neither an object nor an index of the volume.
    pub is_unknown_to_bucket: bool,
    /// Every object has an index of the current owner.
    pub is_indexed: bool,
    /// Why the stubs could not be read.
    pub problem: Option<String>,
}

/// What a volume's live stubs refer to.
#[derive(Default)]
pub(super) struct References {
    /// The file that holds the stubs.
    pub file: Option<Incarnation>,
    pub stubs: u64,
    live_bytes: u64,
    pub objects: BTreeMap<ObjectName, ObjectUse>,
}

pub(super) struct ObjectUse {
    /// The stub whose data ends last.
    last: Stub,
    entry_bytes: u64,
}

impl References {
    /// The size of an index that lists the object's live stubs.
    pub fn index_bytes(&self, object: ObjectName) -> u64 {
        ObjectIndex::EMPTY_BYTES + self.objects.get(&object).map_or(0, |used| used.entry_bytes)
    }
}

fn end(stub: &Stub) -> u64 {
    u64::from(stub.offset) + u64::from(stub.length)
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
    /// Reads a page of stubs from file offset `from`. Also returns the offset of the next page.
    pub(super) async fn stubs(
        &self,
        volume: VolumeId,
        from: u64,
    ) -> Result<(Vec<IndexEntry>, Option<u64>), ColdError> {
        let index_error = |error: &dyn std::fmt::Display| ColdError::Index(error.to_string());
        let is_large = self.store.state(volume).is_some_and(|state| state.class == SizeClass::Large);
        let (store, limit) = (self.store.clone(), if is_large { 16 } else { 1_024 });
        let page = self.store.blocking(move || store.names(volume, from, limit)).await;
        let page = page.map_err(|error| index_error(&error))?.map_err(|error| index_error(&error))?;
        let mut stubs = Vec::with_capacity(page.names.len());
        for (key, cookie, _) in page.names {
            match self.store.read(volume, key, cookie).await {
                Ok(stored) if stored.codec == STUB_CODEC => {
                    stubs.push(IndexEntry { key, cookie, stub: decode_stub(&stored)? });
                }
                // The needle was deleted since it was listed, or holds its own data.
                Ok(_) | Err(ReadError::Absent(_) | ReadError::Lost(_)) => {}
                Err(error) => return Err(index_error(&error)),
            }
        }
        Ok((stubs, page.next))
    }

    /// Visits the live stubs. Fails if the file is rewritten meanwhile, because some may then have been skipped.
    pub(super) async fn for_each_stub(
        &self,
        volume: VolumeId,
        mut visit: impl FnMut(IndexEntry) + Send,
    ) -> Result<(), ColdError> {
        let file = || self.store.state(volume).map(|state| state.incarnation);
        let (before, mut from) = (file(), Some(0));
        while let Some(at) = from {
            let page = self.stubs(volume, at).await;
            if file() != before {
                return Err(ColdError::Rewritten);
            }
            let (stubs, next) = page?;
            stubs.into_iter().for_each(&mut visit);
            from = next;
        }
        Ok(())
    }

    /// Sums up the live stubs, and shows each to `visit`.
    pub(super) async fn references(
        &self,
        volume: VolumeId,
        mut visit: impl FnMut(&Stub) + Send,
    ) -> Result<References, ColdError> {
        let file = self.store.state(volume).map(|state| state.incarnation);
        let mut found = References { file, ..References::default() };
        self.for_each_stub(volume, |entry| {
            visit(&entry.stub);
            found.stubs += 1;
            found.live_bytes += u64::from(entry.stub.length);
            let first = || ObjectUse { last: entry.stub.clone(), entry_bytes: 0 };
            let used = found.objects.entry(entry.stub.object).or_insert_with(first);
            used.entry_bytes += entry.encoded_bytes();
            if end(&entry.stub) > end(&used.last) {
                used.last = entry.stub;
            }
        })
        .await?;
        Ok(found)
    }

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
