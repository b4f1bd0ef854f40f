//! Writes needles to the bucket and reads them back through their stubs, the local needles that point to the
//! data.
//!
//! A *run* is a group of neighbouring ranges that one request fetches.
//!
//! The first cold member packs needles into immutable objects of about 16 MiB, with single PUTs so that no
//! multipart upload is left behind. It stores a stub only after its object is uploaded. Further members copy the
//! stubs, and each reads all data back.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_bucket::{Bucket, BucketError, IndexName, ObjectFault};
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, Incarnation, VolumeId};
use hay_common::random::SharedRandom;
use hay_common::tiers::ObjectName;
use hay_needle::{IndexEntry, STUB_CODEC, Stub};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::cold_state::ColdState;
use super::findings::{Damage, Findings};
use crate::limits::{
    BUCKET_REQUESTS_CONCURRENT_MAX, FETCH_BYTES_MAX, FETCH_GAP_BYTES_MAX, OBJECT_BYTES, OBJECT_NEEDLES_MAX,
    TIER_READS_BYTES_MAX,
};
use crate::store::{Needle, NewNeedle, Store};

const FINDINGS_FILE: &str = "findings";

/// Why data could not be written to the bucket or read from it.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ColdError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("object {0} {1}")]
    Object(ObjectName, Damage),
    #[error("the index of a cold volume is unusable: {0}")]
    Index(String),
    #[error("the volume's file was replaced while it was read; try again")]
    Rewritten,
    #[error(
        "the volume's file points to objects that other masters wrote under the same volume id; run `hay cluster \
         adopt-volumes --merge`"
    )]
    Foreign,
}

/// Always maps to `unavailable`. With `not_found` or `corrupt`, gateways would record the data as lost,
/// although the object may be restored.
impl From<ColdError> for Failure {
    fn from(error: ColdError) -> Self {
        Self::new(ErrorCode::Unavailable, error.to_string())
    }
}

/// The cheapest read that shows whether a stub's object can be read.
pub(super) fn first_block(stub: Stub) -> (Stub, Range<usize>) {
    let range = 0..stub.length.min(1) as usize;
    (stub, range)
}

pub(super) fn all_blocks(stub: Stub) -> (Stub, Range<usize>) {
    let range = 0..stub.length as usize;
    (stub, range)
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

/// When the needles in a [`Packer`] are uploaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flush {
    WhenFull,
    Now,
}

/// The bucket of a server whose volumes hold stubs.
pub(crate) struct Cold {
    pub(super) bucket: Arc<Bucket>,
    pub(super) store: Arc<Store>,
    pub(super) clock: SharedClock,
    random: SharedRandom,
    /// The volumes that had stubs at startup.
    pub(super) startup_volumes: Vec<VolumeId>,
    /// Lock this before `state`.
    pub(super) findings: Mutex<Findings>,
    pub(super) state: Mutex<ColdState>,
    /// Held during an audit, so that none uploads an index of a volume that has been released.
    pub(super) auditing: tokio::sync::Mutex<()>,
    /// Held while the findings are written.
    saving: tokio::sync::Mutex<()>,
    /// The memory budget of reads. It is separate so that a slow bucket delays nothing else.
    pub budget: Arc<Semaphore>,
}

impl Cold {
    /// Loads the saved findings. Blocks.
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
        let saved = store.load_text(FINDINGS_FILE).unwrap_or_else(|error| {
            tracing::warn!(
                error = error.full_message(),
                "findings are unreadable; run `hay volume verify --all`"
            );
            None
        });
        let budget = Arc::new(Semaphore::new(TIER_READS_BYTES_MAX));
        Self {
            bucket,
            store,
            clock,
            random,
            startup_volumes,
            findings: Mutex::new(saved.as_deref().and_then(Findings::decode).unwrap_or_default()),
            state: Mutex::default(),
            auditing: tokio::sync::Mutex::default(),
            saving: tokio::sync::Mutex::default(),
            budget,
        }
    }

    /// Adds copied needles to `packer`, and uploads them as one object when `flush` says so.
    /// Returns the stubs to store now: those among `needles`, and one for each needle that was uploaded.
    pub async fn pack(
        &self,
        volume: VolumeId,
        epoch: Epoch,
        packer: &mut Packer,
        needles: Vec<NewNeedle>,
        flush: Flush,
    ) -> Result<Vec<NewNeedle>, ColdError> {
        let (mut stubs, data): (Vec<_>, Vec<_>) =
            needles.into_iter().partition(|needle| needle.codec == STUB_CODEC);
        packer.bytes += data.iter().map(NewNeedle::length).sum::<usize>();
        packer.needles.extend(data);
        let is_full = packer.bytes >= OBJECT_BYTES || packer.needles.len() >= OBJECT_NEEDLES_MAX;
        let is_due = is_full || flush == Flush::Now;
        if !is_due || packer.needles.is_empty() {
            return Ok(stubs);
        }
        let Packer { needles, bytes } = std::mem::take(packer);
        let file = self
            .store
            .state(volume)
            .map_or_else(|| Incarnation::from_random(self.random.u128()), |state| state.incarnation);
        let object = ObjectName { epoch, file, nonce: self.random.u64() };
        let (mut entries, mut offset) = (Vec::with_capacity(needles.len()), 0);
        for NewNeedle { key, cookie, codec, checksums, length, .. } in &needles {
            let stub = Stub::new(*codec, checksums, object, offset);
            offset += length;
            let stored =
                NewNeedle::new(epoch, *key, *cookie, STUB_CODEC.into(), vec![stub.encode().into()], None);
            stubs.push(stored.map_err(|error| ColdError::Index(error.to_string()))?);
            entries.push(IndexEntry { key: *key, cookie: *cookie, stub });
        }
        // The index comes first, so that no crash leaves an object without an owner.
        self.put_index(volume, IndexName { object, owner: self.owner() }, entries).await?;
        self.bucket
            .put(volume, object, needles.iter().flat_map(|needle| needle.parts.clone()).collect())
            .await?;
        tracing::info!(%volume, %object, bytes, needles = needles.len(), "object uploaded");
        Ok(stubs)
    }

    /// Fetches and verifies a range of each stub's data. Neighbours in one object share a request, in whatever
    /// order they are given, because a gateway does not know the stored order.
    pub async fn fetch(
        &self,
        volume: VolumeId,
        ranges: &[(Stub, Range<usize>)],
    ) -> Vec<Result<Needle, ColdError>> {
        let mut numbered: Vec<_> = ranges.iter().cloned().enumerate().collect();
        numbered.sort_by_key(|(_, (stub, range))| (stub.object, stub.extent(range).start));
        let (positions, sorted): (Vec<_>, Vec<_>) = numbered.into_iter().unzip();
        let fetches: Vec<_> = runs(&sorted).map(|run| self.fetch_run(volume, run)).collect();
        let fetched = stream::iter(fetches).buffered(BUCKET_REQUESTS_CONCURRENT_MAX).concat().await;
        let by_position: BTreeMap<_, _> = positions.into_iter().zip(fetched).collect();
        by_position.into_values().collect()
    }

    /// Fetches one run, and updates the findings.
    pub(super) async fn fetch_run(
        &self,
        volume: VolumeId,
        run: &[(Stub, Range<usize>)],
    ) -> Vec<Result<Needle, ColdError>> {
        let mut needles = Vec::with_capacity(run.len());
        match self.request(volume, run).await {
            Ok(read) => needles = read,
            // The needles before the end of a truncated object are intact.
            Err(ColdError::Object(_, Damage::Altered)) if run.len() > 1 => {
                for single in run.chunks(1) {
                    needles
                        .extend(self.request(volume, single).await.unwrap_or_else(|error| vec![Err(error)]));
                }
            }
            Err(error) => needles = vec![Err(error); run.len()],
        }
        // An empty range needs no request, and so shows nothing.
        for ((stub, range), needle) in run.iter().zip(&needles).filter(|(read, _)| !read.1.is_empty()) {
            match needle {
                Ok(_) => {
                    self.findings.lock().record_success(volume, stub, range.len() == stub.length as usize)
                }
                Err(ColdError::Object(_, damage)) => self.record_damage(volume, stub, *damage).await,
                Err(_) => self.state.lock().failed_read = Some((volume, stub.clone())),
            }
        }
        needles
    }

    async fn request(
        &self,
        volume: VolumeId,
        run: &[(Stub, Range<usize>)],
    ) -> Result<Vec<Result<Needle, ColdError>>, ColdError> {
        let (Some((first, from)), Some((last, to))) = (run.first(), run.last()) else {
            return Ok(Vec::new());
        };
        let (object, extent) = (first.object, first.extent(from).start..last.extent(to).end);
        let damaged = |damage| ColdError::Object(object, damage);
        let fetched: Bytes = self.bucket.get(volume, object, extent.clone()).await.map_err(|error| {
            match error.object_fault() {
                Some(ObjectFault::Absent) => damaged(Damage::Missing),
                Some(ObjectFault::Short) => damaged(Damage::Altered),
                Some(ObjectFault::Archived) => damaged(Damage::Archived),
                None => error.into(),
            }
        })?;
        let extract = |stub: &Stub, range: &Range<usize>| {
            let own_extent = stub.extent(range);
            let blocks = fetched
                .get((own_extent.start - extent.start) as usize..(own_extent.end - extent.start) as usize)?;
            let data = fetched.slice_ref(blocks).slice(stub.verify(range, blocks)?);
            Some(Needle { codec: stub.codec, length: stub.length, data })
        };
        Ok(run.iter().map(|(stub, range)| extract(stub, range).ok_or(damaged(Damage::Altered))).collect())
    }

    /// The first finding of a kind is saved before the read returns. The background job saves the others.
    pub(super) async fn record_damage(&self, volume: VolumeId, stub: &Stub, damage: Damage) {
        if self.note_damage(volume, stub, damage) {
            self.save_findings().await;
        }
    }

    /// Records a finding without saving it, and returns whether it is the volume's first of its kind.
    pub(super) fn note_damage(&self, volume: VolumeId, stub: &Stub, damage: Damage) -> bool {
        let is_first = self.findings.lock().record(volume, stub, damage);
        if is_first {
            tracing::error!(%volume, error = %ColdError::Object(stub.object, damage), "unreadable object in bucket");
        }
        is_first
    }

    /// Writes the findings if they have changed. After a failure, the next call tries again.
    pub(super) async fn save_findings(&self) {
        let _guard = self.saving.lock().await;
        let text = {
            let mut findings = self.findings.lock();
            std::mem::take(&mut findings.has_changed).then(|| findings.encode())
        };
        let (Some(text), store) = (text, self.store.clone()) else { return };
        if let Ok(Err(error)) = self.store.blocking(move || store.save_text(FINDINGS_FILE, &text)).await {
            self.findings.lock().has_changed = true;
            tracing::warn!(error = error.full_message(), "findings not saved");
        }
    }
}

/// Splits ranges into runs that follow each other closely in one object.
pub(super) fn runs(ranges: &[(Stub, Range<usize>)]) -> impl Iterator<Item = &[(Stub, Range<usize>)]> {
    runs_with_gap(ranges, FETCH_GAP_BYTES_MAX)
}

pub(super) fn runs_with_gap(
    mut rest: &[(Stub, Range<usize>)],
    gap_bytes_max: u64,
) -> impl Iterator<Item = &[(Stub, Range<usize>)]> {
    std::iter::from_fn(move || {
        let (first, range) = rest.first()?;
        let Range { start, mut end } = first.extent(range);
        let follows = |(stub, range): &&(Stub, Range<usize>)| {
            let next = stub.extent(range);
            let is_close = (end..=end + gap_bytes_max).contains(&next.start);
            end = next.end;
            stub.object == first.object && is_close && end - start <= FETCH_BYTES_MAX
        };
        let (run, others) = rest.split_at(1 + rest.iter().skip(1).take_while(follows).count());
        rest = others;
        Some(run)
    })
}
