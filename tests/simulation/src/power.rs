//! Power loss on one volume server while a repair copies needles to a replica (a *fill*) or rebuilds it. The
//! power fails at each modifying disk operation in turn (before it, during it or after it), and an arbitrary
//! part of the unsynced data is lost.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hay_common::clock::SystemClock;
use hay_common::disk::OpenMode;
use hay_common::ids::{ClusterId, Cookie, Epoch, NeedleKey, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::random::SeededRandom;
use hay_simulated_disk::{CrashKind, SimulatedDisk};
use hay_volume_server::store::{FillStart, NewNeedle, ReadError, Store, StoreConfig};

use crate::disk;

const DIR: &str = "/volumes";
const VOLUME: VolumeId = VolumeId(7);
const COOKIE: Cookie = Cookie(1);
const CREATE_EPOCH: Epoch = Epoch(3);
const FILL_EPOCH: Epoch = Epoch(7);
/// The keys of all needles in the volume.
const ALL: Range<u128> = 0..8;
/// Number of seeds. Each loses different data.
const SEEDS: u64 = 6;

fn data(key: u128) -> Vec<u8> {
    (0..700).map(|at| (key * 31 + at) as u8).collect()
}

fn open(machine: &SimulatedDisk, seed: u64) -> Store {
    let config = StoreConfig {
        zero_ahead_bytes: 64 << 10,
        reserve_bytes: 0,
        ..StoreConfig::new(DIR, ClusterId::from_random(5))
    };
    Store::open(config, machine.start(), SystemClock::shared(), SeededRandom::shared(seed)).unwrap()
}

fn needles(keys: impl Iterator<Item = u128>, epoch: Epoch) -> Vec<NewNeedle> {
    let new = |key| NewNeedle::new(epoch, NeedleKey(key), COOKIE, 0, vec![data(key).into()], None).unwrap();
    keys.map(new).collect()
}

async fn assert_has_needles(store: &Store, keys: Range<u128>, when: &str) {
    for key in keys {
        let found = store.read(VOLUME, NeedleKey(key), COOKIE).await;
        let found = found.unwrap_or_else(|error| panic!("{when}: needle {key}: {error}"));
        assert!(found.data == data(key), "{when}: needle {key} has wrong bytes");
    }
}

/// Creates a sealed replica with the needles `held`, unless that is empty.
async fn prepare(machine: &SimulatedDisk, initial_keys: Range<u128>) {
    let store = open(machine, 1);
    if !initial_keys.is_empty() {
        store.create_replica(VOLUME, CREATE_EPOCH, SizeClass::Small, &members()).unwrap();
        // Use several batches, since each one records how much of the earlier data is synced.
        for key in initial_keys {
            assert_eq!(store.append(VOLUME, needles(key..key + 1, CREATE_EPOCH)).await, [Ok(())]);
        }
        store.seal(VOLUME, Epoch(CREATE_EPOCH.0 + 1)).unwrap();
    }
    store.close();
}

fn members() -> Vec<NodeId> {
    (1..3).map(NodeId::from_random).collect()
}

/// Corrupts the last needle and removes the checkpoint, so that the next start detects it.
fn damage(machine: &SimulatedDisk) {
    let disk = machine.start();
    let path = Path::new(DIR).join("00000007.vol");
    let file = disk.open(&path, OpenMode::ReadWrite).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    let expected = data(ALL.end - 1);
    let at = bytes.windows(expected.len()).position(|window| window == expected).unwrap();
    file.write_all_at(&[std::io::IoSlice::new(&[!bytes[at]])], at as u64).unwrap();
    file.sync_data().unwrap();
    disk.remove_file(&path.with_extension("checkpoint")).unwrap();
    disk.sync_dir(Path::new(DIR)).unwrap();
}

/// Fills the volume with the needles `keys`, which may be only some of the original ones. Returns whether the
/// fill finished.
async fn fill(store: &Store, keys: Range<u128>) -> bool {
    match store.begin_fill(VOLUME, FILL_EPOCH, SizeClass::Small, &members(), 0) {
        Ok(FillStart::Done) => return true,
        Ok(FillStart::Filling | FillStart::Rebuilding) => {}
        Err(_) => return false,
    }
    let has_all_keys = keys.end == ALL.end;
    for key in keys.filter(|key| !store.has(VOLUME, NeedleKey(*key), COOKIE)).collect::<Vec<_>>() {
        if store.fill(VOLUME, needles(key..key + 1, FILL_EPOCH)).await != [Ok(())] {
            return false;
        }
    }
    store.finish_fill(VOLUME, FILL_EPOCH, !has_all_keys).is_ok()
}

fn names(machine: &SimulatedDisk, part: &str) -> Vec<PathBuf> {
    let image = machine.image();
    image.paths().filter(|name| name.to_string_lossy().contains(part)).map(Path::to_owned).collect()
}

/// Runs a fill on the state that `prepare_disk` prepares, cutting the power at each disk write in turn and
/// once at the end. `check` receives the restarted store and whether the fill had finished.
fn for_each_power_loss(
    prepare_disk: impl AsyncFn(&SimulatedDisk),
    keys: Range<u128>,
    check: impl AsyncFn(&SimulatedDisk, &Store, bool, &str),
) {
    for seed in 0..SEEDS {
        for crash_write in 1.. {
            let when = format!("seed {seed}, disk write {crash_write}");
            let run = async {
                let machine = disk::new(seed * 1000 + u64::from(crash_write));
                machine.set_latency(Duration::ZERO);
                prepare_disk(&machine).await;
                let store = open(&machine, 2);
                machine.schedule_crash(Some((crash_write, CrashKind::PowerLost)));
                let is_done = fill(&store, keys.clone()).await;
                let ended_before_crash = !machine.has_crashed();
                machine.crash(CrashKind::PowerLost);
                drop(store);
                machine.clear_crashed();
                let store = open(&machine, 3);
                assert_eq!(store.broken(), [], "{when}");
                check(&machine, &store, is_done, &when).await;
                ended_before_crash
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            if runtime.block_on(run) {
                assert!(crash_write > 20, "only {crash_write} disk writes");
                break;
            }
        }
    }
}

#[test]
fn interrupted_fill_keeps_data_and_never_looks_complete() {
    for initial_keys in [0..0, 0..5] {
        let before = async |machine: &SimulatedDisk| prepare(machine, initial_keys.clone()).await;
        for_each_power_loss(before, ALL, async |_, store, is_done, when| {
            let state = store.state(VOLUME);
            let is_filled = state.is_some_and(|s| s.epoch == FILL_EPOCH && s.sealed.is_some() && !s.filling);
            assert!(is_filled || !is_done, "{when}: a finished fill was lost");
            assert_has_needles(store, if is_filled { ALL } else { initial_keys.clone() }, when).await;
            assert!(fill(store, ALL).await, "{when}: the fill cannot be repeated");
            assert_has_needles(store, ALL, when).await;
            assert!(!store.state(VOLUME).unwrap().incomplete, "{when}");
        });
    }
}

#[test]
fn interrupted_rebuild_leaves_old_or_new_file() {
    let last = ALL.end - 1;
    let before = async |machine: &SimulatedDisk| {
        prepare(machine, ALL).await;
        damage(machine);
    };
    // Two cases: another replica has the corrupt needle, or none does.
    for keys in [ALL, 0..last] {
        let has_all_keys = keys == ALL;
        for_each_power_loss(before, keys.clone(), async |machine, store, is_done, when| {
            let state = store.state(VOLUME).unwrap();
            let is_new = state.read_only.is_none();
            assert!(is_new || !is_done, "{when}: a finished rebuild was lost");
            assert_eq!((state.filling, state.incomplete), (false, is_new && !has_all_keys), "{when}");
            assert_has_needles(store, 0..last, when).await;
            match store.read(VOLUME, NeedleKey(last), COOKIE).await {
                Ok(found) => assert!(is_new && has_all_keys && found.data == data(last), "{when}"),
                Err(ReadError::Corrupt { .. } | ReadError::Lost(_)) => {
                    assert!(!is_new || !has_all_keys, "{when}")
                }
                Err(error) => panic!("{when}: {error}"),
            }
            assert_eq!(names(machine, ".anew."), Vec::<PathBuf>::new(), "{when}");
            // If the rebuilt file is incomplete, the old one is kept for manual recovery.
            assert_eq!(names(machine, ".replaced-").len(), usize::from(is_new && !has_all_keys), "{when}");
            assert!(fill(store, keys.clone()).await, "{when}: the rebuild cannot be repeated");
            assert_has_needles(store, keys.clone(), when).await;
        });
    }
}
