//! Tests of new masters with a volume server that holds volumes from earlier masters.

use super::*;
use crate::limits::{VOLUME_EPOCHS_SKIPPED, VOLUME_IDS_SKIPPED};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_masters_adopt_volumes_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let old = v1::VolumeReport {
        id: 7,
        epoch: 4,
        class: v1::SizeClass::Small.into(),
        state: v1::VolumeState::Sealed.into(),
        size_bytes: 9000,
        needles: 3,
        ..v1::VolumeReport::default()
    };
    let mut server = Server::connect(&harness, 1, vec![old]).await;
    server.execute_commands(4).await;
    let lease = harness.lease(&[]).await.unwrap();
    assert!(lease.volumes.iter().all(|leased| leased.volume > 7 + VOLUME_IDS_SKIPPED), "{lease:?}");

    let admin = harness.as_role(Role::Admin, 201);
    let status = admin.cluster_status(Request::new(v1::ClusterStatusRequest {})).await.unwrap().into_inner();
    let warning = &status.warnings[0];
    assert!(
        warning.contains("1 volumes that are not in the volume map: 7.") && warning.contains("adopt-volumes"),
        "{warning}"
    );
    let find = || async {
        let request = v1::VolumeMapRequest { volumes: vec![7], ..Default::default() };
        admin.volume_map(Request::new(request)).await.unwrap().into_inner()
    };
    let unknown = find().await;
    assert_eq!((unknown.volumes.len(), unknown.last_assigned), (0, 0), "the volume must not look dropped");

    let adopt = async |dry_run| {
        let request = v1::AdoptVolumesRequest { dry_run, ..Default::default() };
        admin.adopt_volumes(Request::new(request)).await.unwrap().into_inner()
    };
    let dry_run_reply = adopt(true).await;
    assert_eq!(
        (
            dry_run_reply.volumes,
            dry_run_reply.first_adopted.as_slice(),
            dry_run_reply.needles,
            dry_run_reply.under_replicated
        ),
        (1, &[7][..], 3, 0)
    );
    assert_eq!(find().await.volumes.len(), 0, "the dry run changed nothing");
    {
        let _concurrent_adoption = harness.core.adopting.lock().await;
        let request = v1::AdoptVolumesRequest { dry_run: false, ..Default::default() };
        let refused = admin.adopt_volumes(Request::new(request)).await.unwrap_err();
        assert_eq!(to_failure(&refused).code, ErrorCode::Overloaded, "concurrent adoptions are rejected");
        assert_eq!(adopt(true).await, dry_run_reply, "a dry run needs no lock");
    }
    assert_eq!(adopt(false).await, dry_run_reply);
    let found = find().await;
    let volume = &found.volumes[0];
    assert_eq!((volume.epoch, volume.state()), (4 + VOLUME_EPOCHS_SKIPPED, v1::VolumeState::Sealed));
    assert_eq!(volume.members[0].address, "server-1");
    assert!(found.last_assigned > 7);
    assert_eq!(adopt(false).await.volumes, 0, "a repeat has no effect");
    let status = admin.cluster_status(Request::new(v1::ClusterStatusRequest {})).await.unwrap().into_inner();
    assert_eq!(status.warnings, Vec::<String>::new());
    harness.core.shutdown().await;
}
