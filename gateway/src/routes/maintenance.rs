//! Administrative routes for drains, maintenance windows, balancing and replica counts. Each action is logged
//! with its caller.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{MAINTENANCE_WINDOW_MAX, REPLICA_CHANGE_VOLUMES_MAX, REPLICAS_MAX};
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};
use http::StatusCode;

use super::admin::volume_id;
use super::table::{AccessLevel, Call, DRY_RUN, Operation, Parameter, handler};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;

const MAINTENANCE: &str = "/api/nfs/cluster/maintenance";

pub(super) fn operations() -> Vec<Operation> {
    let server = Parameter::text("server", "The volume server's ID or address.");
    let cancel = Parameter::flag("cancel", "Stops the work instead of starting it.");
    let seconds = Parameter::number("seconds", 1, window_seconds_max(), "Time until the window ends.");
    let replicas = Parameter::number("replicas", 1, REPLICAS_MAX, "The new replica count.");
    let volumes = Parameter::text(
        "volumes",
        "Up to 1,000 volume IDs separated by commas, or `all` for all existing and future volumes.",
    );
    vec![
        Operation::get(MAINTENANCE, "getMaintenanceStatus", AccessLevel::Administrator)
            .handler(handler!(call => status(call)))
            .json_response::<MaintenanceStatus>(200)
            .summary("Returns the progress of repair, drains and balancing, and the maintenance window.")
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post(MAINTENANCE, "openMaintenanceWindow", AccessLevel::Administrator)
            .handler(handler!(call => set_window(call, true)))
            .json_response::<MaintenanceWindow>(200)
            .summary(
                "Holds back the replacement of absent volume servers, and automatic balancing, for a time.",
            )
            .query([seconds.required(), DRY_RUN])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::delete(MAINTENANCE, "endMaintenanceWindow", AccessLevel::Administrator)
            .handler(handler!(call => set_window(call, false)))
            .json_response::<MaintenanceWindow>(200)
            .summary("Ends the maintenance window.")
            .query([DRY_RUN])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/servers/drain", "drainServer", AccessLevel::Administrator)
            .handler(handler!(call => drain(call)))
            .json_response::<Drain>(200)
            .summary("Starts moving all replicas off a volume server, without lowering redundancy.")
            .query([server.required(), cancel, DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/balance", "balanceVolumes", AccessLevel::Administrator)
            .handler(handler!(call => balance(call)))
            .json_response::<Balance>(200)
            .summary(
                "Starts evening out the servers of each tier, and spreading replicas over zones, racks and hosts.",
            )
            .query([cancel, DRY_RUN])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/replicas", "setReplicas", AccessLevel::Administrator)
            .handler(handler!(call => set_replicas(call)))
            .json_response::<ReplicaChange>(200)
            .summary("Changes the replica count of volumes. Replicas are added or deleted in the background.")
            .query([replicas.required(), volumes.required(), DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
    ]
}

fn window_seconds_max() -> usize {
    usize::try_from(MAINTENANCE_WINDOW_MAX.as_secs()).unwrap_or(usize::MAX)
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.administrator(&caller).await?;
    Ok(reply::json(StatusCode::OK, &app.deps.master.maintenance_status().await?))
}

async fn set_window(call: Call<'_>, open: bool) -> Result<Reply, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = Query::parse(call.query())?;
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
    Ok(reply::json(StatusCode::OK, &window))
}

async fn drain(call: Call<'_>) -> Result<Reply, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = Query::parse(call.query())?;
    let usage = "specify the volume server by ID or address, as in server=10.0.0.1:7002";
    let server = query.required("server", usage)?;
    let (cancel, dry_run) = (query.flag("cancel")?, query.flag("dry_run")?);
    if !dry_run {
        tracing::info!(by = %admin_id, server, cancel, "drain requested");
    }
    Ok(reply::json(StatusCode::OK, &call.app.deps.master.drain(server, cancel, dry_run).await?))
}

async fn balance(call: Call<'_>) -> Result<Reply, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = Query::parse(call.query())?;
    let (cancel, dry_run) = (query.flag("cancel")?, query.flag("dry_run")?);
    if !dry_run {
        tracing::info!(by = %admin_id, cancel, "balancing requested");
    }
    Ok(reply::json(StatusCode::OK, &call.app.deps.master.balance(cancel, dry_run).await?))
}

async fn set_replicas(call: Call<'_>) -> Result<Reply, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let query = Query::parse(call.query())?;
    query.required("replicas", "specify the replica count, as in replicas=2")?;
    let replicas = u8::try_from(query.count("replicas", 1, REPLICAS_MAX)?).unwrap_or(u8::MAX);
    let volumes = query.required("volumes", "specify the volumes, as in volumes=3,4 or volumes=all")?;
    let (ids, dry_run) = (volume_ids(volumes)?, query.flag("dry_run")?);
    if !dry_run {
        tracing::info!(by = %admin_id, replicas, volumes, "replica count change requested");
    }
    let change = call.app.deps.master.set_replicas(ids.as_deref(), replicas, dry_run).await?;
    Ok(reply::json(StatusCode::OK, &change))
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
