//! The rows of all indexes of a server that are on disk, in a directory of their own. Nothing depends on them: where they can't be
//! opened they are made again, from the files of the volumes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use hay_common::disk::{Disk, OpenMode, SharedDisk, atomic_publish, read_exact_at};
use hay_common::ids::{Incarnation, VolumeId};
use hay_kv::{Batch, Engine, KvError, LevelDb, RocksDb};
use hay_needle::{Change, Checkpoint, Index, RowKeys, SUPERBLOCK_BYTES, Superblock, Totals};
use parking_lot::RwLock;

use super::config::{IndexMode, StoreConfig};
use super::error::{At, StoreError};
use super::layout::VolumePaths;
use crate::limits::{INDEX_CACHE_BYTES, INDEX_SCAN_ROWS};

/// A file among those of an engine says that they are damaged, and are to be made again.
const DAMAGED: &str = "DAMAGED";

/// What holds the rows. Each has a directory of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    LevelDb,
    RocksDb,
}

impl Kind {
    const ALL: [Self; 2] = [Self::LevelDb, Self::RocksDb];

    fn of(mode: IndexMode) -> Option<Self> {
        match mode {
            IndexMode::Memory => None,
            IndexMode::LevelDb => Some(Self::LevelDb),
            IndexMode::RocksDb => Some(Self::RocksDb),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::LevelDb => "index.leveldb",
            Self::RocksDb => "index.rocksdb",
        }
    }

    /// Those that a store has: one, unless it was stopped while another took its place.
    fn found(store: &Path) -> impl Iterator<Item = (Self, PathBuf)> {
        Self::ALL.into_iter().map(|kind| (kind, store.join(kind.name()))).filter(|(_, dir)| dir.is_dir())
    }

    fn open(self, dir: &Path, cache_bytes: usize) -> Result<Box<dyn Engine>, KvError> {
        Ok(match self {
            Self::LevelDb => Box::new(LevelDb::open(dir, cache_bytes)?),
            Self::RocksDb => Box::new(RocksDb::open(dir, cache_bytes)?),
        })
    }

    fn open_to_read(self, dir: &Path, cache_bytes: usize) -> Result<Box<dyn Engine>, KvError> {
        Ok(match self {
            Self::LevelDb => Box::new(LevelDb::open_to_read(dir, cache_bytes)?),
            Self::RocksDb => Box::new(RocksDb::open_to_read(dir, cache_bytes)?),
        })
    }
}

/// Where a store has its index on disk.
pub(super) fn found(store: &Path) -> Option<PathBuf> {
    Kind::found(store).next().map(|(_, dir)| dir)
}

/// Whether a file of this name, in the directory of a store, is the needle index.
pub(super) fn is_index(name: &str) -> bool {
    Kind::ALL.iter().any(|kind| kind.name() == name)
}

/// An open engine.
pub(crate) struct Rows {
    /// `None` once the store is closed: another one may open it.
    engine: RwLock<Option<Box<dyn Engine>>>,
    disk: SharedDisk,
    dir: PathBuf,
    /// Why it is not relied on any more. What it gives is read all the same, until the next start.
    failed: OnceLock<String>,
}

impl Rows {
    /// Opens the rows of a store that has its indexes there. Those of another kind that are there are brought into checkpoints, and
    /// removed.
    pub fn open(config: &StoreConfig, disk: &SharedDisk) -> Result<Option<Arc<Self>>, StoreError> {
        // What is simulated is the disk, and the engines have files of their own.
        if disk.takes().is_some() {
            return Ok(None);
        }
        let wanted = Kind::of(config.needle_index);
        for (kind, dir) in Kind::found(&config.dir).filter(|(kind, _)| Some(*kind) != wanted) {
            if let Err(error) = Self::open_at(kind, disk, &dir, INDEX_CACHE_BYTES)
                .and_then(|rows| rows.into_checkpoints(&config.dir))
            {
                tracing::warn!(%error, "indexes on disk can't be taken over; volumes are replayed");
            }
            remove(&dir).and_then(|()| disk.sync_dir(&config.dir)).at(&dir)?;
        }
        let Some(kind) = wanted else { return Ok(None) };
        let dir = config.dir.join(kind.name());
        let rows = Self::open_at(kind, disk, &dir, config.index_cache_bytes).or_else(|error| {
            if dir.is_dir() {
                tracing::error!(%error, "the needle index can't be used and is made again from the volumes");
            }
            remove(&dir)?;
            Self::open_at(kind, disk, &dir, config.index_cache_bytes)
        });
        let rows = rows.and_then(|rows| disk.sync_dir(&config.dir).map(|()| rows));
        rows.map(|rows| Some(Arc::new(rows))).at(&dir)
    }

    fn open_at(kind: Kind, disk: &SharedDisk, dir: &Path, cache_bytes: usize) -> io::Result<Self> {
        if disk.file_len(&dir.join(DAMAGED))?.is_some() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "damage was found in it"));
        }
        let rows = Self::of(kind.open(dir, cache_bytes).map_err(io::Error::other)?, disk, dir);
        // Each volume will need its first row: better all of them now than one of them not.
        rows.writings()?.iter().try_for_each(|keys| rows.get(keys.head()).map(drop))?;
        Ok(rows)
    }

    fn of(engine: Box<dyn Engine>, disk: &SharedDisk, dir: &Path) -> Self {
        Self {
            engine: RwLock::new(Some(engine)),
            disk: disk.clone(),
            dir: dir.to_owned(),
            failed: OnceLock::new(),
        }
    }

    /// Those of a store that nobody has open, to look at them; `None` where its indexes are in memory.
    pub fn open_to_read(disk: &SharedDisk, store: &Path) -> io::Result<Option<Self>> {
        let Some((kind, dir)) = Kind::found(store).next().filter(|_| disk.takes().is_none()) else {
            return Ok(None);
        };
        let rows =
            Self::of(kind.open_to_read(&dir, INDEX_CACHE_BYTES).map_err(io::Error::other)?, disk, &dir);
        // Who only looks leaves no mark of what is found.
        let _ = rows.failed.set("it is only looked at".to_owned());
        Ok(Some(rows))
    }

    /// Removes the index of one volume of a store that nobody has open.
    pub fn forget_one(
        disk: &SharedDisk,
        store: &Path,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> io::Result<()> {
        if disk.takes().is_some() {
            return Ok(());
        }
        let keys = RowKeys::new(volume, incarnation);
        for (kind, dir) in Kind::found(store) {
            let forgotten =
                Self::open_at(kind, disk, &dir, INDEX_CACHE_BYTES).and_then(|rows| rows.forget(&keys));
            // All of them are made again then.
            forgotten.or_else(|_| atomic_publish(disk.as_ref(), &dir.join(DAMAGED), &[]))?;
        }
        Ok(())
    }

    /// Why volumes take no changes before the next start.
    pub fn failure(&self) -> Option<&str> {
        self.failed.get().map(String::as_str)
    }

    /// Bytes of memory that all volumes share.
    pub fn memory_bytes(&self) -> u64 {
        self.engine.read().as_ref().map_or(0, |engine| engine.memory_bytes())
    }

    /// A row; empty where there is none.
    pub fn get(&self, key: &[u8]) -> io::Result<Vec<u8>> {
        self.ask(|engine| engine.get(key)).map(Option::unwrap_or_default)
    }

    /// Tells of the rows in a range, in their order.
    pub fn each(
        &self,
        (mut from, to): (Vec<u8>, Vec<u8>),
        tell: &mut dyn FnMut(&[u8], &[u8]),
    ) -> io::Result<()> {
        loop {
            let rows = self.ask(|engine| engine.scan(&from, &to, INDEX_SCAN_ROWS))?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = [&last[..], &[0]].concat();
            rows.iter().for_each(|(key, row)| tell(key, row));
        }
    }

    /// The checkpoint of one writing of a volume; `None` where there is none that can be used.
    pub fn head(
        &self,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> io::Result<Option<(Checkpoint, Totals)>> {
        let row = self.get(RowKeys::new(volume, incarnation).head())?;
        if row.is_empty() {
            return Ok(None);
        }
        let found = Checkpoint::of_row(&row, volume, incarnation);
        let found = found.inspect_err(|error| tracing::warn!(%volume, %error, "its index is made again"));
        Ok(found.ok())
    }

    /// Writes changes of a volume's index at once, and durably with the row that vouches for all; without one nothing does any more.
    pub fn write(&self, keys: &RowKeys, changes: &[Change], head: Option<Vec<u8>>) -> io::Result<()> {
        let mut batch = Batch::default();
        for same in changes.chunk_by(|one, next| one.name == next.name) {
            let Some(first) = same.first() else { continue };
            let key = keys.of(first.name);
            let row = Change::merged(&self.get(&key)?, same);
            if row.is_empty() { batch.delete(key) } else { batch.put(key, row) }
        }
        let is_whole = head.is_some();
        match head {
            Some(head) => batch.put(keys.head(), head),
            None => batch.delete(keys.head()),
        }
        self.ask(|engine| engine.write(batch, is_whole))
    }

    /// Removes the rows of one writing of a volume.
    pub fn forget(&self, keys: &RowKeys) -> io::Result<()> {
        match self.ask(|engine| engine.scan(keys.head(), &keys.end(), 1))?.is_empty() {
            true => Ok(()),
            false => self.ask(|engine| engine.delete_range(keys.head(), &keys.end())),
        }
    }

    /// Removes all rows but those that `is_known` says belong to a volume.
    pub fn forget_others(&self, is_known: impl Fn(&RowKeys) -> bool) -> io::Result<()> {
        self.writings()?.iter().filter(|keys| !is_known(keys)).try_for_each(|keys| self.forget(keys))
    }

    fn writings(&self) -> io::Result<Vec<RowKeys>> {
        let (mut from, mut writings) = (Vec::new(), Vec::new());
        while let Some((key, _)) = self.ask(|engine| engine.scan(&from, &RowKeys::END, 1))?.pop() {
            let keys = RowKeys::of_key(&key).ok_or(io::ErrorKind::InvalidData)?;
            from = keys.end();
            writings.push(keys);
        }
        Ok(writings)
    }

    /// All of a volume's index, in memory; `None` where there is none that can be used.
    pub fn load(
        &self,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> io::Result<Option<(Checkpoint, Index)>> {
        let Some((head, totals)) = self.head(volume, incarnation)? else { return Ok(None) };
        let mut index = Index::for_rows(&totals);
        for shard in 0..Index::SHARDS {
            let mut rows = Vec::new();
            let range = RowKeys::new(volume, incarnation).shard(shard);
            self.each(range, &mut |key, row| rows.push((key.to_vec(), row.to_vec())))?;
            if !index.load_rows(shard, rows.iter().map(|(key, row)| (&key[..], &row[..]))) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "its rows are not in their order"));
            }
        }
        match *index.totals() == totals {
            true => Ok(Some((head, index))),
            false => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "its rows are not those that it sums up"))
            }
        }
    }

    fn into_checkpoints(self, store: &Path) -> io::Result<()> {
        let disk = self.disk.as_ref();
        for keys in self.writings()? {
            let paths = VolumePaths::new(store, keys.volume());
            let block = superblock(disk, &paths.data);
            // Other files than the volume has now are nobody's.
            let Some(block) = block.filter(|block| RowKeys::new(block.volume, block.incarnation) == keys)
            else {
                continue;
            };
            let found = self.load(block.volume, block.incarnation)?;
            if let Some(bytes) = found.and_then(|(head, index)| head.encode(&index)) {
                atomic_publish(disk, &paths.checkpoint, &bytes)?;
            }
        }
        Ok(())
    }

    /// Once what is under way has ended. Whoever asks later gets an error.
    pub fn close(&self) {
        // An appender that still has work must not take that for a fault of its volume.
        let _ = self.failed.set("the store is closed".to_owned());
        drop(self.engine.write().take());
    }

    /// After an error nothing more is changed, and the next start makes new rows of damaged ones.
    fn ask<T>(&self, ask: impl FnOnce(&dyn Engine) -> Result<T, KvError>) -> io::Result<T> {
        let engine = self.engine.read();
        let engine = engine.as_deref().ok_or_else(|| io::Error::other("the store is closed"))?;
        ask(engine).map_err(|error| {
            let reason = format!("the needle index can't be used until the next start: {error}");
            if self.failed.set(reason).is_ok() {
                tracing::error!(%error, "the needle index has failed: start this server again");
                if matches!(error, KvError::Damaged(_)) {
                    let marked = atomic_publish(self.disk.as_ref(), &self.dir.join(DAMAGED), &[]);
                    marked.unwrap_or_else(|error| tracing::error!(%error, "that could not be written down"));
                }
            }
            io::Error::other(error)
        })
    }
}

fn superblock(disk: &dyn Disk, path: &Path) -> Option<Superblock> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    let mut bytes = vec![0; SUPERBLOCK_BYTES];
    read_exact_at(file.as_ref(), &mut bytes, 0).ok()?;
    Superblock::decode(&bytes).ok()
}

fn remove(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
