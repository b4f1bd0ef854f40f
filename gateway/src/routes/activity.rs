//! The busiest tenants and callers of all gateways.

use hay_api as api;
use hay_cluster_client::filer::activity::{ActivityRow, WINDOW, by_tenant};
use hay_cluster_client::filer::requests::GetActivity;

use super::call::Call;
use super::table::{Operation, serve};
use crate::identity::auth::token;
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_ACTIVITY, activity(call))]
}

async fn activity(call: Call<'_>) -> Result<api::Activity, HttpError> {
    let limit = call.query.number(api::LIMIT);
    let found = call.app.deps.filer.call(token(&call.caller), GetActivity {}).await?;
    let mut body = api::Activity::default();
    body.window_s = WINDOW.as_secs();
    body.gateways = found.gateways;
    body.tenants = by_tenant(&found.rows).into_iter().take(limit).map(row_json).collect();
    body.callers =
        found.rows.into_iter().filter(|row| row.sender.caller.is_some()).take(limit).map(row_json).collect();
    Ok(body)
}

fn row_json(ActivityRow { sender, counts }: ActivityRow) -> api::ActivityRow {
    let mut row = api::ActivityRow::default();
    row.tenant = sender.tenant;
    row.tenant_name = sender.tenant_name;
    row.caller = sender.caller;
    row.requests = counts.requests;
    row.client_errors = counts.client_errors;
    row.server_errors = counts.server_errors;
    row.throttled = counts.throttled;
    row.received_bytes = counts.received_bytes;
    row.sent_bytes = counts.sent_bytes;
    row.latency_max_us = counts.latency_max_us;
    row.latency_mean_us = counts.latency_sum_us / counts.timed.max(1);
    row
}
