//! The metrics from which alerts learn which roles run and who leads them.

use std::time::Duration;

use hay_consensus::GroupStatus;
use metrics::{counter, gauge};

/// How often the status of a group is copied into its gauges.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Reports that this process runs `role`, such as `volume server`.
pub fn publish_role(role: &str) {
    gauge!("hay_role_info", "role" => role.replace(' ', "-")).set(1);
    // Prometheus sees no increase in a counter that first appears with the value 1.
    let rare_events: &[&'static str] = match role {
        "master" => &["hay_master_moves_committed_total", "hay_master_moves_failed_total"],
        "volume server" => &[
            "hay_volume_replica_failures_total",
            "hay_volume_compactions_failed_total",
            "hay_volume_fill_bytes_total",
        ],
        _ => &[],
    };
    for name in rare_events.iter().chain(&["hay_rpc_auth_failures_total"]) {
        counter!(*name).increment(0);
    }
}

/// Reports the leadership and Raft membership of a master or filer until the process exits.
pub fn watch_group(role: &'static str, status: impl Fn() -> GroupStatus + Send + 'static) {
    tokio::spawn(async move {
        loop {
            publish_group(role, &status());
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    });
}

fn publish_group(role: &'static str, status: &GroupStatus) {
    gauge!("hay_leader", "role" => role).set(u8::from(status.leading));
    // Filers on PostgreSQL have no Raft log, and neither has a member that still waits for its group.
    if status.last_log_index.is_none() {
        return;
    }
    let voters = || status.members.iter().filter(|member| member.voter);
    let is_voter = voters().any(|member| member.id == status.member);
    gauge!("hay_raft_is_voter", "group" => role).set(u8::from(is_voter));
    gauge!("hay_raft_voters", "group" => role).set(voters().count() as f64);
    gauge!("hay_raft_term", "group" => role).set(status.term as f64);
}
