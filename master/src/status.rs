//! Cluster status, readiness checks and operator warnings, as seen by one master.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::HEARTBEAT_GONE;
use hay_common::model::VolumeState;
use hay_common::units::counted;
use hay_consensus::GroupStatus;
use parking_lot::MutexGuard;

use crate::core::{MasterCore, tier_name};
use crate::error::describe;
use crate::info::{ClusterStatus, NodeInfo};
use crate::limits::{STATUS_VOLUMES_MAX, SURVEY_VOLUMES_AT_ONCE};
use crate::live::Live;
use crate::plan::{
    Excluded, Lacking, Strays, Survey, View, awaited, bucket_problems, excluded, gone, select, shortage,
    strays, survey, unknown,
};
use crate::state::{Node, State};

impl MasterCore {
    /// Checks that this master is working, either as the leader or as a follower of a known leader. For the
    /// whole cluster, see [`MasterCore::ready`].
    ///
    /// # Errors
    /// Returns a human-readable reason.
    pub fn serves(&self) -> Result<(), String> {
        let status = self.group.status();
        if let Some(problem) = status.problem() {
            return Err(problem);
        }
        if status.leading || status.is_led_by_another() {
            return Ok(());
        }
        Err(without_leader(&status))
    }

    /// Checks that this master is the leader and can lease a volume of every size class.
    ///
    /// # Errors
    /// Returns a human-readable reason.
    pub fn ready(&self) -> Result<(), String> {
        if !self.leads() {
            let status = self.group.status();
            return Err(match status.problem() {
                Some(problem) => format!("this master does not lead: {problem}"),
                None if status.is_led_by_another() => "this master does not lead".to_owned(),
                None => without_leader(&status),
            });
        }
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let view = self.view(&state, &live);
        match shortage(&view, &select(&view, &[], 0)) {
            None => Ok(()),
            Some(shortage) => Err(describe(&shortage)),
        }
    }

    /// Whether status requests should go to another master. If no leader is known, this master answers with
    /// what it has.
    pub(crate) fn is_led_by_another(&self) -> bool {
        !self.leads() && self.group.status().is_led_by_another()
    }

    /// The cluster's status, as seen by this master.
    pub fn status(&self) -> ClusterStatus {
        let not_ready = self.ready().err();
        let group = self.group.status();
        let replaced = *self.replaced.lock();
        // A follower's information about servers is stale or empty.
        let servers_unknown = !group.leading;
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let lacking = (!servers_unknown).then(|| self.lacking(&state, &mut live));
        let view = self.view(&state, &live);
        let nodes = state.nodes.iter().map(|(id, info)| {
            let known = live.node(*id).filter(|_| !servers_unknown);
            NodeInfo {
                id: *id,
                info: Node { tier: tier_name(&info.tier), ..info.clone() },
                alive: !servers_unknown && live.alive(*id, view.now),
                heard_ago: known.map(|node| view.now.saturating_sub(node.heard)),
                free_bytes: known.map_or(0, |node| node.disk_free_bytes),
                reserve_bytes: known.map_or(0, |node| node.reserve_bytes),
                total_bytes: known.map_or(0, |node| node.total_bytes),
                volumes: known.map_or(0, |node| node.volumes.count()),
                no_new_volumes: excluded(&view, *id)
                    .filter(|_| !servers_unknown)
                    .map(|why| in_words(&view, *id, why)),
            }
        });
        let (mut creating, mut writable) = (0, 0);
        for (_, volume) in state.open_volumes() {
            match volume.state {
                VolumeState::Creating => creating += 1,
                VolumeState::Writable | VolumeState::Sealed => writable += 1,
            }
        }
        let all = u32::try_from(state.volumes.len()).unwrap_or(u32::MAX);
        let survey = lacking.map(|lacking| survey(&view, &lacking)).unwrap_or_default();
        let unmapped_data = !servers_unknown && has_unmapped_data(&view);
        let degraded = survey.unreadable > 0 || unmapped_data || !servers_unknown && cold_tier_fails(&view);
        ClusterStatus {
            degraded,
            unmapped_data,
            cluster: self.key.cluster(),
            nodes: nodes.collect(),
            volumes: (creating, writable, all - creating - writable),
            durability: self.durability,
            not_ready,
            servers_unknown,
            replicas: state.configuration.replicas,
            warnings: warnings(&view, &group, replaced, &survey),
            survey,
            group,
        }
    }

    /// Advances the survey by one step and returns its state, which may be incomplete; see
    /// [`MasterCore::look_through`].
    pub(crate) fn lacking(&self, state: &State, live: &mut Live) -> MutexGuard<'_, Lacking> {
        let mut lacking = self.lacking.lock();
        let news = live.take_news();
        let looked_at = lacking.look(&self.view(state, live), news, SURVEY_VOLUMES_AT_ONCE);
        metrics::counter!("hay_master_volumes_surveyed_total").increment(looked_at as u64);
        lacking
    }

    /// Runs the survey to completion. It yields between steps so that heartbeats and leases are served,
    /// because a new term or a returning server can require rechecking a million volumes.
    pub(crate) async fn look_through(&self) {
        while self.leads() && !self.look_on() {
            tokio::task::yield_now().await;
        }
    }

    fn look_on(&self) -> bool {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let lacking = self.lacking(&state, &mut live);
        lacking.is_through(&self.view(&state, &live))
    }

    /// Advances the survey and, if it is complete, updates the metrics and returns the volumes due for a
    /// catch-up repair. Otherwise returns `None`.
    pub(crate) fn measure(&self) -> Option<Vec<VolumeId>> {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let mut lacking = self.lacking(&state, &mut live);
        let view = self.view(&state, &live);
        if !lacking.is_through(&view) {
            return None;
        }
        let seen = survey(&view, &lacking);
        tell(seen.lacking as f64, seen.differing as f64);
        if std::mem::replace(&mut lacking.unreadable_logged, seen.unreadable) != seen.unreadable {
            match seen.unreadable {
                0 => tracing::info!("all volumes are readable again"),
                count => tracing::error!(count, first = listed(&seen), "volumes are unreadable"),
            }
        }
        Some(lacking.uneven(&view))
    }

    /// Resets the volume gauges, which only the leader reports.
    pub(crate) fn forget_figures() {
        tell(0.0, 0.0);
    }

    /// Logs a warning if new volumes get only one replica although several servers are registered.
    pub(crate) fn warn_of_replicas(&self) {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        // Only servers that have reported can be told apart from further directories of one process.
        let processes = live.nodes().count() - live.extra_directories();
        if let Some(warning) = one_copy(state.configuration.replicas, processes) {
            tracing::warn!("{warning}");
        }
    }
}

fn tell(lacking: f64, differing: f64) {
    metrics::gauge!("hay_master_volumes_lacking").set(lacking);
    metrics::gauge!("hay_master_volumes_differing").set(differing);
}

/// Explains why there is no leader, as far as this master knows.
fn without_leader(status: &GroupStatus) -> String {
    let (answering, all) = status.voters_heard(HEARTBEAT_GONE);
    if answering * 2 > all {
        return format!("no master leads yet: {answering} of {all} masters answer");
    }
    format!(
        "no majority: {answering} of {all} masters answer. What is stored is read, and written to volumes that are leased; \
         nothing new is made until more masters are back"
    )
}

fn in_words(view: &View<'_>, node: NodeId, why: Excluded) -> String {
    match why {
        Excluded::Silent => "it is not heard".to_owned(),
        Excluded::Draining => {
            "it is a retired directory, and its volumes move to other directories".to_owned()
        }
        Excluded::NoRoom => "its disk is full up to its free-space reserve, or nearly".to_owned(),
        Excluded::Broken(volumes) => format!(
            "{volumes} volumes have failed there by its own fault: look at its log and its disk, and start it again; what \
             is damaged then too, repair (`hay volume repair`)"
        ),
        Excluded::Suspected => match view.live.accusation(node) {
            Some(said) => {
                let ago = view.now.saturating_sub(said.at).as_secs();
                format!("{ago} s ago {} said: {}", view.state.peer(said.by).address, said.reason)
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

fn one_copy(replicas: u8, servers: usize) -> Option<String> {
    (replicas == 1 && servers > 1).then(|| {
        format!(
            "a new volume is kept on one server only, of {servers}: what a disk loses is lost. Give all masters --replicas 2"
        )
    })
}

/// Conditions that need an operator's attention even though the cluster may be working.
fn warnings(view: &View<'_>, group: &GroupStatus, replaced: Option<u8>, survey: &Survey) -> Vec<String> {
    let replicas = view.state.configuration.replicas;
    let problem = group.problem().filter(|_| group.leading);
    let replaced = replaced.filter(|before| *before != replicas);
    let crowded = (survey.crowded > 0).then(|| {
        format!(
            "{} volumes have copies that share a zone or a rack though there are servers elsewhere",
            survey.crowded
        )
    });
    let differing = survey.differing_first.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let differing = (survey.differing > 0).then(|| {
        format!(
            "the copies of {} sealed volumes hold different needles, the first: {differing}. They should have completed each other by \
             now: `hay volume repair` of each does it where its servers have room; what differs after that, look into",
            survey.differing
        )
    });
    // Only the leader receives heartbeats.
    let (gone, strays) = if group.leading { (gone(view), strays(view)) } else { Default::default() };
    let unknown = if group.leading { unknown(view) } else { Vec::new() };
    let gone = (!gone.is_empty()).then(|| {
        format!(
            "not heard, and without any volume: {}. Start them again, or take them out of the list: `hay cluster forget-server`",
            gone.join(", ")
        )
    });
    let first = [
        (survey.unreadable > 0).then(|| unreadable(survey)),
        (!unknown.is_empty()).then(|| never_made(&unknown)),
        problem.map(|problem| format!("the leading master: {problem}")),
        one_copy(replicas, servers_in_use(view).saturating_sub(view.live.extra_directories())),
        replaced.map(|before| {
            format!(
                "a new volume is kept on {replicas} servers since this master leads, and was on {before} before: if nobody \
                 changed that, --replicas is not the same for all masters"
            )
        }),
        crowded,
        differing,
        merged(view).filter(|_| group.leading),
        gone,
    ];
    let in_bucket = if group.leading { bucket_problems(view) } else { Vec::new() };
    first
        .into_iter()
        .flatten()
        .chain(in_bucket)
        .chain(strays.iter().map(|strays| left_over(view, strays)))
        .collect()
}

/// Whether a server holds needles in a volume that is not in the map.
fn has_unmapped_data(view: &View<'_>) -> bool {
    let has_needles = |id: VolumeId| {
        view.live.nodes().any(|(_, known)| known.volumes.get(id).is_some_and(|report| report.needles > 0))
    };
    unknown(view).into_iter().any(has_needles)
}

/// Whether the cold tier holds volumes, and its bucket fails or has lost objects.
fn cold_tier_fails(view: &View<'_>) -> bool {
    let is_used = |node: NodeId| view.state.is_bucket_server(node) && view.state.held_count(node) > 0;
    view.live.nodes().any(|(node, _)| is_used(node)) && !bucket_problems(view).is_empty()
}

/// The ids of the first unreadable volumes.
fn listed(survey: &Survey) -> String {
    let first: Vec<String> = survey.unreadable_first.iter().map(ToString::to_string).collect();
    let more = if survey.unreadable > first.len() { ", …" } else { "" };
    format!("{}{more}", first.join(", "))
}

fn unreadable(survey: &Survey) -> String {
    format!(
        "no intact replica is available for {}: {}. Files stored there may be unreadable. `hay volume show ID` gives the \
         cause; bring back the missing servers or disks. `hay fsck --cluster` lists the affected contents",
        counted(survey.unreadable as u64, "volume", "volumes"),
        listed(survey)
    )
}

/// The warning about mixed volumes. Lists them, and any absent members that they are waiting for.
fn merged(view: &View<'_>) -> Option<String> {
    let mixed = &view.state.mixed;
    let first: Vec<String> = mixed.iter().take(STATUS_VOLUMES_MAX).map(ToString::to_string).collect();
    let more = if mixed.len() > first.len() { ", …" } else { "" };
    let awaited: Vec<String> = awaited(view, SURVEY_VOLUMES_AT_ONCE).into_iter().collect();
    let wait = match awaited.is_empty() {
        true => String::new(),
        false => format!(
            ". They wait for {}: bring back what is missing there. Only if it is lost for good: `hay volume repair --all --without SERVER`",
            awaited.join(", ")
        ),
    };
    (!mixed.is_empty()).then(|| {
        format!(
            "the copies of {} volumes that were adopted or merged may each hold what no other has: {}{more}. They complete each \
             other by themselves, and none gives way to another before{wait}",
            mixed.len(),
            first.join(", ")
        )
    })
}

fn never_made(unknown: &[VolumeId]) -> String {
    let first: Vec<String> = unknown.iter().take(STATUS_VOLUMES_MAX).map(ToString::to_string).collect();
    let more = if unknown.len() > first.len() { ", …" } else { "" };
    format!(
        "volume servers have volumes that these masters know nothing of, {} in all: {}{more}. What is stored there can't be read. If the masters \
         that made them are lost for good, have them entered: `hay cluster adopt-volumes --dry-run`. If not, start those masters with \
         their own directories in the place of these",
        unknown.len(),
        first.join(", ")
    )
}

fn left_over(view: &View<'_>, strays: &Strays) -> String {
    let Strays { node, count, first, bytes } = strays;
    let first: Vec<String> = first.iter().map(ToString::to_string).collect();
    let more = if *count > first.len() { ", …" } else { "" };
    let why = match view.state.passed_over.is_empty() {
        true => "They are what repairs gave up or replaced, and are never deleted by themselves",
        // Two volumes with the same id may both hold data, and readers can reach only one.
        false => {
            "They are what repairs gave up or replaced, or OTHER VOLUMES of the masters before these, whose numbers were given again: what \
             is in those can't be read. `hay cluster adopt-volumes --merge --dry-run` says how they become readable. Delete none before"
        }
    };
    format!(
        "{} keeps files of {count} volumes that are no copies of them any more, {} MiB: {}{more}. {why}",
        view.state.peer(*node).address,
        bytes >> 20,
        first.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::ids::MemberId;
    use hay_consensus::{GroupCounters, GroupMember};

    use super::*;
    use crate::plan::Policy;
    use crate::state::Node;

    /// The status of member 1 of three. `heard` gives the seconds since each other member answered.
    fn group(leader: Option<u64>, heard: [Option<u64>; 2]) -> GroupStatus {
        let member = |(at, ago): (usize, Option<u64>)| GroupMember {
            id: MemberId(at as u64 + 1),
            address: format!("master-{at}"),
            voter: true,
            lag: None,
            heard_ago: ago.map(Duration::from_secs),
            problem: None,
        };
        let address = leader.map(|id| format!("master-{}", id - 1));
        GroupStatus {
            member: MemberId(1),
            leading: false,
            leader: leader.map(MemberId),
            leader_address: address.unwrap_or_default(),
            formation: None,
            forming: None,
            full: false,
            term: 3,
            applied: None,
            last_log_index: None,
            snapshot: None,
            members: [None, heard[0], heard[1]].into_iter().enumerate().map(member).collect(),
            stopped: None,
            counters: GroupCounters::default(),
        }
    }

    #[test]
    fn a_leader_that_is_left_alone_does_not_send_to_itself_and_says_what_is_missing() {
        let alone = group(Some(1), [Some(60), None]);
        assert!(!alone.is_led_by_another(), "it still names itself");
        assert!(without_leader(&alone).starts_with("no majority: 1 of 3 masters answer"));
        assert!(group(Some(2), [Some(0), None]).is_led_by_another());
        assert!(!group(None, [None, None]).is_led_by_another());
        assert_eq!(
            without_leader(&group(None, [Some(1), None])),
            "no master leads yet: 2 of 3 masters answer"
        );
    }

    #[test]
    fn what_an_operator_should_look_at_is_said_though_it_works() {
        fn told(state: &State, group: &GroupStatus, replaced: Option<u8>, survey: &Survey) -> Vec<String> {
            let (live, policy) = (Live::default(), Policy::default());
            warnings(
                &View { state, live: &live, now: Duration::ZERO, policy: &policy },
                group,
                replaced,
                survey,
            )
        }
        let mut state = State::default();
        let leading = GroupStatus { leading: true, ..group(Some(1), [Some(0), Some(0)]) };
        assert_eq!(told(&state, &leading, None, &Survey::default()), Vec::<String>::new());
        for n in 0..2 {
            let info = Node { address: format!("server-{n}"), ..Node::default() };
            state.nodes.insert(NodeId::from_random(n), info);
        }
        let full = GroupStatus { full: true, ..leading };
        let survey =
            Survey { crowded: 3, differing: 1, differing_first: vec![VolumeId(7)], ..Survey::default() };
        let told = told(&state, &full, Some(2), &survey);
        let expected =
            ["its disk is full", "--replicas 2", "was on 2 before", "3 volumes have copies", "the first: 7"];
        assert_eq!(told.len(), expected.len());
        assert!(told.iter().zip(expected).all(|(told, part)| told.contains(part)), "{told:?}");
    }
}
