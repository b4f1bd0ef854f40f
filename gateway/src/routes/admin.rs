//! Cluster administration routes, plus the `whoami` and usage routes that describe the caller.

use std::sync::Arc;

use hay_client::master::{RepairCancelled, RepairStep, VolumeInfo};
use hay_client::members::{MembersChange, MembersChanged};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{NodeId, PrincipalId, TenantId, VolumeId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::Group;
use super::table::{AFTER, DRY_RUN, LIMIT, Operation, Parameter, Who, run};
use super::tree::own_tenant;
use crate::app::App;
use crate::auth::Authenticated;
use crate::reply::cluster::{MemberJson, VolumeJson};
use crate::reply::tenant::UsageJson;
use crate::reply::{self, Refusal, Reply};
use crate::request::query::Query;

/// Routes that describe the caller and its tenant.
pub(super) fn own_calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/whoami", "whoami", Who::Anybody)
            .to(run!(call => whoami(call.app, &call.caller)))
            .answers::<WhoamiJson>(200)
            .about("Returns the caller's identity."),
        Operation::get("/api/nfs/usage", "getUsage", Who::Tenant)
            .to(run!(call => usage(call.app, &call.caller)))
            .answers::<UsageJson>(200)
            .about("Returns the usage and quota of the caller's tenant."),
    ]
}

pub(super) fn calls() -> Vec<Operation> {
    let master = Parameter::text("master", "The master's ID or address.").required();
    let filer = Parameter::text("filer", "The filer's ID or address.").required();
    let members = |path, id, member, run| {
        Operation::post(path, id, Who::Administrator)
            .to(run)
            .answers::<MembersChangedJson>(200)
            .query([member, DRY_RUN])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed])
    };
    vec![
        Operation::get("/api/nfs/volumes", "listVolumes", Who::Administrator).to(run!(call => volumes(call.app, &call.caller, call.query())))
            .answers::<VolumesPageJson>(200)
            .about("Lists volumes, sorted by ID.")
            .query([AFTER, LIMIT, Parameter::flag("lacking", "Lists only sealed volumes that are \
                under-replicated or have divergent replicas.")]),
        Operation::get("/api/nfs/volumes/{volume}", "getVolume", Who::Administrator).to(run!(call => volume(call.app, &call.caller, call.names.0)))
            .answers::<VolumeJson>(200)
            .about("Returns a volume.")
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/volumes/{volume}/repair", "repairVolume", Who::Administrator).to(run!(call => volume_repair(call.app, &call.caller, call.names.0, call.query())))
            .answers::<RepairJson>(200)
            .about("Starts restoring a sealed volume's replica count in the background.")
            .query([
                DRY_RUN,
                Parameter::flag("give_up", "Cancels the repair in progress instead."),
                Parameter::text("without", "ID or address of a permanently lost volume server. Its replica \
                    is abandoned, even if it may have held unique data."),
            ])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        members("/api/nfs/masters/add", "addMaster", master, run!(call => change_members(call.app, &call.caller, (Group::Masters, MembersChange::Add), call.query())))
            .about("Promotes a non-voting master to a voter."),
        members("/api/nfs/masters/remove", "removeMaster", master, run!(call => change_members(call.app, &call.caller, (Group::Masters, MembersChange::Remove), call.query())))
            .about("Permanently removes a master from its Raft group."),
        members("/api/nfs/filers/add", "addFiler", filer, run!(call => change_members(call.app, &call.caller, (Group::Filers, MembersChange::Add), call.query())))
            .about("Promotes a non-voting filer to a voter."),
        members("/api/nfs/filers/remove", "removeFiler", filer, run!(call => change_members(call.app, &call.caller, (Group::Filers, MembersChange::Remove), call.query())))
            .about("Permanently removes a filer from its Raft group."),
        Operation::post("/api/nfs/servers/forget", "forgetServer", Who::Administrator).to(run!(call => forget_server(call.app, &call.caller, call.query())))
            .answers::<ForgottenJson>(200)
            .about("Deregisters a permanently lost volume server.")
            .query([Parameter::text("server", "The volume server's ID or address.").required(), DRY_RUN])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
    ]
}

/// The caller's identity.
#[derive(Serialize, JsonSchema)]
struct WhoamiJson {
    principal: PrincipalId,
    tenant: TenantId,
    tenant_name: String,
    /// Whether the caller is a cluster administrator.
    administrator: bool,
    /// The user who owns the key, or null for a tenant's own key.
    user: Option<String>,
    /// Whether the user is a manager of the tenant.
    manager: bool,
}

pub(super) async fn whoami(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, Refusal> {
    let who = app.whoami(caller).await?;
    let who = WhoamiJson {
        principal: who.principal.id,
        tenant: who.principal.tenant,
        tenant_name: who.tenant_name,
        administrator: who.principal.administrator,
        user: who.user,
        manager: who.is_manager,
    };
    Ok(reply::json(StatusCode::OK, &who))
}

/// Returns the usage of the caller's tenant.
pub(super) async fn usage(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, Refusal> {
    Ok(reply::json(StatusCode::OK, &UsageJson::from(&own_tenant(app, caller).await?.usage)))
}

#[derive(Serialize, JsonSchema)]
struct VolumesPageJson {
    volumes: Vec<VolumeJson>,
    next: Option<VolumeId>,
    /// Version of the masters' volume map.
    version: u64,
}

/// Lists volumes by ID. `lacking=true` selects sealed volumes that are under-replicated or divergent.
pub(super) async fn volumes(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = match query.text("after") {
        None | Some("") => VolumeId(0),
        Some(text) => volume_id(text)?,
    };
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let page = match query.flag("lacking")? {
        true => app.deps.master.volumes_lacking(after, limit).await?,
        false => app.deps.master.volumes(after, limit).await?,
    };
    let next = page.volumes.last().filter(|_| page.more).map(|v| v.id);
    let volumes = page.volumes.iter().map(VolumeJson::from).collect();
    Ok(reply::json(StatusCode::OK, &VolumesPageJson { volumes, next, version: page.version }))
}

pub(super) async fn volume(app: &Arc<App>, caller: &Authenticated, id: &str) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let found = find_volume(app, volume_id(id)?).await?;
    Ok(reply::json(StatusCode::OK, &VolumeJson::from(&found)))
}

pub(super) async fn find_volume(app: &Arc<App>, id: VolumeId) -> Result<VolumeInfo, Failure> {
    app.deps.master.volume(id).await.map_err(|failure| match failure.code {
        // Internally this code means a stale location. For a client, the volume does not exist.
        ErrorCode::VolumeNotFound => Failure::new(ErrorCode::NotFound, format!("there is no volume {id}")),
        _ => failure,
    })
}

/// A replica that is being created, completed or rewritten.
#[derive(Serialize, JsonSchema)]
struct RepairStepJson {
    target: NodeId,
    address: String,
    /// The server whose replica this one replaces.
    replaces: Option<NodeId>,
    /// Whether the target's existing replica is repaired in place. It stays readable meanwhile.
    in_place: bool,
    running: bool,
    problem: String,
}

/// A cancelled step of an earlier repair.
#[derive(Serialize, JsonSchema)]
struct RepairCancelledJson {
    target: NodeId,
    address: String,
    reason: String,
    /// Whether the target remains a replica.
    stays: bool,
}

/// The plan for restoring a volume's replica count.
#[derive(Serialize, JsonSchema)]
struct RepairJson {
    volume: VolumeId,
    dry_run: bool,
    /// Number of intact replicas.
    whole: u32,
    wanted: u32,
    /// Whether all existing replicas may be missing needles.
    unsure: bool,
    cancelled: Vec<RepairCancelledJson>,
    steps: Vec<RepairStepJson>,
}

/// Starts repairing a sealed volume, or cancels the repair with `give_up=true`. `dry_run=true` only returns
/// the plan.
pub(super) async fn volume_repair(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let query = Query::parse(query)?;
    let (dry_run, give_up, without) = (query.flag("dry_run")?, query.flag("give_up")?, query.text("without"));
    if !dry_run {
        tracing::info!(%by, volume = %id, give_up, without, "an administrator asks for a repair");
    }
    let plan = match without {
        _ if give_up => app.deps.master.give_up_repair(id, dry_run).await?,
        Some(lost) => app.deps.master.repair_without(id, lost, dry_run).await?,
        None => app.deps.master.repair_volume(id, dry_run).await?,
    };
    let step = |step: RepairStep| RepairStepJson {
        target: step.target,
        address: step.address,
        replaces: step.replaces,
        in_place: step.in_place,
        running: step.running,
        problem: step.problem,
    };
    let cancelled = |step: RepairCancelled| RepairCancelledJson {
        target: step.target,
        address: step.address,
        reason: step.reason,
        stays: step.stays,
    };
    let repair = RepairJson {
        volume: id,
        dry_run,
        whole: plan.whole,
        wanted: plan.wanted,
        unsure: plan.unsure,
        cancelled: plan.cancelled.into_iter().map(cancelled).collect(),
        steps: plan.steps.into_iter().map(step).collect(),
    };
    Ok(reply::json(StatusCode::OK, &repair))
}

/// The result of a membership change in a Raft group.
#[derive(Serialize, JsonSchema)]
struct MembersChangedJson {
    dry_run: bool,
    /// The affected master. Present only for changes to the masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    master: Option<MemberJson>,
    /// The affected filer. Present only for changes to the filers.
    #[serde(skip_serializing_if = "Option::is_none")]
    filer: Option<MemberJson>,
    voters_before: u32,
    voters_after: u32,
}

/// Promotes or removes the member named by `master=` or `filer=`. `dry_run=true` only reports the effect.
pub(super) async fn change_members(
    app: &Arc<App>,
    caller: &Authenticated,
    (group, change): (Group, MembersChange),
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let (kind, how) = match group {
        Group::Masters => ("master", "name the master by its id or address, as in master=10.0.0.1:7001"),
        Group::Filers => ("filer", "name the filer by its id or address, as in filer=10.0.0.21:7003"),
    };
    let name = query.required(kind, how)?;
    let dry_run = query.flag("dry_run")?;
    if !dry_run {
        tracing::info!(%by, group = kind, member = name, ?change, "an administrator changes the members of a group");
    }
    let changed = match group {
        Group::Masters => app.deps.master.change_masters(name, change, dry_run).await?,
        Group::Filers => app.deps.filer.change_filers(name, change, dry_run).await?,
    };
    let member = Some(MemberJson::from(&changed.member));
    let (master, filer) = match group {
        Group::Masters => (member, None),
        Group::Filers => (None, member),
    };
    let MembersChanged { voters_before, voters_after, .. } = changed;
    let changed = MembersChangedJson { dry_run, master, filer, voters_before, voters_after };
    Ok(reply::json(StatusCode::OK, &changed))
}

/// A deregistered volume server.
#[derive(Serialize, JsonSchema)]
struct ForgottenJson {
    dry_run: bool,
    node: NodeId,
    address: String,
}

/// Deregisters the volume server named by `server=`. `dry_run=true` only checks that this is possible.
pub(super) async fn forget_server(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let how = "name the volume server by its id or address, as in server=10.0.0.1:7002";
    let name = query.required("server", how)?;
    let dry_run = query.flag("dry_run")?;
    if !dry_run {
        tracing::info!(%by, server = name, "an administrator has a volume server forgotten");
    }
    let (node, address) = app.deps.master.forget_server(name, dry_run).await?;
    Ok(reply::json(StatusCode::OK, &ForgottenJson { dry_run, node, address }))
}

pub(super) fn volume_id(text: &str) -> Result<VolumeId, Failure> {
    let bad = |_| Failure::new(ErrorCode::InvalidArgument, "a volume's id is a number");
    text.parse().map(VolumeId).map_err(bad)
}
