use std::fs;

use hay_common::disk::RealDisk;
use hay_common::random::SeededRandom;

use super::*;
use crate::ForcedRecovery;
use crate::tests::disk::{DiskFaults, FailingDisk};
use crate::tests::{command, config, copy_dir, start};

fn check(directory: &MemberDirectory) -> MemberReport {
    directory.check(None, &|_| Ok(Vec::new()), |_| None).unwrap()
}

fn remedies(dir: &Path) -> Vec<Remedy> {
    let report = check(&MemberDirectory::open(RealDisk::shared(), dir).unwrap());
    report.findings.iter().map(|finding| finding.remedy).collect()
}

/// Leaves a stopped member with five commands in `dir`.
async fn create_member(dir: &Path) {
    let mut config = config(dir);
    config.integrity.recovery_copy = crate::RecoveryCopy::Off;
    let (group, _) = start(config).await.unwrap();
    for n in 0..5 {
        group.propose(command(n)).await.unwrap();
    }
    assert!(MemberDirectory::open(RealDisk::shared(), dir).is_err(), "the member is running");
    group.shutdown().await.unwrap();
}

/// Flips the first byte of `text` in a file.
fn flip(path: &Path, text: &[u8]) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.windows(text.len()).position(|window| window == text).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

async fn accept(disk: SharedDisk, dir: &Path) -> Result<(), StartError> {
    let (directory, random) = (MemberDirectory::open(disk, dir)?, SeededRandom::shared(1));
    let recovery = ForcedRecovery { random: random.as_ref(), commands: vec![Bytes::from("guard")] };
    directory.accept_loss(&mut check(&directory), recovery).await
}

#[tokio::test]
async fn next_start_repairs_small_files() {
    let dir = tempfile::tempdir().unwrap();
    create_member(dir.path()).await;
    assert_eq!(remedies(dir.path()), []);
    flip(&dir.path().join("identity"), b"test");
    flip(&dir.path().join("log/state"), b"hayRaftS");
    assert_eq!(remedies(dir.path()), [Remedy::NextStart; 2]);
    let (group, journal) = start(config(dir.path())).await.unwrap();
    assert_eq!(journal.commands().len(), 5);
    group.shutdown().await.unwrap();
    assert_eq!(remedies(dir.path()), []);
    fs::write(dir.path().join("log/state"), [0; 100]).unwrap();
    assert_eq!(remedies(dir.path()), [Remedy::Restore]);
    assert!(start(config(dir.path())).await.is_err(), "a member that lost its vote must not start");
}

/// Interrupts the repair after each disk operation in turn. The member must never start without the guard.
#[tokio::test]
async fn accepted_loss_is_always_followed_by_the_guard() {
    let root = tempfile::tempdir().unwrap();
    let damaged = root.path().join("damaged");
    create_member(&damaged).await;
    flip(&damaged.join("log/log-0000000000000001"), b"command 2");
    assert_eq!(remedies(&damaged), [Remedy::AcceptLoss]);
    let last_entry = check(&MemberDirectory::open(RealDisk::shared(), &damaged).unwrap()).last_entry;
    let cut_file = format!("log/cut-1-entry-{}", last_entry.unwrap() + 1);
    for operations in 0.. {
        let dir = root.path().join(operations.to_string());
        copy_dir(&damaged, &dir);
        let is_done = accept(FailingDisk::shared(&DiskFaults::failing_after(operations)), &dir).await.is_ok();
        let (group, journal) = match start(config(&dir)).await {
            Ok(started) => started,
            Err(error) => {
                assert!(error.is_damage() && !is_done, "{operations}: {error}");
                accept(RealDisk::shared(), &dir).await.unwrap();
                start(config(&dir)).await.unwrap()
            }
        };
        let mut commands = journal.commands();
        commands.dedup();
        assert_eq!(commands, [command(0), command(1), Bytes::from("guard")], "{operations}");
        let warnings = group.status().integrity.warnings;
        assert!(warnings.iter().any(|warning| warning.contains(&cut_file)), "{operations}: {warnings:?}");
        group.shutdown().await.unwrap();
        let kept = fs::read(dir.join(&cut_file)).unwrap();
        assert!(kept.windows(9).any(|window| window == b"command 4"), "{operations}");
        if is_done {
            assert!(operations > 10, "{operations}");
            break;
        }
    }
}
