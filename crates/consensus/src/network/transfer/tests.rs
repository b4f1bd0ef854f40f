//! Tests that every kind of faulty transfer is detected and leaves no files behind.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use futures::StreamExt;
use hay_common::disk::RealDisk;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::limits::MIB;

use super::files::safe_name;
use super::receive::ReceiveError;
use super::{read_parts, receive};
use crate::storage::snapshot::{SnapshotDir, Snapshots};
use crate::storage::types::SnapshotMeta;
use crate::transport::{Envelope, FilePart, SnapshotPart};

fn begin() -> Envelope {
    let cluster = ClusterId::from_random(1);
    let (from, body) = (MemberId(1), Bytes::new());
    Envelope { cluster, group: "g".to_owned(), group_id: None, from, to: None, body }
}

fn write_state(state: &Path) -> std::io::Result<()> {
    fs::create_dir_all(state.join("deep/er"))?;
    fs::write(state.join("deep/er/large"), vec![7; 2 * MIB + 100])?;
    fs::write(state.join("exact"), vec![8; MIB])?;
    fs::write(state.join("empty"), [])?;
    fs::write(state.join("small"), b"small")
}

async fn snapshot_parts(from: &Path) -> Vec<SnapshotPart> {
    let snapshots = Snapshots::open(from.to_owned(), RealDisk::shared()).unwrap();
    let published = snapshots.publish(&SnapshotMeta::default(), write_state).unwrap();
    read_parts(begin(), SnapshotDir::Published(published)).map(Result::unwrap).collect().await
}

/// Receives all parts except the first, and returns the names and lengths of the resulting files.
async fn receive_parts(parts: Vec<SnapshotPart>) -> Result<Vec<(String, usize)>, ReceiveError> {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = Snapshots::open(dir.path().to_owned(), RealDisk::shared()).unwrap();
    let parts = futures::stream::iter(parts.into_iter().skip(1).map(Ok)).boxed();
    let received = receive(snapshots.incoming().unwrap(), parts, |_| {}).await;
    let found = received.map(|received| {
        let list = ["deep/er/large", "empty", "exact", "small"];
        let length = |name: &str| fs::read(received.dir.path().join(name)).unwrap().len();
        list.map(|name| (name.to_owned(), length(name))).to_vec()
    });
    // The writer thread releases the directory after its last part, so poll for the deletion.
    for _ in 0..200 {
        if fs::read_dir(dir.path()).unwrap().next().is_none() {
            return found;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("the incoming directory was not removed");
}

#[tokio::test]
async fn files_of_all_sizes_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let parts = snapshot_parts(dir.path()).await;
    assert_eq!(parts.len(), 1 + 3 + 1 + 1 + 1 + 1);
    let found = receive_parts(parts).await.unwrap();
    let lengths: Vec<usize> = found.into_iter().map(|(_, length)| length).collect();
    assert_eq!(lengths, [2 * MIB + 100, 0, MIB, 5]);
}

#[tokio::test]
async fn faulty_transfers_are_detected_and_cleaned_up() {
    let dir = tempfile::tempdir().unwrap();
    let complete = snapshot_parts(dir.path()).await;
    for cut in 1..complete.len() {
        let error = receive_parts(complete[..cut].to_vec()).await.unwrap_err();
        assert!(matches!(error, ReceiveError::Interrupted), "cut at {cut}: {error}");
    }
    for position in 1..complete.len() - 1 {
        let mut parts = complete.clone();
        parts.remove(position);
        receive_parts(parts).await.expect_err("a part is missing");
        let mut parts = complete.clone();
        parts.insert(position, complete[position].clone());
        receive_parts(parts).await.expect_err("a part is duplicated");
        if position + 2 < complete.len() {
            let mut parts = complete.clone();
            parts.swap(position, position + 1);
            let error = receive_parts(parts).await;
            // The overall checksum depends on the order, so it also detects swapped files.
            error.expect_err("parts are swapped");
        }
        let mut parts = complete.clone();
        let SnapshotPart::File(file) = &mut parts[position] else { panic!() };
        let mut data = file.data.to_vec();
        data.push(1);
        *file = FilePart { data: data.into(), ..file.clone() };
        receive_parts(parts).await.expect_err("a part was changed");
    }
}

#[tokio::test]
async fn file_names_cannot_escape_directory() {
    for name in ["../up", "/etc/passwd", "a/../../b", "", "a//b", "./a", "a/", "a\0b", ".."] {
        assert_eq!(safe_name(name), None, "{name:?}");
        let (data, crc) = (Bytes::from_static(b"x"), crc32c::crc32c(b"x"));
        let file = FilePart { name: name.to_owned(), offset: 0, data, crc, last: true };
        let error =
            receive_parts(vec![SnapshotPart::Begin(begin()), SnapshotPart::File(file)]).await.unwrap_err();
        assert!(matches!(error, ReceiveError::Corrupt(_)), "{name:?}: {error}");
    }
    assert!(safe_name("000012.sst").is_some() && safe_name("a/b.c").is_some());
}
