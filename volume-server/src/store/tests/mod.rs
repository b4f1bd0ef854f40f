//! Tests of the store on real files, on copies that simulate a crash, and on a failing disk.
//!
//! `SMALL` (volume 7) and `LARGE` (volume 8) are the test volumes of the two size classes.

mod basic;
mod checks;
mod compactions;
mod crash_points;
mod crashes;
mod direct;
pub(crate) mod disk;
mod faults;
mod fills;
mod fixtures;
mod index_modes;
mod killed;
mod known_bugs;
pub(crate) mod max_size;
mod model;
mod rebuilds;
mod scrubs;
mod simulated;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hay_common::clock::SystemClock;
use hay_common::disk::{Disk, RealDisk, SharedDisk};
use hay_common::ids::ClusterId;
use hay_common::random::SeededRandom;
use hay_needle::{Checkpoint, Index, IndexWriter};

use disk::UnsyncedDisk;

use super::*;

pub(crate) const SMALL: VolumeId = VolumeId(7);
pub(crate) const LARGE: VolumeId = VolumeId(8);
/// The free space that a running fill leaves for writers.
const FILL_HEADROOM_BYTES: u64 = hay_common::limits::VOLUME_HEADROOM_BYTES / 2;
pub(crate) const EPOCH: Epoch = Epoch(3);

pub(crate) fn cluster() -> ClusterId {
    ClusterId::from_random(5)
}

/// The environment variable that selects the index type for these tests. See `index_modes`.
const INDEX: &str = "HAY_TEST_INDEX";

pub(crate) fn config(dir: &Path) -> StoreConfig {
    let needle_index = match std::env::var(INDEX).as_deref() {
        Err(_) => IndexMode::Memory,
        Ok("leveldb") => IndexMode::LevelDb,
        Ok("rocksdb") => IndexMode::RocksDb,
        Ok(other) => panic!("{other:?}"),
    };
    let config = StoreConfig::new(dir, cluster());
    StoreConfig { zero_ahead_bytes: 1 << 20, reserve_bytes: 0, needle_index, ..config }
}

pub(crate) fn try_open(config: StoreConfig, disk: SharedDisk) -> Result<Store, StoreError> {
    Store::open(config, disk, SystemClock::shared(), SeededRandom::shared(9))
}

pub(crate) fn open(dir: &Path) -> Store {
    try_open(config(dir), Arc::new(UnsyncedDisk)).unwrap()
}

/// Opens a new store with one empty volume of each class.
pub(crate) fn fresh() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    (dir, store)
}

/// Data that differs for each key and contains runs of zeros.
pub(crate) fn data(key: u128, len: usize) -> Bytes {
    (0..len).map(|i| if i % 50 < 20 { 0 } else { (key as usize + i) as u8 }).collect::<Vec<u8>>().into()
}

pub(crate) fn needle(key: u128, len: usize) -> NewNeedle {
    NewNeedle::new(EPOCH, NeedleKey(key), Cookie(1), 2, vec![data(key, len)], None).unwrap()
}

pub(crate) async fn put(store: &Store, volume: VolumeId, key: u128, len: usize) -> Result<(), AppendError> {
    store.append(volume, vec![needle(key, len)]).await.pop().unwrap()
}

/// Asserts that the needle `key` is readable and has the `len` bytes that `put` wrote.
pub(crate) async fn assert_holds(store: &Store, volume: VolumeId, key: u128, len: usize) {
    let found = store.read(volume, NeedleKey(key), Cookie(1)).await.unwrap();
    assert_eq!(found.codec, 2);
    assert!(found.data == data(key, len), "key {key} of {len} bytes differs");
}

/// Copies the directory as a restart would find it if this process were killed now.
pub(crate) fn crash_copy(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_dir(dir, copy.path());
    copy
}

fn copy_dir(from: &Path, to: &Path) {
    for name in RealDisk.read_dir(from).unwrap() {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            std::fs::create_dir(&to).unwrap();
            copy_dir(&from, &to);
            continue;
        }
        match std::fs::copy(from, to) {
            // The file was renamed or deleted after the directory was listed.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            copied => drop(copied.unwrap()),
        }
    }
}

/// The path of a volume's data file.
pub(crate) fn vol(dir: &Path, volume: VolumeId) -> PathBuf {
    dir.join(format!("{:08}.vol", volume.0))
}

/// Encodes a checkpoint with valid checksums, whatever its contents.
pub(crate) fn checkpoint_bytes(head: &Checkpoint, index: &Index) -> Vec<u8> {
    head.encode(index).unwrap()
}

/// The end of a volume's records, excluding the zeroed space.
pub(crate) fn end_of(store: &Store, volume: VolumeId) -> u64 {
    store.infos().iter().find(|i| i.id == volume).unwrap().size_bytes
}

/// Why the volume is read-only, if it is.
pub(crate) fn read_only(store: &Store, volume: VolumeId) -> Option<String> {
    store.infos().iter().find(|i| i.id == volume).unwrap().read_only.clone()
}

/// The files in `dir` whose names contain `part`.
pub(crate) fn files_like(dir: &Path, part: &str) -> Vec<PathBuf> {
    let names = RealDisk.read_dir(dir).unwrap();
    names.into_iter().filter(|n| n.to_str().unwrap().contains(part)).map(|n| dir.join(n)).collect()
}

pub(crate) type SharedStore = Arc<Store>;

/// Waits for the truncation after a seal, which is acknowledged earlier.
pub(crate) fn wait_until_truncated(store: &Store, volume: VolumeId) {
    drop(store.volume(volume).unwrap().sealing.lock());
}

/// Sets a stop flag for other threads on drop, even during a panic.
pub(crate) struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs the current compaction until it finishes or needs another replica.
pub(crate) fn run_compaction_steps(store: &Store) -> Result<Next, CompactError> {
    loop {
        match store.compact()?.next {
            Next::Step => {}
            next => return Ok(next),
        }
    }
}

/// Finishes the current compaction without other replicas. Returns the bytes freed, or an error message.
pub(crate) fn finish_compaction(store: &Store) -> Result<u64, String> {
    match run_compaction_steps(store).map_err(|error| error.full_message())? {
        Next::Done(freed) => Ok(freed),
        next => {
            store.abort_compaction();
            Err(format!("{next:?}"))
        }
    }
}

/// Runs a whole compaction.
pub(crate) fn compact(store: &Store, volume: VolumeId) -> Result<u64, String> {
    store.begin_compaction(volume).map_err(|error| error.full_message())?;
    finish_compaction(store)
}

/// Runs a future from a plain thread or a synchronous test.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}
