//! Writes needles to the bucket and reads them back through their *stubs*, the local needles that point to
//! the data.
//!
//! An *audit* compares a volume's stubs with the bucket's listing. A *run* is a group of neighbouring ranges
//! that one request fetches.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_bucket::{Bucket, BucketError};
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, Incarnation, VolumeId};
use hay_common::random::SharedRandom;
use hay_common::tiers::{BucketUse, ObjectName};
use hay_needle::{STUB_CODEC, Stub};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::limits::{
    FETCH_BYTES_MAX, FETCH_GAP_BYTES_MAX, OBJECT_BYTES, OBJECT_NEEDLES_MAX, TIER_READS_BYTES_MAX,
};
use crate::store::{Needle, NewNeedle, Store};

/// Concurrent requests of one fetch.
const CONCURRENT_REQUESTS_MAX: usize = 8;

/// Why data could not be written to the bucket or read from it.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ColdError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("object {0} is missing from the bucket, or too short")]
    Missing(ObjectName),
    #[error("object {0} has been altered in the bucket")]
    Altered(ObjectName),
    #[error("the index of a cold volume is unusable: {0}")]
    Index(String),
}

/// Always maps to `unavailable`. With `not_found` or `corrupt`, gateways would record the data as lost,
/// although the object may be restored.
impl From<ColdError> for Failure {
    fn from(error: ColdError) -> Self {
        Self::new(ErrorCode::Unavailable, error.to_string())
    }
}

pub(crate) fn decode_stub(stored: &Needle) -> Result<Stub, ColdError> {
    Stub::decode(&stored.data)
        .ok_or_else(|| ColdError::Index("a stub has an unknown version; use a newer release".to_owned()))
}

/// Collects copied needles until there are enough to upload as one object.
#[derive(Default)]
pub(crate) struct Packer {
    needles: Vec<NewNeedle>,
    bytes: usize,
}

/// The result of a volume's last audit.
pub(super) struct Audited {
    /// The incarnation and needle count at that time, to notice changes.
    pub version: Option<(Incarnation, u64)>,
    /// `None` if the bucket could not be listed.
    pub at: Option<Duration>,
    pub usage: BucketUse,
}

/// The bucket of a server whose volumes hold stubs.
pub(crate) struct Cold {
    pub(super) bucket: Arc<Bucket>,
    pub(super) store: Arc<Store>,
    pub(super) clock: SharedClock,
    random: SharedRandom,
    /// The volumes that had stubs at startup.
    pub(super) startup_volumes: Vec<VolumeId>,
    pub(super) audited: Mutex<HashMap<VolumeId, Audited>>,
    /// For each volume, the first missing or altered object that a read found. A full verification clears it.
    pub(super) read_problems: Mutex<HashMap<VolumeId, String>>,
    /// The memory budget of reads. It is separate so that a slow bucket delays nothing else.
    pub budget: Arc<Semaphore>,
}

impl Cold {
    pub(super) fn new(
        bucket: Arc<Bucket>,
        store: Arc<Store>,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Self {
        let startup_volumes: Vec<_> =
            store.infos().iter().filter(|info| info.needles > 0).map(|info| info.id).collect();
        if !startup_volumes.is_empty() {
            bucket.expect_objects();
        }
        let budget = Arc::new(Semaphore::new(TIER_READS_BYTES_MAX));
        Self {
            bucket,
            store,
            clock,
            random,
            startup_volumes,
            audited: Mutex::default(),
            read_problems: Mutex::default(),
            budget,
        }
    }

    /// Adds copied needles to `packer`, and uploads an object if enough are collected or `flush` is set.
    /// Returns the stubs to store now: those among `needles`, and one for each needle that was uploaded.
    pub async fn pack(
        &self,
        (volume, epoch): (VolumeId, Epoch),
        packer: &mut Packer,
        needles: Vec<NewNeedle>,
        flush: bool,
    ) -> Result<Vec<NewNeedle>, ColdError> {
        let (mut stubs, data): (Vec<_>, Vec<_>) =
            needles.into_iter().partition(|needle| needle.codec == STUB_CODEC);
        packer.bytes += data.iter().map(NewNeedle::length).sum::<usize>();
        packer.needles.extend(data);
        let is_due = flush || packer.bytes >= OBJECT_BYTES || packer.needles.len() >= OBJECT_NEEDLES_MAX;
        if !is_due || packer.needles.is_empty() {
            return Ok(stubs);
        }
        let Packer { needles, bytes } = std::mem::take(packer);
        let file = self
            .store
            .state(volume)
            .map_or_else(|| Incarnation::from_random(self.random.u128()), |state| state.incarnation);
        let object = ObjectName { epoch, file, nonce: self.random.u64() };
        self.bucket
            .put(volume, object, needles.iter().flat_map(|needle| needle.parts.clone()).collect())
            .await?;
        tracing::info!(%volume, %object, bytes, needles = needles.len(), "object uploaded");
        let mut offset = 0;
        for needle in needles {
            let stub = Bytes::from(Stub::new(needle.codec, &needle.checksums, object, offset).encode());
            offset += needle.length;
            let stub = NewNeedle::new(epoch, needle.key, needle.cookie, STUB_CODEC.into(), vec![stub], None);
            stubs.push(stub.map_err(|error| ColdError::Index(error.to_string()))?);
        }
        Ok(stubs)
    }

    /// Fetches and verifies a range of each stub's data. Neighbours in one object share a request.
    pub async fn fetch(
        &self,
        volume: VolumeId,
        ranges: &[(Stub, Range<usize>)],
    ) -> Vec<Result<Needle, ColdError>> {
        let fetches: Vec<_> = runs(ranges).map(|run| self.fetch_run(volume, run)).collect();
        stream::iter(fetches).buffered(CONCURRENT_REQUESTS_MAX).concat().await
    }

    pub(super) async fn fetch_run(
        &self,
        volume: VolumeId,
        run: &[(Stub, Range<usize>)],
    ) -> Vec<Result<Needle, ColdError>> {
        let (Some((first, from)), Some((last, to))) = (run.first(), run.last()) else { return Vec::new() };
        let (object, extent) = (first.object, first.extent(from).start..last.extent(to).end);
        let fetched = match extent.is_empty() {
            true => Ok(Bytes::new()),
            false => self.bucket.get(volume, object, extent.clone()).await,
        };
        let fetched = fetched
            .map_err(|error| if error.is_missing() { ColdError::Missing(object) } else { error.into() });
        let extract = |(stub, range): &(Stub, Range<usize>)| {
            let (fetched, own_extent) = (fetched.clone()?, stub.extent(range));
            let blocks = fetched
                .get((own_extent.start - extent.start) as usize..(own_extent.end - extent.start) as usize);
            let blocks = fetched.slice_ref(blocks.ok_or(ColdError::Missing(object))?);
            let within = stub.verify(range, &blocks).ok_or(ColdError::Altered(object))?;
            Ok(Needle { codec: stub.codec, length: stub.length, data: blocks.slice(within) })
        };
        let needles: Vec<Result<Needle, ColdError>> = run.iter().map(extract).collect();
        let bad = needles
            .iter()
            .find(|needle| matches!(needle, Err(ColdError::Missing(_) | ColdError::Altered(_))));
        if let Some(Err(error)) = bad {
            self.read_problems.lock().entry(volume).or_insert_with(|| {
                tracing::error!(%volume, %error, "corrupt object in bucket");
                error.to_string()
            });
        }
        needles
    }

    /// Deletes the volume's objects of `epoch` and earlier.
    pub async fn purge(&self, volume: VolumeId, epoch: Epoch) -> Result<usize, BucketError> {
        self.bucket.delete_where(volume, &|object| object.epoch <= epoch).await
    }
}

/// Splits ranges into runs that follow each other closely in one object.
pub(super) fn runs(mut rest: &[(Stub, Range<usize>)]) -> impl Iterator<Item = &[(Stub, Range<usize>)]> {
    std::iter::from_fn(move || {
        let (first, range) = rest.first()?;
        let Range { start, mut end } = first.extent(range);
        let follows = |(stub, range): &&(Stub, Range<usize>)| {
            let next = stub.extent(range);
            let is_close = (end..=end + FETCH_GAP_BYTES_MAX).contains(&next.start);
            end = next.end;
            stub.object == first.object && is_close && end - start <= FETCH_BYTES_MAX
        };
        let (run, others) = rest.split_at(1 + rest.iter().skip(1).take_while(follows).count());
        rest = others;
        Some(run)
    })
}
