//! Tests of the cluster status when some roles are unreachable.

use super::*;
use crate::routes::status::cluster_status;

#[tokio::test]
async fn status_reports_unreachable_roles_and_the_rest() {
    let services = FakeServices::default();
    services.0.lock().administrator = true;
    let app = app(&services);
    assert!(
        Box::pin(cluster_status(&app, &caller())).await.is_err(),
        "both the masters and the filer are unreachable"
    );
    services.0.lock().filer_status = Some(hay_rpc::v1::FilerStatusReply {
        cluster: Bytes::from_static(&[1; 16]),
        ready: true,
        ..Default::default()
    });
    let reply = Box::pin(cluster_status(&app, &caller())).await.unwrap();
    let status = serde_json::to_value(reply).unwrap();
    assert!(
        status["filer"].is_object() && status["masters"].is_null() && status["nodes"].is_null(),
        "{status}"
    );
    let roles: Vec<&str> =
        status["not_ready"].as_array().unwrap().iter().filter_map(|part| part["role"].as_str()).collect();
    assert_eq!((status["ready"].as_bool(), roles), (Some(false), vec!["master"]));
}
