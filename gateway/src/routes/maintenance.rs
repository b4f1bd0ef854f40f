//! Administrative routes for drains, maintenance windows, balancing and replica counts. Each action is logged
//! with its caller.

use std::time::Duration;

use hay_api as api;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::REPLICA_CHANGE_VOLUMES_MAX;
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};

use super::admin::volume_id;
use super::call::Call;
use super::table::{Operation, serve};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_MAINTENANCE_STATUS, status(call)),
        serve!(OPEN_MAINTENANCE_WINDOW, set_window(call)),
        serve!(END_MAINTENANCE_WINDOW, set_window(call)),
        serve!(DRAIN_SERVER, drain(call)),
        serve!(BALANCE_VOLUMES, balance(call)),
        serve!(SET_REPLICAS, set_replicas(call)),
    ]
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<MaintenanceStatus, HttpError> {
    app.administrator(&caller).await?;
    Ok(app.deps.master.maintenance_status().await?)
}

/// Opens a window of `seconds=`. The endpoint that ends the window has no such parameter.
async fn set_window(call: Call<'_>) -> Result<MaintenanceWindow, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let seconds = call.query.optional_number(api::WINDOW_SECONDS).map(|seconds| seconds as u64);
    let master = &call.app.deps.master;
    let window = if call.query.flag(api::DRY_RUN) {
        // This fails if the masters have no leader.
        master.maintenance_status().await?;
        MaintenanceWindow { remaining_ms: seconds.map(|seconds| seconds * 1_000) }
    } else {
        tracing::info!(by = %admin_id, seconds = seconds.unwrap_or(0), "maintenance window change requested");
        master.set_window(seconds.map(Duration::from_secs)).await?
    };
    Ok(window)
}

async fn drain(call: Call<'_>) -> Result<Drain, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let server = call.query.text(api::SERVER);
    let cancel = call.query.flag(api::CANCEL);
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, server, cancel, "drain requested");
    }
    Ok(call.app.deps.master.drain(server, cancel, dry_run).await?)
}

async fn balance(call: Call<'_>) -> Result<Balance, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let cancel = call.query.flag(api::CANCEL);
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, cancel, "balancing requested");
    }
    Ok(call.app.deps.master.balance(cancel, dry_run).await?)
}

async fn set_replicas(call: Call<'_>) -> Result<ReplicaChange, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let replicas = u8::try_from(call.query.number(api::REPLICAS)).unwrap_or(u8::MAX);
    let volumes = call.query.text(api::VOLUMES);
    let ids = volume_ids(volumes)?;
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, replicas, volumes, "replica count change requested");
    }
    let change = call.app.deps.master.set_replicas(ids.as_deref(), replicas, dry_run).await?;
    Ok(change)
}

/// Parses a list of volume IDs. Returns `None` for `all`.
fn volume_ids(text: &str) -> Result<Option<Vec<VolumeId>>, Failure> {
    if text == "all" {
        return Ok(None);
    }
    if text.split(',').count() > REPLICA_CHANGE_VOLUMES_MAX {
        let message =
            format!("more than {REPLICA_CHANGE_VOLUMES_MAX} volumes are named; use several requests");
        return Err(Failure::new(ErrorCode::InvalidArgument, message));
    }
    text.split(',').map(volume_id).collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_all_selects_all_volumes() {
        assert_eq!(volume_ids("all"), Ok(None));
        assert_eq!(volume_ids("3,4"), Ok(Some(vec![VolumeId(3), VolumeId(4)])));
        let too_many = vec!["3"; REPLICA_CHANGE_VOLUMES_MAX + 1].join(",");
        for invalid in ["", ",", "3,", "3,all", "-1", &too_many] {
            assert_eq!(volume_ids(invalid).unwrap_err().code, ErrorCode::InvalidArgument, "{invalid}");
        }
    }
}
