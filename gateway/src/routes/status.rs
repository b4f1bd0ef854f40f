//! The cluster's status and savings. If a role is unreachable, the status names it and still reports the
//! others.

use std::sync::Arc;
use std::time::Duration;

use hay_api as api;
use hay_cluster_client::filer::requests::{BucketBehindProxy, GetOffsiteStatus, QueuedBytes};
use hay_cluster_client::filer::{FilerStatus, NO_CALLER, Usage};
use hay_common::error::{ErrorCode, Failure};
use hay_common::units::format_duration;

use super::call::Call;
use super::health::not_ready_reasons;
use super::table::{Operation, serve};
use super::webhooks;
use crate::admission::{Limit, Overload};
use crate::app::App;
use crate::app::space::Totals;
use crate::identity::auth::{Authenticated, token};
use crate::identity::root_key::RootKey;
use crate::jobs::backup_schedule::{backup_status, restore_warning};
use crate::jobs::key_health::unusable_keys;
use crate::jobs::orphans;
use crate::limits::{COLLECTION_LATE_AFTER, STATUS_TIMEOUT};
use crate::message::reply::HttpError;
use crate::message::reply::cluster::raft_member_json;
use crate::message::reply::losses::{loss_warnings, losses_json};
use crate::message::reply::machines::machines;
use crate::message::reply::outage::{Context, take_outage};
use crate::message::reply::status::{
    filer_status_json, master_status_json, offsite_status_json, volume_counts_json, volume_server_json,
};
use crate::message::reply::survival::survival_json;
use crate::message::reply::tenant::soft_limit_warnings;
use crate::operations::server_probes::{coverage_warning, link_warnings};

/// The masters count on a server's replicas for as long as it sends heartbeats.
const FAULTY_LINK_RISK: &str = "the failure of one machine could make data unreadable, because a volume server already has a faulty link";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_CLUSTER_STATUS, |call| cluster_status(call.app, &call.caller)).alias("/api/nfs/cluster"),
        serve!(GET_SAVINGS, savings(call)),
    ]
}

async fn savings(Call { app, caller, .. }: Call<'_>) -> Result<api::Savings, HttpError> {
    app.administrator(&caller).await?;
    let sizes = app.deps.filer.storage_sizes().await?;
    Ok(api::Savings {
        logical_bytes: sizes.logical_bytes,
        unique_bytes: sizes.unique_bytes,
        stored_bytes: sizes.stored_bytes,
        // A deleted file's references are released in the background.
        deduplication_saved_bytes: sizes.logical_bytes.saturating_sub(sizes.unique_bytes),
        // Encryption makes a copy slightly larger.
        compression_saved_bytes: sizes.unique_bytes.saturating_sub(sizes.stored_bytes),
        estimated: sizes.is_estimate,
    })
}

/// Warning that reminds operators of the timing side channel in cross-tenant deduplication.
const CROSS_TENANT_DEDUP_WARNING: &str = "the filer runs with --dedup-across-tenants, so a tenant can infer from the latency of a PUT \
                              whether another tenant stores the same file";

const UNPROTECTED_METADATA_WARNING: &str = "the metadata is only on the disk of --dir, whose loss would lose the files on all \
    other disks too; set --backup-every or an off-site copy, and keep a copy of cluster.key elsewhere";
const HEALING_ADVICE: &str = "the off-site bucket may have the lost contents; run `hay offsite heal`";

pub(crate) async fn cluster_status(
    app: &Arc<App>,
    caller: &Authenticated,
) -> Result<api::ClusterStatus, HttpError> {
    let started = app.deps.clock.monotonic();
    within(STATUS_TIMEOUT, "filer", app.administrator(caller)).await?;
    // A slow authorisation, as during an election, must not make the other roles look unresponsive.
    let elapsed = app.deps.clock.monotonic().saturating_sub(started);
    let time = STATUS_TIMEOUT.saturating_sub(elapsed).max(STATUS_TIMEOUT / 2);
    let probed_cluster = async {
        let cluster = within(time, "master", app.deps.master.cluster_status()).await;
        let warnings = match &cluster {
            Ok(cluster) => link_warnings(&app.deps.volumes, cluster).await,
            Err(_) => Vec::new(),
        };
        (cluster, warnings)
    };
    let (
        (cluster, link_warnings),
        filer,
        maintenance,
        backups,
        losses,
        offsite,
        webhook_warnings,
        bucket_behind_proxy,
        volumes,
        queued_bytes,
        unusable_master_keys,
        mut not_ready,
    ) = tokio::join!(
        probed_cluster,
        within(time, "filer", app.deps.filer.status()),
        within(time, "master", app.deps.master.maintenance_status()),
        within(time, "filer", app.deps.filer.backups(None, None)),
        within(time, "filer", app.deps.filer.losses(None)),
        within(time, "filer", app.deps.filer.call(NO_CALLER, GetOffsiteStatus {})),
        within(time, "filer", webhooks::warnings(app, caller)),
        within(time, "filer", app.deps.filer.call(token(caller), BucketBehindProxy {})),
        within(time, "master", Totals::of_volumes(app)),
        within(time, "filer", app.deps.filer.call(NO_CALLER, QueuedBytes {})),
        tokio::time::timeout(time, unusable_keys(app)),
        not_ready_reasons(app),
    );
    let unusable_master_keys = unusable_master_keys.unwrap_or_else(|_| app.secrets.last_unusable());
    add_failed_role(&mut not_ready, "master", cluster.as_ref().err());
    add_failed_role(&mut not_ready, "filer", filer.as_ref().err());
    let not_ready: Vec<api::NotReady> =
        not_ready.into_iter().map(|(role, reason)| api::NotReady { role, reason }).collect();
    let (cluster, filer) = match (cluster, filer) {
        (Err(failure), Err(_)) => return Err(failure.into()),
        (cluster, filer) => (cluster.ok(), filer.ok()),
    };
    let quota_warnings = filer.iter().flat_map(|status| &status.tenants).flat_map(soft_limit_warnings);
    let dedups_across_tenants = filer.as_ref().is_some_and(|status| status.dedup_across_tenants);
    let dedup_warning = dedups_across_tenants.then(|| CROSS_TENANT_DEDUP_WARNING.to_owned());
    let mut warnings = cluster.as_ref().map(|status| {
        status.warnings.iter().cloned().chain(quota_warnings).chain(dedup_warning).collect::<Vec<_>>()
    });
    for (name, cause) in &unusable_master_keys {
        let warning = format!("files encrypted under master key {name} cannot be read: {cause}");
        warnings.get_or_insert_default().push(warning);
    }
    if let Some(warning) = app.config.s3.root_key.as_ref().and_then(RootKey::warning) {
        warnings.get_or_insert_default().push(warning.to_owned());
    }
    if let Ok(Some(bucket)) = bucket_behind_proxy {
        warnings.get_or_insert_default().push(untrusted_proxy_warning(&bucket));
    }
    let (cluster, filer) = (cluster.as_ref(), filer.as_ref());
    let of_masters = cluster.into_iter().flat_map(|status| &status.metadata_warnings);
    let of_filers = filer.into_iter().flat_map(|status| &status.metadata_warnings);
    let of_masters = of_masters.map(|warning| format!("masters: {warning}"));
    for warning in of_masters.chain(of_filers.map(|warning| format!("filers: {warning}"))) {
        warnings.get_or_insert_default().push(warning);
    }
    let survival = cluster.zip(filer).and_then(|(cluster, filer)| {
        let volumes =
            cluster.survival.as_ref().filter(|_| !cluster.survey_provisional && filer.not_ready.is_none())?;
        let addresses: Vec<&str> = cluster.nodes.iter().map(|server| server.address.as_str()).collect();
        let mut volumes = volumes.clone();
        volumes.risks.extend((!link_warnings.is_empty()).then(|| FAULTY_LINK_RISK.to_owned()));
        Some(survival_json(&volumes, &cluster.masters, &filer.filers, &addresses))
    });
    let (survival, risks) = survival.unzip();
    for warning in link_warnings.iter().cloned().chain(risks.unwrap_or_default()) {
        warnings.get_or_insert_default().push(warning);
    }
    let machines =
        cluster.zip(filer).map(|(cluster, filer)| machines(cluster, &filer.filers)).unwrap_or_default();
    // The warnings about lost data come later, so an outage never takes them.
    let outage = cluster.filter(|cluster| !cluster.servers_unknown).and_then(|cluster| {
        let context = Context {
            link_warnings: &link_warnings,
            risks: survival.as_ref().map_or(&[], |survival| &survival.risks),
            under_replicated: cluster.volumes_under_replicated,
            garbage_problem: &filer?.garbage.problem,
        };
        take_outage(&machines, &context, warnings.as_mut()?)
    });
    // A filer that is read-only or has no masters keeps no record.
    let keeps_none =
        |failure: &&Failure| matches!(failure.code, ErrorCode::PreconditionFailed | ErrorCode::Forbidden);
    // Only the lease holder reports losses, and a read-only database has none. That cause is reported instead.
    let refuses_writes = filer.is_some_and(|status| status.storage_full.is_some());
    let unknown_losses = losses.as_ref().err().filter(|failure| !keeps_none(failure) && !refuses_writes);
    let unknown_losses =
        unknown_losses.map(|failure| format!("the record of losses is not available: {failure}"));
    let unknown_offsite = offsite.as_ref().err().filter(|failure| !keeps_none(failure) && !refuses_writes);
    let unknown_offsite =
        unknown_offsite.map(|failure| format!("the state of the off-site copy is not available: {failure}"));
    let losses = losses.ok();
    for warning in losses.iter().flat_map(loss_warnings) {
        warnings.get_or_insert_default().push(warning);
    }
    // The masters know only that a volume has a fault. The filers know whether that affects any file.
    let is_audited = losses.as_ref().is_some_and(|losses| losses.covers_faults);
    let is_unreadable = losses.as_ref().is_some_and(|losses| losses.failing_volumes > 0)
        || cluster.is_some_and(|status| status.unmapped_data || (status.degraded && !is_audited));
    for warning in backups.iter().flatten().filter_map(restore_warning) {
        warnings.get_or_insert_default().push(warning);
    }
    // A restore has its own warning. It stops collection, and its orphans are the later files.
    let is_restored = backups.iter().flatten().any(|backup| backup.is_source);
    let offsite = offsite.ok().and_then(|status| offsite_status_json(status, app.deps.clock.wall_ms()));
    for warning in
        offsite.iter().flat_map(api::OffsiteStatus::warnings).chain(webhook_warnings.unwrap_or_default())
    {
        warnings.get_or_insert_default().push(warning);
    }
    let has_losses = losses.as_ref().is_some_and(|losses| losses.unreadable + losses.abandoned > 0);
    if has_losses && offsite.as_ref().is_some_and(|offsite| offsite.url.is_some()) {
        warnings.get_or_insert_default().push(HEALING_ADVICE.to_owned());
    }
    let volumes = volumes.ok().filter(|_| cluster.is_some_and(|status| !status.servers_unknown));
    let abandoned = losses.as_ref().map_or(0, |losses| losses.abandoned);
    let space = volumes
        .map(|volumes| volumes.with_queued_bytes(queued_bytes.ok()))
        .zip(filer)
        .map(|(volumes, filer)| app.space.measure(app, volumes, filer, abandoned, offsite.as_ref()));
    let servers = cluster.into_iter().flat_map(|status| &status.nodes);
    let server_usage = servers.filter_map(|server| Some((server.node.to_string(), server.usage?))).collect();
    let mut status = api::ClusterStatus {
        health: None,
        health_reasons: Vec::new(),
        maintenance: maintenance.ok(),
        backups: backups.ok().map(|retained| backup_status(app, &retained)),
        space: space.or_else(|| app.space.recent(app)),
        offsite,
        cluster: cluster.map(|status| status.cluster).or(filer.map(|status| status.cluster)),
        ready: not_ready.is_empty(),
        not_ready,
        degraded: is_unreadable || !unusable_master_keys.is_empty(),
        losses: losses.as_ref().map(losses_json),
        warnings,
        durability: filer.map(|status| status.durability.clone()),
        replicas: cluster.map(|status| status.replicas),
        masters: cluster.map(|status| status.masters.iter().map(raft_member_json).collect()),
        filers: filer.map(|status| status.filers.iter().map(raft_member_json).collect()),
        nodes: cluster.map(|status| {
            status.nodes.iter().map(|node| volume_server_json(node, status, &machines)).collect()
        }),
        volumes: cluster.map(volume_counts_json),
        master: cluster.map(master_status_json),
        filer: filer.map(filer_status_json),
        gateway: api::GatewayStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            buffer_bytes: app.buffers.held(),
            buffer_peak_bytes: app.buffers.peak(),
        },
        server_usage,
        survival,
        outage,
    };
    if filer.is_some_and(|filer| is_metadata_unprotected(&status, filer)) {
        status.warnings.get_or_insert_default().push(UNPROTECTED_METADATA_WARNING.to_owned());
    }
    let orphans = status
        .space
        .as_ref()
        .and_then(|space| orphans::warning(app.space.orphan_bytes(space), space.total_bytes));
    let [orphans, late_collection] =
        [orphans, filer.and_then(collection_warning)].map(|warning| warning.filter(|_| !is_restored));
    for warning in [orphans, late_collection, cluster.and_then(coverage_warning)].into_iter().flatten() {
        status.warnings.get_or_insert_default().push(warning);
    }
    status.assess();
    if let Some(reason) =
        unknown_losses.or(unknown_offsite).filter(|_| status.health == Some(api::Health::Healthy))
    {
        (status.health, status.health_reasons) = (Some(api::Health::Degraded), vec![reason]);
    }
    let hung_disks = cluster.map(|status| status.hung_disks.clone()).unwrap_or_default();
    status.health_reasons.extend(hung_disks);
    status.health_reasons.extend(overload_reasons(app, filer.map_or(&[], |status| &status.tenants)));
    if !status.health_reasons.is_empty() && status.health == Some(api::Health::Healthy) {
        status.health = Some(api::Health::Degraded);
    }
    let full = [cluster.map(|status| &status.storage_full), filer.map(|status| &status.storage_full)];
    full.into_iter().flatten().flatten().for_each(|cause| status.report_refused_writes(cause));
    Ok(status)
}

fn collection_warning(filer: &FilerStatus) -> Option<String> {
    let (grace_ms, oldest_ms) = filer.garbage.grace_ms.zip(filer.garbage.oldest_ms)?;
    let is_late =
        Duration::from_millis(oldest_ms.saturating_sub(grace_ms.saturating_mul(2))) > COLLECTION_LATE_AFTER;
    is_late.then(|| {
        format!(
            "garbage collection is behind: {} copies are queued, the oldest for {}; see `hay job list`",
            filer.delete_queue,
            format_duration(oldest_ms)
        )
    })
}

fn untrusted_proxy_warning(bucket: &str) -> String {
    format!(
        "the policy of bucket {bucket:?} tests aws:SourceIp or aws:SecureTransport, but a gateway that receives \
         forwarded requests knows neither their address nor their scheme; set --trusted-proxies on every gateway"
    )
}

/// Whether files on several disks depend on one instance of the metadata. A database has its own backups.
fn is_metadata_unprotected(status: &api::ClusterStatus, filer: &FilerStatus) -> bool {
    let is_single =
        !matches!(filer.path_index_mode.as_str(), "postgres" | "distributed") && filer.filers.len() <= 1;
    is_single
        && filer.copies > 0
        && status.nodes.as_ref().is_some_and(|nodes| nodes.len() > 1)
        && status.backups.as_ref().is_some_and(|backups| backups.newest_age_s.or(backups.every_s).is_none())
        && status.offsite.as_ref().is_none_or(|offsite| offsite.url.is_none())
}

/// Describes the limits of this gateway that requests are running into.
fn overload_reasons(app: &App, tenants: &[Usage]) -> Vec<String> {
    let others = [&app.response_memory.limit, &*app.archives.limit, &app.passwords.limit];
    let limits = app.admission.limits().into_iter().chain(others);
    let describe = |Overload { limit, tenant }| {
        let name = |id| tenants.iter().find(|usage| usage.tenant == id).map(|usage| usage.name.clone());
        let party = match tenant {
            Some(id) => format!("tenant {}", name(id).unwrap_or_else(|| id.to_string())),
            None => "unidentified callers".to_owned(),
        };
        format!("the gateway is overloaded: requests of {party} have reached the limit on {limit}")
    };
    limits.filter_map(Limit::overload).chain(app.writes.uploads.overload()).map(describe).collect()
}

/// Limits a call to a group that may have no quorum. Its client would retry for much longer.
async fn within<T>(
    time: Duration,
    role: &str,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::time::timeout(time, call).await.unwrap_or_else(|_| {
        Err(Failure::new(ErrorCode::Unavailable, format!("the {role} does not answer; see /readyz")))
    })
}

/// Adds a role whose status call failed. That call waits longer than the readiness check, and so knows more.
fn add_failed_role(not_ready: &mut Vec<(String, String)>, role: &str, failure: Option<&Failure>) {
    if let Some(failure) = failure {
        not_ready.retain(|(reported, _)| reported != role);
        not_ready.push((role.to_owned(), failure.message.clone()));
    }
}
