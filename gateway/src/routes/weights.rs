//! Administrative routes for the weights that are stored with tenants.

use hay_api as api;
use hay_cluster_client::filer::{Change, Usage, Whoami};

use super::call::Call;
use super::table::{Operation, serve};
use super::tree::find_tenant;
use crate::app::App;
use crate::identity::auth::token;
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_TENANT_WEIGHT, show(call)), serve!(SET_TENANT_WEIGHT, set(call, identity, body))]
}

async fn show(call: Call<'_>) -> Result<api::TenantWeight, HttpError> {
    // The query of the state checks no access.
    call.app.administrator(&call.caller).await?;
    let tenant = find_tenant(call.app, &call.caller, call.name).await?.usage;
    let states = call.app.deps.filer.tenant_states(&[tenant.tenant]).await?;
    Ok(weight_json(call.app, &tenant, states.first().and_then(|state| state.weight)))
}

async fn set(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetTenantWeightRequest,
) -> Result<api::TenantWeight, HttpError> {
    let Call { app, caller, .. } = call;
    let weight = body.weight;
    let tenant = find_tenant(app, &caller, call.name).await?.usage;
    app.deps
        .filer
        .administer(token(&caller), Change::SetWeight { tenant: tenant.tenant, weight }, None)
        .await?;
    tracing::info!(by = %identity.principal.id, tenant = %tenant.tenant, weight, "weight set");
    Ok(weight_json(app, &tenant, weight))
}

fn weight_json(app: &App, tenant: &Usage, weight: Option<u32>) -> api::TenantWeight {
    let configured = app.reads.weights.for_tenant(tenant.tenant, &tenant.name);
    api::TenantWeight { weight, effective_weight: weight.unwrap_or(configured) }
}
