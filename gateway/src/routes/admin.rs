//! Cluster administration routes, plus the `whoami` and usage routes that describe the caller.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::master::{RepairCancelled, RepairStep, VolumeInfo};
use hay_common::cluster::{MembersChange, MembersChanged};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;

use super::call::Call;
use super::table::{Operation, serve};
use super::tree::own_tenant;
use crate::app::App;
use crate::message::reply::HttpError;
use crate::message::reply::cluster::{raft_member_json, volume_json};
use crate::message::reply::tenant::tenant_usage_json;
use crate::operations::abandon::check_server_lost;

/// The Raft group whose membership is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Masters,
    Filers,
}

/// Routes that describe the caller and its tenant.
pub(super) fn caller_operations() -> Vec<Operation> {
    vec![serve!(WHOAMI, whoami(call)), serve!(GET_USAGE, usage(call))]
}

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_VOLUMES, volumes(call)),
        serve!(GET_VOLUME, volume(call)),
        serve!(REPAIR_VOLUME, volume_repair(call)),
        serve!(ADD_MASTER, change_members(call, Group::Masters, MembersChange::Add)),
        serve!(REMOVE_MASTER, change_members(call, Group::Masters, MembersChange::Remove)),
        serve!(MOVE_MASTER_LEADER, change_members(call, Group::Masters, MembersChange::MoveLeader)),
        serve!(ADD_FILER, change_members(call, Group::Filers, MembersChange::Add)),
        serve!(REMOVE_FILER, change_members(call, Group::Filers, MembersChange::Remove)),
        serve!(MOVE_FILER_LEADER, change_members(call, Group::Filers, MembersChange::MoveLeader)),
        serve!(FORGET_SERVER, forget_server(call)),
    ]
}

async fn whoami(Call { app, caller, .. }: Call<'_>) -> Result<api::Whoami, HttpError> {
    let identity = app.whoami(&caller).await?;
    Ok(api::Whoami {
        principal: identity.principal.id,
        tenant: identity.principal.tenant,
        tenant_name: identity.tenant_name,
        administrator: identity.principal.administrator,
        user: identity.user,
        manager: identity.is_manager,
        provisioner: identity.is_provisioner,
        access: identity.access.map(super::keys::access_json),
    })
}

/// Returns the usage of the caller's tenant.
async fn usage(Call { app, caller, .. }: Call<'_>) -> Result<api::TenantUsage, HttpError> {
    let tenant = own_tenant(app, &caller).await?;
    Ok(api::TenantUsage {
        distinct_bytes: tenant.usage.distinct_bytes,
        mounts: Some(tenant.mounts),
        ..tenant_usage_json(&tenant.usage)
    })
}

/// Lists volumes by ID. `lacking=true` selects sealed volumes that are under-replicated or divergent.
async fn volumes(call: Call<'_>) -> Result<api::VolumePage, HttpError> {
    let Call { app, caller, .. } = call;
    app.administrator(&caller).await?;
    let limit = call.query.number(api::LIMIT);
    let after = match call.query.non_empty(api::AFTER) {
        None => VolumeId(0),
        Some(text) => volume_id(text)?,
    };
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let page = match call.query.flag(api::LACKING) {
        true => app.deps.master.under_replicated_volumes(after, limit).await?,
        false => app.deps.master.volumes(after, limit).await?,
    };
    let next = page.volumes.last().filter(|_| page.more).map(|v| v.id);
    let volumes = page.volumes.iter().map(volume_json).collect();
    Ok(api::VolumePage { volumes, next, version: page.version })
}

async fn volume(call: Call<'_>) -> Result<api::Volume, HttpError> {
    call.app.administrator(&call.caller).await?;
    let found = find_volume(call.app, volume_id(call.name)?).await?;
    Ok(volume_json(&found))
}

pub(super) async fn find_volume(app: &Arc<App>, id: VolumeId) -> Result<VolumeInfo, Failure> {
    app.deps.master.volume(id).await.map_err(|failure| match failure.code {
        // Internally this code means a stale location. For a client, the volume does not exist.
        ErrorCode::VolumeNotFound => Failure::new(ErrorCode::NotFound, format!("volume {id} does not exist")),
        _ => failure,
    })
}

/// Starts repairing a sealed volume, or cancels the repair with `give_up=true`. `without=` names a
/// permanently lost server. `dry_run=true` only returns the plan.
async fn volume_repair(call: Call<'_>) -> Result<api::RepairPlan, HttpError> {
    let Call { app, caller, .. } = call;
    let admin_id = app.administrator(&caller).await?.principal.id;
    let id = volume_id(call.name)?;
    let dry_run = call.query.flag(api::DRY_RUN);
    let cancel = call.query.flag(api::GIVE_UP);
    let lost_server = call.query.optional(api::LOST_SERVER);
    if cancel && lost_server.is_some() {
        return Err(HttpError::new(ErrorCode::InvalidArgument, "specify either `give_up` or `without`"));
    }
    if !dry_run {
        tracing::info!(by = %admin_id, volume = %id, cancel, lost_server, "volume repair requested");
    }
    let plan = match lost_server {
        _ if cancel => app.deps.master.cancel_repair(id, dry_run).await?,
        Some(server) => {
            check_server_lost(app, id, server).await?;
            app.deps.master.repair_without(id, server, dry_run).await?
        }
        None => app.deps.master.repair_volume(id, dry_run).await?,
    };
    let step = |step: RepairStep| api::RepairStep {
        target: step.target,
        address: step.address,
        replaces: step.replaces,
        in_place: step.in_place,
        running: step.running,
        problem: step.problem,
    };
    let cancelled = |step: RepairCancelled| api::CancelledRepairStep {
        target: step.target,
        address: step.address,
        reason: step.reason,
        keeps_replica: step.remains_member,
    };
    Ok(api::RepairPlan {
        volume: id,
        dry_run,
        intact_replicas: plan.complete_replicas,
        target_replicas: plan.desired_replicas,
        all_incomplete: plan.may_be_incomplete,
        cancelled: plan.cancelled.into_iter().map(cancelled).collect(),
        steps: plan.steps.into_iter().map(step).collect(),
    })
}

/// Applies `change` to the member named by `master=` or `filer=`. `dry_run=true` only reports the effect.
async fn change_members(
    call: Call<'_>,
    group: Group,
    change: MembersChange,
) -> Result<api::MembershipChange, HttpError> {
    let Call { app, caller, .. } = call;
    let admin_id = app.administrator(&caller).await?.principal.id;
    let member = match group {
        Group::Masters => api::MASTER,
        Group::Filers => api::FILER,
    };
    let name = call.query.text(member);
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        let action = match change {
            MembersChange::Add => "add",
            MembersChange::Remove => "remove",
            MembersChange::MoveLeader => "move-leader",
        };
        tracing::info!(by = %admin_id, group = member.name, member = name, action, "membership change requested");
    }
    let changed = match group {
        Group::Masters => app.deps.master.change_masters(name, change, dry_run).await?,
        Group::Filers => app.deps.filer.change_filers(name, change, dry_run).await?,
    };
    let member = Some(raft_member_json(&changed.member));
    let (master, filer) = match group {
        Group::Masters => (member, None),
        Group::Filers => (None, member),
    };
    let MembersChanged { voters_before, voters_after, .. } = changed;
    Ok(api::MembershipChange { dry_run, master, filer, voters_before, voters_after })
}

/// Unregisters the volume server named by `server=`. `dry_run=true` only checks that this is possible.
async fn forget_server(call: Call<'_>) -> Result<api::ForgottenServer, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let name = call.query.text(api::SERVER);
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, server = name, "volume server removal requested");
    }
    let (node, address) = call.app.deps.master.forget_server(name, dry_run).await?;
    Ok(api::ForgottenServer { dry_run, node, address })
}

pub(super) fn volume_id(text: &str) -> Result<VolumeId, Failure> {
    let invalid_argument = |_| {
        Failure::new(ErrorCode::InvalidArgument, format!("invalid volume ID {text:?}: expected a number"))
    };
    text.parse().map(VolumeId).map_err(invalid_argument)
}
