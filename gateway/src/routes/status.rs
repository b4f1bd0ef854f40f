//! The cluster status route. If a role is unreachable, the response names it and still reports the others.

use std::sync::Arc;

use hay_common::error::Failure;
use http::StatusCode;

use super::operations::reasons;
use super::table::{Operation, Who, run};
use crate::app::App;
use crate::auth::Authenticated;
use crate::encryption::unusable_keys;
use crate::reply::cluster::MemberJson;
use crate::reply::status::{
    FilerStatusJson, GatewayStatusJson, MasterStatusJson, NodeJson, NotReadyJson, StatusJson, VolumesJson,
};
use crate::reply::tenant::over_soft_limits;
use crate::reply::{self, Refusal, Reply};

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/cluster/status", "getClusterStatus", Who::Administrator)
            .to(run!(call => cluster_status(call.app, &call.caller)))
            .answers::<StatusJson>(200)
            .about(
                "Returns an overview of the cluster. An unreachable role appears in `not_ready`, and its \
                 fields are null.",
            )
            .also("/api/nfs/cluster"),
    ]
}

/// Warning that reminds operators of the timing side channel in cross-tenant deduplication.
const ACROSS_TENANTS: &str = "tenants can tell by the time that a PUT takes whether another one has the same file: the filer runs with \
                              --dedup-across-tenants";

pub(crate) async fn cluster_status(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let (cluster, filer, unusable) =
        tokio::join!(app.deps.master.cluster_status(), app.deps.filer.status(), unusable_keys(app));
    let mut not_ready = reasons(app).await;
    note(&mut not_ready, "master", cluster.as_ref().err());
    note(&mut not_ready, "filer", filer.as_ref().err());
    let not_ready: Vec<NotReadyJson> =
        not_ready.into_iter().map(|(role, reason)| NotReadyJson { role, reason }).collect();
    let (cluster, filer) = match (cluster, filer) {
        (Err(failure), Err(_)) => return Err(failure.into()),
        (cluster, filer) => (cluster.ok(), filer.ok()),
    };
    let of_tenants = filer.iter().flat_map(|status| &status.tenants).flat_map(over_soft_limits);
    let is_told = filer.as_ref().is_some_and(|status| status.dedup_across_tenants);
    let of_filer = is_told.then(|| ACROSS_TENANTS.to_owned());
    let mut warnings = cluster
        .as_ref()
        .map(|status| status.warnings.iter().cloned().chain(of_tenants).chain(of_filer).collect::<Vec<_>>());
    for (name, cause) in &unusable {
        let warning = format!("files encrypted under master key {name} cannot be read: {cause}");
        warnings.get_or_insert_default().push(warning);
    }
    let (cluster, filer) = (cluster.as_ref(), filer.as_ref());
    let status = StatusJson {
        cluster: cluster.map(|status| status.cluster).or(filer.map(|status| status.cluster)),
        ready: not_ready.is_empty(),
        not_ready,
        degraded: !unusable.is_empty() || cluster.is_some_and(|status| status.degraded),
        warnings,
        durability: filer.map(|status| status.durability.clone()),
        replicas: cluster.map(|status| status.replicas),
        masters: cluster.map(|status| status.masters.iter().map(MemberJson::from).collect()),
        filers: filer.map(|status| status.filers.iter().map(MemberJson::from).collect()),
        nodes: cluster.map(|status| status.nodes.iter().map(|node| NodeJson::of(node, status)).collect()),
        volumes: cluster.map(VolumesJson::from),
        master: cluster.map(MasterStatusJson::from),
        filer: filer.map(FilerStatusJson::from),
        gateway: GatewayStatusJson {
            version: env!("CARGO_PKG_VERSION"),
            buffer_bytes: app.buffers.held(),
            buffer_peak_bytes: app.buffers.peak(),
        },
    };
    Ok(reply::json(StatusCode::OK, &status))
}

/// Adds a role whose status call failed, unless the readiness check already reported it.
fn note(not_ready: &mut Vec<(String, String)>, role: &str, failure: Option<&Failure>) {
    if let Some(failure) = failure
        && not_ready.iter().all(|(named, _)| named != role)
    {
        not_ready.push((role.to_owned(), failure.message.clone()));
    }
}
