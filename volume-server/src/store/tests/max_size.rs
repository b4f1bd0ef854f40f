//! Tests a volume that has reached its maximum size of 32 GiB. All but its end is a sparse hole that a
//! checkpoint covers.

use std::fs;
use std::os::unix::fs::MetadataExt;

use hay_common::limits::VOLUME_BYTES_MAX;
use hay_common::model::VolumeState;
use hay_needle::{HEADER_BYTES, record_len};

use super::*;
use crate::store::recover::read_checkpoint;

/// The space left in the volume when it is opened.
const REMAINING_BYTES: u64 = 300_000;
const HEADER_LEN: u64 = HEADER_BYTES as u64;

/// Extends a closed volume's file so that only `REMAINING_BYTES` are left.
pub(crate) fn stretch(dir: &Path, volume: VolumeId) {
    let end = VOLUME_BYTES_MAX - REMAINING_BYTES;
    let data = vol(dir, volume);
    let block = Superblock::decode(&fs::read(&data).unwrap()).unwrap();
    let path = dir.join(format!("{:08}.checkpoint", volume.0));
    let (head, index) = read_checkpoint(&RealDisk, &path, &block).unwrap().unwrap();
    fs::write(path, checkpoint_bytes(&Checkpoint { covered: end, ..head }, &index)).unwrap();
    fs::File::options().write(true).open(data).unwrap().set_len(end).unwrap();
}

/// Like [`crash_copy`], but hard-links the volume's file, because a copy would allocate the hole.
fn linked_copy(dir: &Path, volume: VolumeId) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for name in RealDisk.read_dir(dir).unwrap() {
        let (from, to) = (dir.join(&name), copy.path().join(&name));
        match from == vol(dir, volume) {
            true => fs::hard_link(from, to).unwrap(),
            false => drop(fs::copy(from, to).unwrap()),
        }
    }
    copy
}

/// The data length of a needle whose record has exactly this size.
fn length_of(record: u64) -> usize {
    (0..record as u32).rev().find(|length| record_len(*length) == record).unwrap() as usize
}

#[tokio::test]
async fn volume_grows_to_its_maximum_size() {
    for volume in [SMALL, LARGE] {
        let (dir, store) = fresh();
        put(&store, volume, 1, 5000).await.unwrap();
        store.close();
        drop(store);
        stretch(dir.path(), volume);

        let store = open(dir.path());
        let free_bytes = |store: &Store| VOLUME_BYTES_MAX - end_of(store, volume);
        assert_eq!((free_bytes(&store), read_only(&store, volume)), (REMAINING_BYTES, None));
        put(&store, volume, 2, 100_000).await.unwrap();
        // Leave space only for a batch with one empty needle, at the last possible record offset.
        let longest_len = length_of(free_bytes(&store) - 3 * HEADER_LEN);
        put(&store, volume, 3, longest_len).await.unwrap();
        assert_eq!(free_bytes(&store), 2 * HEADER_LEN);
        assert_eq!(put(&store, volume, 4, 1).await, Err(AppendError::Full(volume)));
        put(&store, volume, 4, 0).await.unwrap();
        assert_eq!(free_bytes(&store), 0);
        assert_eq!(put(&store, volume, 5, 0).await, Err(AppendError::Full(volume)));
        let needles = [(1, 5000), (2, 100_000), (3, longest_len), (4, 0)];

        // After a kill, the records after the checkpoint are replayed.
        let copy = linked_copy(dir.path(), volume);
        let killed = open(copy.path());
        assert_eq!((free_bytes(&killed), read_only(&killed, volume)), (0, None));
        for store in [&killed, &store] {
            for (key, len) in needles {
                assert_holds(store, volume, key, len).await;
            }
            let last = store.names(volume, VOLUME_BYTES_MAX - REMAINING_BYTES, 10).unwrap();
            assert_eq!(last.names.iter().map(|(key, ..)| key.0).collect::<Vec<_>>(), [2, 3, 4]);
            assert_eq!(put(store, volume, 5, 0).await, Err(AppendError::Full(volume)));
        }
        killed.close();

        // Seal it, which checkpoints all 32 GiB and packs the index. Then delete the needle at the last
        // offset.
        store.seal(volume, Epoch(4)).unwrap();
        wait_until_truncated(&store, volume);
        assert_eq!(put(&store, volume, 5, 0).await, Err(AppendError::Sealed(volume)));
        assert_eq!(store.delete(volume, vec![(NeedleKey(4), Cookie(1))]).unwrap(), 1);
        store.close();
        drop(store);
        let store = open(dir.path());
        let info = store.infos().into_iter().find(|info| info.id == volume).unwrap();
        assert_eq!((info.state, info.size_bytes, info.needles), (VolumeState::Sealed, VOLUME_BYTES_MAX, 3));
        for (key, len) in &needles[..3] {
            assert_holds(&store, volume, *key, *len).await;
        }
        let deleted = store.read(volume, NeedleKey(4), Cookie(1)).await;
        assert!(matches!(deleted, Err(ReadError::Absent(_))), "{deleted:?}");

        let file = fs::metadata(vol(dir.path(), volume)).unwrap();
        assert_eq!(file.len(), VOLUME_BYTES_MAX);
        assert!(file.blocks() * 512 < 8 << 20, "the sparse hole was allocated");
    }
}
