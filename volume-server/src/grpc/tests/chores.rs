//! Tests requesting background jobs through the service.

use std::time::Duration;

use super::*;

impl Served {
    async fn chore(
        &self,
        volume: u32,
        kind: v1::ChoreKind,
        only_look: bool,
    ) -> Result<v1::ChoreReply, ErrorCode> {
        let request = v1::ChoreRequest { volume, kind: kind.into(), only_look };
        let reply = self.volume.chore(Request::new(request)).await;
        reply.map(tonic::Response::into_inner).map_err(|status| to_failure(&status).code)
    }

    /// Polls until the job ends.
    async fn end_of(&self, volume: u32, kind: v1::ChoreKind) -> v1::ChoreReply {
        loop {
            let reply = self.chore(volume, kind, true).await.unwrap();
            if matches!(reply.state(), v1::ChoreState::Done | v1::ChoreState::Failed) {
                return reply;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_verified_when_somebody_asks_and_what_came_of_it_is_told() {
    let served = served().await;
    served.append(&served.lease, vec![item(SMALL, 1, data(1, 900))]).await.unwrap();
    let kind = v1::ChoreKind::Verify;
    // This volume is empty, so it is never scrubbed automatically.
    let before = served.chore(LARGE.0, kind, true).await.unwrap();
    assert_eq!((before.state(), before.ended_ms), (v1::ChoreState::Unspecified, 0), "looking begins nothing");
    let begun = served.chore(SMALL.0, kind, false).await.unwrap();
    assert_ne!(begun.state(), v1::ChoreState::Unspecified);
    let ended = served.end_of(SMALL.0, kind).await;
    assert_eq!((ended.state(), ended.damaged), (v1::ChoreState::Done, 0), "{ended:?}");
    assert!(ended.ended_ms > 0 && !ended.result.is_empty(), "{ended:?}");
    served.core.shutdown().await;
}

#[tokio::test]
async fn what_can_not_be_done_with_a_volume_is_refused() {
    let served = served().await;
    for (volume, kind, code) in [
        (99, v1::ChoreKind::Verify, ErrorCode::VolumeNotFound),
        (99, v1::ChoreKind::Compact, ErrorCode::VolumeNotFound),
        (SMALL.0, v1::ChoreKind::Compact, ErrorCode::PreconditionFailed),
        (SMALL.0, v1::ChoreKind::Unspecified, ErrorCode::InvalidArgument),
    ] {
        assert_eq!(served.chore(volume, kind, false).await, Err(code), "{volume} {kind:?}");
    }
    let stranger = Peer { role: Role::Filer, node: NodeId::from_random(1) };
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let volume = direct_volume(served.core.clone(), guard, stranger);
    let refused = volume.chore(Request::new(v1::ChoreRequest::default())).await.unwrap_err();
    assert_eq!(to_failure(&refused).code, ErrorCode::Forbidden);
    served.core.shutdown().await;
}
