//! Cluster administration routes, plus the `whoami` and usage routes that describe the caller.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::master::{RepairCancelled, RepairStep, VolumeInfo};
use hay_common::cluster::{MembersChange, MembersChanged};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_rpc::convert::ConvertError;
use http::StatusCode;

use super::table::{AFTER, AccessLevel, DRY_RUN, LIMIT, Operation, Parameter, handler};
use super::tree::own_tenant;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::cluster::{raft_member_json, volume_json};
use crate::message::reply::tenant::tenant_usage_json;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;
use crate::operations::abandon::check_server_lost;

/// The Raft group whose membership is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Masters,
    Filers,
}

/// Routes that describe the caller and its tenant.
pub(super) fn caller_operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/whoami", "whoami", AccessLevel::Authenticated)
            .handler(handler!(call => whoami(call.app, &call.caller)))
            .json_response::<api::Whoami>(200)
            .summary("Returns the caller's identity."),
        Operation::get("/api/nfs/usage", "getUsage", AccessLevel::Tenant)
            .handler(handler!(call => usage(call.app, &call.caller)))
            .json_response::<api::TenantUsage>(200)
            .summary("Returns the usage and quota of the caller's tenant."),
    ]
}

pub(super) fn operations() -> Vec<Operation> {
    let master = Parameter::text("master", "The master's ID or address.").required();
    let filer = Parameter::text("filer", "The filer's ID or address.").required();
    let membership_operation = |path, id, member, run| {
        Operation::post(path, id, AccessLevel::Administrator)
            .handler(run)
            .json_response::<api::MembershipChange>(200)
            .query([member, DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed])
    };
    vec![
        Operation::get("/api/nfs/volumes", "listVolumes", AccessLevel::Administrator).handler(handler!(call => volumes(call.app, &call.caller, call.query())))
            .json_response::<api::VolumePage>(200)
            .summary("Lists volumes, sorted by ID.")
            .query([AFTER, LIMIT, Parameter::flag("lacking", "Lists only sealed volumes that are \
                under-replicated or have divergent replicas.")]),
        Operation::get("/api/nfs/volumes/{volume}", "getVolume", AccessLevel::Administrator).handler(handler!(call => volume(call.app, &call.caller, call.params.0)))
            .json_response::<api::Volume>(200)
            .summary("Returns a volume.")
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/volumes/{volume}/repair", "repairVolume", AccessLevel::Administrator).handler(handler!(call => volume_repair(call.app, &call.caller, call.params.0, call.query())))
            .json_response::<api::RepairPlan>(200)
            .summary("Starts restoring a sealed volume's replica count in the background.")
            .query([
                DRY_RUN,
                Parameter::flag("give_up", "Cancels the repair in progress instead."),
                Parameter::text("without", "ID or address of a permanently lost volume server. Its replica \
                    is abandoned, even if it may have held unique data."),
            ])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        membership_operation("/api/nfs/masters/add", "addMaster", master, handler!(call => change_members(call.app, &call.caller, Group::Masters, MembersChange::Add, call.query())))
            .summary("Promotes a non-voting master to a voter."),
        membership_operation("/api/nfs/masters/remove", "removeMaster", master, handler!(call => change_members(call.app, &call.caller, Group::Masters, MembersChange::Remove, call.query())))
            .summary("Permanently removes a master from its Raft group."),
        membership_operation("/api/nfs/masters/move-leader", "moveMasterLeader", master, handler!(call => change_members(call.app, &call.caller, Group::Masters, MembersChange::MoveLeader, call.query())))
            .summary("Has another master elected if this one is the leader, and returns the leader."),
        membership_operation("/api/nfs/filers/add", "addFiler", filer, handler!(call => change_members(call.app, &call.caller, Group::Filers, MembersChange::Add, call.query())))
            .summary("Promotes a non-voting filer to a voter."),
        membership_operation("/api/nfs/filers/remove", "removeFiler", filer, handler!(call => change_members(call.app, &call.caller, Group::Filers, MembersChange::Remove, call.query())))
            .summary("Permanently removes a filer from its Raft group."),
        membership_operation("/api/nfs/filers/move-leader", "moveFilerLeader", filer, handler!(call => change_members(call.app, &call.caller, Group::Filers, MembersChange::MoveLeader, call.query())))
            .summary("Has another filer elected if this one is the leader, and returns the leader."),
        Operation::post("/api/nfs/servers/forget", "forgetServer", AccessLevel::Administrator).handler(handler!(call => forget_server(call.app, &call.caller, call.query())))
            .json_response::<api::ForgottenServer>(200)
            .summary("Unregisters a permanently lost volume server.")
            .query([Parameter::text("server", "The volume server's ID or address.").required(), DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
    ]
}

pub(super) async fn whoami(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, HttpError> {
    let identity = app.whoami(caller).await?;
    let identity = api::Whoami {
        principal: identity.principal.id,
        tenant: identity.principal.tenant,
        tenant_name: identity.tenant_name,
        administrator: identity.principal.administrator,
        user: identity.user,
        manager: identity.is_manager,
        access: identity.access.map(super::keys::access_json),
    };
    Ok(reply::json(StatusCode::OK, &identity))
}

/// Returns the usage of the caller's tenant.
pub(super) async fn usage(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, HttpError> {
    let usage = own_tenant(app, caller).await?.usage;
    let body = api::TenantUsage { distinct_bytes: usage.distinct_bytes, ..tenant_usage_json(&usage) };
    Ok(reply::json(StatusCode::OK, &body))
}

/// Lists volumes by ID. `lacking=true` selects sealed volumes that are under-replicated or divergent.
pub(super) async fn volumes(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = match query.text("after") {
        None | Some("") => VolumeId(0),
        Some(text) => volume_id(text)?,
    };
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let page = match query.flag("lacking")? {
        true => app.deps.master.under_replicated_volumes(after, limit).await?,
        false => app.deps.master.volumes(after, limit).await?,
    };
    let next = page.volumes.last().filter(|_| page.more).map(|v| v.id);
    let volumes = page.volumes.iter().map(volume_json).collect();
    Ok(reply::json(StatusCode::OK, &api::VolumePage { volumes, next, version: page.version }))
}

pub(super) async fn volume(app: &Arc<App>, caller: &Authenticated, id: &str) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let found = find_volume(app, volume_id(id)?).await?;
    Ok(reply::json(StatusCode::OK, &volume_json(&found)))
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
pub(super) async fn volume_repair(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let query = Query::parse(query)?;
    let (dry_run, cancel, lost_server) =
        (query.flag("dry_run")?, query.flag("give_up")?, query.text("without"));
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
    let repair = api::RepairPlan {
        volume: id,
        dry_run,
        intact_replicas: plan.complete_replicas,
        target_replicas: plan.desired_replicas,
        all_incomplete: plan.may_be_incomplete,
        cancelled: plan.cancelled.into_iter().map(cancelled).collect(),
        steps: plan.steps.into_iter().map(step).collect(),
    };
    Ok(reply::json(StatusCode::OK, &repair))
}

/// Applies `change` to the member named by `master=` or `filer=`. `dry_run=true` only reports the effect.
pub(super) async fn change_members(
    app: &Arc<App>,
    caller: &Authenticated,
    group: Group,
    change: MembersChange,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let (kind, hint) = match group {
        Group::Masters => ("master", "specify the master by ID or address, as in master=10.0.0.1:7001"),
        Group::Filers => ("filer", "specify the filer by ID or address, as in filer=10.0.0.21:7003"),
    };
    let name = query.required(kind, hint)?;
    let dry_run = query.flag("dry_run")?;
    if !dry_run {
        let action = match change {
            MembersChange::Add => "add",
            MembersChange::Remove => "remove",
            MembersChange::MoveLeader => "move-leader",
        };
        tracing::info!(by = %admin_id, group = kind, member = name, action, "membership change requested");
    }
    let changed = match group {
        Group::Masters => app.deps.master.change_masters(name, change, dry_run).await,
        Group::Filers => app.deps.filer.change_filers(name, change, dry_run).await,
    };
    let changed = changed.map_err(|failure| {
        let is_unknown_change =
            failure == ConvertError::UnknownName { field: "change_members.change" }.into();
        let text = format!(
            "the leading {kind} runs an older release; stop it to move the leadership, and upgrade it"
        );
        if is_unknown_change { Failure::new(ErrorCode::PreconditionFailed, text) } else { failure }
    })?;
    let member = Some(raft_member_json(&changed.member));
    let (master, filer) = match group {
        Group::Masters => (member, None),
        Group::Filers => (None, member),
    };
    let MembersChanged { voters_before, voters_after, .. } = changed;
    let changed = api::MembershipChange { dry_run, master, filer, voters_before, voters_after };
    Ok(reply::json(StatusCode::OK, &changed))
}

/// Unregisters the volume server named by `server=`. `dry_run=true` only checks that this is possible.
pub(super) async fn forget_server(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let hint = "specify the volume server by ID or address, as in server=10.0.0.1:7002";
    let name = query.required("server", hint)?;
    let dry_run = query.flag("dry_run")?;
    if !dry_run {
        tracing::info!(by = %admin_id, server = name, "volume server removal requested");
    }
    let (node, address) = app.deps.master.forget_server(name, dry_run).await?;
    Ok(reply::json(StatusCode::OK, &api::ForgottenServer { dry_run, node, address }))
}

pub(super) fn volume_id(text: &str) -> Result<VolumeId, Failure> {
    let invalid_argument = |_| {
        Failure::new(ErrorCode::InvalidArgument, format!("invalid volume ID {text:?}: expected a number"))
    };
    text.parse().map(VolumeId).map_err(invalid_argument)
}
