//! Tests the reports that a master receives and the effects of its commands.
//!
//! A *session* is the mock master's end of one heartbeat stream.

use futures::FutureExt;
use hay_common::model::{VolumeState, volumes_digest};
use hay_rpc::v1::heartbeat_command::Command;

use super::master::{Session, TestMaster};
use super::*;
use crate::store::tests::disk::{Call, Fault, FaultyDisk};

fn create(volume: VolumeId, class: v1::SizeClass) -> Command {
    Command::Create(v1::CreateVolume {
        volume: volume.0,
        epoch: 3,
        class: class.into(),
        replicas: vec![],
        members: vec![],
    })
}

/// Waits for the next report that includes this volume.
async fn next_report_for(session: &mut Session, volume: VolumeId) -> v1::VolumeReport {
    loop {
        if let Some(report) = session.change().await.volumes.into_iter().find(|v| v.id == volume.0) {
            return report;
        }
    }
}

#[tokio::test]
async fn create_and_seal_commands_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    assert!(server_core.ready().is_err());
    let mut session = sessions.recv().await.unwrap();
    let first = session.report().await;
    assert!(first.full && first.volumes.is_empty() && first.digest == 0);
    assert_eq!(first.free_space_reserve_bytes, 0, "the configured value, not the default");
    assert_eq!(first.node, server_core.node().to_wire());
    assert_eq!((first.tier.as_str(), first.address.as_str()), ("hot", "127.0.0.1:1"));
    assert!(first.total_bytes > 0);

    session.send(create(SMALL_VOLUME, v1::SizeClass::Small)).await;
    let report = next_report_for(&mut session, SMALL_VOLUME).await;
    assert_eq!((report.epoch, report.state), (3, v1::VolumeState::Writable as i32));
    assert_eq!(server_core.ready(), Ok(()));
    // A repeated command causes another report.
    session.send(create(SMALL_VOLUME, v1::SizeClass::Small)).await;
    next_report_for(&mut session, SMALL_VOLUME).await;
    session.send(create(LARGE_VOLUME, v1::SizeClass::Large)).await;
    next_report_for(&mut session, LARGE_VOLUME).await;

    session.send(Command::Seal(v1::SealVolume { volume: SMALL_VOLUME.0, epoch: 4 })).await;
    let sealed = next_report_for(&mut session, SMALL_VOLUME).await;
    assert_eq!((sealed.epoch, sealed.state), (4, v1::VolumeState::Sealed as i32));
    session.send(Command::FullReport(v1::FullReport {})).await;
    let full = loop {
        let report = session.change().await;
        if report.full {
            break report;
        }
    };
    assert_eq!(full.volumes.len(), 2);
    let known =
        [(SMALL_VOLUME, Epoch(4), VolumeState::Sealed), (LARGE_VOLUME, Epoch(3), VolumeState::Writable)];
    assert_eq!(full.digest, volumes_digest(known));
    assert!(full.sequence > first.sequence);

    // The master fails. The server reconnects and sends a full report.
    session.fail().await;
    let mut session = sessions.recv().await.unwrap();
    let again = session.report().await;
    assert!(again.full && again.volumes.len() == 2);
    drop(session);
    let mut session = sessions.recv().await.unwrap();
    assert!(session.report().await.full);
    server_core.shutdown().await;
}

#[tokio::test]
async fn unknown_command_is_ignored_and_keeps_the_stream() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let mut session = sessions.recv().await.unwrap();
    session.report().await;
    session.send_unknown_command().await;
    session.send(create(SMALL_VOLUME, v1::SizeClass::Small)).await;
    next_report_for(&mut session, SMALL_VOLUME).await;
    assert_eq!(server_core.ready(), Ok(()));
    assert!(sessions.try_recv().is_err(), "on the same stream");
    server_core.shutdown().await;
}

#[tokio::test]
async fn reports_carry_reads_since_the_last_report() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let mut session = sessions.recv().await.unwrap();
    session.send(create(SMALL_VOLUME, v1::SizeClass::Small)).await;
    next_report_for(&mut session, SMALL_VOLUME).await;
    let needle = crate::store::NewNeedle::new(
        EPOCH,
        NeedleKey(1),
        hay_common::ids::Cookie(9),
        0,
        vec![data(1, 100)],
        None,
    );
    assert_eq!(server_core.store().append(SMALL_VOLUME, vec![needle.unwrap()]).await, [Ok(())]);
    for round in 1..4 {
        for _ in 0..round {
            server_core.store().read(SMALL_VOLUME, NeedleKey(1), hay_common::ids::Cookie(9)).await.unwrap();
        }
        let mut reported_reads = 0;
        while reported_reads < round {
            reported_reads += next_report_for(&mut session, SMALL_VOLUME).await.reads;
        }
        assert_eq!(reported_reads, round);
    }
}

#[tokio::test]
async fn read_count_survives_reopening_for_a_fill() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let mut session = sessions.recv().await.unwrap();
    session.send(create(SMALL_VOLUME, v1::SizeClass::Small)).await;
    next_report_for(&mut session, SMALL_VOLUME).await;
    let cookie = hay_common::ids::Cookie(9);
    let needle = crate::store::NewNeedle::new(EPOCH, NeedleKey(1), cookie, 0, vec![data(1, 100)], None);
    assert_eq!(server_core.store().append(SMALL_VOLUME, vec![needle.unwrap()]).await, [Ok(())]);
    let mut reported_reads = 0;
    for round in 1..4 {
        server_core.store().read(SMALL_VOLUME, NeedleKey(1), cookie).await.unwrap();
        while reported_reads < round {
            reported_reads += next_report_for(&mut session, SMALL_VOLUME).await.reads;
        }
        let (store, epoch) = (server_core.store().clone(), Epoch(EPOCH.0 + round));
        let fill =
            move || store.begin_fill(SMALL_VOLUME, epoch, SizeClass::Small, &[NodeId::from_random(1)], 0);
        tokio::task::spawn_blocking(fill).await.unwrap().unwrap();
        loop {
            let report = next_report_for(&mut session, SMALL_VOLUME).await;
            reported_reads += report.reads;
            if report.filling && report.epoch == epoch.0 {
                break;
            }
        }
        assert_eq!(reported_reads, round);
    }
    server_core.shutdown().await;
}

#[tokio::test]
async fn heartbeat_panic_marks_the_server_as_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let _session = sessions.recv().await.unwrap();
    assert!(server_core.any_task_ended().now_or_never().is_none());
    server_core.shutdown().await;
    let dir = tempfile::tempdir().unwrap();
    let server_core = start(dir.path(), TestMaster::faulty()).await;
    server_core.any_task_ended().await;
    assert!(server_core.ready().unwrap_err().contains("has stopped"));
    server_core.shutdown().await;
}

#[tokio::test]
async fn slow_disk_does_not_delay_reports() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let disk = FaultyDisk::default();
    let server_core = start_on(dir.path(), Arc::new(disk.clone()), master).await;
    let mut session = sessions.recv().await.unwrap();
    for volume in [SMALL_VOLUME, LARGE_VOLUME] {
        session.send(create(volume, v1::SizeClass::Small)).await;
        next_report_for(&mut session, volume).await;
    }
    disk.block_calls(Call::Publish, "7.state");
    session.send(Command::Seal(v1::SealVolume { volume: SMALL_VOLUME.0, epoch: 4 })).await;
    // Repeat the command while it is running.
    for epoch in [4, 4, 4] {
        session.send(Command::Seal(v1::SealVolume { volume: SMALL_VOLUME.0, epoch })).await;
    }
    session.send(Command::Seal(v1::SealVolume { volume: LARGE_VOLUME.0, epoch: 5 })).await;
    while disk.count(Call::Publish, "7.state") < 2 {
        session.report().await;
    }
    for _ in 0..2 {
        let report = session.report().await;
        assert!(report.volumes.is_empty(), "{:?}", report.volumes);
    }
    disk.release();
    // No command is lost. One report may have both volumes.
    let mut epochs = std::collections::BTreeMap::new();
    while epochs.len() < 2 {
        for report in session.change().await.volumes {
            if report.state == v1::VolumeState::Sealed as i32 {
                epochs.insert(report.id, report.epoch);
            }
        }
    }
    assert_eq!((epochs[&SMALL_VOLUME.0], epochs[&LARGE_VOLUME.0]), (4, 5));
    server_core.shutdown().await;
}

/// A confirmation for a volume that was sealed while the server was down.
fn confirm_sealed(volume: VolumeId, epoch: u64) -> Command {
    let confirmed = v1::ConfirmedVolume {
        volume: volume.0,
        epoch,
        state: v1::VolumeState::Sealed.into(),
        ..v1::ConfirmedVolume::default()
    };
    Command::Confirm(v1::ConfirmVolumes { volumes: vec![confirmed] })
}

#[tokio::test]
async fn failed_confirmation_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let disk = FaultyDisk::default();
    let server_core = start_on(dir.path(), Arc::new(disk.clone()), master).await;
    let mut session = sessions.recv().await.unwrap();
    session.send(create(SMALL_VOLUME, v1::SizeClass::Small)).await;
    next_report_for(&mut session, SMALL_VOLUME).await;
    disk.set(Fault {
        call: Call::Publish,
        ends_with: "7.state",
        kind: std::io::ErrorKind::StorageFull,
        partial: 0,
        once: true,
    });
    session.send(confirm_sealed(SMALL_VOLUME, 9)).await;
    loop {
        let report = session.report().await;
        if let Some(report) = report.volumes.iter().find(|v| v.state == v1::VolumeState::Sealed as i32) {
            assert_eq!((report.id, report.epoch), (SMALL_VOLUME.0, 9));
            break;
        }
    }
    server_core.shutdown().await;
}

#[tokio::test]
async fn silent_master_is_abandoned_quickly() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let mut session = sessions.recv().await.unwrap();
    session.report().await;
    // Act like a paused or partitioned master: receive reports but never answer.
    let mut unanswered = 0;
    while session.reports.next().await.is_some() {
        unanswered += 1;
    }
    assert!(unanswered <= 5, "{unanswered} reports, one each second");
    assert!(sessions.recv().await.unwrap().report().await.full);
    server_core.shutdown().await;
}

/// A confirmation that this server is a full member of the volume.
fn confirm_member(volume: VolumeId) -> Command {
    let confirmed = v1::ConfirmedVolume {
        volume: volume.0,
        epoch: 3,
        state: v1::VolumeState::Writable.into(),
        ..v1::ConfirmedVolume::default()
    };
    Command::Confirm(v1::ConfirmVolumes { volumes: vec![confirmed] })
}

/// Two processes share an id, and the masters accepted the other one. Needles stored here would be on no
/// server in the volume map.
#[tokio::test]
async fn rejected_server_accepts_no_appends_and_reports_no_absence() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let mut session = sessions.recv().await.unwrap();
    session.send(create(LARGE_VOLUME, v1::SizeClass::Large)).await;
    next_report_for(&mut session, LARGE_VOLUME).await;
    let others = [server_core.node(), NodeId::from_random(50)]
        .map(|node| v1::VolumePeer { node: node.to_wire(), address: "elsewhere:1".to_owned() });
    let shared = v1::CreateVolume {
        volume: SMALL_VOLUME.0,
        epoch: 3,
        class: v1::SizeClass::Small.into(),
        members: others.into(),
        ..v1::CreateVolume::default()
    };
    session.send(Command::Create(shared)).await;
    next_report_for(&mut session, SMALL_VOLUME).await;
    let is_usable = |volume: VolumeId| {
        let state = server_core.store().state(volume).unwrap();
        let forwarding = server_core.replication.may_forward(volume, &state);
        assert_eq!(forwarding.is_ok(), server_core.replication.may_report_absent(volume), "{volume}");
        forwarding.is_ok()
    };
    let append = |key: u128| {
        let cookie = hay_common::ids::Cookie(9);
        let needle = crate::store::NewNeedle::new(EPOCH, NeedleKey(key), cookie, 0, vec![data(1, 9)], None);
        server_core.replication.append(LARGE_VOLUME, vec![needle.unwrap()])
    };
    assert!(is_usable(SMALL_VOLUME) && is_usable(LARGE_VOLUME));
    assert_eq!(append(1).await, [Ok(())]);

    // A rejection by a follower, or for a bad credential, does not affect the volumes.
    for transient_code in [ErrorCode::NotLeader, ErrorCode::CredentialRefused] {
        session.refuse(transient_code).await;
        session = sessions.recv().await.unwrap();
        assert!(is_usable(SMALL_VOLUME) && is_usable(LARGE_VOLUME), "{transient_code}");
        assert_eq!(server_core.ready().is_err(), transient_code == ErrorCode::CredentialRefused);
        session.report().await;
    }
    session.refuse(ErrorCode::Forbidden).await;
    let mut session = sessions.recv().await.unwrap();
    assert!(!is_usable(SMALL_VOLUME) && !is_usable(LARGE_VOLUME));
    assert!(server_core.ready().unwrap_err().contains("reject this server"));
    assert_eq!(append(2).await, [Err(crate::store::AppendError::Unconfirmed(LARGE_VOLUME))]);
    server_core.store().read(LARGE_VOLUME, NeedleKey(1), hay_common::ids::Cookie(9)).await.unwrap();

    // The other process is gone, and the masters accept this one again.
    session.report().await;
    while server_core.ready().is_err() {
        session.report().await;
    }
    assert!(
        is_usable(LARGE_VOLUME) && !is_usable(SMALL_VOLUME),
        "a replicated volume needs a new confirmation"
    );
    assert_eq!(append(2).await, [Ok(())]);
    session.send(confirm_member(SMALL_VOLUME)).await;
    while !is_usable(SMALL_VOLUME) {
        session.report().await;
    }
    server_core.shutdown().await;
}

#[tokio::test]
async fn dropped_volume_is_deleted_only_if_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (master, mut sessions) = TestMaster::scripted();
    let server_core = start(dir.path(), master).await;
    let mut session = sessions.recv().await.unwrap();
    for (volume, class) in [(SMALL_VOLUME, v1::SizeClass::Small), (LARGE_VOLUME, v1::SizeClass::Large)] {
        session.send(create(volume, class)).await;
        next_report_for(&mut session, volume).await;
    }
    let cookie = hay_common::ids::Cookie(9);
    let needle = crate::store::NewNeedle::new(EPOCH, NeedleKey(1), cookie, 0, vec![data(1, 9)], None);
    assert_eq!(server_core.store().append(LARGE_VOLUME, vec![needle.unwrap()]).await, [Ok(())]);
    let dropped = |volume: VolumeId| v1::ConfirmedVolume {
        volume: volume.0,
        state: v1::VolumeState::Sealed.into(),
        non_member: true,
        dropped: true,
        ..v1::ConfirmedVolume::default()
    };
    let command = v1::ConfirmVolumes { volumes: vec![dropped(LARGE_VOLUME), dropped(SMALL_VOLUME)] };
    session.send(Command::Confirm(command)).await;
    while session.report().await.removed != [SMALL_VOLUME.0] {}
    assert!(server_core.store().state(SMALL_VOLUME).is_none());
    server_core.store().read(LARGE_VOLUME, NeedleKey(1), cookie).await.unwrap();
    server_core.shutdown().await;
}
