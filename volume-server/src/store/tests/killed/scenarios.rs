//! The scenarios of the processes that are killed at crash points, and the checks made after a
//! restart. Together the scenarios reach every line of the store that modifies the disk.
//!
//! The *operation log* is a file in which the child process records its requests and their acknowledgements.

use std::io::ErrorKind;

use hay_common::model::Durability;
use hay_common::tiers::{Scheme, ShardId, StripeId, StripeSummary};
use hay_needle::erasure::ShardHeader;

use super::super::disk::{Call, Fault, FaultyDisk};
use super::crashing_disk::{CrashPlan, Crashing};
use super::*;
use crate::limits::SHARD_SYNC_BYTES;
use crate::store::check::Directory;

/// A scenario and its name.
pub(super) type NamedScenario = (&'static str, fn(&ScenarioEnv));

pub(super) const SCENARIOS: [NamedScenario; 9] = [
    ("appends", appends),
    ("compaction", compaction),
    ("repair", repair),
    ("removal", removal),
    ("erasure", erasure),
    ("recovery", recovery),
    ("fsck", fsck),
    ("indexes", indexes),
    ("shards", shards),
];

const LATER_EPOCH: Epoch = Epoch(EPOCH.0 + 1);
/// A marker file beside the operation log: the scenario made a volume read-only on purpose.
const READ_ONLY_MARKER: &str = "failed";
/// A marker file: the scenario deleted a state file, which only `hay fsck --repair` recreates.
const STATE_FILE_DELETED: &str = "stateless";
/// A marker file: a shard has been acknowledged, and its deletion has not been requested.
const SHARD_STORED: &str = "sharded";

/// The directory and disk of a scenario.
pub(super) struct ScenarioEnv {
    dir: PathBuf,
    faults: FaultyDisk,
    disk: SharedDisk,
    log: OperationLog,
}

/// Runs a scenario in `dir`, until it finishes or `plan` kills it.
pub(super) fn run_scenario(dir: &Path, plan: Arc<CrashPlan>, scenario: fn(&ScenarioEnv)) {
    let faults = FaultyDisk::default();
    let disk = Crashing::around(Arc::new(faults.clone()), plan);
    scenario(&ScenarioEnv { dir: dir.to_owned(), faults, disk, log: OperationLog::open(dir) });
}

/// Restarts on the files that a process left. Checks that no acknowledged operation was lost and that every
/// volume still works.
pub(super) fn verify_after_restart(dir: &Path) {
    let volumes = dir.join("volumes");
    if dir.join(STATE_FILE_DELETED).exists() {
        super::super::checks::repair(&volumes);
    }
    let store = open(&volumes);
    check_against_log(&store, dir);
    let shards = crate::check_shards(&RealDisk, &volumes).unwrap();
    assert!(shards.iter().all(|(_, problem)| problem.is_none()), "{shards:?}");
    assert!(shards.len() == 1 || !dir.join(SHARD_STORED).exists(), "the acknowledged shard is gone");
    assert_eq!(files_like(&volumes, ".shard.new"), Vec::<PathBuf>::new());
    for info in store.infos() {
        if let Some(reason) = &info.read_only {
            assert!(dir.join(READ_ONLY_MARKER).exists(), "volume {} is read-only: {reason}", info.id);
        } else if info.state == VolumeState::Sealed {
            compact(&store, info.id).unwrap();
        } else {
            assert_eq!(block_on(store.append(info.id, vec![needle_for(LATER_EPOCH, 1000)])), [Ok(())]);
        }
    }
    check_against_log(&store, dir);
    store.close();
}

impl ScenarioEnv {
    fn volumes(&self) -> PathBuf {
        self.dir.join("volumes")
    }

    fn file(&self, volume: VolumeId, ending: &str) -> PathBuf {
        vol(&self.volumes(), volume).with_extension(ending)
    }

    fn start_with(&self, change: impl FnOnce(&mut StoreConfig)) -> Store {
        let mut config = StoreConfig { zero_ahead_bytes: 64 << 10, ..config(&self.volumes()) };
        change(&mut config);
        Store::open(config, self.disk.clone(), SystemClock::shared(), SystemRandom::shared().unwrap())
            .unwrap()
    }

    fn start(&self) -> Store {
        self.start_with(|_| ())
    }

    /// Starts a store with needles 1 to 4 in a volume of this class.
    fn start_with_needles(&self, volume: VolumeId, class: SizeClass) -> Store {
        let store = self.start();
        store.create(volume, EPOCH, class).unwrap();
        self.put(&store, volume, EPOCH, &[1, 2, 3, 4]);
        store
    }

    fn put(&self, store: &Store, volume: VolumeId, epoch: Epoch, keys: &[u128]) {
        self.log.note("sends", volume, keys);
        let results =
            block_on(store.append(volume, keys.iter().map(|key| needle_for(epoch, *key)).collect()));
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        self.log.note("stored", volume, keys);
    }

    fn delete(&self, store: &Store, volume: VolumeId, key: u128) -> Result<(), DeleteError> {
        self.log.note("deletes", volume, &[key]);
        assert_eq!(store.delete(volume, vec![(NeedleKey(key), Cookie(1))])?, 1);
        self.log.note("deleted", volume, &[key]);
        Ok(())
    }

    fn seal(&self, store: &Store, volume: VolumeId) {
        store.seal(volume, EPOCH).unwrap();
        wait_until_truncated(store, volume);
    }

    /// Fails the next matching call. A failing write leaves some of its bytes.
    fn fails_once(&self, call: Call, ends_with: &'static str, kind: ErrorKind) {
        self.faults.set(Fault { call, ends_with, kind, partial: 9, once: true });
    }

    fn write_marker(&self, label: &str) {
        std::fs::write(self.dir.join(label), []).unwrap();
    }

    fn fsck(&self) {
        let directory = Directory::open(self.disk.clone(), &self.volumes()).unwrap();
        let mut report = directory.check(&|_| ()).unwrap();
        directory.repair(&mut report, true, &SystemClock::shared()).unwrap();
    }
}

fn stop(store: Store) {
    store.close();
}

/// Corrupts a file as bit rot would, bypassing the crash points.
fn corrupt(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

/// Appends to zeroed and growing files, with a higher epoch and on a full disk. Also tombstones and
/// checkpoints, with sync and async durability.
fn appends(env: &ScenarioEnv) {
    let store = env.start_with_needles(SMALL, SizeClass::Small);
    env.put(&store, SMALL, LATER_EPOCH, &[5, 6]);
    env.delete(&store, SMALL, 2).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    env.put(&store, LARGE, EPOCH, &[1]);
    env.fails_once(Call::Write, "8.vol", ErrorKind::StorageFull);
    assert_eq!(block_on(store.append(LARGE, vec![needle_for(EPOCH, 2)])), [Err(AppendError::StorageFull)]);
    stop(store);
    let store = env.start_with(|config| config.durability = Durability::Async);
    env.put(&store, LARGE, EPOCH, &[3]);
    stop(store);
}

/// A seal, the deletion journal, a scrub that finds a corrupt state file, and a compaction with a concurrent
/// delete.
fn compaction(env: &ScenarioEnv) {
    let store = env.start_with_needles(SMALL, SizeClass::Small);
    env.seal(&store, SMALL);
    env.delete(&store, SMALL, 1).unwrap();
    env.fails_once(Call::Write, ".tombstones", ErrorKind::StorageFull);
    env.delete(&store, SMALL, 2).unwrap_err();
    store.refresh_space();
    corrupt(&env.file(SMALL, "state"), |bytes| bytes[20] ^= 1);
    let mut pass = store.scrub(SMALL, false).unwrap();
    while !pass.step().unwrap().is_finished {}
    store.begin_compaction(SMALL).unwrap();
    store.compact().unwrap();
    env.delete(&store, SMALL, 3).unwrap();
    assert!(finish_compaction(&store).unwrap() > 0);
    stop(store);
}

/// A failed sync, followed by a fill, which copies the needles back in as if from another replica.
/// The old file is kept.
fn repair(env: &ScenarioEnv) {
    let store = env.start_with_needles(LARGE, SizeClass::Large);
    env.write_marker(READ_ONLY_MARKER);
    env.fails_once(Call::Sync, "8.vol", ErrorKind::Other);
    block_on(store.append(LARGE, vec![needle_for(EPOCH, 5)])).remove(0).unwrap_err();
    assert_eq!(
        store.begin_fill(LARGE, LATER_EPOCH, SizeClass::Large, &[], 0).unwrap(),
        FillStart::Rebuilding
    );
    for keys in [[1, 2], [3, 4]] {
        let results = block_on(store.fill(LARGE, keys.map(|key| needle_for(LATER_EPOCH, key)).into()));
        assert_eq!(results, [Ok(()), Ok(())]);
    }
    store.finish_fill(LARGE, LATER_EPOCH, true).unwrap();
    stop(store);
}

/// A creation that fails twice, the removal of that empty volume, and a cancelled compaction.
fn removal(env: &ScenarioEnv) {
    let store = env.start_with_needles(LARGE, SizeClass::Large);
    for file in ["inventory", "7.vol"] {
        env.fails_once(Call::Publish, file, ErrorKind::Other);
        store.create(SMALL, EPOCH, SizeClass::Small).unwrap_err();
    }
    stop(store);
    let store = env.start();
    assert!(store.remove_empty_volume(SMALL).unwrap());
    env.seal(&store, LARGE);
    store.begin_compaction(LARGE).unwrap();
    store.abort_compaction();
    stop(store);
}

/// A needle is overwritten with zeros, as in the hot tier's cache. Its neighbours must stay readable.
fn erasure(env: &ScenarioEnv) {
    let store = env.start_with_needles(SMALL, SizeClass::Small);
    env.put(&store, SMALL, EPOCH, &[5]);
    // The zeros look like corruption to a startup that reads them.
    env.write_marker(READ_ONLY_MARKER);
    env.log.note("deletes", SMALL, &[2]);
    store.erase(SMALL, &[(NeedleKey(2), Cookie(1))]).unwrap();
    env.log.note("deleted", SMALL, &[2]);
    stop(store);
}

/// A startup with torn tails, records after the last checkpoint, a flipped bit in a state file, and the
/// temporary file of an interrupted creation.
fn recovery(env: &ScenarioEnv) {
    let store = env.start_with_needles(SMALL, SizeClass::Small);
    env.seal(&store, SMALL);
    env.delete(&store, SMALL, 1).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    env.put(&store, LARGE, EPOCH, &[1, 2]);
    stop(store);
    std::fs::remove_file(env.file(LARGE, "checkpoint")).unwrap();
    for torn in [env.file(SMALL, "tombstones"), env.file(LARGE, "vol")] {
        corrupt(&torn, |bytes| bytes.extend(b"the first bytes of a batch"));
    }
    corrupt(&env.file(SMALL, "state"), |bytes| bytes[20] ^= 1);
    std::fs::write(env.file(VolumeId(20), "vol.new"), []).unwrap();
    stop(env.start());
}

/// `hay fsck --repair` on a corrupt checkpoint with an unusable index database, and on a lost state file.
fn fsck(env: &ScenarioEnv) {
    stop(env.start_with_needles(LARGE, SizeClass::Large));
    corrupt(&env.file(LARGE, "checkpoint"), |bytes| bytes[40] ^= 1);
    let index = env.volumes().join("index.leveldb");
    std::fs::create_dir(&index).unwrap();
    std::fs::write(index.join("CURRENT"), "nothing that LevelDB wrote").unwrap();
    env.fsck();
    env.write_marker(READ_ONLY_MARKER);
    env.write_marker(STATE_FILE_DELETED);
    std::fs::remove_file(env.file(LARGE, "state")).unwrap();
    env.fsck();
}

/// Converts the index from memory to disk and back. After another conversion, the database is corrupted.
fn indexes(env: &ScenarioEnv) {
    let on_disk = || env.start_with(|config| config.needle_index = IndexMode::LevelDb);
    stop(env.start_with_needles(LARGE, SizeClass::Large));
    let store = on_disk();
    env.put(&store, LARGE, EPOCH, &[5]);
    stop(store);
    stop(env.start());
    // The second startup turns the database's log into a table.
    stop(on_disk());
    stop(on_disk());
    for table in files_like(&env.volumes().join("index.leveldb"), ".ldb") {
        corrupt(&table, |bytes| bytes[0] ^= 1);
    }
    stop(on_disk());
}

/// A shard is written, rebuilt in place, left with an unfinished rebuild over a restart, and deleted.
fn shards(env: &ScenarioEnv) {
    let (id, bytes) =
        (ShardId { volume: SMALL, stripe: StripeId(1), number: 0 }, vec![7; SHARD_SYNC_BYTES as usize]);
    let summary =
        StripeSummary { scheme: Scheme::new(2, 1).unwrap(), class: SizeClass::Small, data_bytes: 1 };
    let store = env.start();
    for generation in 0..2 {
        let header = ShardHeader {
            id,
            generation,
            summary,
            digests: vec![(SHARD_SYNC_BYTES, crc32c::crc32c(&bytes)); 3],
        };
        store.shards.write(id, generation, 0, &bytes).unwrap();
        store.shards.write_header(&header).unwrap();
        store.shards.publish(&header).unwrap();
        env.write_marker(SHARD_STORED);
    }
    store.shards.write(id, 2, 0, &bytes).unwrap();
    stop(store);
    let store = env.start();
    std::fs::remove_file(env.dir.join(SHARD_STORED)).unwrap();
    store.shards.delete(id, 2).unwrap();
    stop(store);
}
