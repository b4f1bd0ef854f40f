//! Tenant administration routes.

use hay_api as api;
use hay_cluster_client::filer::{Change, KeyQuery, Quota, RateLimits, TenantSelector, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use http::StatusCode;

use super::call::Call;
use super::table::{Operation, serve, serve_custom};
use super::tree::find_tenant;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::tenant::{rate_limits_json, tenant_json};
use crate::message::reply::{HttpError, Reply};
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_TENANTS, list(call)),
        serve!(CREATE_TENANT, |call, identity, body| create(call, identity, body, TenantKind::Ordinary)),
        serve!(CREATE_PROVISIONER, |call, identity, body| create(
            call,
            identity,
            body,
            TenantKind::Provisioner
        )),
        serve!(SET_PROVISIONER, set_provisioner(call, identity, body)),
        serve!(GET_TENANT, show(call)),
        serve_custom!(DELETE_TENANT, |call| delete(call)),
        serve!(SET_QUOTA, set_quota(call, identity, body)),
        serve!(SET_QUOTA_COUNT, set_quota_count(call, identity, body)),
        serve!(GET_RATE_LIMITS, show_rate_limits(call)),
        serve!(SET_RATE_LIMITS, set_rate_limits(call, identity, body)),
        serve!(SUSPEND_TENANT, change(call, identity, TenantChange::Suspend)),
        serve!(RESUME_TENANT, change(call, identity, TenantChange::Resume)),
        serve!(RENAME_TENANT, |call, identity, body| change(call, identity, TenantChange::Rename(body.name))),
    ]
}

/// Lists tenants by name. `deleted=true` lists deleted tenants whose files are still being removed.
async fn list(call: Call<'_>) -> Result<api::TenantPage, HttpError> {
    let selector = match call.query.flag(api::DELETED) {
        true => TenantSelector::Deleted,
        false => {
            let limit = call.query.number(api::LIMIT);
            let after = call.query.text(api::AFTER).to_owned();
            TenantSelector::All { after, limit }
        }
    };
    let (tenants, more) = call.app.deps.filer.call(token(&call.caller), selector).await?;
    let next = tenants.last().filter(|_| more).map(|last| last.usage.name.clone());
    Ok(api::TenantPage { tenants: tenants.iter().map(tenant_json).collect(), next })
}

async fn show(call: Call<'_>) -> Result<api::Tenant, HttpError> {
    let tenant = find_tenant(call.app, &call.caller, call.name).await?;
    Ok(tenant_json(&tenant))
}

enum TenantKind {
    Ordinary,
    Provisioner,
}

async fn create(
    call: Call<'_>,
    identity: Whoami,
    body: api::CreateTenantRequest,
    kind: TenantKind,
) -> Result<api::Tenant, HttpError> {
    let Call { app, caller, .. } = call;
    let api::CreateTenantRequest { name } = body;
    let random = app.deps.random.as_ref();
    let tenant = TenantId::from_random(random.u128());
    let root = EntryId::from_random(random.u128());
    let (action, change) = match kind {
        TenantKind::Ordinary => ("create tenant", Change::CreateTenant { name: name.clone(), tenant, root }),
        TenantKind::Provisioner => {
            ("create provisioner", Change::CreateProvisioner { name: name.clone(), tenant, root })
        }
    };
    let fingerprint = Fingerprint::new(action).with(name.as_bytes()).finish();
    tracing::info!(by = %identity.principal.id, name, action, "tenant creation requested");
    let idempotency_key = call.idempotency(fingerprint);
    app.deps.filer.administer(token(&caller), change, idempotency_key).await?;
    let created = find_tenant(app, &caller, &name).await?;
    Ok(tenant_json(&created))
}

async fn set_provisioner(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetProvisionerRequest,
) -> Result<api::Tenant, HttpError> {
    let Call { app, caller, .. } = call;
    let tenant = find_tenant(app, &caller, call.name).await?.usage.tenant;
    let provisioner = match &body.provisioner {
        Some(name) => Some(find_tenant(app, &caller, name).await?.usage.tenant),
        None => None,
    };
    app.deps.filer.administer(token(&caller), Change::SetProvisioner { tenant, provisioner }, None).await?;
    tracing::info!(by = %identity.principal.id, %tenant, provisioner = body.provisioner, "provisioner set");
    let tenant = find_tenant(app, &caller, &tenant.to_string()).await?;
    Ok(tenant_json(&tenant))
}

/// Deletes a tenant and all its data. `dry_run=true` only checks that this is possible, and returns the
/// tenant.
async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, name, .. } = call;
    let principal = app.provisioner(&caller).await?.principal;
    let dry_run = call.query.flag(api::DRY_RUN);
    if dry_run {
        let tenant = find_tenant(app, &caller, name).await?;
        if tenant.suspended_ms.is_some() && !principal.administrator {
            let text =
                format!("tenant {name:?} is suspended; ask a cluster administrator to resume or delete it");
            return Err(HttpError::new(ErrorCode::Forbidden, text));
        }
        let keys = app
            .deps
            .filer
            .call(
                token(&caller),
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
    let tenant = change_by_name(call, fingerprint, |tenant| Change::DeleteTenant { tenant }).await?;
    tracing::info!(by = %principal.id, name, %tenant, "tenant deleted");
    Ok(reply::json(StatusCode::ACCEPTED, &api::DeletedTenant { id: tenant }))
}

/// A change to a tenant's status or name.
enum TenantChange {
    Suspend,
    Resume,
    Rename(String),
}

/// Suspends, resumes or renames a tenant.
async fn change(call: Call<'_>, identity: Whoami, change: TenantChange) -> Result<api::Tenant, HttpError> {
    let Call { app, caller, name, .. } = call;
    let action = match change {
        TenantChange::Suspend => "suspend tenant",
        TenantChange::Resume => "resume tenant",
        TenantChange::Rename(_) => "rename tenant",
    };
    let build: fn(TenantId, String) -> Change = match change {
        TenantChange::Suspend => |tenant, _| Change::SuspendTenant { tenant },
        TenantChange::Resume => |tenant, _| Change::ResumeTenant { tenant },
        TenantChange::Rename(_) => |tenant, name| Change::RenameTenant { tenant, name },
    };
    let new_name = match change {
        TenantChange::Suspend | TenantChange::Resume => String::new(),
        TenantChange::Rename(name) => name,
    };
    let fingerprint = Fingerprint::new(action).with(name.as_bytes()).with(new_name.as_bytes());
    let build_change = |tenant| build(tenant, new_name);
    let tenant = change_by_name(call, fingerprint, build_change).await?;
    tracing::info!(by = %identity.principal.id, name, %tenant, action, "tenant changed");
    let tenant = find_tenant(app, &caller, &tenant.to_string()).await?;
    Ok(tenant_json(&tenant))
}

/// Applies a change to the named tenant and returns its ID. An idempotent retry gets the same ID, even if the
/// name has since been freed or reused.
async fn change_by_name(
    call: Call<'_>,
    fingerprint: Fingerprint,
    change: impl FnOnce(TenantId) -> Change,
) -> Result<TenantId, HttpError> {
    let Call { app, ref caller, name, .. } = call;
    // The fingerprint covers the name as given, because the name may refer to another tenant on a retry.
    let idempotency_key = call.idempotency(fingerprint.finish());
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

pub(super) fn quota_from_json(body: api::SetQuotaRequest) -> Quota {
    let api::SetQuotaRequest { hard_bytes, soft_bytes, hard_objects, soft_objects } = body;
    Quota { hard_bytes, soft_bytes, hard_objects, soft_objects }
}

async fn set_quota(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetQuotaRequest,
) -> Result<api::Tenant, HttpError> {
    let Call { app, caller, .. } = call;
    let quota = quota_from_json(body);
    let tenant = find_tenant(app, &caller, call.name).await?.usage.tenant;
    let Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = quota;
    tracing::info!(by = %identity.principal.id, %tenant, hard_bytes, soft_bytes, hard_objects, soft_objects, "quota change requested");
    // Setting a quota is idempotent, so no key is needed.
    app.deps.filer.administer(token(&caller), Change::SetQuota { tenant, quota }, None).await?;
    let tenant = find_tenant(app, &caller, &tenant.to_string()).await?;
    Ok(tenant_json(&tenant))
}

async fn set_quota_count(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetQuotaCountRequest,
) -> Result<api::Tenant, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetQuotaCountRequest { count, .. } = body;
    let is_distinct = count == api::QuotaCount::Distinct;
    let tenant = find_tenant(app, &caller, call.name).await?.usage.tenant;
    tracing::info!(by = %identity.principal.id, %tenant, is_distinct, "quota count change requested");
    // Each command counts a bounded number of the tenant's contents.
    loop {
        app.deps
            .filer
            .administer(token(&caller), Change::SetQuotaCount { tenant, is_distinct }, None)
            .await?;
        let changed = find_tenant(app, &caller, &tenant.to_string()).await?;
        if changed.usage.distinct_bytes.is_some() == is_distinct {
            return Ok(tenant_json(&changed));
        }
    }
}

async fn show_rate_limits(call: Call<'_>) -> Result<api::RateLimits, HttpError> {
    // The lookup by name checks access. The query of the state checks no access.
    let tenant = find_tenant(call.app, &call.caller, call.name).await?.usage.tenant;
    let states = call.app.deps.filer.tenant_states(&[tenant]).await?;
    let limits = states.first().map(|state| state.limits).unwrap_or_default();
    Ok(rate_limits_json(limits))
}

async fn set_rate_limits(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetRateLimitsRequest,
) -> Result<api::RateLimits, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetRateLimitsRequest { requests_per_s, read_bytes_per_s, write_bytes_per_s, .. } = body;
    let limits = RateLimits { requests_per_s, read_bytes_per_s, write_bytes_per_s };
    let tenant = find_tenant(app, &caller, call.name).await?.usage.tenant;
    app.deps.filer.administer(token(&caller), Change::SetRateLimits { tenant, limits }, None).await?;
    tracing::info!(by = %identity.principal.id, %tenant, requests_per_s, read_bytes_per_s, write_bytes_per_s, "rate limits set");
    Ok(rate_limits_json(limits))
}

/// Returns the ID of the named tenant, or by default the caller's. Only administrators and provisioners
/// may name another tenant. Checks no other right.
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

/// Like [`managed_tenant`], for the parameter `tenant`.
pub(super) async fn selected_tenant(call: Call<'_>, identity: &Whoami) -> Result<TenantId, Failure> {
    managed_tenant(call.app, &call.caller, identity, call.query.optional(api::TENANT)).await
}
