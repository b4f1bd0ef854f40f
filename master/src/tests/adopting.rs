//! Tests of new masters with a volume server that holds volumes from earlier masters.

use super::*;
use crate::limits::{VOLUME_EPOCHS_PASSED_OVER, VOLUME_IDS_PASSED_OVER};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_masters_take_over_what_servers_have_when_they_are_told_to() {
    let dir = tempfile::tempdir().unwrap();
    let rig = Rig::start(dir.path()).await;
    let old = v1::VolumeReport {
        id: 7,
        epoch: 4,
        class: v1::SizeClass::Small.into(),
        state: v1::VolumeState::Sealed.into(),
        size_bytes: 9000,
        needles: 3,
        ..v1::VolumeReport::default()
    };
    let mut server = Server::connect(&rig, 1, vec![old]).await;
    server.obey(4).await;
    let lease = rig.lease(&[]).await.unwrap();
    assert!(lease.volumes.iter().all(|leased| leased.volume > 7 + VOLUME_IDS_PASSED_OVER), "{lease:?}");

    let admin = rig.as_role(Role::Admin, 201);
    let status = admin.cluster_status(Request::new(v1::ClusterStatusRequest {})).await.unwrap().into_inner();
    let warning = &status.warnings[0];
    assert!(
        warning.contains("know nothing of, 1 in all: 7.") && warning.contains("adopt-volumes"),
        "{warning}"
    );
    let find = || async {
        let asked = v1::VolumeMapRequest { volumes: vec![7], ..Default::default() };
        admin.volume_map(Request::new(asked)).await.unwrap().into_inner()
    };
    let unknown = find().await;
    assert_eq!(
        (unknown.volumes.len(), unknown.last_given),
        (0, 0),
        "nobody may take it for one that is gone"
    );

    let adopt = async |dry_run| {
        let asked = v1::AdoptVolumesRequest { dry_run, merge: false };
        admin.adopt_volumes(Request::new(asked)).await.unwrap().into_inner()
    };
    let shown = adopt(true).await;
    assert_eq!((shown.volumes, shown.first.as_slice(), shown.needles, shown.lacking), (1, &[7][..], 3, 0));
    assert_eq!(find().await.volumes.len(), 0, "only looked at");
    {
        let _by_somebody_else = rig.core.adopting.lock().await;
        let asked = v1::AdoptVolumesRequest { dry_run: false, merge: false };
        let refused = admin.adopt_volumes(Request::new(asked)).await.unwrap_err();
        assert_eq!(to_failure(&refused).code, ErrorCode::Overloaded, "two plans by one map do not agree");
        assert_eq!(adopt(true).await, shown, "who only looks is in nobody's way");
    }
    assert_eq!(adopt(false).await, shown);
    let found = find().await;
    let volume = &found.volumes[0];
    assert_eq!((volume.epoch, volume.state()), (4 + VOLUME_EPOCHS_PASSED_OVER, v1::VolumeState::Sealed));
    assert_eq!(volume.members[0].address, "server-1");
    assert!(found.last_given > 7);
    assert_eq!(adopt(false).await.volumes, 0, "once");
    let status = admin.cluster_status(Request::new(v1::ClusterStatusRequest {})).await.unwrap().into_inner();
    assert_eq!(status.warnings, Vec::<String>::new());
    rig.core.shutdown().await;
}
