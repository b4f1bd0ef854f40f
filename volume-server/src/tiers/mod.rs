//! A volume server's part in tiering: it counts reads, serves promoted copies, and keeps data in the bucket.
//!
//! - *Heat* is a decaying score of how much a volume is read. The masters use it to choose the volume's tier.
//! - A *promoted copy* is a cached copy, on the hot tier, of a frequently read warm or cold needle.
//! - A *pinned* copy is one that an operator has promoted. It is not evicted before its time ends.
//! - A *stub* is a small needle that points to data in the cold tier's bucket.
//! - An *index* is the copy of an object's stubs in the bucket.
//! - A *claim* is an object by which a server shows that it, and no copy of it, writes to the bucket.
//! - A *finding* records data that could not be read from the bucket.
//!
//! See docs/design/volumes.md.

mod abandon;
mod audit;
mod claim;
mod claim_record;
mod cold;
mod cold_state;
mod findings;
mod heat;
mod history;
mod index;
pub(crate) mod jobs;
mod monitor;
mod pin;
mod promoted;
mod references;
mod restore;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use hay_bucket::Bucket;
use hay_cluster_client::Peers;
use hay_common::clock::SharedClock;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::{TENANT_WEIGHT_MAX, VOLUME_HEADROOM_BYTES};
use hay_common::random::SharedRandom;
use hay_common::tiers::{CODED_LABEL, DiskReport, Heat, HeatSettings, ServerTiering, Tier};
use hay_needle::STUB_CODEC;
use hay_needle::erasure::CodedStub;
use metrics::{Counter, counter};
use parking_lot::Mutex;

use crate::erasure::{Coded, ShardClient};
use crate::store::{Needle, Span, Store, StubTotals, VolumeInfo};
pub(crate) use audit::{Depth, Verification};
use claim::Claimer;
pub use claim::{DirectoryFacts, take_over_claim};
pub(crate) use cold::{Cold, ColdError, Flush, Packer, decode_stub};
use heat::VolumeHeat;
pub use promoted::Promoted;

/// A directory's role in a process with several tiers.
#[derive(Clone, Default)]
pub struct TierRole {
    /// A random id, which is the same for all directories of one process.
    pub process: u128,
    /// The process has tier settings.
    pub configured: bool,
    /// The directory is no longer configured, and the masters are moving its volumes away.
    pub draining: bool,
    /// If set, this is a cold-tier server whose volumes hold stubs. Its tier label must be `BUCKET_LABEL`.
    pub bucket: Option<Arc<Bucket>>,
    /// If set, a cold-tier server writes to the bucket only while it holds its claim.
    pub directory: Option<DirectoryFacts>,
    /// Before it reports to the masters, the server recreates its volumes from the indexes in the bucket.
    pub restores_index: bool,
    /// The process's promoted copies. The hot server that is not draining maintains and closes them.
    pub promoted: Option<Arc<Promoted>>,
    /// Another hot server of the process maintains the promoted copies.
    pub shares_cache: bool,
    /// The machine or disk that the directory fails with. Empty if unknown.
    pub host: String,
    /// The device number of the directory's file system, if known.
    pub device: Option<u64>,
    /// The process has erasure coding on, or still holds coded data.
    pub accepts_shards: bool,
    /// The state of the process's directories, which all its servers share.
    pub disks: Arc<Mutex<DiskReport>>,
}

/// Identifies a needle across volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NeedleId {
    pub volume: VolumeId,
    pub key: NeedleKey,
    pub cookie: Cookie,
}

/// The tiering state of one volume server.
pub(crate) struct Tiers {
    pub role: TierRole,
    pub tier: Tier,
    store: Arc<Store>,
    clock: SharedClock,
    pub cold: Option<Cold>,
    pub claimer: Option<Claimer>,
    /// Set on an index server.
    pub coded: Option<Arc<Coded>>,
    pub shard_client: Arc<ShardClient>,
    heat: VolumeHeat,
    /// Set by the masters while tiering is automatic.
    settings: ArcSwapOption<HeatSettings>,
    reads: AtomicU64,
    promoted_reads: AtomicU64,
    moved_bytes: AtomicU64,
    /// The metrics of `reads` and `promoted_reads`.
    meters: (Counter, Counter),
}

impl Tiers {
    /// Loads the saved heat. Blocks.
    pub fn open(
        role: TierRole,
        label: &str,
        store: Arc<Store>,
        peers: Peers,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Arc<Self> {
        let tier = Tier::from_label(label).unwrap_or(Tier::Hot);
        let meter = |tier: Tier| counter!("hay_tier_reads_total", "tier" => tier.name());
        let shard_client = Arc::new(ShardClient::new(peers, clock.clone()));
        let claimer = role.bucket.clone().zip(role.directory.clone());
        Arc::new(Self {
            claimer: claimer.map(|(bucket, facts)| Claimer::new(bucket, store.clone(), clock.clone(), facts)),
            coded: (label == CODED_LABEL).then(|| Arc::new(Coded::new(store.clone(), shard_client.clone()))),
            shard_client,
            cold: role.bucket.clone().map(|bucket| Cold::new(bucket, store.clone(), clock.clone(), random)),
            heat: VolumeHeat::load(&store),
            role,
            tier,
            store,
            clock,
            settings: ArcSwapOption::empty(),
            reads: AtomicU64::new(0),
            promoted_reads: AtomicU64::new(0),
            moved_bytes: AtomicU64::new(0),
            meters: (meter(tier), meter(Tier::Hot)),
        })
    }

    pub fn configure(&self, settings: Option<HeatSettings>) {
        if self.settings.load().as_deref() != settings.as_ref() {
            self.settings.store(settings.map(Arc::new));
        }
    }

    fn heat_settings(&self) -> Option<HeatSettings> {
        self.settings.load().as_deref().copied()
    }

    /// The promoted copies, if this server's needles can have any.
    pub fn promoted(&self) -> Option<&Arc<Promoted>> {
        self.role.promoted.as_ref().filter(|_| self.tier != Tier::Hot)
    }

    /// The promoted copies, if this server maintains them.
    fn owned_cache(&self) -> Option<&Arc<Promoted>> {
        self.role
            .promoted
            .as_ref()
            .filter(|_| self.tier == Tier::Hot && !self.role.draining && !self.role.shares_cache)
    }

    /// Erases the promoted copies of deleted needles. A hot volume can have some from its time in another tier.
    pub async fn erase_promoted(
        &self,
        volume: VolumeId,
        needles: &[(NeedleKey, Cookie)],
    ) -> Result<(), String> {
        match &self.role.promoted {
            Some(promoted) => promoted.erase(volume, needles).await,
            None => Ok(()),
        }
    }

    /// Serves a client's read from a promoted copy, if there is an intact one.
    pub async fn read_promoted(&self, id: NeedleId, span: Span, weight: u32) -> Option<Needle> {
        let promoted = self.promoted()?;
        let needle = promoted.read(id, span).await?;
        self.promoted_reads.fetch_add(1, Ordering::Relaxed);
        self.meters.1.increment(1);
        promoted.count_hit(id, score(weight, needle.data.len(), needle.length));
        Some(needle)
    }

    /// Counts a client's read of `bytes` of a needle of `length` bytes, which no promoted copy served.
    /// `full_needle` is the needle, if all of it is in memory.
    pub fn count_read(
        self: &Arc<Self>,
        id: NeedleId,
        weight: u32,
        bytes: usize,
        length: u32,
        full_needle: Option<&Needle>,
    ) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.meters.0.increment(1);
        let guard = self.settings.load();
        let Some(settings) = guard.as_deref().filter(|_| weight > 0) else { return };
        let score = score(weight, bytes, length);
        self.heat.count(id, score);
        if let Some(promoted) = self.promoted() {
            promoted.count_miss(id, score, length, settings, || (Arc::downgrade(self), full_needle));
        }
    }

    /// Reads a whole needle for promotion.
    async fn read_whole(&self, id: NeedleId) -> Option<Needle> {
        let stored = self.store.read(id.volume, id.key, id.cookie).await.ok()?;
        if let Some(coded) = self.coded.as_ref().filter(|_| stored.codec == STUB_CODEC) {
            let stub = CodedStub::decode(&stored.data)?;
            let range = 0..stub.length as usize;
            return Box::pin(coded.fetch(id.volume, &[(stub, range)])).await.pop()?.ok();
        }
        let Some(cold) = self.cold.as_ref().filter(|_| stored.codec == STUB_CODEC) else {
            return Some(stored);
        };
        let stub = decode_stub(&stored).ok()?;
        let range = 0..stub.length as usize;
        cold.fetch(id.volume, &[(stub, range)]).await.pop()?.ok()
    }

    /// Measures the data behind those of `names` that are stubs here. Call it before they are deleted.
    pub async fn measure_stubs(&self, volume: VolumeId, names: &[(NeedleKey, Cookie)]) -> StubTotals {
        let mut totals = StubTotals::default();
        for (key, cookie) in names.iter().filter(|_| self.holds_stubs()) {
            let Ok(stored) = self.store.read(volume, *key, *cookie).await else { continue };
            let length = match &self.coded {
                _ if stored.codec != STUB_CODEC => None,
                Some(_) => CodedStub::decode(&stored.data).map(|stub| stub.length),
                None => decode_stub(&stored).ok().map(|stub| stub.length),
            };
            totals.needles += 1;
            totals.bytes += u64::from(length.unwrap_or(0));
        }
        totals
    }

    /// Accounts for deleted stubs, which spares their volume an audit.
    pub fn subtract_stubs(&self, volume: VolumeId, deleted: StubTotals) {
        if let Some(cold) = &self.cold {
            cold.subtract_stubs(volume, deleted);
        }
        if let Some(coded) = &self.coded {
            coded.subtract_stubs(volume, deleted);
        }
    }

    pub fn holds_stubs(&self) -> bool {
        self.cold.is_some() || self.coded.is_some()
    }

    /// The reads and writes by clients since the start.
    pub fn client_requests(&self) -> u64 {
        self.reads.load(Ordering::Relaxed) + self.store.appends()
    }

    pub fn count_moved(&self, bytes: u64) {
        self.moved_bytes.fetch_add(bytes, Ordering::Relaxed);
        counter!("hay_tier_moved_bytes_total").increment(bytes);
    }

    /// Gives a moved volume the heat of its source, durably. Blocks.
    pub fn inherit_heat(&self, volume: VolumeId, heat: Heat) {
        let now_ms = self.clock.wall_ms();
        let written_ms = if heat.is_known() { heat.written_ms } else { now_ms };
        self.heat.set(volume, Heat { written_ms, moved_ms: now_ms, ..heat });
        self.heat.save(&self.store);
    }

    /// Adds heat and bucket use to the volumes of a report.
    pub fn annotate(&self, infos: &mut [VolumeInfo]) {
        if self.settings.load().is_some() {
            self.heat.update(infos, self.clock.wall_ms());
        }
        if let Some(cold) = &self.cold {
            infos.iter_mut().for_each(|info| info.tiering.bucket = cold.usage(info.id));
        }
        if let Some(coded) = &self.coded {
            infos.iter_mut().for_each(|info| coded.annotate(info));
        }
    }

    pub fn report(&self) -> ServerTiering {
        let TierRole { process, configured, draining, .. } = self.role;
        let bucket = self.role.bucket.as_ref();
        ServerTiering {
            process,
            configured,
            draining,
            headroom_bytes: Some(self.store.config().headroom_bytes)
                .filter(|bytes| *bytes != VOLUME_HEADROOM_BYTES),
            reads: self.reads.load(Ordering::Relaxed),
            promoted_reads: self.promoted_reads.load(Ordering::Relaxed),
            promoted_bytes: self.owned_cache().map_or(0, |promoted| promoted.used_bytes()),
            promoted_capacity_bytes: self.owned_cache().map_or(0, |promoted| promoted.capacity_bytes),
            promoted_reserved_bytes: self.owned_cache().map_or(0, |promoted| promoted.reserved_bytes),
            moved_bytes: self.moved_bytes.load(Ordering::Relaxed),
            bucket_requests: bucket.map_or(0, |bucket| bucket.requests()),
            bucket_problem: self.cold.as_ref().and_then(Cold::problem),
            bucket_warning: bucket.and_then(|bucket| bucket.warning()),
            has_lost_claim: self.claimer.as_ref().is_some_and(Claimer::is_lost),
            has_archived_objects: self.cold.as_ref().is_some_and(Cold::has_archived_objects),
            accepts_shards: self.role.accepts_shards,
            disks: self.role.disks.lock().clone(),
            is_checking_bucket: self.cold.as_ref().is_some_and(Cold::is_checking),
            read_only_dir: self.store.is_read_only().then(|| self.store.config().dir.display().to_string()),
            device: self.role.device,
            syncs: self.store.sync_times(),
            scrub_warning: None,
        }
    }

    async fn save_heat(self: &Arc<Self>) {
        if self.heat.has_changed() {
            let this = self.clone();
            // A panic is logged where it happens, and heat is only a hint.
            let _ = self.store.blocking(move || this.heat.save(&this.store)).await;
        }
    }
}

/// The heat of one read. A range counts as its fraction of the needle.
fn score(weight: u32, bytes: usize, length: u32) -> u64 {
    let fraction = (bytes as u64 * Heat::READ).div_ceil(u64::from(length.max(1))).clamp(1, Heat::READ);
    fraction * u64::from(weight.min(TENANT_WEIGHT_MAX))
}
