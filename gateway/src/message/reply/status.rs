//! Converts the status of the masters and filers to the API's types.

use hay_api as api;
use hay_cluster_client::filer::{
    FilerStatus, GarbageStatus, MergerStatus, OffsiteStatus, ReconcilerTotals, StagingStatus,
};
use hay_common::cluster::{ClusterStatus, NodeStatus};

use super::machines::{Machine, voting_machine};
use super::tenant::tenant_usage_json;

pub(crate) fn master_status_json(status: &ClusterStatus) -> api::MasterStatus {
    api::MasterStatus {
        raft_term: status.raft_term,
        raft_applied: status.raft_applied,
        durability: status.durability.clone(),
        problem: status.masters_problem.clone(),
        scrubbed_ms: status.metadata_scrubbed_ms,
    }
}

pub(crate) fn volume_counts_json(status: &ClusterStatus) -> api::VolumeCounts {
    api::VolumeCounts {
        writable: status.volumes_writable,
        sealed: status.volumes_sealed,
        creating: status.volumes_creating,
        under_replicated: Some(status.volumes_under_replicated)
            .filter(|count| !status.servers_unknown && (*count > 0 || !status.survey_provisional)),
        under_replicated_sample: status.first_under_replicated.clone(),
    }
}

pub(crate) fn volume_server_json(
    node: &NodeStatus,
    cluster: &ClusterStatus,
    machines: &[Machine<'_>],
) -> api::VolumeServer {
    // Only a leading master receives heartbeats.
    let is_known = !cluster.servers_unknown;
    api::VolumeServer {
        node: node.node,
        address: node.address.clone(),
        host: node.host.clone(),
        rack: node.rack.clone(),
        zone: node.zone.clone(),
        tier: node.tier.clone(),
        alive: is_known.then_some(node.alive),
        last_heard_ms_ago: node.last_heard_ms_ago.filter(|_| is_known),
        free_bytes: is_known.then_some(node.free_bytes),
        free_space_reserve_bytes: is_known.then_some(node.reserve_bytes),
        total_bytes: is_known.then_some(node.total_bytes),
        volumes: is_known.then_some(node.volumes),
        shards: is_known.then_some(node.shards),
        no_new_volumes: node.no_new_volumes.clone(),
        voting_machine: voting_machine(machines, node),
    }
}

pub(crate) fn filer_status_json(filer: &FilerStatus) -> api::FilerStatus {
    api::FilerStatus {
        raft_term: filer.raft_term,
        raft_applied: filer.raft_applied,
        log_time_ms: filer.log_time_ms,
        durability: filer.durability.clone(),
        path_index_mode: filer.path_index_mode.clone(),
        tenants: filer.tenants.iter().map(tenant_usage_json).collect(),
        contents_owned: filer.contents_owned,
        references: filer.references,
        copies: filer.copies,
        copy_bytes: filer.copy_bytes,
        delete_queue: filer.delete_queue,
        manifests_unpublished: filer.manifests_unpublished,
        manifests_draining: filer.manifests_draining,
        sessions: filer.sessions,
        garbage: gc_status_json(&filer.garbage),
        staging: staging_status_json(&filer.staging),
        merger: merger_status_json(&filer.merger),
        reconciler: reconciler_status_json(filer.reconciler),
        problem: filer.filers_problem.clone(),
        scrubbed_ms: filer.metadata_scrubbed_ms,
    }
}

/// Returns `None` if the store has no copy, and fetches nothing.
pub(crate) fn offsite_status_json(status: OffsiteStatus, now_ms: u64) -> Option<api::OffsiteStatus> {
    let point_age_ms = status.point_ms.map(|point_ms| now_ms.saturating_sub(point_ms));
    (status.url.is_some() || status.unfetched > 0).then_some(api::OffsiteStatus {
        url: status.url,
        point_ms: status.point_ms,
        point_age_ms,
        point_age_ms_max: status.point_age_ms_max,
        overdue: !status.is_stopped && point_age_ms > Some(status.point_age_ms_max),
        unreadable: status.unreadable,
        problem: status.problem,
        unfetched: status.unfetched,
        unfetched_bytes: status.unfetched_bytes,
        fetch_problem: status.fetch_problem,
        stopped: status.is_stopped,
        key_unconfirmed: status.is_key_unconfirmed,
    })
}

fn staging_status_json(staging: &StagingStatus) -> api::StagingStatus {
    api::StagingStatus {
        bytes_max: staging.bytes_max,
        contents: staging.contents,
        bytes: staging.bytes,
        problem: non_empty(&staging.problem),
    }
}

fn gc_status_json(garbage: &GarbageStatus) -> api::GcStatus {
    api::GcStatus {
        grace_ms: garbage.grace_ms,
        oldest_ms: garbage.oldest_ms,
        marked: garbage.marked,
        marked_bytes: garbage.marked_bytes,
        deleted: garbage.collected,
        deleted_bytes: garbage.collected_bytes,
        blocked: garbage.blocked,
        problem: non_empty(&garbage.problem),
    }
}

fn merger_status_json(merger: &MergerStatus) -> api::MergerStatus {
    api::MergerStatus {
        running: merger.running,
        scanned: merger.scanned,
        merged: merger.merged,
        merged_bytes: merger.merged_bytes,
        ended_ms: merger.ended_ms,
        problem: non_empty(&merger.problem),
    }
}

fn reconciler_status_json(status: ReconcilerTotals) -> api::ReconcilerStatus {
    api::ReconcilerStatus {
        needles: status.needles,
        orphans: status.orphans,
        removed: status.removed,
        copies: status.copies,
        lost: status.lost,
        last_ms: status.last_ms,
    }
}

fn non_empty(problem: &str) -> Option<String> {
    (!problem.is_empty()).then(|| problem.to_owned())
}
