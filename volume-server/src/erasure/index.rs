//! An index server: reads needles through their stubs, and measures the live data of each volume.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::tiers::{BucketUse, StripeId, StripeLayout};
use hay_needle::STUB_CODEC;
use hay_needle::erasure::{CodedEntry, CodedStub};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;

use super::{ShardClient, unavailable};
use crate::limits::{
    BATCH_CONCURRENT_READS_MAX, BUCKET_AUDIT_EVERY, FETCH_GAP_BYTES_MAX, SHARD_ROW_BYTES,
    TIER_READS_BYTES_MAX,
};
use crate::store::{LiveStubs, Needle, Store, StubTotals, VolumeInfo, rows};

const STUBS_PER_PAGE: usize = 1_024;

/// What the stubs of a volume showed when they were last read.
#[derive(Clone, Copy)]
struct Audit {
    live: LiveStubs,
    at: Duration,
    stripe: Option<StripeId>,
}

pub(crate) struct Coded {
    store: Arc<Store>,
    pub client: Arc<ShardClient>,
    /// From the masters' confirmations. An outdated layout is harmless, because shards never change.
    layouts: RwLock<HashMap<VolumeId, Arc<StripeLayout>>>,
    audits: Mutex<HashMap<VolumeId, Audit>>,
    /// The memory budget of reads.
    pub budget: Arc<Semaphore>,
}

impl Coded {
    pub fn new(store: Arc<Store>, client: Arc<ShardClient>) -> Self {
        let budget = Arc::new(Semaphore::new(TIER_READS_BYTES_MAX));
        Self { store, client, layouts: RwLock::default(), audits: Mutex::default(), budget }
    }

    pub fn set_layouts(&self, layouts: Vec<StripeLayout>) {
        self.layouts.write().extend(layouts.into_iter().map(|layout| (layout.volume, Arc::new(layout))));
    }

    pub fn layout(&self, volume: VolumeId) -> Result<Arc<StripeLayout>, Failure> {
        let layout = self.layouts.read().get(&volume).cloned();
        layout.ok_or_else(|| unavailable(format!("no master has named the shards of volume {volume} yet")))
    }

    /// Reads and verifies a range of each stub's data. Neighbours in one shard share a read.
    pub async fn fetch(
        &self,
        volume: VolumeId,
        ranges: &[(CodedStub, Range<usize>)],
    ) -> Vec<Result<Needle, Failure>> {
        let layout = match self.layout(volume) {
            Ok(layout) => layout,
            Err(failure) => return vec![Err(failure); ranges.len()],
        };
        if let [(stub, range)] = ranges {
            return vec![self.fetch_one(&layout, stub, range).await];
        }
        let reads: Vec<_> = runs(ranges).into_iter().map(|run| self.fetch_run(&layout, run)).collect();
        let mut needles = stream::iter(reads).buffered(BATCH_CONCURRENT_READS_MAX).concat().await;
        needles.sort_unstable_by_key(|(position, _)| *position);
        needles.into_iter().map(|(_, needle)| needle).collect()
    }

    async fn fetch_run(&self, layout: &StripeLayout, run: Run<'_>) -> Vec<(usize, Result<Needle, Failure>)> {
        let shared = match run.reads.len() {
            1 => None,
            _ => self.client.read(layout, run.shard.into(), run.extent.clone()).await.ok(),
        };
        let mut needles = Vec::with_capacity(run.reads.len());
        for (position, (stub, range)) in run.reads {
            let Range { start, end } = stub.extent(range);
            let own = (start - run.extent.start) as usize..(end - run.extent.start) as usize;
            let shared = shared.as_ref().filter(|_| stub.stripe == layout.stripe);
            needles.push(match shared.and_then(|data| verified(stub, range, data.slice(own))) {
                Some(needle) => (position, Ok(needle)),
                None => (position, self.fetch_one(layout, stub, range).await),
            });
        }
        needles
    }

    async fn fetch_one(
        &self,
        layout: &StripeLayout,
        stub: &CodedStub,
        range: &Range<usize>,
    ) -> Result<Needle, Failure> {
        let (client, number, id) = (&self.client, usize::from(stub.shard), layout.volume);
        if stub.stripe != layout.stripe {
            return Err(unavailable(format!(
                "this index of volume {id} points to shards that are not in use"
            )));
        }
        let read = join_rows(stub.extent(range), |row| client.recover(layout, number, row)).await?;
        if let Some(needle) = verified(stub, range, read) {
            return Ok(needle);
        }
        let read =
            Box::pin(join_rows(stub.extent(range), |row| client.reconstruct(layout, number, row))).await?;
        verified(stub, range, read).ok_or_else(|| {
            unavailable(format!(
                "the shards of volume {id} do not match its index; run `hay volume verify {id}`"
            ))
        })
    }

    /// Returns a page of the readable stubs, and the position of the next page.
    async fn stubs(&self, volume: VolumeId, from: u64) -> Result<(Vec<CodedEntry>, Option<u64>), Failure> {
        let store = self.store.clone();
        let page = self.store.blocking(move || store.names(volume, from, STUBS_PER_PAGE)).await;
        let (page, mut entries) = (page.map_err(unavailable)?.map_err(unavailable)?, Vec::new());
        for (key, cookie, _) in page.names {
            entries.extend(self.stub(volume, key, cookie).await.map(|stub| CodedEntry { key, cookie, stub }));
        }
        Ok((entries, page.next))
    }

    pub async fn stub(&self, volume: VolumeId, key: NeedleKey, cookie: Cookie) -> Option<CodedStub> {
        let stored =
            self.store.read(volume, key, cookie).await.ok().filter(|stored| stored.codec == STUB_CODEC)?;
        CodedStub::decode(&stored.data)
    }

    /// Reads all of a volume's data, and returns the names of the needles that are lost.
    ///
    /// # Errors
    /// Fails if a server that is needed does not answer, which proves no loss.
    pub async fn lost_stubs(&self, layout: &StripeLayout) -> Result<Vec<(NeedleKey, Cookie)>, Failure> {
        let (mut lost, mut from) = (Vec::new(), Some(0));
        while let Some(at) = from {
            let entries;
            (entries, from) = self.stubs(layout.volume, at).await?;
            for CodedEntry { key, cookie, stub } in entries {
                match self.fetch_one(layout, &stub, &(0..stub.length as usize)).await {
                    Err(failure) if failure.code == ErrorCode::Corrupt => lost.push((key, cookie)),
                    read => drop(read?),
                }
            }
        }
        Ok(lost)
    }

    /// Reads a volume's stubs, and returns the stripe to which they point.
    pub async fn audit(&self, volume: VolumeId) -> Result<Option<StripeId>, Failure> {
        let Some(version) = self.store.version(volume) else { return Ok(None) };
        let (mut audit, mut from) = (
            Audit { live: LiveStubs::new(version, 0), at: self.client.clock.monotonic(), stripe: None },
            Some(0),
        );
        while let Some(at) = from {
            let entries;
            (entries, from) = self.stubs(volume, at).await?;
            audit.live.totals.bytes += entries.iter().map(|entry| u64::from(entry.stub.length)).sum::<u64>();
            audit.stripe = audit.stripe.or(entries.first().map(|entry| entry.stub.stripe));
        }
        self.audits.lock().insert(volume, audit);
        Ok(audit.stripe)
    }

    pub fn subtract_stubs(&self, volume: VolumeId, deleted: StubTotals) {
        if let Some(audit) = self.audits.lock().get_mut(&volume) {
            audit.live.subtract(deleted);
        }
    }

    /// Returns the volumes whose audits are outdated, and forgets those that have left.
    pub(super) fn due_for_audit(&self) -> Vec<VolumeId> {
        let is_present =
            |id: &VolumeId| self.store.state(*id).is_some() || self.store.fill_epoch(*id).is_some();
        self.layouts.write().retain(|id, _| is_present(id));
        let (infos, mut audits) = (self.store.infos(), self.audits.lock());
        audits.retain(|id, _| is_present(id));
        let now = self.client.clock.monotonic();
        let is_outdated = |audit: &Audit, info: &VolumeInfo| {
            let has_unmeasured = audit.live.totals.needles != info.needles;
            audit.live.is_outdated(info.incarnation, info.needles)
                || has_unmeasured && now >= audit.at + BUCKET_AUDIT_EVERY
        };
        let is_due = |info: &&VolumeInfo| {
            !info.filling && audits.get(&info.id).is_none_or(|audit| is_outdated(audit, info))
        };
        infos.iter().filter(is_due).map(|info| info.id).collect()
    }

    /// Adds the result of the last audit to a volume's report.
    pub fn annotate(&self, info: &mut VolumeInfo) {
        let audit = self.audits.lock().get(&info.id).copied();
        let is_valid =
            |audit: &Audit| audit.live.file == info.incarnation && audit.live.totals.needles >= info.needles;
        let Some(audit) = audit.filter(is_valid) else { return };
        let live_bytes = audit.live.bytes(info.needles);
        let stored_bytes =
            self.layout(info.id).map_or(0, |layout| layout.data_bytes).max(audit.live.totals.bytes);
        info.tiering.bucket = Some(BucketUse { live_bytes, stored_bytes, problem: None });
        info.tiering.stripe = audit.stripe;
    }
}

fn verified(stub: &CodedStub, range: &Range<usize>, extent: Bytes) -> Option<Needle> {
    Some(Needle { codec: stub.codec, length: stub.length, data: extent.slice(stub.verify(range, &extent)?) })
}

/// Reads a range of a shard in rows, and joins them.
async fn join_rows<F: Future<Output = Result<Bytes, Failure>>>(
    extent: Range<u64>,
    read: impl Fn(Range<u64>) -> F,
) -> Result<Bytes, Failure> {
    let bytes = (extent.end - extent.start) as usize;
    if bytes <= SHARD_ROW_BYTES {
        return read(extent).await;
    }
    let (mut parts, mut data) =
        (stream::iter(rows(extent).map(read).collect::<Vec<F>>()).buffered(2), Vec::with_capacity(bytes));
    while let Some(part) = parts.try_next().await? {
        data.extend_from_slice(&part);
    }
    Ok(data.into())
}

/// Reads that follow each other closely in one shard, each with its position in the batch.
struct Run<'a> {
    shard: u8,
    extent: Range<u64>,
    reads: Vec<(usize, &'a (CodedStub, Range<usize>))>,
}

fn runs(ranges: &[(CodedStub, Range<usize>)]) -> Vec<Run<'_>> {
    let mut sorted: Vec<_> = ranges.iter().enumerate().collect();
    sorted.sort_by_key(|(_, (stub, range))| (stub.shard, stub.extent(range).start));
    let mut runs: Vec<Run<'_>> = Vec::new();
    for read @ (_, (stub, range)) in sorted {
        let extent = stub.extent(range);
        let is_close = |run: &&mut Run<'_>| {
            run.shard == stub.shard
                && (run.extent.end..=run.extent.end + FETCH_GAP_BYTES_MAX).contains(&extent.start)
                && extent.end - run.extent.start <= SHARD_ROW_BYTES as u64
        };
        match runs.last_mut().filter(is_close) {
            Some(run) => {
                run.extent.end = extent.end;
                run.reads.push(read);
            }
            None => runs.push(Run { shard: stub.shard, extent, reads: vec![read] }),
        }
    }
    runs
}
