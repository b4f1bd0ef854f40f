//! Cluster status, readiness checks and operator warnings, as seen by one master.

use hay_common::cluster::{ClusterStatus, NodeStatus};
use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::{Durability, VolumeState};
use hay_common::units::{format_duration, pluralize};
use hay_consensus::GroupStatus;
use parking_lot::MutexGuard;

use crate::core::MasterCore;
use crate::error::describe_shortage;
use crate::format::comma_list;
use crate::limits::{STATUS_VOLUMES_MAX, SURVEY_STEP_VOLUMES};
use crate::live::LiveState;
use crate::operations::gauges::publish_volume_gauges;
use crate::plan::{
    Excluded, HealthTracker, StaleReplicas, Survey, View, absent_mixed_members, bucket_problems,
    bucket_warning, dead_empty_servers, disk_warnings, excluded, foreign_shard_warnings, hung_disks,
    link_warnings, missing_servers, retired_shards_warning, returned_volumes, salvage_problem, select,
    server_usage, shortage, stale_replicas, storage_full, survey, survival, unknown_volumes,
    unmapped_volumes,
};
use crate::state::State;

impl MasterCore {
    /// Checks that this master is working, either as the leader or as a follower of a known leader. For the
    /// whole cluster, see [`MasterCore::ready`].
    ///
    /// # Errors
    /// Returns a human-readable reason.
    pub fn check_health(&self) -> Result<(), String> {
        let status = self.group.status();
        if let Some(problem) = status.problem() {
            return Err(problem);
        }
        if status.leading || status.has_other_leader() {
            return Ok(());
        }
        Err(status.no_leader_reason("master"))
    }

    /// Checks that this master is the leader and can lease a volume of every size class.
    ///
    /// # Errors
    /// Returns a human-readable reason.
    pub fn ready(&self) -> Result<(), String> {
        let status = self.group.status();
        // A damaged master that is alone stays the leader, but refuses every command.
        if let Some(problem) = status.problem().filter(|_| status.integrity.damage.is_some()) {
            return Err(problem);
        }
        if !self.is_leader() {
            return Err(match status.problem() {
                Some(problem) => format!("this master is not the leader: {problem}"),
                None if status.has_other_leader() => "this master is not the leader".to_owned(),
                None => status.no_leader_reason("master"),
            });
        }
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let view = self.view(&state, &live);
        match shortage(&view, &select(&view, &[], 0)) {
            None => Ok(()),
            Some(shortage) => Err(describe_shortage(&shortage)),
        }
    }

    /// Whether status requests should go to another master. If no leader is known, this master answers with
    /// what it has.
    pub(crate) fn has_other_leader(&self) -> bool {
        !self.is_leader() && self.group.status().has_other_leader()
    }

    /// The cluster's status, as seen by this master.
    pub fn status(&self) -> ClusterStatus {
        let not_ready = self.ready().err();
        let group = self.group.status();
        let previous_replicas = *self.previous_replicas.lock();
        // A follower's information about servers is stale or empty.
        let servers_unknown = !group.leading;
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let health = (!servers_unknown).then(|| self.advance_survey(&state, &mut live));
        let view = self.view(&state, &live);
        let nodes = state.nodes.iter().map(|(id, info)| {
            let live_node = live.node(*id).filter(|_| !servers_unknown);
            let volumes = match live_node.filter(|_| live.is_reporting(*id, view.now)) {
                Some(node) => node.volumes.count(),
                None => state.volume_count_on(*id),
            };
            let silence = live_node.map(|node| view.now.saturating_sub(node.last_heartbeat));
            NodeStatus {
                node: *id,
                address: info.address.clone(),
                host: live_node.map_or(&info.host, |node| &node.host).clone(),
                shards: state.coding.volumes_on(*id).len() as u32,
                rack: info.rack.clone(),
                zone: info.zone.clone(),
                tier: info.tier.name().to_owned(),
                alive: !servers_unknown && live.alive(*id, view.now),
                last_heard_ms_ago: silence.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                free_bytes: live_node.map_or(0, |node| node.disk_free_bytes),
                reserve_bytes: live_node.map_or(0, |node| node.reserve_bytes),
                total_bytes: live_node.map_or(0, |node| node.total_bytes),
                volumes: u32::try_from(volumes).unwrap_or(u32::MAX),
                no_new_volumes: excluded(&view, *id)
                    .filter(|_| !servers_unknown)
                    .map(|reason| exclusion_reason(&view, *id, reason)),
                usage: live_node.and_then(|_| server_usage(&view, *id)),
            }
        });
        let (mut creating, mut writable) = (0, 0);
        for (_, volume) in state.open_volumes() {
            match volume.state {
                VolumeState::Creating => creating += 1,
                VolumeState::Writable | VolumeState::Sealed => writable += 1,
            }
        }
        let total = u32::try_from(state.volumes.len()).unwrap_or(u32::MAX);
        let survival = health.as_ref().map(|health| survival(&view, health));
        let survey = health.map(|health| survey(&view, &health)).unwrap_or_default();
        let unmapped_data = !servers_unknown && has_unmapped_data(&view);
        let degraded = survey.unreadable > 0 || unmapped_data || !servers_unknown && cold_tier_fails(&view);
        ClusterStatus {
            degraded,
            unmapped_data,
            survival,
            hung_disks: if servers_unknown { Vec::new() } else { hung_disks(&view) },
            storage_full: (!servers_unknown).then(|| storage_full(&view)).flatten(),
            background_jobs: self.job_board.status(),
            cluster: self.key.cluster(),
            nodes: nodes.collect(),
            volumes_creating: creating,
            volumes_writable: writable,
            volumes_sealed: total - creating - writable,
            durability: match self.durability {
                Durability::Sync => "sync".to_owned(),
                Durability::Async => "async".to_owned(),
            },
            not_ready,
            servers_unknown,
            replicas: state.configuration.replicas.into(),
            replicas_overridden: state.maintenance.overridden_replicas.is_some(),
            warnings: warnings(&view, &group, previous_replicas, &survey),
            volumes_under_replicated: u32::try_from(survey.under_replicated).unwrap_or(u32::MAX),
            survey_provisional: survey.is_provisional,
            first_under_replicated: survey.first_under_replicated,
            masters_problem: group.problem(),
            raft_term: group.term,
            raft_applied: group.applied.map_or(0, |at| at.index),
            metadata_warnings: [group.integrity.warnings, group.faults].concat(),
            metadata_scrubbed_ms: group.integrity.last_scrub_ms,
            masters: group.members,
        }
    }

    /// Advances the survey by one step and returns its state, which may be incomplete; see
    /// [`MasterCore::finish_survey`].
    pub(crate) fn advance_survey(
        &self,
        state: &State,
        live: &mut LiveState,
    ) -> MutexGuard<'_, HealthTracker> {
        let mut health = self.health.lock();
        let changed = live.take_changed_volumes();
        let checked = health.update(&self.view(state, live), changed, SURVEY_STEP_VOLUMES);
        metrics::counter!("hay_master_volumes_surveyed_total").increment(checked as u64);
        health
    }

    /// Runs the survey to completion. It yields between steps so that heartbeats and leases are served,
    /// because a new term or a returning server can require rechecking a million volumes.
    pub(crate) async fn finish_survey(&self) {
        while self.is_leader() && !self.step_survey() {
            tokio::task::yield_now().await;
        }
    }

    /// Advances the survey by one step. Returns whether it is complete.
    pub(crate) fn step_survey(&self) -> bool {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let health = self.advance_survey(&state, &mut live);
        health.is_complete(&self.view(&state, &live))
    }

    /// Advances the survey and, if it is complete, updates the metrics and returns the volumes due for a
    /// catch-up repair. Otherwise returns `None`.
    pub(crate) fn publish_survey(&self) -> Option<Vec<VolumeId>> {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let mut health = self.advance_survey(&state, &mut live);
        let view = self.view(&state, &live);
        if !health.is_complete(&view) {
            return None;
        }
        let summary = survey(&view, &health);
        publish_volume_gauges(&summary);
        if std::mem::replace(&mut health.unreadable_logged, summary.unreadable) != summary.unreadable {
            match summary.unreadable {
                0 => tracing::info!("all volumes are readable again"),
                count => tracing::error!(count, first = unreadable_ids(&summary), "volumes are unreadable"),
            }
        }
        Some(health.due_for_catch_up(&view))
    }

    /// Logs a warning if new volumes get only one replica although several servers are registered.
    pub(crate) fn warn_if_unreplicated(&self) {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        // Several directories of one process count as one server. Only their reports reveal the process, so
        // servers that have not reported are left out.
        let processes = live.nodes().count() - live.extra_directories();
        if let Some(warning) = single_replica_warning(state.configuration.replicas, processes) {
            tracing::warn!("{warning}");
        }
    }
}

fn exclusion_reason(view: &View<'_>, node: NodeId, reason: Excluded) -> String {
    match reason {
        Excluded::Unresponsive => "it is not sending heartbeats".to_owned(),
        Excluded::Draining if view.state.maintenance.draining.contains(&node) => {
            "it is being drained".to_owned()
        }
        Excluded::Draining => {
            "it is a retired directory, and its volumes move to other directories".to_owned()
        }
        Excluded::ReadOnly => "its file system is read-only".to_owned(),
        Excluded::NoSpace => "its free space is at or near the reserve".to_owned(),
        Excluded::Broken(volumes) => format!(
            "{volumes} of its volumes have failed because of local faults; check its log and disk, and \
             restart it"
        ),
        Excluded::Suspected if view.live.is_disk_hung(node) => "its disk does not respond".to_owned(),
        Excluded::Suspected => match view.live.last_failure_report(node) {
            Some(report) => {
                let ago = view.now.saturating_sub(report.at).as_secs();
                format!(
                    "{} reported {ago} s ago: {}",
                    view.state.peer(report.reporter).address,
                    report.reason
                )
            }
            None => "it failed as a replica".to_owned(),
        },
    }
}

/// Counts the registered servers, except directories that were retired or replaced.
fn servers_in_use(view: &View<'_>) -> usize {
    let is_used = |node: NodeId| view.live.node(node).is_some() || view.tiering().is_none();
    view.state.nodes.keys().filter(|node| is_used(**node)).count()
}

fn single_replica_warning(replicas: u8, servers: usize) -> Option<String> {
    (replicas == 1 && servers > 1).then(|| {
        format!(
            "new volumes have only one replica although there are {servers} servers, so a disk failure \
             loses data; run `hay volume set-replicas 2 --all`"
        )
    })
}

/// Conditions that need an operator's attention even though the cluster may be working.
fn warnings(
    view: &View<'_>,
    group: &GroupStatus,
    previous_replicas: Option<u8>,
    survey: &Survey,
) -> Vec<String> {
    let replicas = view.state.configuration.replicas;
    let problem = group.problem().filter(|_| group.leading);
    let previous_replicas = previous_replicas.filter(|before| *before != replicas);
    let poorly_spread = (survey.poorly_spread > 0).then(|| {
        format!(
            "{} volumes have replicas in the same zone or rack although servers are available elsewhere",
            survey.poorly_spread
        )
    });
    let divergent = comma_list(&survey.first_divergent);
    let divergent = (survey.divergent > 0).then(|| {
        format!(
            "the replicas of {} sealed volumes still hold different needles after automatic catch-up, \
             starting with: {divergent}. Run `hay volume repair` for each, with enough free space on its \
             servers, and investigate any that still differ",
            survey.divergent
        )
    });
    let incomplete = (survey.incomplete > 0).then(|| {
        format!(
            "every replica of {} may lack needles, as after a power loss, starting with: {}. `hay fsck \
             --cluster` shows whether any file is affected, and `hay volume abandon ID` accepts the loss",
            pluralize(survey.incomplete as u64, "volume", "volumes"),
            comma_list(&survey.first_incomplete)
        )
    });
    // Only the leader receives heartbeats.
    let (dead_empty_servers, stale_replicas) =
        if group.leading { (dead_empty_servers(view), stale_replicas(view)) } else { Default::default() };
    let unknown = if group.leading { unknown_volumes(view) } else { Vec::new() };
    let dead_empty_servers = (!dead_empty_servers.is_empty()).then(|| {
        format!(
            "these volume servers are down and hold no volumes: {}. Restart them, or remove them with `hay \
             cluster forget-server`",
            dead_empty_servers.join(", ")
        )
    });
    let general_warnings = [
        // The way back comes before the warnings that offer to abandon data.
        group.leading.then(|| missing_servers_warning(view)).flatten(),
        (survey.unreadable > 0).then(|| unreadable_warning(survey)),
        (!unknown.is_empty()).then(|| unknown_volumes_warning(&unknown)),
        returned_volumes_warning(view).filter(|_| group.leading),
        problem.map(|problem| format!("master leader: {problem}")),
        single_replica_warning(replicas, servers_in_use(view).saturating_sub(view.live.extra_directories())),
        previous_replicas.map(|before| {
            format!(
                "the replica count for new volumes changed from {before} to {replicas} when this master \
                 became the leader; if unintended, check that all masters have the same --replicas"
            )
        }),
        poorly_spread,
(survey.sharing_hosts > 0).then(|| format!("{} replicas that share a host; add a host or free space on another, and run `hay volume balance`", pluralize(survey.sharing_hosts as u64, "volume has", "volumes have"))),
(survey.misplaced_stripes > 0).then(|| format!("{} too many shards on one host, rack or zone; they move once another host has space", pluralize(survey.misplaced_stripes as u64, "coded volume has", "coded volumes have"))),
divergent, incomplete,
        mixed_warning(view).filter(|_| group.leading), retired_shards_warning(view).filter(|_| group.leading),
        dead_empty_servers,
        bucket_warning(view).filter(|_| group.leading),
        repair_estimate(view).filter(|_| group.leading),
    ];
    let storage_warnings = if group.leading {
        [disk_warnings(view), link_warnings(view), bucket_problems(view), foreign_shard_warnings(view)]
            .concat()
    } else {
        Vec::new()
    };
    general_warnings
        .into_iter()
        .flatten()
        .chain(storage_warnings)
        .chain(stale_replicas.iter().map(|stale_replicas| stale_replicas_warning(view, stale_replicas)))
        .collect()
}

fn missing_servers_warning(view: &View<'_>) -> Option<String> {
    let servers = missing_servers(view);
    (!servers.is_empty()).then(|| {
        format!(
            "these volume servers are down and still hold data: {}. Start them again with their disks. On \
             Kubernetes, if `helm rollback` or scaling removed their pods, restore the replica count: their \
             claims still hold the data, so do not delete them",
            servers.join(", ")
        )
    })
}

fn repair_estimate(view: &View<'_>) -> Option<String> {
    let time_left = view.live.repairs.time_left(view.now).filter(|time| !time.is_zero())?;
    let time_left = format_duration(time_left.as_secs().saturating_mul(1_000));
    Some(format!("at their current rate, the repairs need another {time_left}"))
}

/// Whether a server holds needles in a volume that is not in the map.
fn has_unmapped_data(view: &View<'_>) -> bool {
    let has_needles = |id: VolumeId| {
        view.live
            .nodes()
            .any(|(_, live_node)| live_node.volumes.get(id).is_some_and(|report| report.needles > 0))
    };
    unknown_volumes(view).into_iter().any(has_needles)
        || unmapped_volumes(view).keys().any(|id| !view.state.losses.abandoned.contains_key(id))
}

/// Whether the cold tier holds volumes, and its bucket fails or has lost objects.
fn cold_tier_fails(view: &View<'_>) -> bool {
    let is_used = |node: NodeId| view.state.is_bucket_server(node) && view.state.volume_count_on(node) > 0;
    view.live.nodes().any(|(node, _)| is_used(node)) && !bucket_problems(view).is_empty()
}

/// The ids of the first unreadable volumes.
fn unreadable_ids(survey: &Survey) -> String {
    let first_ids: Vec<String> = survey.first_unreadable.iter().map(ToString::to_string).collect();
    let more = if survey.unreadable > first_ids.len() { ", …" } else { "" };
    format!("{}{more}", first_ids.join(", "))
}

fn unreadable_warning(survey: &Survey) -> String {
    format!(
        "no intact replica is available for {}: {}. `hay volume show ID` gives the cause, and `hay lost --all` lists \
         any affected files. Bring back the missing servers or disks. Only if they are permanently lost, accept the \
         loss with `hay volume abandon --all`",
        pluralize(survey.unreadable as u64, "volume", "volumes"),
        unreadable_ids(survey)
    )
}

/// The warning about mixed volumes. Lists them, and any absent members that they are waiting for.
fn mixed_warning(view: &View<'_>) -> Option<String> {
    let mixed = &view.state.mixed;
    let first_ids: Vec<String> = mixed.iter().take(STATUS_VOLUMES_MAX).map(ToString::to_string).collect();
    let more = if mixed.len() > first_ids.len() { ", …" } else { "" };
    let absent_members: Vec<String> = absent_mixed_members(view, SURVEY_STEP_VOLUMES).into_iter().collect();
    let wait = match absent_members.is_empty() {
        true => String::new(),
        false => format!(
            ". Waiting for {}: restore the missing servers or files, or, if they are permanently lost, run \
             `hay volume repair --all --lost-server SERVER`",
            absent_members.join(", ")
        ),
    };
    (!mixed.is_empty()).then(|| {
        format!(
            "{} adopted or merged volumes are mixed, so each replica may hold needles that no other has: \
             {}{more}. Their replicas are reconciled automatically, and none is replaced until then{wait}",
            mixed.len(),
            first_ids.join(", ")
        )
    })
}

fn unknown_volumes_warning(unknown: &[VolumeId]) -> String {
    let first_ids: Vec<String> = unknown.iter().take(STATUS_VOLUMES_MAX).map(ToString::to_string).collect();
    let more = if unknown.len() > first_ids.len() { ", …" } else { "" };
    format!(
        "volume servers hold {} volumes that are not in the volume map: {}{more}. Their data is unreadable. \
         If the masters that created them are permanently lost, start with `hay cluster adopt-volumes \
         --dry-run`. Otherwise start those masters with their original directories instead of these",
        unknown.len(),
        first_ids.join(", ")
    )
}

fn returned_volumes_warning(view: &View<'_>) -> Option<String> {
    let returned = returned_volumes(view);
    let more = if returned.len() > STATUS_VOLUMES_MAX { ", …" } else { "" };
    (!returned.is_empty()).then(|| {
        format!(
            "volume servers hold files of {}: {}{more}. The files are kept, and `hay cluster adopt-volumes` makes \
             their data readable again",
            pluralize(returned.len() as u64, "abandoned volume", "abandoned volumes"),
            comma_list(returned.iter().take(STATUS_VOLUMES_MAX))
        )
    })
}

fn stale_replicas_warning(view: &View<'_>, stale_replicas: &StaleReplicas) -> String {
    let StaleReplicas { node, count, first_ids, bytes, may_predate_masters } = stale_replicas;
    let first: Vec<String> = first_ids.iter().map(ToString::to_string).collect();
    let more = if *count > first.len() { ", …" } else { "" };
    let problem = first_ids.iter().find_map(|id| salvage_problem(view, *id));
    let reason = if *may_predate_masters {
        // Two volumes with the same id may both hold data, and readers can reach only one.
        "They were either left by repairs, or are DIFFERENT VOLUMES from earlier masters whose ids were reused, and \
         whose data is unreadable. Do not delete them; start with `hay cluster adopt-volumes --merge --dry-run`"
    } else if view.policy.healing.after.is_none() && !view.is_draining(*node) {
        "They were left by repairs. Automatic repair is off, so run `hay cluster adopt-volumes --merge` to remove them"
    } else {
        problem.as_deref().unwrap_or(
            "They were left by repairs. Once their volumes are healthy, the replicas copy any needles that they lack, \
             and the files are deleted automatically",
        )
    };
    format!(
        "{} holds stale replica files of {count} volumes ({} MiB): {}{more}. {reason}",
        view.state.peer(*node).address,
        bytes >> 20,
        first.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::cluster::GroupMember;
    use hay_common::ids::MemberId;
    use hay_consensus::GroupCounters;

    use super::*;
    use crate::plan::Policy;
    use crate::state::Node;

    /// The status of member 1 of three. `silence` gives the seconds since each other member answered.
    fn group(leader: Option<u64>, silence: [Option<u64>; 2]) -> GroupStatus {
        let member = |(at, ago): (usize, Option<u64>)| GroupMember {
            id: MemberId(at as u64 + 1),
            address: format!("master-{at}"),
            leader: leader == Some(at as u64 + 1),
            voter: true,
            lag: None,
            since_last_contact: ago.map(Duration::from_secs),
            problem: None,
        };
        let address = leader.map(|id| format!("master-{}", id - 1));
        GroupStatus {
            member: MemberId(1),
            leading: false,
            leader: leader.map(MemberId),
            leader_address: address.unwrap_or_default(),
            group_id: None,
            bootstrap_wait: None,
            disk_full: false,
            term: 3,
            applied: None,
            last_log_index: None,
            snapshot: None,
            members: [None, silence[0], silence[1]].into_iter().enumerate().map(member).collect(),
            stopped: None,
            integrity: hay_consensus::Integrity::default(),
            faults: Vec::new(),
            counters: GroupCounters::default(),
        }
    }

    #[test]
    fn isolated_leader_reports_lost_quorum() {
        let alone = group(Some(1), [Some(60), None]);
        assert!(!alone.has_other_leader(), "it still reports itself as the leader");
        let isolated = "master master-0 cannot reach a quorum: it gets no answer from master-1, master-2.";
        assert!(alone.no_leader_reason("master").starts_with(isolated));
        assert!(group(Some(2), [Some(0), None]).has_other_leader());
        assert!(!group(None, [None, None]).has_other_leader());
        assert_eq!(
            group(None, [Some(1), None]).no_leader_reason("master"),
            "master master-0 hears no leader yet: 2 of 3 masters respond"
        );
    }

    #[test]
    fn status_lists_operator_warnings() {
        fn warnings_for(
            state: &State,
            group: &GroupStatus,
            previous_replicas: Option<u8>,
            survey: &Survey,
        ) -> Vec<String> {
            let (live, policy) = (LiveState::default(), Policy::default());
            warnings(
                &View { state, live: &live, now: Duration::ZERO, wall_ms: 0, policy: &policy },
                group,
                previous_replicas,
                survey,
            )
        }
        let mut state = State::default();
        let leading = GroupStatus { leading: true, ..group(Some(1), [Some(0), Some(0)]) };
        assert_eq!(warnings_for(&state, &leading, None, &Survey::default()), Vec::<String>::new());
        for n in 0..2 {
            let info = Node { address: format!("server-{n}"), ..Node::default() };
            state.nodes.insert(NodeId::from_random(n), info);
        }
        let full = GroupStatus { disk_full: true, ..leading };
        let survey = Survey {
            poorly_spread: 3,
            divergent: 1,
            first_divergent: vec![VolumeId(7)],
            ..Survey::default()
        };
        let found = warnings_for(&state, &full, Some(2), &survey);
        let expected = [
            "the disk is full",
            "set-replicas 2",
            "changed from 2",
            "3 volumes have replicas",
            "starting with: 7",
        ];
        assert_eq!(found.len(), expected.len());
        assert!(found.iter().zip(expected).all(|(warning, part)| warning.contains(part)), "{found:?}");
    }
}
