//! Tests of the background job status.

use hay_common::jobs::BackgroundJobState;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planner_is_listed_and_stands_by_without_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let planner = |core: &MasterCore| core.status().background_jobs.pop();
    let job = harness.poll_until(|core| planner(core).filter(|job| job.runs > 0)).await;
    assert_eq!((job.name.as_str(), job.failures), ("planner", 0));
    harness.core.group.shutdown().await.unwrap();
    harness.poll_until(|core| planner(core).filter(|job| job.state == BackgroundJobState::Standby)).await;
    harness.core.shutdown().await;
}
