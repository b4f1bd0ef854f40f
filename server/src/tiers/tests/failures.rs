//! How failed disks are detected and reported.

use std::path::{Path, PathBuf};

use hay_common::disk::RealDisk;
use hay_common::ids::NodeId;
use hay_common::tiers::{DiskReport, FailedDisk};
use rustix::fs::{CWD, Mode, mkfifoat};

use crate::tiers::health::Health;
use crate::tiers::probe::{Probe, check_mount_point};

#[test]
fn report_names_failed_and_replaced_servers_but_not_moved_ones() {
    let data_dir = tempfile::tempdir().unwrap();
    let dirs = ["/a", "/b", "/c", "/d"].map(Path::new);
    let nodes = [1, 2, 3, 4, 5].map(NodeId::from_random);
    let mut health = Health::default();
    dirs.iter().zip(nodes).for_each(|(dir, node)| health.mark_open(dir, node, false));
    health.store(&RealDisk, data_dir.path()).unwrap();

    let mut health = Health::load(&RealDisk, data_dir.path());
    health.begin(dirs.map(PathBuf::from).into());
    health.mark_failed(dirs[3], "missing");
    // Two disks have swapped their mount points, and the third is new.
    for (dir, node) in dirs.iter().zip([nodes[1], nodes[0], nodes[4]]) {
        health.mark_open(dir, node, false);
        assert_eq!(health.report(), DiskReport { is_opening: true, ..DiskReport::default() });
        health.mark_reported(dir);
    }
    let failed = vec![FailedDisk { node: Some(nodes[3]), dir: "/d".into(), reason: "missing".into() }];
    assert_eq!(health.report(), DiskReport { is_opening: false, failed, replaced: vec![nodes[2]] });
    health.mark_open(dirs[3], nodes[3], false);
    assert_eq!(health.report(), DiskReport { replaced: vec![nodes[2]], ..DiskReport::default() });
}

#[test]
fn empty_mount_point_is_not_taken_for_a_new_disk() {
    let dir = tempfile::tempdir().unwrap();
    assert!(check_mount_point(Path::new("/proc"), true).unwrap());
    assert!(!check_mount_point(dir.path(), false).unwrap());
    assert!(check_mount_point(dir.path(), true).is_err());
}

#[tokio::test]
async fn probe_notices_another_disk_at_the_same_path() {
    let dir = tempfile::tempdir().unwrap();
    let mut probe = Probe::new(&RealDisk::shared(), dir.path());
    assert_eq!(probe.check().await, Ok(None));
    std::fs::write(dir.path().join("node"), "a").unwrap();
    let identity = probe.check().await.unwrap();
    std::fs::write(dir.path().join("node"), "b").unwrap();
    assert!(probe.failure(&identity).await.contains("lost its server's files"));
}

#[tokio::test(start_paused = true)]
async fn work_on_a_hung_disk_is_abandoned() {
    let dir = tempfile::tempdir().unwrap();
    // Opening a pipe for reading blocks until it has a writer.
    mkfifoat(CWD, dir.path().join("node"), Mode::RUSR | Mode::WUSR).unwrap();
    let probe = Probe::new(&RealDisk::shared(), dir.path());
    let error = probe.guard::<()>(std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("has not answered"), "{error}");
}
