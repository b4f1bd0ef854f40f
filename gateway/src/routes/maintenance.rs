//! Administrative routes for drains, maintenance windows, balancing and replica counts. Each action is logged
//! with its caller.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{MAINTENANCE_WINDOW_MAX, REPLICA_CHANGE_VOLUMES_MAX, REPLICAS_MAX};
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};

use super::admin::volume_id;
use super::call::{Call, serve};
use super::table::Operation;
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_MAINTENANCE_STATUS, status(call)),
        serve!(OPEN_MAINTENANCE_WINDOW, set_window(call, true)),
        serve!(END_MAINTENANCE_WINDOW, set_window(call, false)),
        serve!(DRAIN_SERVER, drain(call)),
        serve!(BALANCE_VOLUMES, balance(call)),
        serve!(SET_REPLICAS, set_replicas(call)),
    ]
}

fn window_seconds_max() -> usize {
    usize::try_from(MAINTENANCE_WINDOW_MAX.as_secs()).unwrap_or(usize::MAX)
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<MaintenanceStatus, HttpError> {
    app.administrator(&caller).await?;
    Ok(app.deps.master.maintenance_status().await?)
}

async fn set_window(call: Call<'_>, open: bool) -> Result<MaintenanceWindow, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = call.query()?;
    let seconds = if open {
        query.required("seconds", "specify the length of the window, as in seconds=1800")?;
        Some(query.seconds("seconds", 1, 1, window_seconds_max())? as u64)
    } else {
        None
    };
    let master = &call.app.deps.master;
    let window = if query.flag("dry_run")? {
        // This fails if the masters have no leader, or if the leader is too old.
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
    let query = call.query()?;
    let usage = "specify the volume server by ID or address, as in server=10.0.0.1:7002";
    let server = query.required("server", usage)?;
    let (cancel, dry_run) = (query.flag("cancel")?, query.flag("dry_run")?);
    if !dry_run {
        tracing::info!(by = %admin_id, server, cancel, "drain requested");
    }
    Ok(call.app.deps.master.drain(server, cancel, dry_run).await?)
}

async fn balance(call: Call<'_>) -> Result<Balance, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = call.query()?;
    let (cancel, dry_run) = (query.flag("cancel")?, query.flag("dry_run")?);
    if !dry_run {
        tracing::info!(by = %admin_id, cancel, "balancing requested");
    }
    Ok(call.app.deps.master.balance(cancel, dry_run).await?)
}

async fn set_replicas(call: Call<'_>) -> Result<ReplicaChange, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = call.query()?;
    query.required("replicas", "specify the replica count, as in replicas=2")?;
    let replicas = u8::try_from(query.count("replicas", 1, REPLICAS_MAX)?).unwrap_or(u8::MAX);
    let volumes = query.required("volumes", "specify the volumes, as in volumes=3,4 or volumes=all")?;
    let (ids, dry_run) = (volume_ids(volumes)?, query.flag("dry_run")?);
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
