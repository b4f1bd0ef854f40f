//! Tests the offline check and repair on intact directories and on each kind of damage.

use std::collections::BTreeMap;
use std::fs;

use hay_needle::{SUPERBLOCK_BYTES, Seeds, Superblock};

use super::*;
use crate::store::check::{Directory, Finding, Fix, Report};
use crate::store::recover::read_checkpoint;

const NEEDLES: u128 = 10;

/// Builds a directory in which volume 7 is sealed, with needle 3 deleted afterwards, and volume 8 is
/// writable. The store is closed cleanly unless `killed`.
async fn prepared_directory(killed: bool) -> tempfile::TempDir {
    let (dir, store) = fresh();
    for key in 0..NEEDLES {
        put(&store, SMALL, key, 1000).await.unwrap();
        put(&store, LARGE, key, 3000).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    assert_eq!(store.delete(SMALL, vec![(NeedleKey(3), Cookie(1))]).unwrap(), 1);
    if killed {
        return crash_copy(dir.path());
    }
    store.close();
    dir
}

pub(super) fn check(dir: &Path) -> Report {
    Directory::open(RealDisk::shared(), dir).unwrap().check(&|_| ()).unwrap()
}

/// Checks and repairs.
pub(super) fn repair(dir: &Path) -> Report {
    let directory = Directory::open(RealDisk::shared(), dir).unwrap();
    let mut report = directory.check(&|_| ()).unwrap();
    directory.repair(&mut report, true, &SystemClock::shared()).unwrap();
    report
}

pub(super) fn errors(report: &Report) -> Vec<&Finding> {
    report.all().filter(|finding| finding.is_error).collect()
}

/// Reads all files except the lock.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let names = RealDisk.read_dir(dir).unwrap().into_iter().filter(|name| name != Path::new("lock"));
    names.map(|name| (name.clone(), fs::read(dir.join(name)).unwrap())).collect()
}

/// The names of the files that were added, removed or changed.
fn changed(before: &BTreeMap<PathBuf, Vec<u8>>, after: &BTreeMap<PathBuf, Vec<u8>>) -> Vec<PathBuf> {
    let names = before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name));
    names.cloned().collect()
}

fn change(dir: &Path, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let path = dir.join(name);
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(&path, bytes).unwrap();
}

fn flip(dir: &Path, name: &str, at: usize) {
    change(dir, name, |bytes| bytes[at] ^= 4);
}

fn cut(dir: &Path, name: &str, by: usize) {
    change(dir, name, |bytes| bytes.truncate(bytes.len() - by));
}

/// Sets a file's format version to 9 and recomputes the checksum that ends its first `head` bytes.
pub(super) fn set_newer_version(dir: &Path, name: &str, head: usize) {
    change(dir, name, |bytes| {
        let body = head.min(bytes.len()) - 4;
        bytes[8] = 9;
        let crc = crc32c::crc32c(&bytes[..body]).to_le_bytes();
        bytes[body..body + 4].copy_from_slice(&crc);
    });
}

/// Applies `change` to the writable volume's checkpoint, and rewrites it with valid checksums.
fn rewrite_checkpoint(dir: &Path, change: impl FnOnce(&mut Index, Seeds, u64)) {
    let path = dir.join("00000008.checkpoint");
    let block = Superblock::decode(&fs::read(vol(dir, LARGE)).unwrap()[..SUPERBLOCK_BYTES]).unwrap();
    let (head, mut index) = read_checkpoint(&RealDisk, &path, &block).unwrap().unwrap();
    change(&mut index, block.seeds(), SUPERBLOCK_BYTES as u64 + 32);
    fs::write(path, checkpoint_bytes(&head, &index)).unwrap();
}

#[tokio::test]
async fn intact_directory_has_no_errors() {
    for killed in [false, true] {
        let dir = prepared_directory(killed).await;
        let report = check(dir.path());
        assert_eq!(errors(&report), Vec::<&Finding>::new());
        let counts: Vec<_> = report.volumes.iter().map(|v| (v.id, v.sealed, v.needles)).collect();
        assert_eq!(counts, [(SMALL, true, 9), (LARGE, false, 10)]);
        assert!(report.volumes[0].garbage_bytes > 1000 && report.volumes[1].garbage_bytes == 0);
        // A clean close writes a checkpoint. A kill leaves none, which is not an error.
        assert_eq!(
            report.all().filter(|finding| finding.fix == Some(Fix::Checkpoint)).count(),
            usize::from(killed)
        );
        repair(dir.path());
        assert_eq!(check(dir.path()).all().count(), 0);
    }
}

#[tokio::test]
async fn directory_in_use_is_not_checked() {
    let (dir, store) = fresh();
    let open = || Directory::open(RealDisk::shared(), dir.path()).map(|_| ());
    assert!(matches!(open(), Err(StoreError::InUse(_))));
    drop(store);
    open().unwrap();
    let other = tempfile::tempdir().unwrap();
    fs::write(other.path().join("thesis.tex"), "x").unwrap();
    let refused = Directory::open(RealDisk::shared(), other.path()).map(|_| ());
    assert!(matches!(refused, Err(StoreError::Unusable { .. })));
    assert_eq!(files(other.path()).len(), 1, "the check created files");
}

/// A case's name, the damage to apply, the file and text of the expected finding, and the expected fix.
type Case = (&'static str, fn(&Path), &'static str, &'static str, Option<Fix>);

const CASES: &[Case] = &[
    // The first needle follows the superblock and its batch header.
    (
        "corrupt data",
        |dir| flip(dir, "00000008.vol", 4128 + 60),
        "00000008.vol",
        "needle 0000000000000000000000",
        None,
    ),
    (
        "corrupt header",
        |dir| flip(dir, "00000008.vol", 4128 + 9),
        "00000008.vol",
        "affected needles are unknown",
        None,
    ),
    ("corrupt sealed volume", |dir| flip(dir, "00000007.vol", 4128 + 60), "00000007.vol", "checksum", None),
    ("synced data lost", |dir| cut(dir, "00000008.vol", 10), "00000008.vol", "ends inside a record", None),
    (
        "corrupt superblock",
        |dir| flip(dir, "00000008.vol", 20),
        "00000008.vol",
        "superblock is corrupt",
        None,
    ),
    (
        "a newer volume",
        |dir| set_newer_version(dir, "00000008.vol", 4096),
        "00000008.vol",
        "version is 9",
        None,
    ),
    ("no superblock", |dir| fs::write(vol(dir, LARGE), "HAY").unwrap(), "00000008.vol", "shorter than", None),
    (
        "another volume's data",
        |dir| {
            fs::copy(vol(dir, SMALL), vol(dir, LARGE)).unwrap();
        },
        "00000008.vol",
        "belongs to volume 7",
        None,
    ),
    (
        "a volume is gone",
        |dir| fs::remove_file(vol(dir, LARGE)).unwrap(),
        "00000008.vol",
        "listed in the inventory but missing",
        None,
    ),
    (
        "flipped bit in the state file",
        |dir| flip(dir, "00000008.state", 20),
        "00000008.state",
        "one bit is flipped",
        Some(Fix::State),
    ),
    (
        "a newer state",
        |dir| set_newer_version(dir, "00000008.state", usize::MAX),
        "00000008.state",
        "version is 9",
        None,
    ),
    (
        "another volume's state",
        |dir| {
            fs::copy(dir.join("00000007.state"), dir.join("00000008.state")).unwrap();
        },
        "00000008.state",
        "another incarnation",
        None,
    ),
    (
        "corrupt checkpoint",
        |dir| flip(dir, "00000008.checkpoint", 2000),
        "00000008.checkpoint",
        "corrupt",
        Some(Fix::Checkpoint),
    ),
    (
        "truncated checkpoint",
        |dir| cut(dir, "00000007.checkpoint", 1),
        "00000007.checkpoint",
        "corrupt",
        Some(Fix::Checkpoint),
    ),
    (
        "a newer checkpoint",
        |dir| set_newer_version(dir, "00000008.checkpoint", Checkpoint::HEADER_BYTES),
        "00000008.checkpoint",
        "version is 9",
        Some(Fix::Checkpoint),
    ),
    (
        "another volume's checkpoint",
        |dir| {
            fs::copy(dir.join("00000007.checkpoint"), dir.join("00000008.checkpoint")).unwrap();
        },
        "00000008.checkpoint",
        "another incarnation",
        Some(Fix::Checkpoint),
    ),
    (
        "a checkpoint that lacks a needle",
        |dir| {
            rewrite_checkpoint(dir, |index, seeds, first| {
                index.remove(seeds.name(NeedleKey(0), Cookie(1)), first).unwrap();
            });
        },
        "00000008.checkpoint",
        "missing 1 needles, the first at volume offset 4128",
        Some(Fix::Checkpoint),
    ),
    (
        "a checkpoint with too small length bounds",
        |dir| {
            rewrite_checkpoint(dir, |index, seeds, first| {
                *index = Index::new();
                for key in 0..NEEDLES {
                    let offset = first + key as u64 * (32 + hay_needle::record_len(3000));
                    assert!(index.insert(seeds.name(NeedleKey(key), Cookie(1)), offset, 2900));
                }
            });
        },
        "00000008.checkpoint",
        "length bounds are too small",
        Some(Fix::Checkpoint),
    ),
    (
        "a checkpoint with a nonexistent needle",
        |dir| {
            rewrite_checkpoint(dir, |index, seeds, first| {
                assert!(index.insert(seeds.name(NeedleKey(99), Cookie(1)), first, 3000));
            });
        },
        "00000008.checkpoint",
        "needle at volume offset 4128 that does not exist",
        Some(Fix::Checkpoint),
    ),
    (
        "corrupt tombstones",
        |dir| flip(dir, "00000007.tombstones", 40),
        "00000007.tombstones",
        "torn",
        Some(Fix::Journal),
    ),
    ("no node", |dir| fs::remove_file(dir.join("node")).unwrap(), "node", "restore", None),
    ("corrupt node file", |dir| flip(dir, "node", 0), "node", "restore", None),
    (
        "no inventory",
        |dir| fs::remove_file(dir.join("inventory")).unwrap(),
        "inventory",
        "missing",
        Some(Fix::Inventory),
    ),
    ("corrupt inventory", |dir| flip(dir, "inventory", 20), "inventory", "corrupt", Some(Fix::Inventory)),
];

#[tokio::test]
async fn each_kind_of_damage_is_reported_and_repaired_or_left_alone() {
    let original = prepared_directory(false).await;
    for (name, damage, file, expected_text, fix) in CASES {
        let copy = crash_copy(original.path());
        let dir = copy.path();
        damage(dir);
        let damaged = files(dir);
        let report = check(dir);
        assert!(changed(&damaged, &files(dir)).is_empty(), "{name}: a check changes nothing");
        let found = errors(&report);
        let is_reported =
            |finding: &&&Finding| finding.file == *file && finding.message.contains(expected_text);
        let reported = found.iter().find(is_reported).unwrap_or_else(|| panic!("{name}: {found:#?}"));
        assert!(found.iter().all(|finding| finding.file == *file), "{name}: {found:#?}");
        assert_eq!(reported.fix, *fix, "{name}: {found:#?}");

        repair(dir);
        let repaired = files(dir);
        let again = repair(dir);
        let twice = changed(&repaired, &files(dir));
        assert!(twice.is_empty(), "{name}: a second repair changed {twice:?}");
        assert_eq!(errors(&again).is_empty(), fix.is_some(), "{name}: {again:#?}");
        if fix.is_some() {
            let store = open(dir);
            for key in 0..NEEDLES {
                assert_holds(&store, LARGE, key, 3000).await;
            }
            assert!(store.infos().iter().all(|info| info.read_only.is_none()), "{name}");
        } else {
            let touched = changed(&damaged, &repaired);
            assert!(
                touched.is_empty(),
                "{name}: unrepairable damage must be left alone, but {touched:?} changed"
            );
        }
    }
}

#[tokio::test]
async fn volume_without_state_file_is_usable_after_repair() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 2] = [
        ("missing", |dir| fs::remove_file(dir.join("00000008.state")).unwrap()),
        ("corrupt", |dir| change(dir, "00000008.state", |bytes| bytes[20..24].fill(0xa5))),
    ];
    for (expected_text, damage) in damages {
        let dir = prepared_directory(false).await;
        let before = open(dir.path()).state(LARGE).unwrap();
        damage(dir.path());
        let store = open(dir.path());
        assert_eq!(store.broken().len(), 1, "startup must not create a state file");
        drop(store);
        let found = repair(dir.path());
        let [lost] = errors(&found)[..] else { panic!("{found:#?}") };
        assert!(lost.message.contains(expected_text) && lost.fixed, "{lost:?}");

        let store = open(dir.path());
        let state = store.state(LARGE).unwrap();
        assert!(state.read_only.is_some() && state.incomplete && state.incarnation == before.incarnation);
        assert!(put(&store, LARGE, 100, 5).await.is_err(), "{expected_text}");
        let unknown = store.read(LARGE, NeedleKey(100), Cookie(1)).await;
        assert!(matches!(unknown, Err(ReadError::Lost(_))), "{expected_text}: {unknown:?}");
        store.seal(LARGE, Epoch(9)).unwrap();
        compact(&store, LARGE).unwrap();
        let state = store.state(LARGE).unwrap();
        assert_eq!((&state.read_only, state.epoch), (&None, Epoch(9)), "{expected_text}");
        for key in 0..NEEDLES {
            assert_holds(&store, LARGE, key, 3000).await;
        }
    }
}

#[tokio::test]
async fn repair_quarantines_torn_tail_and_keeps_synced_data() {
    let killed = prepared_directory(true).await;
    let original = files(killed.path());
    let data = &original[Path::new("00000008.vol")];
    cut(killed.path(), "00000008.vol", 10);
    let found = check(killed.path());
    let [torn] = errors(&found)[..] else { panic!("{found:#?}") };
    let offset = torn.offset.unwrap() as usize;
    assert_eq!((torn.fix, offset), (Some(Fix::Tail), data.len() - hay_needle::record_len(3000) as usize));

    assert!(errors(&repair(killed.path())).iter().all(|finding| finding.fixed));
    let quarantine = killed.path().join(format!("00000008.torn-{offset}"));
    assert_eq!(fs::read(quarantine).unwrap(), data[offset..data.len() - 10]);
    assert_eq!(fs::read(vol(killed.path(), LARGE)).unwrap(), data[..offset]);
    let repaired = files(killed.path());
    let again = repair(killed.path());
    assert_eq!((errors(&again).len(), changed(&repaired, &files(killed.path()))), (0, Vec::new()));
    // Two notes remain: the quarantined tail, and that the volume may be missing needles.
    assert_eq!(again.all().count(), 2, "{again:#?}");

    // The same truncation below a checkpoint is corruption, not a torn tail.
    let closed = prepared_directory(false).await;
    cut(closed.path(), "00000008.vol", 10);
    let damaged = files(closed.path());
    repair(closed.path());
    assert_eq!(changed(&damaged, &files(closed.path())), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn repair_of_bad_checkpoint_keeps_corrupt_data() {
    let dir = prepared_directory(false).await;
    flip(dir.path(), "00000008.vol", 4128 + 60);
    flip(dir.path(), "00000008.checkpoint", 2000);
    let data = fs::read(vol(dir.path(), LARGE)).unwrap();
    repair(dir.path());
    assert_eq!(fs::read(vol(dir.path(), LARGE)).unwrap(), data);
    // The repair acts like a startup without a checkpoint: the volume becomes read-only, with a reason.
    let found = check(dir.path());
    assert!(
        errors(&found)
            .iter()
            .any(|finding| finding.file == "00000008.state" && finding.message.contains("4128"))
    );
    assert!(matches!(
        open(dir.path()).read(LARGE, NeedleKey(0), Cookie(1)).await,
        Err(ReadError::Corrupt { .. })
    ));
}

#[tokio::test]
async fn leftovers_are_explained() {
    let dir = prepared_directory(false).await;
    for (name, expected_text) in [
        ("00000008.state.new", "interrupted"),
        ("inventory.new", "interrupted"),
        ("00000008.torn-5000", "kept only for inspection"),
        ("00000008.replaced-x", "kept because"),
        ("00000009.state", "creation was interrupted"),
        ("00000008.anew.vol", "removes this"),
        ("thesis.tex", "not a Haystore file"),
    ] {
        fs::write(dir.path().join(name), "x").unwrap();
        let report = check(dir.path());
        let [note] = &report.findings[..] else { panic!("{name}: {report:#?}") };
        assert!(
            note.file == name && note.message.contains(expected_text) && !note.is_error,
            "{name}: {note:?}"
        );
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    // With an unreadable state file, it is unknown whether the rewrite was finished.
    let unusable = dir.path().join("00000008.anew.state");
    fs::write(&unusable, "x").unwrap();
    let found = repair(dir.path());
    assert!(matches!(&errors(&found)[..], [one] if one.message.contains("kept but not used")), "{found:#?}");
    assert!(unusable.exists());
}

#[tokio::test]
async fn repair_leaves_a_volume_whose_rewrite_is_unresolved() {
    let dir = prepared_directory(false).await;
    for name in ["00000007.state", "00000007.anew.state"] {
        fs::write(dir.path().join(name), "x").unwrap();
    }
    let before = files(dir.path());
    assert!(!errors(&repair(dir.path())).is_empty());
    assert_eq!(changed(&before, &files(dir.path())), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn unresolved_rewrite_does_not_fail_the_repair_of_another() {
    let dir = prepared_directory(false).await;
    for name in ["00000007.anew.state", "00000008.anew.vol"] {
        fs::write(dir.path().join(name), "x").unwrap();
    }
    let report = repair(dir.path());
    assert!(matches!(&errors(&report)[..], [one] if one.file == "00000007.anew.state"), "{report:#?}");
    assert!(report.findings.iter().any(|finding| finding.file == "00000008.anew.vol" && finding.fixed));
}

/// Follows docs/formats/volumes.md after a crash that left the new data file with the old state.
#[tokio::test]
async fn half_finished_switch_without_its_state_can_be_repaired() {
    let dir = prepared_directory(false).await;
    let file = |ending: &str| dir.path().join(format!("00000007.{ending}"));
    let mut old_state = hay_needle::State::decode(&fs::read(file("state")).unwrap()).unwrap();
    old_state.incarnation = hay_common::ids::Incarnation::from_random(1);
    fs::write(file("state"), old_state.encode()).unwrap();
    fs::write(file("anew.state"), "x").unwrap();
    repair(dir.path());
    assert_eq!(open(dir.path()).broken().len(), 1);

    for ending in ["anew.state", "state", "checkpoint", "tombstones"] {
        fs::remove_file(file(ending)).unwrap();
    }
    repair(dir.path());
    let store = open(dir.path());
    assert!(store.broken().is_empty() && store.infos()[0].needles > 0, "{:?}", store.infos());
}

/// Simulates a crash between the renames that put a rewritten copy in place.
#[tokio::test]
async fn finished_rewrite_is_checked_instead_of_the_old_file() {
    let dir = prepared_directory(false).await;
    let current = |ending: &str| dir.path().join(format!("00000007.{ending}"));
    let new = |ending: &str| current(&format!("anew.{ending}"));
    let mut expected_files = files(dir.path());
    fs::copy(current("state"), new("state")).unwrap();
    let mut old_state = hay_needle::State::decode(&fs::read(current("state")).unwrap()).unwrap();
    old_state.incarnation = hay_common::ids::Incarnation::from_random(1);
    fs::write(current("state"), old_state.encode()).unwrap();
    for moved in ["vol", "checkpoint"] {
        fs::rename(current(moved), new(moved)).unwrap();
        let report = check(dir.path());
        assert_eq!((errors(&report).len(), report.volumes.len()), (0, 2), "{report:#?}");
        assert_eq!(report.findings[0].fix, Some(Fix::Rewrite));
    }
    repair(dir.path());
    // The journal refers to offsets in the replaced file, so it is deleted.
    expected_files.remove(Path::new("00000007.tombstones"));
    assert_eq!(changed(&expected_files, &files(dir.path())), Vec::<PathBuf>::new());
}
