//! Fixture directories in each released format, which every later version must open and read.
//!
//! Generate one with `HAY_FIXTURE=DIR cargo test -p hay-volume-server fixtures`, which uses a manual clock
//! and a fixed seed. A format change gets a new directory. Existing ones never change.

use std::collections::BTreeMap;
use std::fs;

use hay_common::clock::ManualClock;
use hay_common::model::VolumeState;

use super::*;

const CREATED_MS: u64 = 1_700_000_000_000;
/// The fixture that `write` reproduces.
const NEWEST_FIXTURE: &str = "volumes-2";

/// An additional volume of the small size class that is not sealed.
const UNSEALED: VolumeId = VolumeId(9);

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures").join(name)
}

/// The volume, key and length of each live needle. One is empty, and one spans two blocks.
const NEEDLES: &[(VolumeId, u128, usize)] =
    &[(SMALL, 0, 0), (SMALL, 1, 1), (SMALL, 3, 300), (LARGE, 4, 65_537), (LARGE, 5, 7), (UNSEALED, 6, 64)];
/// The deleted needles: one in a sealed volume and one in a writable one.
const DELETED: &[(VolumeId, u128, usize)] = &[(SMALL, 2, 8), (LARGE, 7, 100)];

async fn write(dir: &Path) {
    let config = StoreConfig { zero_ahead_bytes: 256, ..config(dir) };
    let clock = ManualClock::at(CREATED_MS);
    let store = Store::open(config, RealDisk::shared(), clock.clone(), SeededRandom::shared(2)).unwrap();
    let replicas = [store.node(), NodeId::from_random(77)];
    store.create_replica(SMALL, EPOCH, SizeClass::Small, &replicas).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    store.create(UNSEALED, EPOCH, SizeClass::Small).unwrap();
    for (volume, key, len) in NEEDLES.iter().chain(DELETED) {
        put(&store, *volume, *key, *len).await.unwrap();
        clock.advance(std::time::Duration::from_secs(60));
    }
    store.seal(SMALL, Epoch(4)).unwrap();
    wait_until_truncated(&store, SMALL);
    for (volume, key, _) in DELETED {
        assert_eq!(store.delete(*volume, vec![(NeedleKey(*key), Cookie(1))]).unwrap(), 1);
    }
    let mut pass = store.scrub(SMALL, true).unwrap();
    while !pass.step().unwrap().is_finished {}
    store.close();
}

async fn read(dir: &Path) {
    let store = open(dir);
    let info = store.infos().remove(0);
    assert_eq!((info.created_ms, info.scrubbed_ms), (CREATED_MS, CREATED_MS + 8 * 60_000));
    let states: Vec<_> =
        store.infos().into_iter().map(|info| (info.id, info.epoch, info.state, info.read_only)).collect();
    let expected = [
        (SMALL, Epoch(4), VolumeState::Sealed, None),
        (LARGE, EPOCH, VolumeState::Writable, None),
        (UNSEALED, EPOCH, VolumeState::Writable, None),
    ];
    assert_eq!(states, expected);
    assert_eq!(store.state(SMALL).unwrap().members, [store.node(), NodeId::from_random(77)]);
    for (volume, key, len) in NEEDLES {
        assert_holds(&store, *volume, *key, *len).await;
    }
    for (volume, key, _) in DELETED {
        let gone = store.read(*volume, NeedleKey(*key), Cookie(1)).await;
        assert!(matches!(gone, Err(ReadError::Absent(_))), "{gone:?}");
    }
    // The store also accepts new appends.
    put(&store, UNSEALED, 100, 5000).await.unwrap();
    assert_holds(&store, UNSEALED, 100, 5000).await;
}

/// Reads all files except the lock. Trailing zeros are stripped, because their extent depends on timing.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let names = RealDisk.read_dir(dir).unwrap().into_iter().filter(|name| name != Path::new("lock"));
    let content = |name: &Path| {
        let mut bytes = fs::read(dir.join(name)).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        bytes.truncate(end);
        bytes
    };
    names.map(|name| (name.clone(), content(&name))).collect()
}

#[tokio::test]
async fn every_released_format_is_read() {
    // The directory also holds complete stores, which `cli/src/tests/fixtures.rs` opens.
    let is_ours = |name: &PathBuf| name.to_string_lossy().starts_with("volumes-");
    for name in RealDisk.read_dir(&fixture("")).unwrap().into_iter().filter(is_ours) {
        let copies = [(); 2].map(|()| crash_copy(&fixture("").join(&name)));
        read(copies[0].path()).await;
        // Read it again without the checkpoints, which are only an optimization.
        for checkpoint in files_like(copies[1].path(), ".checkpoint") {
            fs::remove_file(checkpoint).unwrap();
        }
        read(copies[1].path()).await;
    }
}

#[tokio::test]
async fn output_matches_the_newest_fixture() {
    let temporary = tempfile::tempdir().unwrap();
    let output_dir = std::env::var_os("HAY_FIXTURE").map(PathBuf::from);
    let dir = output_dir.as_deref().unwrap_or(temporary.path());
    write(dir).await;
    let (now, then) = (files(dir), files(&fixture(NEWEST_FIXTURE)));
    assert_eq!(now.keys().collect::<Vec<_>>(), then.keys().collect::<Vec<_>>());
    for (name, bytes) in now {
        assert!(
            bytes == then[&name],
            "{} differs from the fixture; a format change needs a new version",
            name.display()
        );
    }
}
