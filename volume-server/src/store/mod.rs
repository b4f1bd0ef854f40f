//! The store: all volumes in one server's directory.
//!
//! # Terms
//!
//! - The *appender* is a volume's single writer thread. It *zeroes ahead*: it preallocates the file by
//!   writing zeros beyond the last record, so that appends do not change the file's size.
//! - A record's *prefix* is its header and block checksums. A *slot* is an index entry: a record's offset and
//!   an upper bound on its length. A checkpoint's `head` records the file length that the index *covers*.
//! - The *journal* holds the tombstones written after a volume was sealed.
//! - The *inventory* is the file that lists the volumes that must exist on this server.
//! - A *rewrite* writes a replacement for a volume's file, to compact or to repair it. A volume object is
//!   *retired* once its files are replaced or deleted.
//! - The *reserve* is the free disk space that appends may not use. *Headroom* is free space above the
//!   reserve that is kept for writers.
//!
//! `is_disabled(Rule::…)` is true only in tests that switch off a safety rule.

mod appender;
mod batch_builder;
pub mod check;
mod compact;
mod config;
mod error;
mod fill;
mod group_commit;
mod housekeeping;
mod index;
mod index_db;
mod journal;
mod layout;
mod live_stubs;
mod lookup;
mod meters;
mod names;
mod parts;
mod queue;
mod read;
mod read_only;
mod read_polling;
mod rebuild;
mod recover;
mod remove;
mod reserve;
mod resync;
pub(crate) mod rules;
mod scrub;
mod shard_file;
mod shards;
mod shared;
mod space;
mod span;
mod stats;
mod tombstones;
mod volume;
mod zero;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use hashbrown::HashMap;
use hay_common::clock::SharedClock;
use hay_common::disk::{DirLock, SharedDisk, Space, atomic_publish};
use hay_common::ids::{Cookie, Epoch, Incarnation, NeedleKey, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::random::SharedRandom;
use hay_needle::{RowKeys, State, Superblock};
use parking_lot::{Mutex, RwLock};

pub use compact::{CompactionStep, MissingNeedles, Next};
pub use config::{IndexMode, StoreConfig};
pub use error::{AppendError, CompactError, DeleteError, ReadError, StoreError};
pub use fill::FillStart;
pub use layout::identity;
pub(crate) use layout::publish_text;
pub(crate) use live_stubs::{LiveStubs, StubTotals};
pub use names::{Name, Names};
pub use parts::NeedleParts;
pub use queue::{AppendResults, NewNeedle};
pub use read::{Located, Needle};
pub use read_only::is_read_only;
pub use recover::BrokenVolume;
pub use reserve::recorded_reserve;
pub use scrub::{ScrubPass, ScrubStep};
pub use shard_file::check_shards;
pub(crate) use shard_file::rows;
pub(crate) use shards::{ScrubTimes, Shards};
pub use span::Span;
pub use stats::{StoreStats, VolumeTotals};
pub use volume::VolumeInfo;

use compact::Compaction;
use error::At;
use index_db::IndexDb;
use layout::VolumePaths;
use queue::Control;
use recover::Opened;
use rules::{Rule, is_disabled};
use shared::Shared;
use space::FreeSpace;
use volume::Volume;

/// The operator warning about a kept `.replaced` file, whose space is never reclaimed automatically.
const REPLACED_FILE_WARNING: &str = "the data file from before a rewrite is kept, because the new file may be missing needles; remove it once you have checked that nothing is lost";

/// All volumes of one directory, which stays locked against other processes while the store is open.
pub struct Store {
    node: NodeId,
    shared: Arc<Shared>,
    pub(crate) shards: Arc<Shards>,
    volumes: RwLock<HashMap<VolumeId, Arc<Volume>>>,
    broken: RwLock<HashMap<VolumeId, BrokenVolume>>,
    /// Rebuilds in progress: new files that will replace unwritable or corrupt ones.
    rebuilds: RwLock<HashMap<VolumeId, Arc<Volume>>>,
    /// The current compaction. Lock this before `creation`.
    compaction: Mutex<Option<Compaction>>,
    /// Replaced volumes, kept until their last reader finishes. Closing such a file frees up to 32 GiB, which
    /// is too slow to do on a read path.
    replaced: Mutex<Vec<Arc<Volume>>>,
    /// Volumes with files of an interrupted rewrite (`.anew.*`) that could not be resolved, and the reason.
    /// Those files stay untouched until the next startup, or until the masters rebuild or release the replica.
    unresolved_rewrites: RwLock<BTreeMap<VolumeId, String>>,
    /// The `.replaced` files found at startup, which are kept for the operator.
    kept_old_files: BTreeMap<VolumeId, PathBuf>,
    random: SharedRandom,
    /// Serializes creations, because each rewrites the inventory.
    creation: Mutex<()>,
    _lock: Box<dyn DirLock>,
}

impl Drop for Store {
    /// Stops the appenders even if the store was not closed. Each would otherwise leak its volume, files and
    /// thread.
    fn drop(&mut self) {
        let volumes = self.volumes.get_mut().values().chain(self.rebuilds.get_mut().values());
        volumes.for_each(|volume| volume.queue.close());
        if let Some(index_db) = &self.shared.index_db {
            index_db.close();
        }
    }
}

impl Store {
    /// Opens a directory and all its volumes. An empty directory is initialized for a new server. Blocks.
    ///
    /// # Errors
    /// Fails if the directory is in use, belongs to another cluster or lacks a volume in its inventory.
    pub fn open(
        config: StoreConfig,
        disk: SharedDisk,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Result<Self, StoreError> {
        let dir = config.dir.clone();
        disk.create_dir_all(&dir).at(&dir)?;
        let lock = disk.lock(&dir.join("lock")).map_err(|source| match source.kind() {
            std::io::ErrorKind::WouldBlock => StoreError::InUse(dir.clone()),
            _ => StoreError::Io { path: dir.join("lock"), source },
        })?;
        let is_read_only = is_read_only(disk.as_ref(), &dir);
        // A killed process may have left renames that are visible but not durable. Sync them before relying
        // on them.
        if !is_read_only && !is_disabled(Rule::RenamesSyncedAtStart) {
            disk.sync_dir(&dir).at(&dir)?;
        }
        let node = layout::node(disk.as_ref(), &dir, config.cluster, random.as_ref())?;
        let space = FreeSpace::new(disk.clone(), dir.clone(), config.reserve_bytes).at(&dir)?;
        if is_read_only {
            tracing::error!(dir = %dir.display(), "disk is read-only");
            space.mark_read_only();
        }
        let unresolved_rewrites = rebuild::resolve_rewrites(disk.as_ref(), &dir)?;
        let index_db = if is_read_only { None } else { IndexDb::open(&config, &disk)? };
        let shared = Arc::new(Shared::new(config, disk, clock, space, index_db));
        let kept_old_files = layout::replaced(shared.disk.as_ref(), &dir)?;
        for (volume, file) in &kept_old_files {
            tracing::warn!(%volume, file = %file.display(), "{REPLACED_FILE_WARNING}");
        }
        let (volumes, broken) = open_all(&shared, &unresolved_rewrites)?;
        delete_stale_index_rows(&shared, &volumes, &broken);
        for file in layout::unfinished_creations(shared.disk.as_ref(), &dir)? {
            if let Err(error) = shared.disk.remove_file(&file) {
                tracing::warn!(%error, file = %file.display(), "cannot delete a temporary file");
            }
        }
        // Sealed volumes' indexes shrank when they were packed, so return the freed memory to the operating
        // system.
        (shared.config.trim)();
        Ok(Self {
            node,
            shards: Shards::open(shared.clone())?,
            shared,
            volumes: RwLock::new(volumes),
            broken: RwLock::new(broken),
            rebuilds: RwLock::default(),
            compaction: Mutex::default(),
            replaced: Mutex::default(),
            unresolved_rewrites: RwLock::new(unresolved_rewrites),
            kept_old_files,
            random,
            creation: Mutex::new(()),
            _lock: lock,
        })
    }

    /// Runs `work` on a blocking thread. It completes even if the handle is dropped.
    pub(crate) fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> hay_blocking::Task<T> {
        hay_blocking::blocking(self.shared.disk.as_ref(), work)
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Creates an unreplicated volume. See [`Store::create_replica`].
    pub fn create(&self, id: VolumeId, epoch: Epoch, class: SizeClass) -> Result<(), StoreError> {
        self.create_replica(id, epoch, class, &[])
    }

    /// Creates a volume durably. If it already exists with this class, only its epoch and members are
    /// updated. Blocks.
    ///
    /// `members` lists the servers that hold the volume, primary first, or is empty if there is only this
    /// one. The list is persisted with the volume, because every member must store an append before it is
    /// acknowledged.
    pub fn create_replica(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
    ) -> Result<(), StoreError> {
        self.create_volume(id, epoch, class, members, false)
    }

    fn create_volume(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
        filling: bool,
    ) -> Result<(), StoreError> {
        let _guard = self.creation.lock();
        self.check_writable()?;
        let paths = VolumePaths::new(&self.shared.config.dir, id);
        if let Some(broken) = self.broken.read().get(&id) {
            return Err(StoreError::Unusable { path: paths.data, reason: broken.reason.clone() });
        }
        if let Some(volume) = self.volume(id) {
            if volume.class != class {
                return Err(StoreError::ClassMismatch(id));
            }
            let raised = volume.change_state(|state| {
                // Keep the members of a later epoch.
                if state.epoch <= epoch {
                    state.members = members.to_vec();
                }
                state.epoch = state.epoch.max(epoch);
            });
            return raised.at(&paths.state);
        }
        if let Some(reason) = self.unresolved_rewrites.read().get(&id) {
            // Those files may be all that is left of the volume, and a startup would take them for leftovers
            // of the new one.
            return Err(StoreError::Unusable { path: paths.data, reason: reason.clone() });
        }
        if self.shared.disk.file_len(&paths.tombstones).at(&paths.tombstones)?.is_some() {
            // An interrupted removal left the journal of an earlier file.
            self.remove_files(&paths, Vec::new())?;
        }
        // Overwrite any files from an earlier attempt. They were never opened, so they hold no needles.
        self.write_initial_files(&paths, id, epoch, class, members, filling)?;
        let disk = self.shared.disk.as_ref();
        let mut inventory = layout::inventory(disk, &self.shared.config.dir)?;
        inventory.insert(id);
        layout::write_inventory(disk, &self.shared.config.dir, &inventory)?;
        match recover::open(&self.shared, id)? {
            Opened::Volume(volume) => {
                appender::start(volume.clone()).at(&paths.data)?;
                self.volumes.write().insert(id, volume);
                Ok(())
            }
            Opened::Broken(broken) => Err(StoreError::Unusable { path: paths.data, reason: broken.reason }),
        }
    }

    /// Writes a new volume's state file, then its superblock. A state file alone is harmless. A data file
    /// alone would be a replica that knows no other members, and would acknowledge unreplicated appends.
    fn write_initial_files(
        &self,
        paths: &VolumePaths,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
        filling: bool,
    ) -> Result<(), StoreError> {
        let disk = self.shared.disk.as_ref();
        let incarnation = Incarnation::from_random(self.random.u128());
        let (cluster, created_ms) = (self.shared.config.cluster, self.shared.clock.wall_ms());
        let superblock = Superblock { cluster, volume: id, incarnation, epoch, class, created_ms };
        // A volume created for a fill starts as incomplete, because the fill may be cancelled.
        let state = State {
            members: members.to_vec(),
            filling,
            incomplete: filling,
            ..recover::initial_state(&superblock)
        };
        atomic_publish(disk, &paths.state, &state.encode()).at(&paths.state)?;
        atomic_publish(disk, &paths.data, &superblock.encode()).at(&paths.data)
    }

    /// Seals a volume and persists the higher of its epoch and `epoch`. Idempotent. Blocks.
    ///
    /// # Errors
    /// After an I/O error, it is unknown whether the seal is durable.
    pub fn seal(&self, id: VolumeId, epoch: Epoch) -> Result<(), StoreError> {
        let volume = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let (done, sealed) = mpsc::sync_channel(1);
        if volume.queue.control(Control::Seal { epoch, done }).is_ok() {
            volume.run_inline_appender();
            return sealed.recv().unwrap_or(Err(StoreError::Closed(id)));
        }
        // There is no appender: the volume is already sealed, or closed.
        let end = volume.content.read().end;
        let sealed = volume.change_state(|state| {
            state.epoch = state.epoch.max(epoch);
            state.sealed = state.sealed.or(Some(end));
        });
        match sealed {
            // The file was just replaced, so seal the new one.
            Err(_) if self.is_replaced(&volume) => self.seal(id, epoch),
            sealed => sealed.at(&volume.paths.state),
        }
    }

    /// Whether another file has replaced this one, whose state is then frozen. Waits for a switch in
    /// progress.
    fn is_replaced(&self, volume: &Arc<Volume>) -> bool {
        drop(self.creation.lock());
        self.volume(volume.id).is_some_and(|now| !Arc::ptr_eq(&now, volume))
    }

    /// Appends needles to one volume and returns a result for each, in order. Success means that the needle
    /// is stored with the configured durability.
    pub async fn append(&self, id: VolumeId, needles: Vec<NewNeedle>) -> AppendResults {
        self.shared.appends.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let count = needles.len();
        let submitted = match self.volume(id) {
            Some(volume) if volume.state.load().filling => Err(AppendError::Filling(id)),
            Some(volume) => volume.submit(needles),
            None => Err(AppendError::NoVolume(id)),
        };
        match submitted {
            // The appender always replies, unless the server is shutting down.
            Ok(results) => results.await.unwrap_or_else(|_| vec![Err(AppendError::Closing); count]),
            Err(error) => vec![Err(error); count],
        }
    }

    /// Checks whether an append in `epoch` could succeed now. Called before a large needle is received.
    pub fn may_append(&self, id: VolumeId, epoch: Epoch) -> Result<(), AppendError> {
        let volume = self.volume(id).ok_or(AppendError::NoVolume(id))?;
        volume.writable()?;
        let current = volume.state.load().epoch;
        if epoch < current {
            return Err(AppendError::StaleEpoch { volume: id, given: epoch, current });
        }
        if !self.has_free_space() {
            return Err(AppendError::StorageFull);
        }
        Ok(())
    }

    /// Reads and verifies a whole needle.
    pub async fn read(&self, id: VolumeId, key: NeedleKey, cookie: Cookie) -> Result<Needle, ReadError> {
        self.locate(id, key, cookie).await?.read(Span::ALL).await
    }

    /// Looks a needle up in the index, without reading it.
    ///
    /// # Errors
    /// Returns `Absent` or `Lost` if the index has no candidate. An on-disk index can also fail with an I/O
    /// error.
    pub async fn locate(&self, id: VolumeId, key: NeedleKey, cookie: Cookie) -> Result<Located, ReadError> {
        let volume = self.readable(id)?;
        match volume.in_memory_candidates(key, cookie) {
            Some((slots, end)) => Located::new(volume, key, cookie, slots, end),
            // Box the rare path, because a future is as large as its largest state and gets moved.
            None => Box::pin(volume.locate(key, cookie)).await,
        }
    }

    fn readable(&self, id: VolumeId) -> Result<Arc<Volume>, ReadError> {
        self.volume(id).ok_or_else(|| match self.broken.read().get(&id) {
            Some(broken) => ReadError::Broken { volume: id, reason: broken.reason.clone() },
            None => ReadError::NoVolume(id),
        })
    }

    /// Returns all open volumes, sorted by id.
    pub fn infos(&self) -> Vec<VolumeInfo> {
        let unresolved_rewrites = self.unresolved_rewrites.read();
        let mut infos: Vec<_> = self.volumes.read().values().map(|volume| volume.info()).collect();
        for info in &mut infos {
            // Such a replica refuses deletes, so the masters must repair it.
            info.read_only = info.read_only.take().or_else(|| unresolved_rewrites.get(&info.id).cloned());
            let kept_old_files = || {
                self.kept_old_files
                    .get(&info.id)
                    .map(|file| format!("{REPLACED_FILE_WARNING}: {}", file.display()))
            };
            // The note about a kept file must not hide a real problem with the volume.
            let is_healthy = info.read_only.is_none() && !info.damaged;
            info.fill_problem = unresolved_rewrites
                .get(&info.id)
                .cloned()
                .or_else(|| kept_old_files().filter(|_| is_healthy));
        }
        for (id, new) in &*self.rebuilds.read() {
            match infos.iter_mut().find(|info| info.id == *id) {
                // Report the old file, which serves the reads.
                Some(old) => old.filling = true,
                None => infos.push(new.info()),
            }
        }
        infos.sort_by_key(|info| info.id);
        infos
    }

    /// Volumes that exist but cannot be opened.
    pub fn broken(&self) -> Vec<BrokenVolume> {
        self.broken.read().values().cloned().collect()
    }

    /// Disk space as of the last refresh.
    pub fn space(&self) -> Space {
        let space = self.shared.space.get();
        // After an index database failure nothing can be written, so report no free space to keep new volumes
        // away.
        let has_failed = self.shared.index_db.as_ref().is_some_and(|index_db| index_db.failure().is_some());
        if has_failed { Space { free: 0, ..space } } else { space }
    }

    /// Whether free space is at or above the reserve.
    pub fn has_free_space(&self) -> bool {
        self.shared.space.has_space_for(0)
    }

    /// Closes replaced files that have no more readers, and refreshes the free space. Blocks.
    pub fn refresh_space(&self) {
        let is_unused = |volume: &mut Arc<Volume>| Arc::strong_count(volume) == 1;
        let closed: Vec<_> = self.replaced.lock().extract_if(.., is_unused).collect();
        if !closed.is_empty() {
            closed.into_iter().for_each(|volume| volume.delete_index_rows());
            // Their indexes were freed too.
            (self.shared.config.trim)();
        }
        if let Err(error) = self.shared.space.refresh() {
            tracing::warn!(%error, dir = %self.shared.config.dir.display(), "cannot query free space");
        }
    }

    pub fn config(&self) -> &StoreConfig {
        &self.shared.config
    }

    /// Reads a checksummed text file beside the volumes, if it exists. Blocks.
    pub(crate) fn load_text(&self, name: &str) -> Result<Option<String>, StoreError> {
        layout::text_file(self.shared.disk.as_ref(), &self.shared.config.dir.join(name))
    }

    /// Replaces such a file. Blocks.
    pub(crate) fn save_text(&self, name: &str, text: &str) -> Result<(), StoreError> {
        layout::publish_text(self.shared.disk.as_ref(), &self.shared.config.dir.join(name), text)
    }

    pub fn durability(&self) -> hay_common::model::Durability {
        self.shared.config.durability
    }

    /// Finishes queued appends, syncs, writes checkpoints and stops all appenders. Idempotent. Blocks.
    pub fn close(&self) {
        // Abandon any compaction. The next startup deletes its files.
        drop(self.compaction.lock().take());
        let mut volumes: Vec<_> = self.volumes.read().values().cloned().collect();
        volumes.extend(self.rebuilds.read().values().cloned());
        // Use a fixed order, to keep simulations deterministic.
        volumes.sort_by_key(|volume| volume.id);
        let waits: Vec<_> = volumes
            .iter()
            .filter_map(|volume| {
                let (done, closed) = mpsc::sync_channel(1);
                let is_open = volume.queue.control(Control::Close { done }).is_ok();
                volume.run_inline_appender();
                is_open.then_some((volume.id, closed))
            })
            .collect();
        for volume in &volumes {
            // Wait for a volume that was just sealed to finish truncating its file.
            drop(volume.sealing.lock());
        }
        for (id, closed) in waits {
            if !matches!(closed.recv(), Ok(Ok(()))) {
                tracing::warn!(volume = %id, "volume not closed cleanly; the next start will replay it");
            }
        }
    }

    /// Returns the volume's persisted state: epoch, seal and members.
    pub fn state(&self, id: VolumeId) -> Option<Arc<State>> {
        self.volume(id).map(|volume| volume.state.load_full())
    }

    /// A change marker: the volume's incarnation and needle count. A rewrite, append or delete changes it.
    pub(crate) fn version(&self, id: VolumeId) -> Option<(Incarnation, u64)> {
        self.volume(id).map(|volume| (volume.incarnation, volume.content.read().index.totals().len() as u64))
    }

    fn volume(&self, id: VolumeId) -> Option<Arc<Volume>> {
        self.volumes.read().get(&id).cloned()
    }
}

type Volumes = (HashMap<VolumeId, Arc<Volume>>, HashMap<VolumeId, BrokenVolume>);

/// Opens all volumes. For a volume with an unresolved rewrite, opens the old file if it is still in place.
fn open_all(
    shared: &Arc<Shared>,
    unresolved_rewrites: &BTreeMap<VolumeId, String>,
) -> Result<Volumes, StoreError> {
    let disk = shared.disk.as_ref();
    let dir = &shared.config.dir;
    let mut inventory = layout::inventory(disk, dir)?;
    let present: Vec<_> = layout::data_files(disk, dir)?.collect();
    if let Some(missing) =
        inventory.iter().find(|id| !present.contains(id) && !unresolved_rewrites.contains_key(*id))
    {
        return Err(StoreError::Missing {
            dir: dir.clone(),
            file: format!("the data file of volume {missing}"),
            remedy: "restore it. If it is permanently lost, remove the file `inventory` and recreate it with `hay fsck --repair`",
        });
    }
    let inventory_len = inventory.len();
    for id in present {
        if inventory.contains(&id) || recover::is_created(disk, dir, id)? {
            inventory.insert(id);
        }
    }
    if inventory.len() > inventory_len && !shared.space.is_read_only() {
        // These volumes were created just before a crash.
        layout::write_inventory(disk, dir, &inventory)?;
    }
    let (mut volumes, mut broken) = (HashMap::new(), HashMap::new());
    for id in inventory {
        match recover::open(shared, id)? {
            Opened::Volume(volume) => {
                if volume.state.load().sealed.is_none() {
                    appender::start(volume.clone()).at(&volume.paths.data)?;
                } else {
                    volume.queue.close();
                }
                volumes.insert(id, volume);
            }
            Opened::Broken(mut broken_volume) => {
                if let Some(reason) = unresolved_rewrites.get(&id) {
                    broken_volume.reason =
                        format!("{}; its rewritten copy is unusable: {reason}", broken_volume.reason);
                }
                broken.insert(id, broken_volume);
            }
        }
    }
    Ok((volumes, broken))
}

/// Deletes the on-disk index rows of files that were deleted or replaced.
fn delete_stale_index_rows(
    shared: &Shared,
    volumes: &HashMap<VolumeId, Arc<Volume>>,
    broken: &HashMap<VolumeId, BrokenVolume>,
) {
    let Some(index_db) = &shared.index_db else { return };
    let is_known = |keys: &RowKeys| {
        let volume = volumes.get(&keys.volume());
        let is_open = volume.is_some_and(|volume| RowKeys::new(volume.id, volume.incarnation) == *keys);
        is_open || broken.contains_key(&keys.volume())
    };
    if let Err(error) = index_db.retain(is_known) {
        tracing::warn!(%error, "cannot delete old index rows; the next start will retry");
    }
}

#[cfg(test)]
pub(crate) mod tests;
