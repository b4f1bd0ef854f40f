//! Checks that the bucket holds the data that a server's stubs point to. An *audit* compares the stubs with the
//! bucket's listing, which is cheap. A *verification* reads all data.
//!
//! A *stub* is a small needle that points to data in the cold tier's bucket. A volume's *version* is its data
//! file's random id (its incarnation) and its needle count.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use hay_common::ids::VolumeId;
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::{BucketUse, ObjectName, TieringPolicy};
use hay_needle::{STUB_CODEC, Stub};

use super::cold::{Audited, Cold, ColdError, decode_stub, runs};
use crate::limits::{BUCKET_AUDIT_EVERY, BUCKET_PROBE_EVERY};
use crate::store::VolumeInfo;

/// What a volume's live stubs refer to.
#[derive(Default)]
struct References {
    stubs: u64,
    live_bytes: u64,
    /// The minimum size that each object must have.
    objects: BTreeMap<ObjectName, u64>,
    /// The stub that the audit reads as a sample.
    sample: Option<(u32, Stub)>,
}

/// The progress of a full verification.
#[derive(Default)]
pub(crate) struct Verification {
    from: u64,
    pub is_finished: bool,
    pub bytes: u64,
    pub damaged: usize,
    /// The first missing or altered object.
    pub problem: Option<ColdError>,
}

impl Cold {
    /// The volume's data in the bucket, once it has been audited.
    pub fn usage(&self, volume: VolumeId) -> Option<BucketUse> {
        let mut usage = self.audited.lock().get(&volume)?.usage.clone();
        usage.problem = usage.problem.or_else(|| self.read_problems.lock().get(&volume).cloned());
        Some(usage)
    }

    /// Why nothing may be moved to the bucket. Finding no object at all usually means a wrong URL, and
    /// uploading more would split the data between two locations.
    pub fn problem(&self) -> Option<String> {
        self.bucket.problem().or_else(|| {
            let audited = self.audited.lock();
            let usages = self.startup_volumes.iter().filter_map(|volume| audited.get(volume)).map(|last| &last.usage);
            let mut usages = usages.filter(|usage| usage.live_bytes > 0).peekable();
            (usages.peek().is_some() && usages.all(|usage| usage.stored_bytes == 0)).then(|| {
                "the bucket has no object of any cold volume; check storage.tiers.cold.url, or restore the objects and run `hay volume verify`".to_owned()
            })
        })
    }

    /// Forgets a volume that has been released.
    pub fn forget(&self, volume: VolumeId) {
        self.audited.lock().remove(&volume);
        self.read_problems.lock().remove(&volume);
    }

    /// Reads a page of stubs from file offset `from`. Also returns the offset of the next page.
    async fn stubs(&self, volume: VolumeId, from: u64) -> Result<(Vec<(u32, Stub)>, Option<u64>), ColdError> {
        let index_error = |error: &dyn std::fmt::Display| ColdError::Index(error.to_string());
        let is_large = self.store.state(volume).is_some_and(|state| state.class == SizeClass::Large);
        let (store, limit) = (self.store.clone(), if is_large { 16 } else { 1_024 });
        let page = self.store.blocking(move || store.names(volume, from, limit)).await;
        let page = page.map_err(|error| index_error(&error))?.map_err(|error| index_error(&error))?;
        let mut stubs = Vec::with_capacity(page.names.len());
        for (key, cookie, _) in page.names {
            match self.store.read(volume, key, cookie).await {
                Ok(stored) if stored.codec == STUB_CODEC => stubs.push((cookie.0, decode_stub(&stored)?)),
                // The needle was deleted since it was listed, or holds its own data.
                Ok(_) | Err(crate::store::ReadError::Absent(_) | crate::store::ReadError::Lost(_)) => {}
                Err(error) => return Err(index_error(&error)),
            }
        }
        Ok((stubs, page.next))
    }

    async fn references(&self, volume: VolumeId) -> Result<References, ColdError> {
        let (mut found, mut from) = (References::default(), Some(0));
        // Cookies are random, so this picks another sample on each day.
        let day = (self.clock.wall_ms() / BUCKET_AUDIT_EVERY.as_millis() as u64) as u32;
        while let Some(at) = from {
            let (stubs, next) = self.stubs(volume, at).await?;
            for (cookie, stub) in stubs {
                found.stubs += 1;
                found.live_bytes += u64::from(stub.length);
                let min_size = found.objects.entry(stub.object).or_default();
                *min_size = (*min_size).max(u64::from(stub.offset) + u64::from(stub.length));
                let rank = cookie ^ day.wrapping_mul(0x9e37_79b9);
                if found.sample.as_ref().is_none_or(|(best, _)| rank < *best) {
                    found.sample = Some((rank, stub));
                }
            }
            from = next;
        }
        Ok(found)
    }

    /// Deletes the objects that were uploaded for this replica before a crash, and that none of its stubs
    /// refers to. No other replica can refer to them, because a replica cannot be copied until it is complete
    /// itself.
    pub async fn delete_unused(&self, volume: VolumeId) -> Result<(), ColdError> {
        let Some(state) = self.store.state(volume) else { return Ok(()) };
        let References { stubs, objects: used, .. } = self.references(volume).await?;
        // A listing skips what it cannot read.
        if self.store.version(volume) != Some((state.incarnation, stubs)) {
            return Err(ColdError::Index("some stubs cannot be read".to_owned()));
        }
        let is_unused = |object: ObjectName| object.file == state.incarnation && !used.contains_key(&object);
        self.bucket.delete_where(volume, &is_unused).await?;
        Ok(())
    }

    /// Compares the stubs with the listing and records the result. With `sample`, also reads one block.
    ///
    /// # Errors
    /// Fails if the stubs or the listing cannot be read, or if an object is missing.
    pub async fn audit(&self, volume: VolumeId, sample: bool) -> Result<(), ColdError> {
        let version = self.store.version(volume);
        let found = self.references(volume).await?;
        let live_bytes = found.live_bytes;
        let sizes = match self.bucket.list(volume).await {
            Ok(sizes) => sizes,
            Err(error) => {
                let usage = BucketUse { live_bytes, stored_bytes: live_bytes, problem: None };
                self.audited.lock().entry(volume).or_insert(Audited { version, at: None, usage });
                return Err(error.into());
            }
        };
        let missing = found
            .objects
            .iter()
            .find(|(object, min_size)| sizes.get(object).is_none_or(|size| size < min_size));
        let missing = missing.map(|(object, _)| ColdError::Missing(*object));
        let usage = BucketUse {
            live_bytes,
            stored_bytes: sizes.values().sum(),
            problem: missing.as_ref().map(ToString::to_string),
        };
        self.audited.lock().insert(volume, Audited { version, at: Some(self.clock.monotonic()), usage });
        if let Some((_, stub)) = found.sample.filter(|_| sample) {
            let range = 0..stub.length.min(1) as usize;
            // A bad object is recorded like that of any other read.
            self.fetch(volume, &[(stub, range)]).await;
        }
        missing.map_or(Ok(()), Err)
    }

    /// Reads the data of the next stubs from the bucket, and returns the bytes read.
    ///
    /// # Errors
    /// Fails if a bucket request fails. Missing and altered objects are counted in `progress` instead.
    pub async fn verify_more(&self, volume: VolumeId, progress: &mut Verification) -> Result<u64, ColdError> {
        let (stubs, next) = self.stubs(volume, progress.from).await?;
        let with_full_range = |(_, stub): (u32, Stub)| {
            let range = 0..stub.length as usize;
            (stub, range)
        };
        let ranges: Vec<(Stub, Range<usize>)> = stubs.into_iter().map(with_full_range).collect();
        for run in runs(&ranges) {
            for error in self.fetch_run(volume, run).await.into_iter().filter_map(Result::err) {
                if !matches!(error, ColdError::Missing(_) | ColdError::Altered(_)) {
                    return Err(error);
                }
                progress.damaged += 1;
                progress.problem.get_or_insert(error);
            }
        }
        let bytes = ranges.iter().map(|(stub, _)| u64::from(stub.length)).sum();
        progress.bytes += bytes;
        (progress.from, progress.is_finished) = (next.unwrap_or_default(), next.is_none());
        if progress.is_finished && progress.problem.is_none() {
            self.read_problems.lock().remove(&volume);
            self.audit(volume, false).await?;
        }
        Ok(bytes)
    }

    /// Probes the bucket at startup and while it fails, and audits the volumes that are due.
    pub(super) async fn audit_due(&self, probed_at: &mut Option<Duration>, check_every: Option<Duration>) {
        let (now, problem) = (self.clock.monotonic(), self.bucket.problem());
        if probed_at.is_none_or(|at| problem.is_some() && now.saturating_sub(at) >= BUCKET_PROBE_EVERY) {
            match self.bucket.probe(self.store.node()).await {
                Ok(()) => tracing::info!("bucket reachable"),
                Err(error) if probed_at.is_none() || problem != Some(error.to_string()) => {
                    tracing::error!(%error, "cold tier unavailable");
                }
                Err(_) => {}
            }
            *probed_at = Some(self.clock.monotonic());
        }
        self.audited.lock().retain(|volume, _| self.store.state(*volume).is_some());
        let check_every = check_every.unwrap_or(TieringPolicy::default().check_every);
        for info in self.store.infos() {
            let Some(sample) = self.is_due(&info, check_every) else { continue };
            if let Err(error @ (ColdError::Missing(_) | ColdError::Index(_))) =
                self.audit(info.id, sample).await
            {
                tracing::error!(volume = %info.id, %error, "cold volume failed its audit");
                // Record the attempt, so that an unreadable index is not scanned continuously.
                let (version, at) = (Some((info.incarnation, info.needles)), Some(self.clock.monotonic()));
                let usage = self
                    .usage(info.id)
                    .unwrap_or(BucketUse { problem: Some(error.to_string()), ..BucketUse::default() });
                self.audited.lock().insert(info.id, Audited { version, at, usage });
            }
        }
    }

    /// If the volume is due for an audit, whether that includes the daily sample.
    fn is_due(&self, info: &VolumeInfo, check_every: Duration) -> Option<bool> {
        if info.state != VolumeState::Sealed || info.filling {
            return None;
        }
        let audited = self.audited.lock();
        let Some(last) = audited.get(&info.id) else { return Some(false) };
        let age = last.at.map(|at| self.clock.monotonic().saturating_sub(at));
        let has_changed = last.version != Some((info.incarnation, info.needles));
        let is_daily = age.is_some_and(|age| age >= BUCKET_AUDIT_EVERY);
        let is_due = is_daily || age.is_none_or(|age| has_changed && age >= check_every);
        (is_due && self.bucket.problem().is_none()).then_some(is_daily)
    }
}
