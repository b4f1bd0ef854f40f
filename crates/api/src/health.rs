//! Sums up the status of the cluster.

use std::time::Duration;

use hay_common::limits::HEARTBEAT_DISCONNECT_GRACE;
use hay_common::units::{format_duration, pluralize};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::offsite::OffsiteStatus;
use crate::status::{ClusterStatus, VolumeServer};

/// The overall state of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    Healthy,
    /// All requests work, but the cluster tolerates fewer failures than it should.
    Degraded,
    /// Requests fail, or some data is unreadable.
    Critical,
}

impl Health {
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Critical => "critical",
        }
    }
}

impl ClusterStatus {
    /// Sets `health` and `health_reasons` from the other fields.
    pub fn assess(&mut self) {
        let (critical, degraded) = (self.critical_reasons(), self.degraded_reasons());
        self.health = Some(match (critical.is_empty(), degraded.is_empty()) {
            (false, _) => Health::Critical,
            (true, false) => Health::Degraded,
            (true, true) => Health::Healthy,
        });
        self.health_reasons = [critical, degraded].concat();
    }

    /// Makes an assessed status critical, because a full disk causes writes to be refused.
    pub fn report_refused_writes(&mut self, cause: &str) {
        self.health = Some(Health::Critical);
        self.health_reasons.insert(0, format!("writes are refused: {cause}"));
    }

    /// Whether the server with this address is on a machine that is down.
    pub fn is_in_outage(&self, address: &str) -> bool {
        self.outage.iter().flat_map(|outage| &outage.addresses).any(|down| down == address)
    }

    fn critical_reasons(&self) -> Vec<String> {
        let not_ready = self.not_ready.iter().map(|role| format!("{} not ready: {}", role.role, role.reason));
        let unreadable = self.degraded.then(|| "some data is unreadable; see the warnings".to_owned());
        not_ready.chain(unreadable).collect()
    }

    fn degraded_reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        // The effects of an outage include the under-replicated volumes.
        if let Some(outage) = &self.outage {
            reasons.push(outage.reason.clone());
        } else if let Some(count @ 1..) = self.volumes.as_ref().and_then(|counts| counts.under_replicated) {
            reasons.push(format!("{} under-replicated", pluralize(count.into(), "volume is", "volumes are")));
        }
        // Only the masters' leader knows which servers are alive.
        let servers = || self.nodes.iter().flatten().filter(|server| server.alive.is_some());
        let mut silent = servers()
            .filter(|server| server.volumes.max(server.shards) > Some(0) && is_silent(server))
            .filter(|server| !self.is_in_outage(&server.address));
        let is_unchecked = self.volumes.as_ref().is_some_and(|counts| counts.under_replicated.is_none());
        if let Some(VolumeServer { address, .. }) = silent.next() {
            reasons.push(match silent.count() {
                0 => format!("volume server {address} is not reporting"),
                others => format!("volume server {address} and {others} more are not reporting"),
            });
        } else if is_unchecked && self.outage.is_none() && servers().next().is_some() {
            reasons.push("the masters have not checked all volumes yet".to_owned());
        }
        if self.losses.as_ref().is_some_and(|losses| losses.is_auditing()) {
            reasons.push("the filers have not finished looking for lost files".to_owned());
        }
        for (role, members) in [("master", &self.masters), ("filer", &self.filers)] {
            let absent = members.iter().flatten().filter(|member| member.voter && member.problem.is_some());
            let absent = absent.filter(|member| !self.is_in_outage(&member.address));
            reasons.extend(absent.map(|member| format!("{role} {} is not available", member.address)));
        }
        if let Some(backups) = self.backups.as_ref().filter(|backups| backups.overdue) {
            let every = format_duration(backups.every_s.unwrap_or_default().saturating_mul(1_000));
            reasons.push(format!("the metadata backup that is scheduled every {every} is overdue"));
        }
        reasons.extend(self.offsite.iter().flat_map(OffsiteStatus::degraded_reasons));
        reasons
    }
}

fn is_silent(server: &VolumeServer) -> bool {
    server.last_heard_ms_ago.is_none_or(|ms| Duration::from_millis(ms) >= HEARTBEAT_DISCONNECT_GRACE)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn assess(fields: Value) -> (Health, Vec<String>) {
        let mut status = json!({
            "ready": true, "not_ready": [], "gateway": { "version": "", "buffer_bytes": 0, "buffer_peak_bytes": 0 },
        });
        status.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let mut status: ClusterStatus = serde_json::from_value(status).unwrap();
        status.assess();
        (status.health.unwrap(), status.health_reasons)
    }

    fn volumes(under_replicated: u32) -> Value {
        json!({ "writable": 1, "sealed": 5, "creating": 0, "lacking_copies": under_replicated, "lacking_copies_first": [] })
    }

    fn absent(voter: bool) -> Value {
        json!([{ "id": "1", "address": "f:1", "leader": false, "voter": voter, "problem": "refused" }])
    }

    #[test]
    fn warnings_and_absent_learners_leave_the_cluster_healthy() {
        let fields = json!({ "volumes": volumes(0), "warnings": ["a quota"], "filers": absent(false) });
        assert_eq!(assess(fields), (Health::Healthy, Vec::new()));
    }

    #[test]
    fn lost_redundancy_is_degraded() {
        let backups = json!({ "retained": 0, "every_s": 3600, "overdue": true });
        for (fields, reason) in [
            (json!({ "volumes": volumes(2) }), "2 volumes are under-replicated"),
            (json!({ "filers": absent(true) }), "filer f:1 is not available"),
            (json!({ "backups": backups }), "the metadata backup that is scheduled every 1 h is overdue"),
        ] {
            assert_eq!(assess(fields), (Health::Degraded, vec![reason.to_owned()]));
        }
    }

    #[test]
    fn silent_servers_with_data_and_unchecked_volumes_are_degraded() {
        let silent = "volume server v:1 is not reporting";
        for (last_heard_ms_ago, [held, shards], under_replicated, reason) in [
            (Some(900), [4, 0], Some(0), None),
            (Some(60_000), [0, 0], Some(0), None),
            (Some(3_000), [4, 0], Some(0), Some(silent)),
            (Some(3_000), [0, 1], Some(0), Some(silent)),
            (None, [4, 0], None, Some(silent)),
            (Some(900), [4, 0], None, Some("the masters have not checked all volumes yet")),
        ] {
            let server = json!({
                "node": hay_common::ids::NodeId::from_random(1), "address": "v:1", "rack": "", "zone": "",
                "tier": "hot", "alive": true, "last_heard_ms_ago": last_heard_ms_ago, "volumes": held,
                "shards": shards,
            });
            let mut counts = volumes(0);
            counts["lacking_copies"] = json!(under_replicated);
            let (health, reasons) = assess(json!({ "nodes": [server], "volumes": counts }));
            assert_eq!(reasons, Vec::from_iter(reason));
            assert_eq!(health, reason.map_or(Health::Healthy, |_| Health::Degraded));
        }
    }

    #[test]
    fn outage_replaces_the_reasons_of_its_own_servers() {
        let outage = |address: &str| {
            json!({
                "reason": "down", "machines": [], "addresses": [address], "effects": [], "next_step": "", "symptoms": [],
            })
        };
        let reasons = |address| {
            assess(json!({ "outage": outage(address), "volumes": volumes(2), "filers": absent(true) })).1
        };
        assert_eq!(reasons("f:1"), ["down"]);
        assert_eq!(reasons("g:1"), ["down", "filer f:1 is not available"]);
    }

    #[test]
    fn failing_requests_are_critical_and_come_first() {
        let not_ready = json!([{ "role": "master", "reason": "no quorum" }]);
        let (health, reasons) = assess(json!({ "not_ready": not_ready, "volumes": volumes(1) }));
        assert_eq!(health, Health::Critical);
        assert_eq!(reasons, ["master not ready: no quorum", "1 volume is under-replicated"]);
        assert_eq!(assess(json!({ "degraded": true })).0, Health::Critical);
    }
}
