//! Tests of what the status says about the failure of a machine, and about slow and hung disks.

use hay_common::disk::SyncTimes;

use super::*;

impl World {
    pub(super) fn risks(&mut self) -> Vec<String> {
        self.survey();
        survival(&self.view(), &self.health).risks
    }

    /// Restarts each server with the host at its position.
    fn set_hosts(&mut self, hosts: &[&str]) {
        for (n, host) in (0..).zip(hosts) {
            self.hosts.insert(n, (*host).to_owned());
            let volumes = self.servers[&n].volumes.clone();
            self.connect(n, volumes);
        }
    }

    fn set_syncs(&mut self, n: u8, syncs: SyncTimes) {
        self.directories.get_mut(&n).unwrap().1.syncs = syncs;
        self.report(n);
    }
}

#[track_caller]
fn assert_risks(found: &[String], expected: &[&str]) {
    let is_match = found.iter().zip(expected).all(|(risk, words)| risk.contains(words));
    assert!(found.len() == expected.len() && is_match, "{found:#?}");
}

#[test]
fn writes_survive_only_with_a_machine_to_spare() {
    assert_risks(&World::with_data(3, 2).risks(), &[]);
    assert_risks(&World::with_data(4, 3).risks(), &[]);
    assert_risks(&World::with_data(2, 2).risks(), &["needs 2 replicas and only 1 could be placed"]);
    assert_risks(&World::with_data(3, 3).risks(), &["or start the masters with --replicas-min 2"]);
}

#[test]
fn old_volumes_of_a_grown_store_are_at_risk() {
    let mut world = World::with_data(1, 1);
    (1..3).for_each(|n| world.add_movable_server(n));
    world.commit_command(Command::SetDefaultReplicas(2));
    world.settle();
    let risk = "4 volumes have only one replica: 1, 2, 3, 4; run `hay volume set-replicas 2 --all`";
    assert_risks(&world.risks(), &[risk]);
    world.add_movable_server(3);
    world.commit_command(Command::SetDefaultReplicas(3));
    assert_risks(&world.risks(), &["set-replicas 3 --all"]);
}

#[test]
fn replicas_count_by_machine() {
    let mut world = World::with_data(2, 2);
    world.set_hosts(&["a:/disk1", "a:/disk2"]);
    assert_risks(&world.risks(), &["all replicas, or too many shards, on one machine", "one machine (a)"]);
    world.set_hosts(&["a", "b"]);
    assert_risks(&world.risks(), &["one machine (a or b) would stop writes"]);
    assert_eq!(survival(&world.view(), &world.health).machines, 2);
}

#[test]
fn dead_server_leaves_its_volumes_at_risk() {
    let mut world = World::with_data(4, 2);
    world.now += HEARTBEAT_TIMEOUT;
    (1..4).for_each(|n| world.report(n));
    assert_risks(&world.risks(), &["too few working replicas or shards"]);
}

#[test]
fn slow_disk_is_named_and_hung_disk_is_also_avoided() {
    let mut world = World::with_data(3, 2);
    let is_leased = |world: &World| {
        select(&world.view(), &[], 0).iter().any(|leased| leased.replicas.contains(&"server-1".to_owned()))
    };
    world.set_syncs(1, SyncTimes { latency: Duration::from_millis(700), pending: Duration::ZERO });
    assert_risks(&disk_warnings(&world.view()), &["volume server server-1: its disk is slow"]);
    assert!(is_leased(&world) && hung_disks(&world.view()).is_empty());
    world.set_syncs(1, SyncTimes { latency: Duration::ZERO, pending: Duration::from_secs(30) });
    world.settle();
    assert_risks(&hung_disks(&world.view()), &["volume server server-1: its disk does not respond"]);
    assert!(!is_leased(&world) && covers_all_size_classes(&select(&world.view(), &[], 0)));
    assert_risks(&world.risks(), &["too few working replicas or shards", "would stop writes"]);
    world.set_syncs(1, SyncTimes::default());
    assert_risks(&world.risks(), &[]);
    assert!(is_leased(&world) && hung_disks(&world.view()).is_empty());
}

#[test]
fn minimum_lets_writes_survive_a_failed_machine_or_a_hung_disk() {
    let mut world = World::with_data(3, 3);
    world.set_hosts(&["a", "b", "c"]);
    world.commit_command(Command::SetReplicasMin(Some(2)));
    world.settle();
    assert_risks(&world.risks(), &[]);
    world.set_syncs(1, SyncTimes { latency: Duration::ZERO, pending: Duration::from_secs(30) });
    world.settle();
    let leased = select(&world.view(), &[], 0);
    assert!(covers_all_size_classes(&leased), "{leased:?}");
    assert!(leased.iter().all(|volume| !volume.replicas.contains(&"server-1".to_owned())), "{leased:?}");
    assert_risks(&world.risks(), &["one machine (a or c) would stop writes"]);
}
