//! The volumes of one server's directory.

mod appender;
pub mod check;
mod compact;
mod config;
mod draft;
mod error;
mod figures;
mod fill;
mod gather;
mod index;
mod layout;
mod looks;
mod meters;
mod names;
mod parts;
mod queue;
mod read;
mod rebuild;
mod recover;
mod remove;
mod rows;
mod rules;
mod scrub;
mod space;
mod tombstones;
mod upkeep;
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
use tokio::task::JoinHandle;

pub use compact::{Compacted, Lacking, Next};
pub use config::{IndexMode, StoreConfig};
pub use error::{AppendError, CompactError, DeleteError, ReadError, StoreError};
pub use figures::{Figures, Held};
pub use fill::Begun;
pub use names::Names;
pub use parts::NeedleParts;
pub use queue::{Answers, NewNeedle};
pub use read::{Located, Needle, Span};
pub use recover::BrokenVolume;
pub use scrub::{Pass, Scrubbed};
pub use volume::VolumeInfo;

use compact::Compaction;
use error::At;
use layout::VolumePaths;
use queue::Control;
use recover::Opened;
use rows::Rows;
use rules::{Rule, is_broken};
use space::FreeSpace;
use volume::{Shared, Volume};

/// What people are told of files that were kept for them: nothing else takes up their room for good.
const KEPT: &str = "the file from before it was written anew is kept, since the new one may lack needles; \
                    remove it when none is missed";

/// All volumes of one directory, held against other processes while it is open.
pub struct Store {
    node: NodeId,
    shared: Arc<Shared>,
    volumes: RwLock<HashMap<VolumeId, Arc<Volume>>>,
    broken: RwLock<HashMap<VolumeId, BrokenVolume>>,
    /// Volumes that are written anew beside files that can't be written to.
    rebuilds: RwLock<HashMap<VolumeId, Arc<Volume>>>,
    /// The one volume that is being compacted. Locked before `creation`.
    compaction: Mutex<Option<Compaction>>,
    /// Volumes whose files another has taken the place of, for as long as somebody reads them. Closing such a file gives back up to
    /// 32 GiB, which takes a while: a reader must not have to do it.
    replaced: Mutex<Vec<Arc<Volume>>>,
    /// Volumes of which there are files written anew that could not be used, and why. They stay as they are until the next start.
    unsettled: RwLock<BTreeMap<VolumeId, String>>,
    /// Files that copies written anew have replaced, and that were kept for people, as of the start.
    kept: BTreeMap<VolumeId, PathBuf>,
    random: SharedRandom,
    /// One creation at a time: each rewrites the inventory.
    creation: Mutex<()>,
    _lock: Box<dyn DirLock>,
}

impl Drop for Store {
    /// Appenders end with it, also where it was not closed: each would hold its volume, its files and a thread for ever.
    fn drop(&mut self) {
        let volumes = self.volumes.get_mut().values().chain(self.rebuilds.get_mut().values());
        volumes.for_each(|volume| volume.queue.close());
        if let Some(rows) = &self.shared.rows {
            rows.close();
        }
    }
}

impl Store {
    /// Opens a directory and all its volumes; an empty one becomes a new server's. Blocks.
    ///
    /// # Errors
    /// A directory in use, of another cluster, or without volumes that it must have; I/O.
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
        // What a killed process renamed is there, and may not be durable yet; from here on it is relied on.
        if !is_broken(Rule::NamesSyncedAtStart) {
            disk.sync_dir(&dir).at(&dir)?;
        }
        let node = layout::node(disk.as_ref(), &dir, config.cluster, random.as_ref())?;
        let space = FreeSpace::new(disk.clone(), dir.clone(), config.reserve_bytes).at(&dir)?;
        let unsettled = rebuild::settle(disk.as_ref(), &dir)?;
        let rows = Rows::open(&config, &disk)?;
        let shared = Arc::new(Shared::new(config, disk, clock, space, rows));
        let kept = layout::replaced(shared.disk.as_ref(), &dir)?;
        for (volume, file) in &kept {
            tracing::warn!(%volume, file = %file.display(), "{KEPT}");
        }
        let (volumes, broken) = open_all(&shared, &unsettled)?;
        forget_old_rows(&shared, &volumes, &broken);
        // Of each sealed volume an index was read that is larger than what is kept of it.
        (shared.config.trim)();
        Ok(Self {
            node,
            shared,
            volumes: RwLock::new(volumes),
            broken: RwLock::new(broken),
            rebuilds: RwLock::default(),
            compaction: Mutex::default(),
            replaced: Mutex::default(),
            unsettled: RwLock::new(unsettled),
            kept,
            random,
            creation: Mutex::new(()),
            _lock: lock,
        })
    }

    /// Does work on these volumes where it may block, to its end, whether anybody waits for it or not.
    pub(crate) fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        hay_blocking::blocking(self.shared.disk.as_ref(), work)
    }

    /// This server's id.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Makes a volume that no other server has. See [`Store::create_replica`].
    ///
    /// # Errors
    /// `ClassDiffers`, I/O.
    pub fn create(&self, id: VolumeId, epoch: Epoch, class: SizeClass) -> Result<(), StoreError> {
        self.create_replica(id, epoch, class, &[])
    }

    /// Makes a volume durably; one that is there already with that class is left as it is, its epoch raised. `members`:
    /// the servers that have it, the primary first; none where it is this one alone. They are durable with it: an append
    /// may be acknowledged only when all have it. Blocks.
    ///
    /// # Errors
    /// `ClassDiffers`, I/O.
    pub fn create_replica(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
    ) -> Result<(), StoreError> {
        self.make(id, epoch, class, members, false)
    }

    fn make(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
        filling: bool,
    ) -> Result<(), StoreError> {
        let _one_at_a_time = self.creation.lock();
        let paths = VolumePaths::new(&self.shared.config.dir, id);
        if let Some(broken) = self.broken.read().get(&id) {
            return Err(StoreError::Unusable { path: paths.data, reason: broken.reason.clone() });
        }
        if let Some(volume) = self.volume(id) {
            if volume.class != class {
                return Err(StoreError::ClassDiffers(id));
            }
            let raised = volume.change_state(|state| {
                // One that has gone on to another epoch knows its members better.
                if state.epoch <= epoch {
                    state.members = members.to_vec();
                }
                state.epoch = state.epoch.max(epoch);
            });
            return raised.at(&paths.state);
        }
        if let Some(reason) = self.unsettled.read().get(&id) {
            // What stands there may be all that is left of the volume, and a start would take it for a leftover of this one.
            return Err(StoreError::Unusable { path: paths.data, reason: reason.clone() });
        }
        // What an earlier try left is written over: nothing was ever appended to it, since it was not opened.
        self.write_first(&paths, id, epoch, class, members, filling)?;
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

    /// The first files of a volume, its state before its data: a state alone is no volume yet, but data alone would be a
    /// replica that knows of no other, and acknowledges what only it has.
    fn write_first(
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
        let (cluster, made_ms) = (self.shared.config.cluster, self.shared.clock.wall_ms());
        let block = Superblock { cluster, volume: id, incarnation, epoch, class, made_ms };
        // What is to be filled lacks everything until that is done, and may be given up before.
        let state =
            State { members: members.to_vec(), filling, incomplete: filling, ..recover::first_state(&block) };
        atomic_publish(disk, &paths.state, &state.encode()).at(&paths.state)?;
        atomic_publish(disk, &paths.data, &block.encode()).at(&paths.data)
    }

    /// Persists the higher epoch and takes no more appends of that volume. Repeatable. Blocks.
    ///
    /// # Errors
    /// `NoVolume`, I/O: then it is not known to be sealed.
    pub fn seal(&self, id: VolumeId, epoch: Epoch) -> Result<(), StoreError> {
        let volume = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let (done, sealed) = mpsc::sync_channel(1);
        if volume.queue.control(Control::Seal { epoch, done }).is_ok() {
            volume.take_turn();
            return sealed.recv().unwrap_or(Err(StoreError::Closed(id)));
        }
        // No appender is left: sealed before, or closed.
        let end = volume.content.read().end;
        let sealed = volume.change_state(|state| {
            state.epoch = state.epoch.max(epoch);
            state.sealed = state.sealed.or(Some(end));
        });
        match sealed {
            // Just now: it is the state of the new file that counts.
            Err(_) if self.is_replaced(&volume) => self.seal(id, epoch),
            sealed => sealed.at(&volume.paths.state),
        }
    }

    /// Whether another file has taken the place of this one, which changes nothing any more. Waits for one that is about to.
    fn is_replaced(&self, volume: &Arc<Volume>) -> bool {
        drop(self.creation.lock());
        self.volume(volume.id).is_some_and(|now| !Arc::ptr_eq(&now, volume))
    }

    /// Appends needles to one volume; the answers are in their order. A needle that succeeded is on disk.
    pub async fn append(&self, id: VolumeId, needles: Vec<NewNeedle>) -> Answers {
        let count = needles.len();
        let submitted = match self.volume(id) {
            Some(volume) if volume.state.load().filling => Err(AppendError::Filling(id)),
            Some(volume) => volume.submit(needles),
            None => Err(AppendError::NoVolume(id)),
        };
        match submitted {
            // The appender answers always; its end without an answer is the end of the process's service.
            Ok(answers) => answers.await.unwrap_or_else(|_| vec![Err(AppendError::Closing); count]),
            Err(error) => vec![Err(error); count],
        }
    }

    /// Whether an append of `epoch` to a volume could succeed now; asked before a long needle is received.
    ///
    /// # Errors
    /// Those of an append.
    pub fn may_append(&self, id: VolumeId, epoch: Epoch) -> Result<(), AppendError> {
        let volume = self.volume(id).ok_or(AppendError::NoVolume(id))?;
        volume.writable()?;
        let current = volume.state.load().epoch;
        if epoch < current {
            return Err(AppendError::StaleEpoch { volume: id, given: epoch, current });
        }
        if !self.has_room() {
            return Err(AppendError::StorageFull);
        }
        Ok(())
    }

    /// Reads a needle, verified.
    ///
    /// # Errors
    /// Absent, corrupt and failed are told apart.
    pub async fn read(&self, id: VolumeId, key: NeedleKey, cookie: Cookie) -> Result<Needle, ReadError> {
        self.locate(id, key, cookie).await?.read(Span::ALL).await
    }

    /// Looks for a needle in the index: where one may be that is to be read.
    ///
    /// # Errors
    /// `NoVolume`, `Broken`, `Absent`, `Lost`; I/O where the index is on disk.
    pub async fn locate(&self, id: VolumeId, key: NeedleKey, cookie: Cookie) -> Result<Located, ReadError> {
        let volume = self.readable(id)?;
        match volume.known(key, cookie) {
            Some(slots) => Located::new(volume, (key, cookie), slots),
            // Boxed, as whatever is seldom: a future is moved with all that it may ever hold.
            None => Box::pin(volume.locate(key, cookie)).await,
        }
    }

    fn readable(&self, id: VolumeId) -> Result<Arc<Volume>, ReadError> {
        self.volume(id).ok_or_else(|| match self.broken.read().get(&id) {
            Some(broken) => ReadError::Broken { volume: id, reason: broken.reason.clone() },
            None => ReadError::NoVolume(id),
        })
    }

    /// All open volumes, by id.
    pub fn infos(&self) -> Vec<VolumeInfo> {
        let unsettled = self.unsettled.read();
        let mut infos: Vec<_> = self.volumes.read().values().map(|volume| volume.info()).collect();
        for info in &mut infos {
            let kept = || self.kept.get(&info.id).map(|file| format!("{KEPT}: {}", file.display()));
            // It must not stand before what is wrong with the volume.
            let is_well = info.read_only.is_none() && !info.damaged;
            info.fill_problem = unsettled.get(&info.id).cloned().or_else(|| kept().filter(|_| is_well));
        }
        for (id, new) in &*self.rebuilds.read() {
            match infos.iter_mut().find(|info| info.id == *id) {
                // The old file is what can be read.
                Some(old) => old.filling = true,
                None => infos.push(new.info()),
            }
        }
        infos.sort_by_key(|info| info.id);
        infos
    }

    /// Volumes that are there and can't be opened.
    pub fn broken(&self) -> Vec<BrokenVolume> {
        self.broken.read().values().cloned().collect()
    }

    /// Room on the disk, as of the last look.
    pub fn space(&self) -> Space {
        let space = self.shared.space.get();
        // Where nothing can be written the masters are to put nothing.
        let has_failed = self.shared.rows.as_ref().is_some_and(|rows| rows.failure().is_some());
        if has_failed { Space { free: 0, ..space } } else { space }
    }

    /// Whether the free-space reserve is whole.
    pub fn has_room(&self) -> bool {
        self.shared.space.has_room_for(0)
    }

    /// Closes replaced files that nobody reads any more, and looks at the room on the disk. Blocks.
    pub fn refresh_space(&self) {
        let unread = |volume: &mut Arc<Volume>| Arc::strong_count(volume) == 1;
        let closed: Vec<_> = self.replaced.lock().extract_if(.., unread).collect();
        if !closed.is_empty() {
            closed.into_iter().for_each(|volume| volume.forget_rows());
            // Their indexes have gone with them.
            (self.shared.config.trim)();
        }
        if let Err(error) = self.shared.space.refresh() {
            tracing::warn!(%error, dir = %self.shared.config.dir.display(), "free space is not known");
        }
    }

    /// What acknowledged means here.
    pub fn durability(&self) -> hay_common::model::Durability {
        self.shared.config.durability
    }

    /// Finishes what waits, syncs, writes checkpoints, ends all appenders. Repeatable. Blocks.
    pub fn close(&self) {
        // What there is of it the next start removes.
        drop(self.compaction.lock().take());
        let mut volumes: Vec<_> = self.volumes.read().values().cloned().collect();
        volumes.extend(self.rebuilds.read().values().cloned());
        // In one order each time: a simulation's history must follow from its seed.
        volumes.sort_by_key(|volume| volume.id);
        let waits: Vec<_> = volumes
            .iter()
            .filter_map(|volume| {
                let (done, closed) = mpsc::sync_channel(1);
                let is_open = volume.queue.control(Control::Close { done }).is_ok();
                volume.take_turn();
                is_open.then_some((volume.id, closed))
            })
            .collect();
        for volume in &volumes {
            // Sealed just now: its file is being cut.
            drop(volume.sealing.lock());
        }
        for (id, closed) in waits {
            if !matches!(closed.recv(), Ok(Ok(()))) {
                tracing::warn!(volume = %id, "the volume was not closed cleanly; the next start replays it");
            }
        }
    }

    /// What is durable of a volume beside its needles: epoch, seal, members.
    pub fn state(&self, id: VolumeId) -> Option<Arc<State>> {
        self.volume(id).map(|volume| volume.state.load_full())
    }

    fn volume(&self, id: VolumeId) -> Option<Arc<Volume>> {
        self.volumes.read().get(&id).cloned()
    }
}

type Volumes = (HashMap<VolumeId, Arc<Volume>>, HashMap<VolumeId, BrokenVolume>);

/// Of an unsettled volume the old file is opened, where that is still in its place.
fn open_all(shared: &Arc<Shared>, unsettled: &BTreeMap<VolumeId, String>) -> Result<Volumes, StoreError> {
    let disk = shared.disk.as_ref();
    let dir = &shared.config.dir;
    let mut wanted = layout::inventory(disk, dir)?;
    let there: Vec<_> = layout::data_files(disk, dir)?.collect();
    if let Some(gone) = wanted.iter().find(|id| !there.contains(id) && !unsettled.contains_key(*id)) {
        return Err(StoreError::Missing {
            dir: dir.clone(),
            what: format!("the data file of volume {gone}"),
            remedy: "restore it. If it is lost for good, remove the file `inventory`, and `hay fsck --repair` makes one without it",
        });
    }
    let known = wanted.len();
    for id in there {
        if wanted.contains(&id) || recover::is_made(disk, dir, id)? {
            wanted.insert(id);
        }
    }
    if wanted.len() > known {
        // Made just before a crash.
        layout::write_inventory(disk, dir, &wanted)?;
    }
    let (mut volumes, mut broken) = (HashMap::new(), HashMap::new());
    for id in wanted {
        match recover::open(shared, id)? {
            Opened::Volume(volume) => {
                if volume.state.load().sealed.is_none() {
                    appender::start(volume.clone()).at(&volume.paths.data)?;
                } else {
                    volume.queue.close();
                }
                volumes.insert(id, volume);
            }
            Opened::Broken(mut is_broken) => {
                if let Some(reason) = unsettled.get(&id) {
                    is_broken.reason = format!("{}; of a copy written anew: {reason}", is_broken.reason);
                }
                broken.insert(id, is_broken);
            }
        }
    }
    Ok((volumes, broken))
}

/// Indexes on disk of files that are gone, or that others have taken the place of.
fn forget_old_rows(
    shared: &Shared,
    volumes: &HashMap<VolumeId, Arc<Volume>>,
    broken: &HashMap<VolumeId, BrokenVolume>,
) {
    let Some(rows) = &shared.rows else { return };
    let is_known = |keys: &RowKeys| {
        let volume = volumes.get(&keys.volume());
        let is_open = volume.is_some_and(|volume| RowKeys::new(volume.id, volume.incarnation) == *keys);
        is_open || broken.contains_key(&keys.volume())
    };
    if let Err(error) = rows.forget_others(is_known) {
        tracing::warn!(%error, "rows of old indexes stay until the next start");
    }
}

#[cfg(test)]
pub(crate) mod tests;
