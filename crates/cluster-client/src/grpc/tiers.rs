//! Master calls that report on tiers and control moves.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::tiers::{Job, JobAction, JobList, TierStatus};
use hay_rpc::v1;
use hay_rpc::{DynMaster, to_failure};
use tonic::Request;

pub(crate) async fn move_volume(
    master: &DynMaster,
    volume: VolumeId,
    to: &str,
    dry_run: bool,
) -> Result<Job, Failure> {
    let request = v1::MoveVolumeRequest { volume: volume.0, to: to.to_owned(), dry_run };
    let reply = master.move_volume(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(Job::try_from(reply.into_inner())?)
}

pub(crate) async fn list_jobs(master: &DynMaster, planned: bool) -> Result<JobList, Failure> {
    let request = v1::ListJobsRequest { planned };
    let reply = master.list_jobs(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(JobList::try_from(reply.into_inner())?)
}

pub(crate) async fn change_job(
    master: &DynMaster,
    job: u64,
    action: JobAction,
    dry_run: bool,
) -> Result<Job, Failure> {
    let request = v1::ChangeJobRequest { job, action: v1::JobAction::from(action).into(), dry_run };
    let reply = master.change_job(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(Job::try_from(reply.into_inner())?)
}

pub(crate) async fn status(master: &DynMaster) -> Result<TierStatus, Failure> {
    let request = v1::TierStatusRequest {};
    let reply = master.tier_status(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(TierStatus::try_from(reply.into_inner())?)
}
