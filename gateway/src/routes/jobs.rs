//! The route that lists the background jobs of the master, the filer and every volume server.

use futures::StreamExt;
use hay_api::{BackgroundJobs, ServerJobs};
use hay_common::cluster::GroupMember;
use hay_common::error::Failure;
use hay_common::jobs::BackgroundJob;

use super::call::Call;
use super::table::{Operation, serve};
use crate::app::App;
use crate::limits::{JOB_STATUS_CALLS_MAX, JOB_STATUS_TIMEOUT};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_BACKGROUND_JOBS, list(call))]
}

async fn list(Call { app, caller, .. }: Call<'_>) -> Result<BackgroundJobs, HttpError> {
    app.administrator(&caller).await?;
    let (cluster, filer) = tokio::join!(app.deps.master.cluster_status(), app.deps.filer.status());
    let nodes = cluster.iter().flat_map(|status| &status.nodes);
    let calls: Vec<_> = nodes.map(|node| volume_server(app, node.address.clone(), node.alive)).collect();
    let mut servers = vec![
        raft_group_jobs("master", cluster.map(|status| (status.masters, status.background_jobs))),
        raft_group_jobs("filer", filer.map(|status| (status.filers, status.background_jobs))),
    ];
    servers.extend(futures::stream::iter(calls).buffered(JOB_STATUS_CALLS_MAX).collect::<Vec<_>>().await);
    let own_jobs = Some(app.jobs.status()).filter(|jobs| !jobs.is_empty());
    servers.extend(own_jobs.map(|jobs| server_jobs("gateway", None, Ok(jobs))));
    Ok(BackgroundJobs { servers })
}

fn raft_group_jobs(
    role: &str,
    status: Result<(Vec<GroupMember>, Vec<BackgroundJob>), Failure>,
) -> ServerJobs {
    let leader = status.iter().flat_map(|(members, _)| members).find(|member| member.leader);
    let address = leader.map(|member| member.address.clone()).filter(|address| !address.is_empty());
    server_jobs(role, address, status.map(|(_, jobs)| jobs).map_err(|failure| failure.message))
}

async fn volume_server(app: &App, address: String, is_alive: bool) -> ServerJobs {
    let jobs = if is_alive {
        match tokio::time::timeout(JOB_STATUS_TIMEOUT, app.deps.volumes.status(&address)).await {
            Ok(status) => status.map(|status| status.background_jobs).map_err(|failure| failure.message),
            Err(_) => Err(format!("no response within {} s", JOB_STATUS_TIMEOUT.as_secs())),
        }
    } else {
        Err("the server is down; see `hay cluster status`".to_owned())
    };
    server_jobs("volume", Some(address), jobs)
}

fn server_jobs(role: &str, address: Option<String>, jobs: Result<Vec<BackgroundJob>, String>) -> ServerJobs {
    let error = jobs.as_ref().err().cloned();
    ServerJobs { role: role.to_owned(), address, jobs: jobs.unwrap_or_default(), error }
}
