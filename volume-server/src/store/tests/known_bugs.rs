//! Data-loss bugs known from other storage systems that no other test covers.
//!
//! Together, the tests cover these causes:
//!
//! - in SeaweedFS, power loss between data and index, a failed move that truncates a volume, a startup that deletes
//!   the only copy, mixed versions of a volume's files, two processes in one directory, and lost data mistaken for
//!   deleted;
//! - in PostgreSQL, a failed sync that appears to succeed when retried;
//! - in NATS, one flipped bit that loses half of a stream.

use std::fs;

use hay_needle::SUPERBLOCK_BYTES;

use super::checks::set_newer_version;
use super::*;

/// Builds a directory whose volume 7 holds five needles plus `more`. It is sealed, and then the needles in
/// `deleted` are deleted.
async fn sealed_directory(seed: u64, more: &[u128], deleted: &[u128]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (clock, random) = (SystemClock::shared(), SeededRandom::shared(seed));
    let store = Store::open(config(dir.path()), RealDisk::shared(), clock, random).unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    for key in (0..5).chain(more.iter().copied()) {
        put(&store, SMALL, key, 100).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    let names = deleted.iter().map(|key| (NeedleKey(*key), Cookie(1))).collect();
    assert_eq!(store.delete(SMALL, names).unwrap(), deleted.len());
    store.close();
    dir
}

/// Another system combined shards from different generations of a volume and returned wrong bytes.
#[tokio::test]
async fn files_of_different_incarnations_are_never_combined() {
    let (one, other) = (sealed_directory(1, &[], &[]).await, sealed_directory(2, &[9], &[0, 1]).await);
    for ending in ["vol", "state", "checkpoint", "tombstones"] {
        let mixed = crash_copy(one.path());
        let name = format!("00000007.{ending}");
        fs::copy(other.path().join(&name), mixed.path().join(&name)).unwrap();
        let store = open(mixed.path());
        if ["vol", "state"].contains(&ending) {
            let reason = store.broken().remove(0).reason;
            assert!(reason.contains("another incarnation"), "{ending}: {reason}");
            continue;
        }
        assert_eq!(read_only(&store, SMALL), None, "{ending}");
        for key in 0..5 {
            assert_holds(&store, SMALL, key, 100).await;
        }
        let foreign = store.read(SMALL, NeedleKey(9), Cookie(1)).await;
        assert!(matches!(foreign, Err(ReadError::Absent(_))), "{ending}: {foreign:?}");
    }
}

/// When replicas differed, another system could not tell whether a needle was deleted or lost.
#[tokio::test]
async fn only_complete_replica_reports_absence() {
    let (dir, store) = fresh();
    for key in 0..4 {
        put(&store, LARGE, key, 100).await.unwrap();
    }
    assert_eq!(store.delete(LARGE, vec![(NeedleKey(1), Cookie(1))]).unwrap(), 1);
    put(&store, LARGE, 4, 100).await.unwrap();
    let other = crash_copy(dir.path());
    // Corrupt the header of needle 2 on the other replica. Two batches and its own batch header precede it.
    let path = vol(other.path(), LARGE);
    let mut bytes = fs::read(&path).unwrap();
    bytes[SUPERBLOCK_BYTES + 2 * (32 + hay_needle::record_len(100) as usize) + 32 + 9] ^= 1;
    fs::write(&path, bytes).unwrap();
    let other = open(other.path());

    let read = async |store: &Store, key| store.read(LARGE, NeedleKey(key), Cookie(1)).await;
    assert!(matches!(read(&store, 1).await, Err(ReadError::Absent(_))), "deleted");
    for key in [1, 2] {
        let found = read(&other, key).await;
        assert!(matches!(found, Err(ReadError::Lost(_))), "deleted or lost: {found:?}");
    }
    // Only the corrupt replica marks its listing of needle names as incomplete.
    assert!(!store.names(LARGE, 0, 10).unwrap().incomplete && other.names(LARGE, 0, 10).unwrap().incomplete);
    for key in [0, 3, 4] {
        assert_holds(&other, LARGE, key, 100).await;
    }
}

/// Another system's startup deleted shards as leftovers of a conversion, although their source was gone and
/// they were the only copy.
#[tokio::test]
async fn startup_keeps_a_rewrite_whose_original_is_gone() {
    let (dir, store) = fresh();
    for key in 0..5 {
        put(&store, SMALL, key, 100).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    store.volume(SMALL).unwrap().fail("a sync failed");
    assert_eq!(store.begin_fill(SMALL, EPOCH, SizeClass::Small, &[], 0).unwrap(), FillStart::Rebuilding);
    assert_eq!(store.fill(SMALL, vec![needle(0, 100), needle(1, 100)]).await, [Ok(()), Ok(())]);
    let copy = crash_copy(dir.path());
    fs::remove_file(vol(copy.path(), SMALL)).unwrap();
    let written = copy.path().join("00000007.anew.vol");
    let bytes = fs::read(&written).unwrap();
    for start in 0..2 {
        let store = open(copy.path());
        let reason = store.broken().remove(0).reason;
        assert!(reason.contains("00000007.anew.vol"), "{reason}");
        assert!(
            store.begin_fill(SMALL, Epoch(9), SizeClass::Small, &[], 0).is_err(),
            "creating the volume must not overwrite it"
        );
        put(&store, LARGE, start, 10).await.unwrap();
        store.close();
        assert!(fs::read(&written).unwrap() == bytes);
    }
    // Even if the inventory omits the volume, it is not recreated beside that file.
    let inventory = copy.path().join("inventory");
    let body = "haystore volumes 1\n8\n";
    fs::write(&inventory, format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()))).unwrap();
    let store = open(copy.path());
    assert!(store.create(SMALL, Epoch(9), SizeClass::Small).is_err() && written.exists());
    store.close();
    drop(store);
    // Once the old file is restored, the partial copy is an ordinary leftover.
    fs::copy(vol(dir.path(), SMALL), vol(copy.path(), SMALL)).unwrap();
    let store = open(copy.path());
    assert!(!written.exists());
    for key in 0..5 {
        assert_holds(&store, SMALL, key, 100).await;
    }
}

#[tokio::test]
async fn files_of_a_newer_format_are_rejected_unchanged() {
    let dir = sealed_directory(1, &[], &[]).await;
    for (ending, head) in
        [("vol", SUPERBLOCK_BYTES), ("state", usize::MAX), ("checkpoint", Checkpoint::HEADER_BYTES)]
    {
        let copy = crash_copy(dir.path());
        let name = format!("00000007.{ending}");
        set_newer_version(copy.path(), &name, head);
        let bytes = fs::read(copy.path().join(&name)).unwrap();
        let opened = try_open(config(copy.path()), RealDisk::shared());
        match (ending, opened) {
            // Startup fails, because a newer program may have written all of this server's volumes.
            ("vol", Err(error)) => {
                let output = error.to_string();
                assert!(output.contains(&name) && output.contains("newer than this program"), "{output}");
            }
            ("state", Ok(store)) => assert!(store.broken()[0].reason.contains("version is 9")),
            ("checkpoint", Ok(store)) => {
                for key in 0..5 {
                    assert_holds(&store, SMALL, key, 100).await;
                }
                continue;
            }
            (_, opened) => panic!("{name}: {:?}", opened.map(|store| store.infos())),
        }
        assert!(fs::read(copy.path().join(&name)).unwrap() == bytes, "{name} was changed");
    }
}
