//! The database that holds all on-disk indexes of a server, in its own directory. It is derived data: if it
//! cannot be opened, it is rebuilt from the volume files.
//!
//! `--index-cache-mb` caches blocks and Bloom filters, which take 1.3 bytes per needle. Up to 16,384 changes per
//! volume (1,024 if sealed) stay in memory, which bounds the replay after a crash. Writing them to the database
//! delays writers by about 0.1 s.
//!
//! Missing or corrupt rows of the index are rebuilt from the volumes, and a change of index type only converts
//! checkpoints. After a database error, appends, deletes and lookups whose result could be wrong fail until a
//! restart.
//!
//! LevelDB is the C++ library, because rusty-leveldb 4.0.2 returns stale values, misses rows, ignores table errors and
//! never syncs.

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

/// A marker file in the database directory, which means that the database is corrupt and must be rebuilt.
const DAMAGED_MARKER: &str = "DAMAGED";

/// The database engine. Each has its own directory name.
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

    /// The databases present in a store. There is more than one only after an interrupted change of engine.
    fn found(store: &Path) -> impl Iterator<Item = (Self, PathBuf)> {
        Self::ALL.into_iter().map(|kind| (kind, store.join(kind.name()))).filter(|(_, dir)| dir.is_dir())
    }

    fn open(self, dir: &Path, cache_bytes: usize) -> Result<Box<dyn Engine>, KvError> {
        Ok(match self {
            Self::LevelDb => Box::new(LevelDb::open(dir, cache_bytes)?),
            Self::RocksDb => Box::new(RocksDb::open(dir, cache_bytes)?),
        })
    }

    fn open_read_only(self, dir: &Path, cache_bytes: usize) -> Result<Box<dyn Engine>, KvError> {
        Ok(match self {
            Self::LevelDb => Box::new(LevelDb::open_read_only(dir, None, cache_bytes)?),
            Self::RocksDb => Box::new(RocksDb::open_read_only(dir, cache_bytes)?),
        })
    }
}

/// The directory of the store's on-disk index, if there is one.
pub(super) fn found(store: &Path) -> Option<PathBuf> {
    Kind::found(store).next().map(|(_, dir)| dir)
}

/// Whether this entry of a store's directory is an index database.
pub(super) fn is_index(name: &str) -> bool {
    Kind::ALL.iter().any(|kind| kind.name() == name)
}

/// An open index database.
pub(crate) struct IndexDb {
    /// `None` after the store is closed, so that another store can open the database.
    engine: RwLock<Option<Box<dyn Engine>>>,
    disk: SharedDisk,
    dir: PathBuf,
    /// Why the database accepts no more changes. Reads continue until the next startup.
    failed: OnceLock<String>,
}

impl IndexDb {
    /// Opens the configured database, or returns `None` for an in-memory index. A database of another kind is
    /// converted to checkpoint files and deleted.
    pub fn open(config: &StoreConfig, disk: &SharedDisk) -> Result<Option<Arc<Self>>, StoreError> {
        // The engines use real files, so they cannot run on a simulated disk.
        if disk.simulated_latency().is_some() {
            return Ok(None);
        }
        let configured = Kind::of(config.needle_index);
        for (kind, dir) in Kind::found(&config.dir).filter(|(kind, _)| Some(*kind) != configured) {
            if let Err(error) = Self::open_at(kind, disk, &dir, INDEX_CACHE_BYTES)
                .and_then(|index_db| index_db.into_checkpoints(&config.dir))
            {
                tracing::warn!(%error, "cannot convert the on-disk index; replaying the volumes");
            }
            remove(&dir).and_then(|()| disk.sync_dir(&config.dir)).at(&dir)?;
        }
        let Some(kind) = configured else { return Ok(None) };
        let dir = config.dir.join(kind.name());
        let index_db = Self::open_at(kind, disk, &dir, config.index_cache_bytes).or_else(|error| {
            if dir.is_dir() {
                tracing::error!(%error, "needle index unusable; rebuilding it from the volumes");
            }
            remove(&dir)?;
            Self::open_at(kind, disk, &dir, config.index_cache_bytes)
        });
        let index_db = index_db.and_then(|index_db| disk.sync_dir(&config.dir).map(|()| index_db));
        index_db.map(|index_db| Some(Arc::new(index_db))).at(&dir)
    }

    fn open_at(kind: Kind, disk: &SharedDisk, dir: &Path, cache_bytes: usize) -> io::Result<Self> {
        if disk.file_len(&dir.join(DAMAGED_MARKER))?.is_some() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the index database is marked as corrupt",
            ));
        }
        let index_db = Self::of(kind.open(dir, cache_bytes).map_err(io::Error::other)?, disk, dir);
        // Read every header row now, while corruption can still trigger a rebuild, instead of failing one
        // volume later.
        index_db.incarnations()?.iter().try_for_each(|keys| index_db.get(keys.header()).map(drop))?;
        Ok(index_db)
    }

    fn of(engine: Box<dyn Engine>, disk: &SharedDisk, dir: &Path) -> Self {
        Self {
            engine: RwLock::new(Some(engine)),
            disk: disk.clone(),
            dir: dir.to_owned(),
            failed: OnceLock::new(),
        }
    }

    /// Opens the database of a closed store read-only. Returns `None` if it has none.
    pub fn open_read_only(disk: &SharedDisk, store: &Path) -> io::Result<Option<Self>> {
        let Some((kind, dir)) = Kind::found(store).next().filter(|_| disk.simulated_latency().is_none())
        else {
            return Ok(None);
        };
        let index_db =
            Self::of(kind.open_read_only(&dir, INDEX_CACHE_BYTES).map_err(io::Error::other)?, disk, &dir);
        // Mark it as failed up front, so that a read-only check never writes the `DAMAGED_MARKER` file.
        let _ = index_db.failed.set("the index database is open read-only".to_owned());
        Ok(Some(index_db))
    }

    /// Deletes one volume's index from the database of a closed store.
    pub fn delete_offline(
        disk: &SharedDisk,
        store: &Path,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> io::Result<()> {
        if disk.simulated_latency().is_some() {
            return Ok(());
        }
        let keys = RowKeys::new(volume, incarnation);
        for (kind, dir) in Kind::found(store) {
            let deleted = Self::open_at(kind, disk, &dir, INDEX_CACHE_BYTES)
                .and_then(|index_db| index_db.delete_rows(&keys));
            // If that fails, mark the whole database for a rebuild.
            deleted.or_else(|_| atomic_publish(disk.as_ref(), &dir.join(DAMAGED_MARKER), &[]))?;
        }
        Ok(())
    }

    /// The database failure, if any, that blocks changes to volumes until the next startup.
    pub fn failure(&self) -> Option<&str> {
        self.failed.get().map(String::as_str)
    }

    /// The database's memory use, shared by all volumes.
    pub fn memory_bytes(&self) -> u64 {
        self.engine.read().as_ref().map_or(0, |engine| engine.memory_bytes())
    }

    /// Returns a row, or an empty value if it does not exist.
    pub fn get(&self, key: &[u8]) -> io::Result<Vec<u8>> {
        self.with_engine(|engine| engine.get(key)).map(Option::unwrap_or_default)
    }

    /// Calls `visit` for each row in a key range, in order.
    pub fn for_each_row(
        &self,
        mut from: Vec<u8>,
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> io::Result<()> {
        loop {
            let page = self.with_engine(|engine| engine.scan(&from, to, INDEX_SCAN_ROWS))?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = [&last[..], &[0]].concat();
            page.iter().for_each(|(key, row)| visit(key, row));
        }
    }

    /// Reads the header row of one incarnation. Returns `None` if there is no usable one.
    pub fn head(
        &self,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> io::Result<Option<(Checkpoint, Totals)>> {
        let row = self.get(RowKeys::new(volume, incarnation).header())?;
        if row.is_empty() {
            return Ok(None);
        }
        let found = Checkpoint::decode_row(&row, volume, incarnation);
        let found = found.inspect_err(
            |error| tracing::warn!(%volume, %error, "index header unusable; rebuilding the volume's index"),
        );
        Ok(found.ok())
    }

    /// Writes a volume's index changes atomically. With `head`, the write is synced and includes the header
    /// row. Without it, the header row is deleted, which invalidates the volume's rows.
    pub fn write(&self, keys: &RowKeys, changes: &[Change], head: Option<Vec<u8>>) -> io::Result<()> {
        let mut batch = Batch::default();
        for same_name in changes.chunk_by(|one, next| one.name == next.name) {
            let Some(first) = same_name.first() else { continue };
            let key = keys.of(first.name);
            let row = Change::merged(&self.get(&key)?, same_name);
            if row.is_empty() { batch.delete(key) } else { batch.put(key, row) }
        }
        let sync = head.is_some();
        match head {
            Some(head) => batch.put(keys.header(), head),
            None => batch.delete(keys.header()),
        }
        self.with_engine(|engine| engine.write(batch, sync))
    }

    /// Deletes the rows of one incarnation of a volume.
    pub fn delete_rows(&self, keys: &RowKeys) -> io::Result<()> {
        match self.with_engine(|engine| engine.scan(keys.header(), &keys.end(), 1))?.is_empty() {
            true => Ok(()),
            false => self.with_engine(|engine| engine.delete_range(keys.header(), &keys.end())),
        }
    }

    /// Deletes the rows of every incarnation that `is_known` rejects.
    pub fn retain(&self, is_known: impl Fn(&RowKeys) -> bool) -> io::Result<()> {
        self.incarnations()?.iter().filter(|keys| !is_known(keys)).try_for_each(|keys| self.delete_rows(keys))
    }

    fn incarnations(&self) -> io::Result<Vec<RowKeys>> {
        let (mut from, mut incarnations) = (Vec::new(), Vec::new());
        while let Some((key, _)) = self.with_engine(|engine| engine.scan(&from, &RowKeys::END, 1))?.pop() {
            let keys = RowKeys::from_key(&key).ok_or(io::ErrorKind::InvalidData)?;
            from = keys.end();
            incarnations.push(keys);
        }
        Ok(incarnations)
    }

    /// Loads a volume's whole index into memory. Returns `None` if there is no usable header row.
    pub fn load(
        &self,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> io::Result<Option<(Checkpoint, Index)>> {
        let Some((head, totals)) = self.head(volume, incarnation)? else { return Ok(None) };
        let mut index = Index::for_rows(&totals);
        for shard in 0..Index::SHARDS {
            let mut shard_rows = Vec::new();
            let (from, to) = RowKeys::new(volume, incarnation).shard(shard);
            self.for_each_row(from, &to, &mut |key, row| shard_rows.push((key.to_vec(), row.to_vec())))?;
            if !index.load_rows(shard, shard_rows.iter().map(|(key, row)| (&key[..], &row[..]))) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the index rows are out of order"));
            }
        }
        match *index.totals() == totals {
            true => Ok(Some((head, index))),
            false => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the index rows do not match their header row",
            )),
        }
    }

    fn into_checkpoints(self, store: &Path) -> io::Result<()> {
        let disk = self.disk.as_ref();
        for keys in self.incarnations()? {
            let paths = VolumePaths::new(store, keys.volume());
            let superblock = read_superblock(disk, &paths.data);
            // Skip rows that do not belong to the volume's current file.
            let Some(superblock) = superblock
                .filter(|superblock| RowKeys::new(superblock.volume, superblock.incarnation) == keys)
            else {
                continue;
            };
            let found = self.load(superblock.volume, superblock.incarnation)?;
            if let Some(bytes) = found.and_then(|(head, index)| head.encode(&index)) {
                atomic_publish(disk, &paths.checkpoint, &bytes)?;
            }
        }
        Ok(())
    }

    /// Closes the database once running calls have finished. Later calls fail.
    pub fn close(&self) {
        // An appender that is still running must not treat the resulting errors as a fault of its volume.
        let _ = self.failed.set("the store is closed".to_owned());
        drop(self.engine.write().take());
    }

    /// Calls the engine. The first error blocks further changes. Corruption also marks the database for a
    /// rebuild at the next startup.
    fn with_engine<T>(&self, call: impl FnOnce(&dyn Engine) -> Result<T, KvError>) -> io::Result<T> {
        let engine = self.engine.read();
        let engine = engine.as_deref().ok_or_else(|| io::Error::other("the store is closed"))?;
        call(engine).map_err(|error| {
            let reason = format!("the needle index is unusable until the server restarts: {error}");
            if self.failed.set(reason).is_ok() {
                tracing::error!(%error, "needle index failed; restart this server");
                if matches!(error, KvError::Damaged(_)) {
                    let marked = atomic_publish(self.disk.as_ref(), &self.dir.join(DAMAGED_MARKER), &[]);
                    marked.unwrap_or_else(
                        |error| tracing::error!(%error, "cannot mark the needle index as corrupt"),
                    );
                }
            }
            io::Error::other(error)
        })
    }
}

fn read_superblock(disk: &dyn Disk, path: &Path) -> Option<Superblock> {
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
