//! Tenant administration routes.

use std::sync::Arc;

use hay_client::filer::{Change, Idempotency, Quota, WhichTenants, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::limits::{KEYS_PER_TENANT_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Ask;
use super::table::{AFTER, DRY_RUN, LIMIT, Operation, Parameter, Who, run};
use super::tree::find_tenant;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::tenant::TenantJson;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::query::Query;
use crate::request::{json, path};

pub(super) fn calls() -> Vec<Operation> {
    let changed = |path, id, run| {
        Operation::post(path, id, Who::Administrator)
            .to(run)
            .answers::<TenantJson>(200)
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed])
    };
    vec![
        Operation::get("/api/nfs/tenants", "listTenants", Who::Administrator)
            .to(run!(call => list(call.app, &call.caller, call.query())))
            .answers::<TenantsPageJson>(200)
            .about("Lists tenants, sorted by name.")
            .query([
                AFTER,
                LIMIT,
                Parameter::flag("deleted", "Lists deleted tenants whose files are still being removed."),
            ]),
        Operation::post("/api/nfs/tenants", "createTenant", Who::Administrator)
            .to(run!(call => create(call.app, &call.caller, call.ask)))
            .takes::<NewTenant>()
            .answers::<TenantJson>(201)
            .about("Creates a tenant.")
            .once()
            .fails([ErrorCode::AlreadyExists]),
        Operation::get("/api/nfs/tenants/{tenant}", "getTenant", Who::Administrator)
            .to(run!(call => show(call.app, &call.caller, call.names.0)))
            .answers::<TenantJson>(200)
            .about("Returns a tenant.")
            .fails([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/tenants/{tenant}", "deleteTenant", Who::Administrator)
            .to(run!(call => delete(call.app, &call.caller, call.names.0, &call.ask.head)))
            .answers::<DeletedJson>(202)
            .answers::<TenantJson>(200)
            .about("Deletes a tenant. Its files are removed in the background.")
            .query([DRY_RUN])
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::put("/api/nfs/tenants/{tenant}/quota", "setQuota", Who::Administrator)
            .to(run!(call => set_quota(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<NewQuota>()
            .answers::<TenantJson>(200)
            .about("Replaces a tenant's quota. Omitted or null fields mean unlimited.")
            .fails([ErrorCode::NotFound]),
        changed(
            "/api/nfs/tenants/{tenant}/suspend",
            "suspendTenant",
            run!(call => change(call.app, &call.caller, (call.names.0, TenantChange::Suspend), call.ask)),
        )
        .about("Suspends a tenant. Its keys are rejected, and the files it shares are hidden."),
        changed(
            "/api/nfs/tenants/{tenant}/resume",
            "resumeTenant",
            run!(call => change(call.app, &call.caller, (call.names.0, TenantChange::Resume), call.ask)),
        )
        .about("Resumes a suspended tenant."),
        changed(
            "/api/nfs/tenants/{tenant}/rename",
            "renameTenant",
            run!(call => change(call.app, &call.caller, (call.names.0, TenantChange::Rename), call.ask)),
        )
        .takes::<NewName>()
        .about("Renames a tenant.")
        .fails([ErrorCode::AlreadyExists]),
    ]
}

/// Lists tenants by name. `deleted=true` lists deleted tenants whose files are still being removed.
pub(super) async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let which = match query.flag("deleted")? {
        true => WhichTenants::Deleted,
        false => {
            let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
            let after = query.text("after").unwrap_or_default().to_owned();
            WhichTenants::All { after, limit: u32::try_from(limit).unwrap_or(u32::MAX) }
        }
    };
    let (tenants, more) = app.deps.filer.tenants(token(caller), which).await?;
    let next = tenants.last().filter(|_| more).map(|last| last.usage.name.clone());
    let tenants = tenants.iter().map(TenantJson::from).collect();
    Ok(reply::json(StatusCode::OK, &TenantsPageJson { tenants, next }))
}

pub(super) async fn show(app: &Arc<App>, caller: &Authenticated, raw: &str) -> Result<Reply, Refusal> {
    let tenant = find_tenant(app, caller, &path::decode(raw)?).await?;
    Ok(reply::json(StatusCode::OK, &TenantJson::from(&tenant)))
}

#[derive(Serialize, JsonSchema)]
struct TenantsPageJson {
    tenants: Vec<TenantJson>,
    next: Option<String>,
}

/// A deleted tenant.
#[derive(Serialize, JsonSchema)]
struct DeletedJson {
    id: TenantId,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewTenant {
    name: String,
}

pub(super) async fn create(app: &Arc<App>, caller: &Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let key = idempotency::key(&ask.head.headers)?;
    let NewTenant { name } = json::read(ask.body).await?;
    let random = app.deps.random.as_ref();
    let tenant = TenantId::from_random(random.u128());
    let print = Fingerprint::of("create tenant").with(name.as_bytes()).finish();
    let change =
        Change::CreateTenant { name: name.clone(), tenant, root: EntryId::from_random(random.u128()) };
    tracing::info!(%by, name, "an administrator makes a tenant");
    let once = key.map(|key| Idempotency { key, fingerprint: print });
    app.deps.filer.administer(token(caller), change, once).await?;
    let made = find_tenant(app, caller, &name).await?;
    Ok(reply::json(StatusCode::CREATED, &TenantJson::from(&made)))
}

/// Deletes a tenant and all its data. `dry_run=true` only checks that this is possible, and returns the
/// tenant.
pub(super) async fn delete(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let name = path::decode(raw)?;
    let dry_run = Query::parse(head.uri.query())?.flag("dry_run")?;
    if dry_run {
        let tenant = find_tenant(app, caller, &name).await?;
        let all = u32::try_from(KEYS_PER_TENANT_MAX).unwrap_or(u32::MAX);
        let keys = app.deps.filer.tenant_keys(token(caller), tenant.usage.tenant, String::new(), all).await?;
        if keys.0.iter().any(|key| key.administrator) {
            let text = format!("tenant {name:?} has the key of an administrator: it can't be deleted");
            return Err(Refusal::new(ErrorCode::PreconditionFailed, text));
        }
        return Ok(reply::json(StatusCode::OK, &TenantJson::from(&tenant)));
    }
    let print = Fingerprint::of("delete tenant").with(name.as_bytes());
    let tenant = change_named(app, caller, (&name, print), head, Change::DeleteTenant).await?;
    tracing::info!(%by, name = %name, %tenant, "an administrator has deleted a tenant");
    Ok(reply::json(StatusCode::ACCEPTED, &DeletedJson { id: tenant }))
}

/// A change to a tenant's status or name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TenantChange {
    Suspend,
    Resume,
    Rename,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewName {
    name: String,
}

/// Suspends, resumes or renames a tenant.
pub(super) async fn change(
    app: &Arc<App>,
    caller: &Authenticated,
    (raw, change): (&str, TenantChange),
    ask: Ask,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let name = path::decode(raw)?;
    let (what, new) = match change {
        TenantChange::Suspend => ("suspend tenant", String::new()),
        TenantChange::Resume => ("resume tenant", String::new()),
        TenantChange::Rename => ("rename tenant", json::read::<NewName>(ask.body).await?.name),
    };
    let print = Fingerprint::of(what).with(name.as_bytes()).with(new.as_bytes());
    let wanted = |tenant| match change {
        TenantChange::Suspend => Change::SuspendTenant(tenant),
        TenantChange::Resume => Change::ResumeTenant(tenant),
        TenantChange::Rename => Change::RenameTenant { tenant, name: new },
    };
    let tenant = change_named(app, caller, (&name, print), &ask.head, wanted).await?;
    tracing::info!(%by, name = %name, %tenant, ?change, "an administrator has changed a tenant");
    let tenant = find_tenant(app, caller, &tenant.to_string()).await?;
    Ok(reply::json(StatusCode::OK, &TenantJson::from(&tenant)))
}

/// Applies a change to the named tenant and returns its ID. An idempotent retry gets the same ID, even if the
/// name has since been freed or reused.
async fn change_named(
    app: &App,
    caller: &Authenticated,
    (name, print): (&str, Fingerprint),
    head: &Parts,
    change: impl FnOnce(TenantId) -> Change,
) -> Result<TenantId, Refusal> {
    // The fingerprint covers the name as given, because the name may refer to another tenant on a retry.
    let once = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint: print.finish() });
    let named = match name.parse() {
        Ok(id) => Ok(id),
        Err(_) => find_tenant(app, caller, name).await.map(|tenant| tenant.usage.tenant),
    };
    let tenant = match &named {
        Ok(tenant) => *tenant,
        // This may be a retry of the request that freed the name. The filer recognises it by its key, and the
        // random ID matches no tenant.
        Err(missing) if missing.code == ErrorCode::NotFound && once.is_some() => {
            TenantId::from_random(app.deps.random.u128())
        }
        Err(failure) => return Err(failure.clone().into()),
    };
    let changed = app.deps.filer.administer(token(caller), change(tenant), once).await;
    let changed = changed.map_err(|failure| match named {
        Err(missing) if failure.code == ErrorCode::NotFound => missing,
        _ => failure,
    })?;
    Ok(changed.and_then(|id| TenantId::from_slice(&id)).unwrap_or(tenant))
}

/// A quota. Omitted or null fields mean unlimited.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewQuota {
    hard_bytes: Option<u64>,
    soft_bytes: Option<u64>,
    hard_objects: Option<u64>,
    soft_objects: Option<u64>,
}

impl From<NewQuota> for Quota {
    fn from(quota: NewQuota) -> Self {
        let NewQuota { hard_bytes, soft_bytes, hard_objects, soft_objects } = quota;
        Self { hard_bytes, soft_bytes, hard_objects, soft_objects }
    }
}

pub(super) async fn set_quota(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let quota: Quota = json::read::<NewQuota>(ask.body).await?.into();
    let tenant = find_tenant(app, caller, &path::decode(raw)?).await?.usage.tenant;
    tracing::info!(%by, %tenant, ?quota, "an administrator says what a tenant may use");
    // Setting a quota is idempotent, so no key is needed.
    app.deps.filer.administer(token(caller), Change::SetQuota { tenant, quota }, None).await?;
    let tenant = find_tenant(app, caller, &tenant.to_string()).await?;
    Ok(reply::json(StatusCode::OK, &TenantJson::from(&tenant)))
}

/// Returns the ID of the named tenant, or by default the caller's. The caller must be a manager (see
/// [`App::manager`]); only administrators may name another tenant.
pub(super) async fn managed(
    app: &App,
    caller: &Authenticated,
    who: &Whoami,
    name: Option<&str>,
) -> Result<TenantId, Failure> {
    let own = who.principal.tenant;
    match name.filter(|name| !name.is_empty() && *name != who.tenant_name && name.parse() != Ok(own)) {
        None => Ok(own),
        Some(name) => Ok(find_tenant(app, caller, name).await?.usage.tenant),
    }
}
