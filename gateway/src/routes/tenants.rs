//! Tenant administration routes.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{Change, Idempotency, KeyQuery, Quota, RateLimits, TenantSelector, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::limits::{KEYS_PER_TENANT_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use http::request::Parts;

use super::table::{AFTER, AccessLevel, DRY_RUN, HttpRequest, LIMIT, Operation, Parameter, handler};
use super::tree::find_tenant;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::tenant::{rate_limits_json, tenant_json};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;
use crate::message::request::{idempotency, path};
use crate::message::{json, reply};
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    let change_operation = |path, id, run| {
        Operation::post(path, id, AccessLevel::Administrator)
            .handler(run)
            .json_response::<api::Tenant>(200)
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed])
    };
    vec![
        Operation::get("/api/nfs/tenants", "listTenants", AccessLevel::Administrator)
            .handler(handler!(call => list(call.app, &call.caller, call.query())))
            .json_response::<api::TenantPage>(200)
            .summary("Lists tenants, sorted by name.")
            .query([
                AFTER,
                LIMIT,
                Parameter::flag("deleted", "Lists deleted tenants whose files are still being removed."),
            ]),
        Operation::post("/api/nfs/tenants", "createTenant", AccessLevel::Administrator)
            .handler(handler!(call => create(call.app, &call.caller, call.request)))
            .json_body::<api::CreateTenantRequest>()
            .json_response::<api::Tenant>(201)
            .summary("Creates a tenant.")
            .idempotent()
            .errors([ErrorCode::AlreadyExists]),
        Operation::get("/api/nfs/tenants/{tenant}", "getTenant", AccessLevel::Administrator)
            .handler(handler!(call => show(call.app, &call.caller, call.params.0)))
            .json_response::<api::Tenant>(200)
            .summary("Returns a tenant.")
            .errors([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/tenants/{tenant}", "deleteTenant", AccessLevel::Administrator)
            .handler(handler!(call => delete(call.app, &call.caller, call.params.0, &call.request.head)))
            .json_response::<api::DeletedTenant>(202)
            .json_response::<api::Tenant>(200)
            .summary("Deletes a tenant. Its files are removed in the background.")
            .query([DRY_RUN])
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::put("/api/nfs/tenants/{tenant}/quota", "setQuota", AccessLevel::Administrator)
            .handler(handler!(call => set_quota(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::SetQuotaRequest>()
            .json_response::<api::Tenant>(200)
            .summary("Replaces a tenant's quota. Omitted or null fields mean unlimited.")
            .errors([ErrorCode::NotFound]),
        Operation::put("/api/nfs/tenants/{tenant}/quota/count", "setQuotaCount", AccessLevel::Administrator)
            .handler(handler!(call => set_quota_count(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::SetQuotaCountRequest>()
            .json_response::<api::Tenant>(200)
            .summary("Sets how a tenant's quota counts bytes. Repeating an interrupted request continues it.")
            .errors([ErrorCode::NotFound]),
        Operation::get("/api/nfs/tenants/{tenant}/limits", "getRateLimits", AccessLevel::Administrator)
            .handler(handler!(call => show_rate_limits(call.app, &call.caller, call.params.0)))
            .json_response::<api::RateLimits>(200)
            .summary("Returns a tenant's rate limits.")
            .errors([ErrorCode::NotFound]),
        Operation::put("/api/nfs/tenants/{tenant}/limits", "setRateLimits", AccessLevel::Administrator)
            .handler(handler!(call => set_rate_limits(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::SetRateLimitsRequest>()
            .json_response::<api::RateLimits>(200)
            .summary("Replaces a tenant's rate limits, which apply per gateway. Omitted or null fields mean unlimited.")
            .errors([ErrorCode::NotFound]),
        change_operation(
            "/api/nfs/tenants/{tenant}/suspend",
            "suspendTenant",
            handler!(call => change(call.app, &call.caller, call.params.0, TenantChange::Suspend, call.request)),
        )
        .summary("Suspends a tenant. Its keys are rejected, and the files it shares are hidden."),
        change_operation(
            "/api/nfs/tenants/{tenant}/resume",
            "resumeTenant",
            handler!(call => change(call.app, &call.caller, call.params.0, TenantChange::Resume, call.request)),
        )
        .summary("Resumes a suspended tenant."),
        change_operation(
            "/api/nfs/tenants/{tenant}/rename",
            "renameTenant",
            handler!(call => change(call.app, &call.caller, call.params.0, TenantChange::Rename, call.request)),
        )
        .json_body::<api::RenameTenantRequest>()
        .summary("Renames a tenant.")
        .errors([ErrorCode::AlreadyExists]),
    ]
}

/// Lists tenants by name. `deleted=true` lists deleted tenants whose files are still being removed.
pub(super) async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let query = Query::parse(query)?;
    let selector = match query.flag("deleted")? {
        true => TenantSelector::Deleted,
        false => {
            let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
            let after = query.text("after").unwrap_or_default().to_owned();
            TenantSelector::All { after, limit }
        }
    };
    let (tenants, more) = app.deps.filer.call(token(caller), selector).await?;
    let next = tenants.last().filter(|_| more).map(|last| last.usage.name.clone());
    let page = api::TenantPage { tenants: tenants.iter().map(tenant_json).collect(), next };
    Ok(reply::json(StatusCode::OK, &page))
}

pub(super) async fn show(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
) -> Result<Reply, HttpError> {
    let tenant = find_tenant(app, caller, &path::decode(encoded_name)?).await?;
    Ok(reply::json(StatusCode::OK, &tenant_json(&tenant)))
}

pub(super) async fn create(
    app: &Arc<App>,
    caller: &Authenticated,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let key = idempotency::key(&request.head.headers)?;
    let api::CreateTenantRequest { name } = json::read(request.body).await?;
    let random = app.deps.random.as_ref();
    let tenant = TenantId::from_random(random.u128());
    let fingerprint = Fingerprint::new("create tenant").with(name.as_bytes()).finish();
    let change =
        Change::CreateTenant { name: name.clone(), tenant, root: EntryId::from_random(random.u128()) };
    tracing::info!(by = %admin_id, name, "tenant creation requested");
    let idempotency_key = key.map(|key| Idempotency { key, fingerprint });
    app.deps.filer.administer(token(caller), change, idempotency_key).await?;
    let created = find_tenant(app, caller, &name).await?;
    Ok(reply::json(StatusCode::CREATED, &tenant_json(&created)))
}

/// Deletes a tenant and all its data. `dry_run=true` only checks that this is possible, and returns the
/// tenant.
pub(super) async fn delete(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let name = path::decode(encoded_name)?;
    let dry_run = Query::parse(head.uri.query())?.flag("dry_run")?;
    if dry_run {
        let tenant = find_tenant(app, caller, &name).await?;
        let keys = app
            .deps
            .filer
            .call(
                token(caller),
                KeyQuery { tenant: tenant.usage.tenant, after: String::new(), limit: KEYS_PER_TENANT_MAX },
            )
            .await?;
        if keys.0.iter().any(|key| key.administrator) {
            let text = format!("tenant {name:?} cannot be deleted because it has an administrator key");
            return Err(HttpError::new(ErrorCode::PreconditionFailed, text));
        }
        return Ok(reply::json(StatusCode::OK, &tenant_json(&tenant)));
    }
    let fingerprint = Fingerprint::new("delete tenant").with(name.as_bytes());
    let tenant =
        change_by_name(app, caller, &name, fingerprint, head, |tenant| Change::DeleteTenant { tenant })
            .await?;
    tracing::info!(by = %admin_id, name = %name, %tenant, "tenant deleted");
    Ok(reply::json(StatusCode::ACCEPTED, &api::DeletedTenant { id: tenant }))
}

/// A change to a tenant's status or name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TenantChange {
    Suspend,
    Resume,
    Rename,
}

/// Suspends, resumes or renames a tenant.
pub(super) async fn change(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    change: TenantChange,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let name = path::decode(encoded_name)?;
    let (action, new_name) = match change {
        TenantChange::Suspend => ("suspend tenant", String::new()),
        TenantChange::Resume => ("resume tenant", String::new()),
        TenantChange::Rename => {
            ("rename tenant", json::read::<api::RenameTenantRequest>(request.body).await?.name)
        }
    };
    let fingerprint = Fingerprint::new(action).with(name.as_bytes()).with(new_name.as_bytes());
    let build_change = |tenant| match change {
        TenantChange::Suspend => Change::SuspendTenant { tenant },
        TenantChange::Resume => Change::ResumeTenant { tenant },
        TenantChange::Rename => Change::RenameTenant { tenant, name: new_name },
    };
    let tenant = change_by_name(app, caller, &name, fingerprint, &request.head, build_change).await?;
    tracing::info!(by = %admin_id, name = %name, %tenant, action, "tenant changed");
    let tenant = find_tenant(app, caller, &tenant.to_string()).await?;
    Ok(reply::json(StatusCode::OK, &tenant_json(&tenant)))
}

/// Applies a change to the named tenant and returns its ID. An idempotent retry gets the same ID, even if the
/// name has since been freed or reused.
async fn change_by_name(
    app: &App,
    caller: &Authenticated,
    name: &str,
    fingerprint: Fingerprint,
    head: &Parts,
    change: impl FnOnce(TenantId) -> Change,
) -> Result<TenantId, HttpError> {
    // The fingerprint covers the name as given, because the name may refer to another tenant on a retry.
    let idempotency_key =
        idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint: fingerprint.finish() });
    let resolved = match name.parse() {
        Ok(id) => Ok(id),
        Err(_) => find_tenant(app, caller, name).await.map(|tenant| tenant.usage.tenant),
    };
    let tenant = match &resolved {
        Ok(tenant) => *tenant,
        // This may be a retry of the request that freed the name. The filer recognises a retry by its
        // idempotency key. Otherwise the random ID matches no tenant, and the change fails.
        Err(missing) if missing.code == ErrorCode::NotFound && idempotency_key.is_some() => {
            TenantId::from_random(app.deps.random.u128())
        }
        Err(failure) => return Err(failure.clone().into()),
    };
    let changed = app.deps.filer.administer(token(caller), change(tenant), idempotency_key).await;
    let changed = changed.map_err(|failure| match resolved {
        Err(missing) if failure.code == ErrorCode::NotFound => missing,
        _ => failure,
    })?;
    Ok(changed.and_then(|id| TenantId::from_slice(&id)).unwrap_or(tenant))
}

/// Reads a quota from a request body.
pub(super) async fn read_quota(request: HttpRequest) -> Result<Quota, HttpError> {
    let api::SetQuotaRequest { hard_bytes, soft_bytes, hard_objects, soft_objects } =
        json::read(request.body).await?;
    Ok(Quota { hard_bytes, soft_bytes, hard_objects, soft_objects })
}

pub(super) async fn set_quota(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let quota = read_quota(request).await?;
    let tenant = find_tenant(app, caller, &path::decode(encoded_name)?).await?.usage.tenant;
    let Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = quota;
    tracing::info!(by = %admin_id, %tenant, hard_bytes, soft_bytes, hard_objects, soft_objects, "quota change requested");
    // Setting a quota is idempotent, so no key is needed.
    app.deps.filer.administer(token(caller), Change::SetQuota { tenant, quota }, None).await?;
    let tenant = find_tenant(app, caller, &tenant.to_string()).await?;
    Ok(reply::json(StatusCode::OK, &tenant_json(&tenant)))
}

async fn set_quota_count(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let api::SetQuotaCountRequest { count, .. } = json::read(request.body).await?;
    let is_distinct = count == api::QuotaCount::Distinct;
    let tenant = find_tenant(app, caller, &path::decode(encoded_name)?).await?.usage.tenant;
    tracing::info!(by = %admin_id, %tenant, is_distinct, "quota count change requested");
    // Each command counts a bounded number of the tenant's contents.
    loop {
        app.deps.filer.administer(token(caller), Change::SetQuotaCount { tenant, is_distinct }, None).await?;
        let changed = find_tenant(app, caller, &tenant.to_string()).await?;
        if changed.usage.distinct_bytes.is_some() == is_distinct {
            return Ok(reply::json(StatusCode::OK, &tenant_json(&changed)));
        }
    }
}

async fn show_rate_limits(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
) -> Result<Reply, HttpError> {
    // The lookup by name requires an administrator. The query of the state checks no access.
    let tenant = find_tenant(app, caller, &path::decode(encoded_name)?).await?.usage.tenant;
    let states = app.deps.filer.tenant_states(&[tenant]).await?;
    let limits = states.first().map(|state| state.limits).unwrap_or_default();
    Ok(reply::json(StatusCode::OK, &rate_limits_json(limits)))
}

async fn set_rate_limits(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let api::SetRateLimitsRequest { requests_per_s, read_bytes_per_s, write_bytes_per_s, .. } =
        json::read(request.body).await?;
    let limits = RateLimits { requests_per_s, read_bytes_per_s, write_bytes_per_s };
    let tenant = find_tenant(app, caller, &path::decode(encoded_name)?).await?.usage.tenant;
    app.deps.filer.administer(token(caller), Change::SetRateLimits { tenant, limits }, None).await?;
    tracing::info!(by = %admin_id, %tenant, requests_per_s, read_bytes_per_s, write_bytes_per_s, "rate limits set");
    Ok(reply::json(StatusCode::OK, &rate_limits_json(limits)))
}

/// Returns the ID of the named tenant, or by default the caller's. Only administrators may name another
/// tenant. Checks no other right.
pub(super) async fn managed_tenant(
    app: &App,
    caller: &Authenticated,
    identity: &Whoami,
    name: Option<&str>,
) -> Result<TenantId, Failure> {
    let own_tenant = identity.principal.tenant;
    match name
        .filter(|name| !name.is_empty() && *name != identity.tenant_name && name.parse() != Ok(own_tenant))
    {
        None => Ok(own_tenant),
        Some(name) => Ok(find_tenant(app, caller, name).await?.usage.tenant),
    }
}
