//! Conclusions from the members' probe reports: whether a member is unfit to lead, and which faults an operator
//! should know of. No I/O.
//!
//! A member is *sick* if other voters would lead much better. A fault that all share makes none of them sick.
//!
//! A member is sick if another voter has sound links to a quorum without it, and either the member has no such
//! quorum, or its syncs take over 200 ms and five times as long as that quorum's. A sync time is the median of the
//! last five, or the age of an unfinished sync if that is longer. While one member's disk seems slow, every member
//! times a sync in each round.
//!
//! A member is also sick if its free space is below its reserve, and a connected quorum has at least 16 MiB above
//! theirs. The margin keeps disks that hover around the reserve from causing elections. A slow leader does not stand
//! down for successors that are all short of space.

use std::collections::BTreeSet;
use std::time::Duration;

use hay_common::disk::SYNC_SLOW;
use openraft::{BasicNode, Membership};

use super::pre_vote::is_quorum;
use crate::limits::{SICK_SYNC_RATIO, SUCCESSOR_SYNC_MAX};
use crate::network::probe::{FreeSpace, Link, Reports};

/// Why a member is sick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sickness {
    /// It cannot exchange large messages with a quorum in both directions.
    Network,
    /// A quorum of other voters syncs much faster.
    Disk,
    /// Its free space is below the reserve, and a quorum of other voters has ample space.
    Space,
}

/// Whether a member's disk is known to be too slow for an election.
pub(crate) fn votes_too_slowly(reports: &Reports, member: u64) -> bool {
    reports.get(&member).is_some_and(|report| report.syncs.expected() >= SUCCESSOR_SYNC_MAX)
}

/// Whether a member's free space is known to be below its reserve.
pub(crate) fn is_short_of_space(reports: &Reports, member: u64) -> bool {
    reports.get(&member).is_some_and(|report| report.free_space == FreeSpace::Short)
}

/// A group's members and their recent reports.
pub(crate) struct GroupView<'a> {
    pub(crate) membership: &'a Membership<u64, BasicNode>,
    pub(crate) reports: &'a Reports,
}

impl GroupView<'_> {
    fn link(&self, from: u64, to: u64) -> Option<Link> {
        self.reports.get(&from)?.links.get(&to).copied()
    }

    fn both_links(&self, one: u64, other: u64) -> [Option<Link>; 2] {
        [self.link(one, other), self.link(other, one)]
    }

    fn has_ample_space(&self, member: u64) -> bool {
        self.reports.get(&member).is_some_and(|report| report.free_space == FreeSpace::Ample)
    }

    /// The voters that `is_eligible` accepts, and that are known to have sound links to a quorum of such voters.
    fn successors(&self, is_eligible: impl Fn(u64) -> bool) -> Vec<u64> {
        let voters = self.membership.voter_ids().filter(|id| !votes_too_slowly(self.reports, *id));
        let eligible: Vec<u64> = voters.filter(|id| is_eligible(*id)).collect();
        let has_quorum = |candidate: &u64| {
            let follows =
                |id: &u64| id == candidate || self.both_links(*candidate, *id) == [Some(Link::Sound); 2];
            is_quorum(self.membership, &eligible.iter().copied().filter(follows).collect())
        };
        eligible.iter().copied().filter(has_quorum).collect()
    }

    /// Whether, and why, `member` is sick. What is unknown never makes it sick.
    pub(crate) fn diagnose(&self, member: u64) -> Option<Sickness> {
        let may_work =
            |id: &u64| self.both_links(member, *id).into_iter().flatten().all(|link| link == Link::Sound);
        let has_quorum = is_quorum(self.membership, &self.membership.voter_ids().filter(may_work).collect());
        if !has_quorum && !self.successors(|id| id != member).is_empty() {
            return Some(Sickness::Network);
        }
        // With less than a quorum, further writes would use up the reserves that deletes need.
        let is_short = is_short_of_space(self.reports, member);
        if is_short && !self.successors(|id| self.has_ample_space(id)).is_empty() {
            return Some(Sickness::Space);
        }
        let own = self.reports.get(&member)?.syncs.expected();
        let is_faster = |id: u64| {
            self.reports.get(&id).is_some_and(|report| report.pessimistic_latency < own / SICK_SYNC_RATIO)
        };
        // A slow leader is better than one that refuses writes.
        let is_no_worse = |id: u64| is_short || !is_short_of_space(self.reports, id);
        (own > SYNC_SLOW && self.successors(is_faster).into_iter().any(is_no_worse)).then_some(Sickness::Disk)
    }

    /// Whether `member` is short of space, and another voter is known to have ample space.
    pub(crate) fn has_less_space_than_another(&self, member: u64) -> bool {
        is_short_of_space(self.reports, member)
            && self.membership.voter_ids().any(|id| self.has_ample_space(id))
    }

    /// The lowest sync latency among the voters that report.
    pub(crate) fn common_latency(&self) -> Duration {
        let latency = |id: u64| Some(self.reports.get(&id)?.syncs.latency);
        self.membership.voter_ids().filter_map(latency).min().unwrap_or_default()
    }

    /// Counts the running members to which `member` has this kind of link. A member runs if any probe reaches it,
    /// or its own probes arrive.
    pub(crate) fn count_links(&self, member: u64, kind: Link) -> usize {
        let is_reached = |id: u64| self.ids().any(|from| self.link(from, id) == Some(Link::Sound));
        let is_running = |id: &u64| self.reports.contains_key(id) || is_reached(*id);
        self.ids().filter(|id| self.link(member, *id) == Some(kind)).filter(is_running).count()
    }

    /// Describes the faults of disks and links. `role` is `master` or `filer`.
    pub(crate) fn faults(&self, role: &str) -> Vec<String> {
        let disks = self.ids().filter_map(|id| {
            let problem = self.reports.get(&id)?.syncs.problem(SYNC_SLOW)?;
            Some(format!("{role} {}: its disk {problem}; check the disk and its load", self.names([id])))
        });
        let full_disks = self.ids().filter(|id| is_short_of_space(self.reports, *id)).map(|id| {
            format!("{role} {}: its disk is nearly full; free space on it, or enlarge it", self.names([id]))
        });
        let unreachable = self.ids().filter_map(|id| self.unreachable_fault(role, id));
        disks.chain(full_disks).chain(self.large_message_faults(role)).chain(unreachable).collect()
    }

    fn unreachable_fault(&self, role: &str, target: u64) -> Option<String> {
        let callers: Vec<u64> =
            self.ids().filter(|id| self.link(*id, target) == Some(Link::Unreachable)).collect();
        let is_one_way = callers.iter().any(|id| self.link(target, *id) == Some(Link::Sound));
        let advice = match is_one_way {
            true => ", although calls in the other direction work; check the firewall and the routes",
            false => "; check the process, its machine and the network",
        };
        let subject = if callers.len() == 1 { role.to_owned() } else { format!("{role}s") };
        let target = self.names([target]);
        (!callers.is_empty())
            .then(|| format!("{subject} {} cannot reach {role} {target}{advice}", self.names(callers)))
    }

    /// Names the member with the most such links first, because the fault is probably its own.
    fn large_message_faults(&self, role: &str) -> Vec<String> {
        let mut remaining: BTreeSet<u64> = self.ids().collect();
        let mut faults = Vec::new();
        loop {
            let lossy_peers = |member: u64| -> Vec<u64> {
                let is_lossy = |id: &u64| self.both_links(member, *id).contains(&Some(Link::SmallOnly));
                remaining.iter().copied().filter(is_lossy).collect()
            };
            let worst =
                remaining.iter().map(|id| (*id, lossy_peers(*id))).max_by_key(|(_, peers)| peers.len());
            let Some((member, peers)) = worst.filter(|(_, peers)| !peers.is_empty()) else { return faults };
            faults.push(format!(
                "{role} {} cannot exchange large messages with {}, although small ones pass; check the MTU of its link",
                self.names([member]),
                self.names(peers)
            ));
            remaining.remove(&member);
        }
    }

    fn ids(&self) -> impl Iterator<Item = u64> {
        self.membership.nodes().map(|(id, _)| *id)
    }

    fn names(&self, ids: impl IntoIterator<Item = u64>) -> String {
        let addresses = ids.into_iter().filter_map(|id| self.membership.get_node(&id));
        let names =
            addresses.map(|node| if node.addr.is_empty() { "of this server" } else { node.addr.as_str() });
        names.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::network::probe::Report;

    /// Voters 1 to `count`, whose links are sound and whose syncs take 2 ms.
    struct Group(Membership<u64, BasicNode>, Reports);

    impl Group {
        fn of(count: u64) -> Self {
            let nodes: BTreeMap<_, _> =
                (1..=count).map(|id| (id, BasicNode::new(format!("m{id}:1")))).collect();
            let report = |id: u64| Report {
                links: (1..=count).filter(|to| *to != id).map(|to| (to, Link::Sound)).collect(),
                free_space: FreeSpace::Ample,
                ..Report::default()
            };
            let reports = (1..=count).map(|id| (id, report(id))).collect();
            let group = Self(Membership::new(vec![(1..=count).collect()], nodes), reports);
            (1..=count).fold(group, |group, id| group.syncs(id, 2))
        }

        fn links(mut self, pairs: &[(u64, u64)], link: Link) -> Self {
            for (from, to) in pairs {
                self.1.get_mut(from).unwrap().links.insert(*to, link);
            }
            self
        }

        fn syncs(mut self, id: u64, ms: u64) -> Self {
            let report = self.1.get_mut(&id).unwrap();
            report.syncs.latency = Duration::from_millis(ms);
            report.pessimistic_latency = report.syncs.expected();
            self
        }

        fn space(mut self, id: u64, free_space: FreeSpace) -> Self {
            self.1.get_mut(&id).unwrap().free_space = free_space;
            self
        }

        fn hung(mut self, id: u64) -> Self {
            self.1.get_mut(&id).unwrap().syncs.pending = Duration::from_secs(20);
            self.syncs(id, 2)
        }

        /// Removes what is known of the links from and to a member.
        fn unprobed(mut self, id: u64) -> Self {
            self.1.remove(&id);
            self.1.values_mut().for_each(|report| report.links.retain(|to, _| *to != id));
            self
        }

        fn view(&self) -> GroupView<'_> {
            GroupView { membership: &self.0, reports: &self.1 }
        }

        fn first(&self) -> Option<Sickness> {
            self.view().diagnose(1)
        }
    }

    #[test]
    fn member_without_a_sound_quorum_is_sick_if_the_others_have_one() {
        let (to_first, from_first) = ([(2, 1), (3, 1)], [(1, 2), (1, 3)]);
        for link in [Link::SmallOnly, Link::Unreachable] {
            assert_eq!(Group::of(3).links(&to_first, link).first(), Some(Sickness::Network));
            assert_eq!(Group::of(3).links(&from_first, link).first(), Some(Sickness::Network));
            assert_eq!(Group::of(3).links(&to_first, link).view().diagnose(2), None);
            assert_eq!(Group::of(3).links(&[(2, 1)], link).first(), None, "one follower is enough");
            assert_eq!(Group::of(3).links(&to_first, link).links(&[(2, 3)], link).first(), None);
            assert_eq!(Group::of(3).links(&to_first, link).hung(2).first(), None);
            assert_eq!(Group::of(3).links(&to_first, link).unprobed(3).first(), None);
            assert_eq!(Group::of(2).links(&[(2, 1)], link).first(), None);
            assert_eq!(Group::of(5).links(&to_first, link).first(), None);
            assert_eq!(Group::of(5).links(&[(2, 1), (3, 1), (1, 4)], link).first(), Some(Sickness::Network));
        }
    }

    #[test]
    fn member_is_sick_if_a_connected_quorum_syncs_much_faster() {
        let slow_first = || Group::of(3).syncs(1, 700);
        assert_eq!(slow_first().first(), Some(Sickness::Disk));
        assert_eq!(Group::of(3).hung(1).first(), Some(Sickness::Disk));
        assert_eq!(Group::of(3).syncs(1, 150).first(), None, "it is fast enough");
        assert_eq!(slow_first().syncs(2, 200).first(), None, "a quorum needs both others");
        assert_eq!(slow_first().hung(2).first(), None);
        assert_eq!(slow_first().unprobed(2).first(), None);
        assert_eq!(slow_first().links(&[(2, 3)], Link::SmallOnly).first(), None);
        let all_slow = slow_first().syncs(2, 600).syncs(3, 800);
        assert_eq!((all_slow.first(), all_slow.view().common_latency()), (None, Duration::from_millis(600)));
        assert_eq!(Group::of(1).syncs(1, 700).first(), None);
    }

    #[test]
    fn member_short_of_space_is_sick_if_a_connected_quorum_has_ample_space() {
        use FreeSpace::{Short, Tight, Unknown};
        let short_first = || Group::of(3).space(1, Short);
        assert_eq!(short_first().first(), Some(Sickness::Space));
        assert_eq!(short_first().view().diagnose(2), None);
        assert_eq!(Group::of(3).space(1, Tight).first(), None);
        for space in [Short, Tight, Unknown] {
            let group = short_first().space(2, space);
            assert_eq!(group.first(), None, "a quorum needs both others");
            assert!(group.view().has_less_space_than_another(1));
            assert!(!group.space(3, space).view().has_less_space_than_another(1));
        }
        assert_eq!(short_first().hung(2).first(), None);
        assert_eq!(short_first().links(&[(2, 3)], Link::Unreachable).first(), None);
        assert_eq!(Group::of(5).space(1, Short).space(2, Short).first(), Some(Sickness::Space));
        let slow_first = || Group::of(3).syncs(1, 700).space(2, Short);
        assert_eq!(slow_first().first(), Some(Sickness::Disk));
        assert_eq!(slow_first().space(3, Short).first(), None, "a successor would refuse writes");
    }

    #[test]
    fn faults_name_the_member_and_the_cause() {
        let faults = |group: Group| group.view().faults("filer").join("\n");
        assert_eq!(faults(Group::of(3)), "");
        assert_eq!(
            faults(Group::of(3).links(&[(2, 1), (2, 3), (1, 2), (3, 2)], Link::SmallOnly)),
            "filer m2:1 cannot exchange large messages with m1:1, m3:1, although small ones pass; check the MTU of its link"
        );
        assert_eq!(
            faults(Group::of(3).links(&[(2, 1), (3, 1)], Link::Unreachable)),
            "filers m2:1, m3:1 cannot reach filer m1:1, although calls in the other direction work; check the firewall \
             and the routes"
        );
        assert!(
            faults(Group::of(3).syncs(3, 700))
                .starts_with("filer m3:1: its disk is slow: its syncs take 700 ms")
        );
        assert!(faults(Group::of(3).hung(2)).starts_with("filer m2:1: its disk does not respond"));
    }

    #[test]
    fn links_to_a_stopped_member_are_not_counted() {
        let count = |group: Group| group.view().count_links(1, Link::Unreachable);
        assert_eq!(count(Group::of(3).links(&[(1, 3)], Link::Unreachable)), 1);
        assert_eq!(count(Group::of(3).unprobed(3).links(&[(1, 3), (2, 3)], Link::Unreachable)), 0);
    }
}
