//! A lost server leaves the volumes and the registry without a command, unless it may hold needed data.

use hay_common::tiers::BUCKET_LABEL;

use super::*;
use crate::state::PendingDeletion;

/// A volume with one member too many, of which server 0 is down and has not reported to the current leader.
fn with_lost_surplus() -> (Site, VolumeId) {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1, 2]);
    site.apply(Command::SetReplicas { replicas: 2, volumes: vec![id] });
    site.stopped.insert(0);
    site.change_leader();
    (site, id)
}

#[test]
fn lost_surplus_member_leaves_after_the_delay_and_keeps_a_file_that_holds_more() {
    for (needles, is_kept) in [(NEEDLES, false), (0b111, true)] {
        let (mut site, id) = with_lost_surplus();
        [1, 2].into_iter().for_each(|n| site.change(n, id, |report| set_needles(report, needles)));
        site.run(9 * MINUTE);
        assert_eq!((site.members(id), &site.summary.problem), (vec![0, 1, 2], &None));
        site.run(2 * MINUTE);
        site.assert_healed();
        assert_eq!((site.members(id), jobs(&site.world.view()).count()), (vec![1, 2], 0));
        site.restart(0);
        site.run(5);
        assert_eq!(site.needles(0, id).is_some(), is_kept);
    }
}

#[test]
fn lost_surplus_member_stays_while_it_may_be_needed() {
    type Event = fn(&mut Site, VolumeId);
    let request = format!("`hay volume repair 1 --lost-server {}`", node_id(0));
    let cases: [(Event, &str); 4] = [
        (|site, id| [1, 2].into_iter().for_each(|n| site.change(n, id, tear(0b111))), &request),
        (|site, id| site.world.state.mixed.extend([id]), "merged or adopted"),
        (|site, _| site.apply(Command::SetWindow { end_ms: Some(u64::MAX) }), "maintenance window"),
        (|site, _| site.world.policy.healing.after = None, "automatic repair is off"),
    ];
    for (event, problem) in cases {
        let (mut site, id) = with_lost_surplus();
        event(&mut site, id);
        site.run(11 * MINUTE);
        site.assert_problem(problem);
        assert_eq!(site.members(id), [0, 1, 2]);
    }
}

impl Site {
    /// Starts a process whose hot, warm and cold directories are the servers from `first`. Only the hot one has a
    /// fixed port.
    fn start_process(&mut self, first: u8, host: &str, hot_port: u8) {
        for (n, tier) in (first..).zip(["hot", "warm", BUCKET_LABEL]) {
            let tiering = ServerTiering {
                process: u128::from(first) + 1,
                configured: true,
                ..ServerTiering::default()
            };
            self.world.directories.insert(n, (tier, tiering));
            let volumes = self.world.servers.get(&n).map(|server| server.volumes.clone());
            self.world.connect(n, volumes.unwrap_or_default());
            let address = format!("{host}:{}", if n == first { hot_port } else { 100 + n });
            let info = Node { address, tier: tier.into(), ..Node::default() };
            self.apply(Command::Register { node: node_id(n), info });
        }
    }

    fn is_registered(&self, n: u8) -> bool {
        self.world.state.nodes.contains_key(&node_id(n))
    }
}

#[test]
fn all_directories_of_a_wiped_process_are_replaced_at_once_and_their_releases_end() {
    for has_new_leader in [false, true] {
        let mut site = Site::new(0);
        site.start_process(0, "a", 1);
        site.start_process(3, "b", 1);
        let (warm, moved) = (site.add_volume(&[1, 4]), site.add_volume(&[3]));
        site.world.state.volumes.get_mut(&warm).unwrap().class.tier = "warm".into();
        site.world.state.rebuild_index();
        site.stopped.extend([0, 1, 2]);
        // The volume has left the cold tier, and its purge waits for the release.
        let pending = PendingDeletion { job: 1, epoch: Epoch(2) };
        site.world.state.moves.releases.insert((moved, node_id(2)), pending);
        site.world.state.moves.purges.insert(moved, pending);
        if has_new_leader {
            site.change_leader();
            site.start_process(3, "b", 1);
        }
        site.start_process(6, "a", 1);
        site.run(HEARTBEAT_TIMEOUT.as_secs() + 5);
        site.assert_healed();
        assert_eq!(site.members(warm), [4, 7]);
        assert!((0..9).all(|n| site.is_registered(n) == (n >= 3)), "{:?}", site.world.state.nodes);
        assert!(site.world.state.moves.releases.is_empty());
        assert!(crate::plan::moves::cleanup::purge_server(&site.world.view(), moved).is_ok());
    }
}

#[test]
fn directories_of_a_stopped_process_are_not_mistaken_for_replaced_ones() {
    // The whole process is down, or its hot directory reconnects first. Another process shares the machine.
    for stopped in [&[0, 1, 2][..], &[1, 2]] {
        let mut site = Site::new(0);
        site.start_process(0, "a", 1);
        site.start_process(3, "a", 2);
        site.stopped.extend(stopped);
        site.run(MINUTE);
        assert!((0..6).all(|n| site.is_registered(n)), "{stopped:?}");
    }
}
