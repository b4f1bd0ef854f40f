//! Tests requests for maintenance tasks.

use std::time::Duration;

use super::*;

impl TestServer {
    async fn request_task(
        &self,
        volume: u32,
        kind: v1::VolumeJobKind,
        is_status_query: bool,
    ) -> Result<v1::VolumeJobReply, ErrorCode> {
        let request = v1::VolumeJobRequest { volume, kind: kind.into(), status_only: is_status_query };
        let reply = self.volume.chore(Request::new(request)).await;
        reply.map(tonic::Response::into_inner).map_err(|status| to_failure(&status).code)
    }

    /// Polls until the task ends.
    async fn wait_for_task(&self, volume: u32, kind: v1::VolumeJobKind) -> v1::VolumeJobReply {
        loop {
            let reply = self.request_task(volume, kind, true).await.unwrap();
            if matches!(reply.state(), v1::VolumeJobState::Done | v1::VolumeJobState::Failed) {
                return reply;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requested_scrub_runs_and_reports_its_result() {
    let test_server = test_server().await;
    test_server.append(&test_server.lease, vec![item(SMALL_VOLUME, 1, data(1, 900))]).await.unwrap();
    let kind = v1::VolumeJobKind::Verify;
    // This volume is empty, so it is never scrubbed automatically.
    let before = test_server.request_task(LARGE_VOLUME.0, kind, true).await.unwrap();
    assert_eq!(
        (before.state(), before.ended_ms),
        (v1::VolumeJobState::Unspecified, 0),
        "a status query starts no task"
    );
    let begun = test_server.request_task(SMALL_VOLUME.0, kind, false).await.unwrap();
    assert_ne!(begun.state(), v1::VolumeJobState::Unspecified);
    let ended = test_server.wait_for_task(SMALL_VOLUME.0, kind).await;
    assert_eq!((ended.state(), ended.damaged), (v1::VolumeJobState::Done, 0), "{ended:?}");
    assert!(ended.ended_ms > 0 && !ended.result.is_empty(), "{ended:?}");
    test_server.server_core.shutdown().await;
}

#[tokio::test]
async fn invalid_maintenance_requests_are_rejected() {
    let test_server = test_server().await;
    for (volume, kind, code) in [
        (99, v1::VolumeJobKind::Verify, ErrorCode::VolumeNotFound),
        (99, v1::VolumeJobKind::Compact, ErrorCode::VolumeNotFound),
        (SMALL_VOLUME.0, v1::VolumeJobKind::Compact, ErrorCode::PreconditionFailed),
        (SMALL_VOLUME.0, v1::VolumeJobKind::Unspecified, ErrorCode::InvalidArgument),
    ] {
        assert_eq!(test_server.request_task(volume, kind, false).await, Err(code), "{volume} {kind:?}");
    }
    let other_role = Peer { role: Role::Filer, node: NodeId::from_random(1) };
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let volume = direct_volume(test_server.server_core.clone(), guard, other_role);
    let refused = volume.chore(Request::new(v1::VolumeJobRequest::default())).await.unwrap_err();
    assert_eq!(to_failure(&refused).code, ErrorCode::Forbidden);
    test_server.server_core.shutdown().await;
}
