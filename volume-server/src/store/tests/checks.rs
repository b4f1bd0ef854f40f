//! Tests the offline check and repair on intact directories and on each kind of damage.

use std::collections::BTreeMap;
use std::fs;

use hay_needle::{SUPERBLOCK_BYTES, Seeds, Superblock};

use super::*;
use crate::store::check::{Cure, Directory, Finding, Report};
use crate::store::recover::read_checkpoint;

const NEEDLES: u128 = 10;

/// Builds a directory in which volume 7 is sealed, with needle 3 deleted afterwards, and volume 8 is
/// writable. The store is closed cleanly unless `killed`.
async fn left(killed: bool) -> tempfile::TempDir {
    let (dir, store) = fresh();
    for key in 0..NEEDLES {
        put(&store, SMALL, key, 1000).await.unwrap();
        put(&store, LARGE, key, 3000).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_cut(&store, SMALL);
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

pub(super) fn wrong(report: &Report) -> Vec<&Finding> {
    report.all().filter(|finding| finding.wrong).collect()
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
pub(super) fn newer(dir: &Path, name: &str, head: usize) {
    change(dir, name, |bytes| {
        let body = head.min(bytes.len()) - 4;
        bytes[8] = 9;
        let crc = crc32c::crc32c(&bytes[..body]).to_le_bytes();
        bytes[body..body + 4].copy_from_slice(&crc);
    });
}

/// Applies `change` to the writable volume's checkpoint, and rewrites it with valid checksums.
fn forge(dir: &Path, change: impl FnOnce(&mut Index, Seeds, u64)) {
    let path = dir.join("00000008.checkpoint");
    let block = Superblock::decode(&fs::read(vol(dir, LARGE)).unwrap()[..SUPERBLOCK_BYTES]).unwrap();
    let (head, mut index) = read_checkpoint(&RealDisk, &path, &block).unwrap().unwrap();
    change(&mut index, block.seeds(), SUPERBLOCK_BYTES as u64 + 32);
    fs::write(path, checkpoint_bytes(&head, &index)).unwrap();
}

#[tokio::test]
async fn what_a_store_leaves_is_whole() {
    for killed in [false, true] {
        let dir = left(killed).await;
        let report = check(dir.path());
        assert_eq!(wrong(&report), Vec::<&Finding>::new());
        let counts: Vec<_> = report.volumes.iter().map(|v| (v.id, v.sealed, v.needles)).collect();
        assert_eq!(counts, [(SMALL, true, 9), (LARGE, false, 10)]);
        assert!(report.volumes[0].garbage_bytes > 1000 && report.volumes[1].garbage_bytes == 0);
        // A clean close writes a checkpoint. A kill leaves none, which is not an error.
        assert_eq!(
            report.all().filter(|finding| finding.cure == Some(Cure::Checkpoint)).count(),
            usize::from(killed)
        );
        repair(dir.path());
        assert_eq!(check(dir.path()).all().count(), 0);
    }
}

#[tokio::test]
async fn a_directory_that_a_server_has_is_left_alone() {
    let (dir, store) = fresh();
    let open = || Directory::open(RealDisk::shared(), dir.path()).map(|_| ());
    assert!(matches!(open(), Err(StoreError::InUse(_))));
    drop(store);
    open().unwrap();
    let other = tempfile::tempdir().unwrap();
    fs::write(other.path().join("thesis.tex"), "x").unwrap();
    let refused = Directory::open(RealDisk::shared(), other.path()).map(|_| ());
    assert!(matches!(refused, Err(StoreError::Unusable { .. })));
    assert_eq!(files(other.path()).len(), 1, "nothing was made there");
}

/// A case's name, the damage to apply, the file and text of the expected finding, and the expected fix.
type Case = (&'static str, fn(&Path), &'static str, &'static str, Option<Cure>);

const CASES: &[Case] = &[
    // The first needle follows the superblock and its batch header.
    (
        "data rotted",
        |dir| flip(dir, "00000008.vol", 4128 + 60),
        "00000008.vol",
        "needle 0000000000000000000000",
        None,
    ),
    (
        "a header rotted",
        |dir| flip(dir, "00000008.vol", 4128 + 9),
        "00000008.vol",
        "whose records stood",
        None,
    ),
    ("a sealed one rotted", |dir| flip(dir, "00000007.vol", 4128 + 60), "00000007.vol", "checksum", None),
    (
        "synced data are gone",
        |dir| cut(dir, "00000008.vol", 10),
        "00000008.vol",
        "ends inside a record",
        None,
    ),
    (
        "the superblock rotted",
        |dir| flip(dir, "00000008.vol", 20),
        "00000008.vol",
        "superblock is damaged",
        None,
    ),
    ("a newer volume", |dir| newer(dir, "00000008.vol", 4096), "00000008.vol", "version is 9", None),
    ("no superblock", |dir| fs::write(vol(dir, LARGE), "HAY").unwrap(), "00000008.vol", "shorter than", None),
    (
        "another volume's data",
        |dir| {
            fs::copy(vol(dir, SMALL), vol(dir, LARGE)).unwrap();
        },
        "00000008.vol",
        "says that it is volume 7",
        None,
    ),
    (
        "a volume is gone",
        |dir| fs::remove_file(vol(dir, LARGE)).unwrap(),
        "00000008.vol",
        "inventory names it",
        None,
    ),
    (
        "a bit of the state rotted",
        |dir| flip(dir, "00000008.state", 20),
        "00000008.state",
        "a bit of it is damaged",
        Some(Cure::State),
    ),
    ("a newer state", |dir| newer(dir, "00000008.state", usize::MAX), "00000008.state", "version is 9", None),
    (
        "another volume's state",
        |dir| {
            fs::copy(dir.join("00000007.state"), dir.join("00000008.state")).unwrap();
        },
        "00000008.state",
        "another writing",
        None,
    ),
    (
        "the checkpoint rotted",
        |dir| flip(dir, "00000008.checkpoint", 2000),
        "00000008.checkpoint",
        "damaged",
        Some(Cure::Checkpoint),
    ),
    (
        "a cut checkpoint",
        |dir| cut(dir, "00000007.checkpoint", 1),
        "00000007.checkpoint",
        "damaged",
        Some(Cure::Checkpoint),
    ),
    (
        "a newer checkpoint",
        |dir| newer(dir, "00000008.checkpoint", Checkpoint::HEAD_BYTES),
        "00000008.checkpoint",
        "version is 9",
        Some(Cure::Checkpoint),
    ),
    (
        "another volume's checkpoint",
        |dir| {
            fs::copy(dir.join("00000007.checkpoint"), dir.join("00000008.checkpoint")).unwrap();
        },
        "00000008.checkpoint",
        "another writing",
        Some(Cure::Checkpoint),
    ),
    (
        "a checkpoint that lacks a needle",
        |dir| {
            forge(dir, |index, seeds, first| {
                index.remove(seeds.name(NeedleKey(0), Cookie(1)), first).unwrap();
            });
        },
        "00000008.checkpoint",
        "1 of the volume's needles are not in it, the first at offset 4128",
        Some(Cure::Checkpoint),
    ),
    (
        "a checkpoint by which too little is read",
        |dir| {
            forge(dir, |index, seeds, first| {
                *index = Index::new();
                for key in 0..NEEDLES {
                    let offset = first + key as u64 * (32 + hay_needle::record_len(3000));
                    assert!(index.insert(seeds.name(NeedleKey(key), Cookie(1)), offset, 2900));
                }
            });
        },
        "00000008.checkpoint",
        "too little would be read",
        Some(Cure::Checkpoint),
    ),
    (
        "a checkpoint that names what is not there",
        |dir| {
            forge(dir, |index, seeds, first| {
                assert!(index.insert(seeds.name(NeedleKey(99), Cookie(1)), first, 3000));
            });
        },
        "00000008.checkpoint",
        "at offset 4128 of the volume there is no such needle",
        Some(Cure::Checkpoint),
    ),
    (
        "tombstones rotted",
        |dir| flip(dir, "00000007.tombstones", 40),
        "00000007.tombstones",
        "torn",
        Some(Cure::Journal),
    ),
    ("no node", |dir| fs::remove_file(dir.join("node")).unwrap(), "node", "restore", None),
    ("the node rotted", |dir| flip(dir, "node", 0), "node", "restore", None),
    (
        "no inventory",
        |dir| fs::remove_file(dir.join("inventory")).unwrap(),
        "inventory",
        "missing",
        Some(Cure::Inventory),
    ),
    ("the inventory rotted", |dir| flip(dir, "inventory", 20), "inventory", "damaged", Some(Cure::Inventory)),
];

#[tokio::test]
async fn every_damage_is_told_and_repaired_or_left_as_it_is() {
    let whole = left(false).await;
    for (name, damage, file, words, cure) in CASES {
        let copy = crash_copy(whole.path());
        let dir = copy.path();
        damage(dir);
        let damaged = files(dir);
        let report = check(dir);
        assert!(changed(&damaged, &files(dir)).is_empty(), "{name}: a check changes nothing");
        let found = wrong(&report);
        let is_told = |finding: &&&Finding| finding.file == *file && finding.what.contains(words);
        let told = found.iter().find(is_told).unwrap_or_else(|| panic!("{name}: {found:#?}"));
        assert!(found.iter().all(|finding| finding.file == *file), "{name}: {found:#?}");
        assert_eq!(told.cure, *cure, "{name}: {found:#?}");

        repair(dir);
        let repaired = files(dir);
        let again = repair(dir);
        let twice = changed(&repaired, &files(dir));
        assert!(twice.is_empty(), "{name}: a second repair finds nothing to do, and changed {twice:?}");
        assert_eq!(wrong(&again).is_empty(), cure.is_some(), "{name}: {again:#?}");
        if cure.is_some() {
            let store = open(dir);
            for key in 0..NEEDLES {
                holds(&store, LARGE, key, 3000).await;
            }
            assert!(store.infos().iter().all(|info| info.read_only.is_none()), "{name}");
        } else {
            let touched = changed(&damaged, &repaired);
            assert!(
                touched.is_empty(),
                "{name}: what can't be repaired is left as it is, but for {touched:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_volume_that_has_lost_its_state_can_be_read_after_a_repair_and_written_anew() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 2] = [
        ("missing", |dir| fs::remove_file(dir.join("00000008.state")).unwrap()),
        ("damaged", |dir| change(dir, "00000008.state", |bytes| bytes[20..24].fill(0xa5))),
    ];
    for (words, damage) in damages {
        let dir = left(false).await;
        let before = open(dir.path()).state(LARGE).unwrap();
        damage(dir.path());
        let store = open(dir.path());
        assert_eq!(store.broken().len(), 1, "no start makes up a state");
        drop(store);
        let found = repair(dir.path());
        let [lost] = wrong(&found)[..] else { panic!("{found:#?}") };
        assert!(lost.what.contains(words) && lost.cured, "{lost:?}");

        let store = open(dir.path());
        let state = store.state(LARGE).unwrap();
        assert!(state.read_only.is_some() && state.incomplete && state.incarnation == before.incarnation);
        assert!(put(&store, LARGE, 100, 5).await.is_err(), "{words}");
        let unknown = store.read(LARGE, NeedleKey(100), Cookie(1)).await;
        assert!(matches!(unknown, Err(ReadError::Lost(_))), "{words}: {unknown:?}");
        store.seal(LARGE, Epoch(9)).unwrap();
        compact(&store, LARGE).unwrap();
        let state = store.state(LARGE).unwrap();
        assert_eq!((&state.read_only, state.epoch), (&None, Epoch(9)), "{words}");
        for key in 0..NEEDLES {
            holds(&store, LARGE, key, 3000).await;
        }
    }
}

#[tokio::test]
async fn a_torn_tail_is_set_aside_and_cut_but_nothing_that_was_synced() {
    let killed = left(true).await;
    let whole = files(killed.path());
    let data = &whole[Path::new("00000008.vol")];
    cut(killed.path(), "00000008.vol", 10);
    let found = check(killed.path());
    let [torn] = wrong(&found)[..] else { panic!("{found:#?}") };
    let offset = torn.offset.unwrap() as usize;
    assert_eq!((torn.cure, offset), (Some(Cure::Tail), data.len() - hay_needle::record_len(3000) as usize));

    assert!(wrong(&repair(killed.path())).iter().all(|finding| finding.cured));
    let aside = killed.path().join(format!("00000008.torn-{offset}"));
    assert_eq!(fs::read(aside).unwrap(), data[offset..data.len() - 10]);
    assert_eq!(fs::read(vol(killed.path(), LARGE)).unwrap(), data[..offset]);
    let repaired = files(killed.path());
    let again = repair(killed.path());
    assert_eq!((wrong(&again).len(), changed(&repaired, &files(killed.path()))), (0, Vec::new()));
    // Two notes remain: the quarantined tail, and that the volume may be missing needles.
    assert_eq!(again.all().count(), 2, "{again:#?}");

    // The same truncation below a checkpoint is corruption, not a torn tail.
    let closed = left(false).await;
    cut(closed.path(), "00000008.vol", 10);
    let damaged = files(closed.path());
    repair(closed.path());
    assert_eq!(changed(&damaged, &files(closed.path())), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn damage_behind_a_wrong_checkpoint_is_kept_too() {
    let dir = left(false).await;
    flip(dir.path(), "00000008.vol", 4128 + 60);
    flip(dir.path(), "00000008.checkpoint", 2000);
    let data = fs::read(vol(dir.path(), LARGE)).unwrap();
    repair(dir.path());
    assert_eq!(fs::read(vol(dir.path(), LARGE)).unwrap(), data);
    // The repair acts like a startup without a checkpoint: the volume becomes read-only, with a reason.
    let found = check(dir.path());
    assert!(
        wrong(&found).iter().any(|finding| finding.file == "00000008.state" && finding.what.contains("4128"))
    );
    assert!(matches!(
        open(dir.path()).read(LARGE, NeedleKey(0), Cookie(1)).await,
        Err(ReadError::Corrupt { .. })
    ));
}

#[tokio::test]
async fn leftovers_are_explained() {
    let dir = left(false).await;
    for (name, words) in [
        ("00000008.state.new", "cut short"),
        ("inventory.new", "cut short"),
        ("00000008.torn-5000", "kept for people"),
        ("00000008.replaced-x", "kept because"),
        ("00000009.state", "making was cut short"),
        ("00000008.anew.vol", "removes this"),
        ("thesis.tex", "none of Haystore's"),
    ] {
        fs::write(dir.path().join(name), "x").unwrap();
        let report = check(dir.path());
        let [note] = &report.findings[..] else { panic!("{name}: {report:#?}") };
        assert!(note.file == name && note.what.contains(words) && !note.wrong, "{name}: {note:?}");
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    // With an unreadable state file, it is unknown whether the rewrite was finished.
    let unusable = dir.path().join("00000008.anew.state");
    fs::write(&unusable, "x").unwrap();
    let found = repair(dir.path());
    assert!(matches!(&wrong(&found)[..], [one] if one.what.contains("stays as it is")), "{found:#?}");
    assert!(unusable.exists());
}

/// Simulates a crash between the renames that put a rewritten copy in place.
#[tokio::test]
async fn a_whole_copy_that_was_written_anew_is_the_one_that_is_checked() {
    let dir = left(false).await;
    let own = |ending: &str| dir.path().join(format!("00000007.{ending}"));
    let new = |ending: &str| own(&format!("anew.{ending}"));
    let mut kept = files(dir.path());
    fs::copy(own("state"), new("state")).unwrap();
    for moved in ["vol", "checkpoint"] {
        fs::rename(own(moved), new(moved)).unwrap();
        let report = check(dir.path());
        assert_eq!((wrong(&report).len(), report.volumes.len()), (0, 2), "{report:#?}");
        assert_eq!(report.findings[0].cure, Some(Cure::Settle));
    }
    repair(dir.path());
    // The journal refers to offsets in the replaced file, so it is deleted.
    kept.remove(Path::new("00000007.tombstones"));
    assert_eq!(changed(&kept, &files(dir.path())), Vec::<PathBuf>::new());
}
