//! Tests of maintenance requests to a complete master.

use hay_common::error::Failure;
use hay_common::limits::MAINTENANCE_WINDOW_MAX;
use hay_common::tiers::{Job, JobState, MoveReason, ServerTiering, Tier};

use super::*;
use crate::MaintenanceError;

fn code<T: std::fmt::Debug>(result: Result<T, MaintenanceError>) -> ErrorCode {
    Failure::from(result.unwrap_err()).code
}

/// Connects a server for each of `processes`, numbered from 1, and waits for their reports.
async fn connect_all(harness: &Harness, processes: &[u128]) -> Vec<Server> {
    let mut servers = Vec::new();
    for (n, process) in (1..).zip(processes) {
        let mut server = Server::connect(harness, n, Vec::new()).await;
        let tiering = ServerTiering { process: *process, ..Default::default() };
        let report = v1::HeartbeatReport { tiering: Some(tiering.into()), ..server.message(true) };
        server.reports.send(Ok(report)).await.unwrap();
        harness.poll_until(|core| core.live.lock().tiering(node(n)).map(drop)).await;
        servers.push(server);
    }
    servers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn window_survives_a_restart_and_ends_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let too_long = MAINTENANCE_WINDOW_MAX + Duration::from_secs(1);
    assert_eq!(code(harness.core.set_window(Some(too_long)).await), ErrorCode::InvalidArgument);
    assert_eq!(harness.core.set_window(None).await.unwrap().remaining_ms, None);
    assert!(!harness.core.state().read().maintenance.in_use, "nothing was recorded");
    let minute = Duration::from_secs(60);
    assert_eq!(harness.core.set_window(Some(2 * minute)).await.unwrap().remaining_ms, Some(120_000));
    harness.core.shutdown().await;

    let harness = Harness::start(dir.path()).await;
    for remaining_ms in [Some(60_000), None] {
        harness.clock.advance(minute);
        assert_eq!(harness.core.maintenance_status().unwrap().window.remaining_ms, remaining_ms);
    }
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_changed_flag_undoes_set_replicas() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start_with(dir.path(), Some(1)).await;
    let _servers = connect_all(&harness, &[1, 2]).await;
    let core = &harness.core;
    assert_eq!(code(core.set_replicas(None, 0, false).await), ErrorCode::InvalidArgument);
    assert_eq!(code(core.set_replicas(None, 3, false).await), ErrorCode::PreconditionFailed);
    assert_eq!(code(core.set_replicas(Some(vec![VolumeId(999)]), 2, false).await), ErrorCode::NotFound);
    core.set_replicas(None, 2, true).await.unwrap();
    assert!(!core.state().read().maintenance.in_use, "a dry run changes nothing");
    core.set_replicas(None, 2, false).await.unwrap();
    assert!(core.state().read().volumes.values().all(|volume| volume.class.replicas == 2));
    core.shutdown().await;
    for (flag, expected) in [(Some(1), 2), (None, 2), (Some(2), 2), (Some(1), 1)] {
        let harness = Harness::start_with(dir.path(), flag).await;
        assert_eq!(harness.core.status().replicas, expected, "{flag:?}");
        harness.core.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_count_yields_to_a_flag_unless_it_overrode_one() {
    for (flag, (lost, was_overridden), expected) in [
        (None, (2, false), (2, false)),
        (None, (2, true), (2, true)),
        (Some(1), (2, false), (1, false)),
        (Some(1), (2, true), (2, true)),
        (Some(2), (2, true), (2, true)),
        (Some(2), (1, true), (2, false)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let harness = Harness::start_with(dir.path(), flag).await;
        let _servers = connect_all(&harness, &[1, 2]).await;
        assert_eq!(code(harness.core.restore_replicas(3, true).await), ErrorCode::PreconditionFailed);
        harness.core.restore_replicas(lost, was_overridden).await.unwrap();
        let status = harness.core.status();
        assert_eq!(
            (status.replicas, status.replicas_overridden),
            expected,
            "{flag:?} {lost} {was_overridden}"
        );
        harness.core.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn address_names_every_directory_of_a_process() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let _servers = connect_all(&harness, &[1, 1, 2]).await;
    let core = &harness.core;
    let drains =
        || core.maintenance_status().unwrap().drains.into_iter().map(|drain| drain.node).collect::<Vec<_>>();
    assert_eq!(code(core.drain("server-9", false, false).await), ErrorCode::NotFound);
    assert!(!core.drain("server-1", false, true).await.unwrap().draining);
    assert!(core.drain(&node(2).to_string(), false, false).await.unwrap().draining);
    assert_eq!(drains(), [node(2)]);
    for _ in 0..2 {
        assert!(core.drain("server-1", false, false).await.unwrap().draining);
        assert_eq!(drains().len(), 2);
    }
    assert_eq!(code(core.drain("server-3", false, false).await), ErrorCode::PreconditionFailed);
    assert!(!core.drain("server-1", true, false).await.unwrap().draining);
    assert_eq!(drains(), []);
    core.shutdown().await;

    let harness = Harness::start(dir.path()).await;
    assert_eq!(code(harness.core.drain("server-3", false, false).await), ErrorCode::Unavailable);
    harness.core.shutdown().await;
}

#[test]
fn job_keeps_its_exact_reason_on_the_wire() {
    let job = Job {
        id: Some(1),
        volume: VolumeId(1),
        from: Tier::Hot,
        to: Tier::Hot,
        server: None,
        reason: Some(MoveReason::Balance),
        state: JobState::Copying,
        from_coded: false,
        to_coded: false,
        done_bytes: 0,
        total_bytes: 0,
        problem: None,
    };
    assert_eq!(Job::try_from(v1::Job::from(job.clone())).unwrap(), job);
}
