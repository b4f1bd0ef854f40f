//! Tests of faults, of abandoning a volume, and of the report that writes are refused.

use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_common::tiers::{BUCKET_LABEL, BucketUse};

use super::*;

/// Returns a cluster with a sealed volume of five needles, which is on all of its servers.
fn world_with_volume(servers: u8) -> (World, VolumeId) {
    let mut world = World::new(servers, servers);
    let id = world.leased(&[])[0];
    for n in 0..servers {
        world.change_report(n, id, |report| (report.needles, report.state) = (5, VolumeState::Sealed));
    }
    world.settle();
    (world, id)
}

impl World {
    fn faults(&mut self, after: VolumeId, count_max: usize) -> FaultPage {
        self.survey();
        fault_page(&self.view(), &self.health, after, count_max)
    }

    fn fault(&mut self, id: VolumeId) -> Option<Fault> {
        let page = self.faults(VolumeId(0), usize::MAX);
        assert_eq!(page.awaited_server, None);
        page.faults.into_iter().find(|fault| fault.volume == id)
    }

    fn is_offline(&mut self, id: VolumeId) -> Option<bool> {
        self.fault(id).map(|fault| fault.offline)
    }

    /// Closes the heartbeat stream of a server, and returns its volumes.
    fn end_stream(&mut self, n: u8) -> BTreeMap<VolumeId, VolumeReport> {
        let server = self.servers.remove(&n).unwrap();
        self.live.disconnect(node_id(n), server.session);
        server.volumes
    }

    fn pass_timeout(&mut self) {
        self.now += HEARTBEAT_TIMEOUT;
        self.servers.keys().copied().collect::<Vec<_>>().into_iter().for_each(|n| self.report(n));
    }

    fn start_term(&mut self) {
        self.live.reset(self.now);
        self.health = HealthTracker::default();
    }

    fn abandon(&mut self, id: VolumeId) {
        let command = plan_abandonment(&self.view(), id).unwrap().unwrap();
        assert_eq!(self.state.apply(command), Outcome::Done);
        assert_eq!(plan_abandonment(&self.view(), id), Ok(None), "a repeated request changes nothing");
    }

    /// Makes all servers directories of the cold tier.
    fn set_bucket_problem(&mut self, problem: Option<&str>) {
        for n in self.servers.keys().copied().collect::<Vec<_>>() {
            let tiering = ServerTiering { bucket_problem: problem.map(str::to_owned), ..Default::default() };
            self.directories.insert(n, (BUCKET_LABEL, tiering));
            self.state.apply(Command::Register { node: node_id(n), info: self.info(n) });
            self.report(n);
        }
    }
}

const DAMAGES: [fn(&mut VolumeReport); 3] = [
    |report| report.incomplete = true,
    |report| (report.damaged, report.first_damaged) = (1, 4096),
    |report| (report.opened_corrupt, report.read_only_reason) = (true, Some("any text".to_owned())),
];

#[test]
fn volume_has_a_fault_only_without_an_intact_replica() {
    for (servers, damage) in [1, 2].into_iter().flat_map(|servers| DAMAGES.map(|damage| (servers, damage))) {
        let (mut world, id) = world_with_volume(servers);
        for n in 0..servers {
            assert_eq!(world.fault(id), None);
            assert_eq!(plan_abandonment(&world.view(), id), Ok(None));
            world.change_report(n, id, damage);
        }
        assert_eq!(world.is_offline(id), Some(false));
    }
}

#[test]
fn volume_is_offline_exactly_while_its_server_is_away() {
    let (mut world, id) = world_with_volume(1);
    let volumes = world.end_stream(0);
    assert_eq!(world.is_offline(id), Some(true));
    world.connect(0, volumes);
    assert_eq!(world.fault(id), None);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    assert_eq!(world.is_offline(id), Some(true), "the server is paused");
    world.report(0);
    assert_eq!(world.fault(id), None);
    world.servers.get_mut(&0).unwrap().volumes.remove(&id);
    world.report(0);
    assert_eq!(world.is_offline(id), Some(true), "the file is gone");
}

#[test]
fn faults_are_paged_and_omit_volumes_known_to_be_empty() {
    let (mut world, id) = world_with_volume(1);
    world.change_report(0, id, |report| report.needles = 0);
    world.end_stream(0);
    let ids = |page: &FaultPage| page.faults.iter().map(|fault| fault.volume).collect::<Vec<_>>();
    let first = world.faults(VolumeId(0), 3);
    let second = world.faults(first.faults[2].volume, 3);
    assert!(first.more && !second.more);
    let open: Vec<VolumeId> = world.state.open_volumes().map(|(id, _)| id).collect();
    assert_eq!(
        [ids(&first), ids(&second)].concat(),
        open,
        "these may have received needles since their report"
    );
}

#[test]
fn rolled_back_sole_replica_has_a_fault_until_it_is_abandoned() {
    let mut world = World::new(1, 1);
    let id = world.leased(&[])[0];
    let old = world.servers[&0].volumes.clone();
    world.change_report(0, id, |report| (report.needles, report.size_bytes) = (5, 5_000));
    world.connect(0, old);
    assert_eq!(world.is_offline(id), Some(false));
    let seal = plan_abandonment(&world.view(), id).unwrap().unwrap();
    assert!(matches!(seal, Command::Seal { .. }));
    world.state.apply(seal);
    world.settle();
    world.abandon(id);
    world.settle();
    assert_eq!((world.fault(id), world.survey()), (None, Survey::default()));
}

#[test]
fn new_leader_awaits_reports_and_keeps_the_fingerprint() {
    let (mut world, id) = world_with_volume(1);
    world.change_report(0, id, DAMAGES[0]);
    let before = world.fault(id).unwrap();
    world.change_report(0, id, |report| (report.needles, report.garbage_bytes) = (4, 100));
    let volumes = world.end_stream(0);
    world.start_term();
    assert_eq!(world.faults(VolumeId(0), 1).awaited_server.as_deref(), Some("server-0"));
    world.connect(0, volumes);
    assert_eq!(world.fault(id).as_ref(), Some(&before));
    world.change_report(0, id, DAMAGES[1]);
    assert_ne!(world.fault(id).unwrap().fingerprint, before.fingerprint);

    world.end_stream(0);
    world.start_term();
    world.connect(1, BTreeMap::new());
    world.state.apply(Command::Register { node: node_id(1), info: node_info(0) });
    assert_eq!(world.is_offline(id), Some(true), "another server answers at the address");
}

#[test]
fn cold_volume_is_abandoned_only_for_lost_objects() {
    let (mut world, id) = world_with_volume(2);
    world.set_bucket_problem(Some("connection refused"));
    assert_eq!(world.is_offline(id), Some(true));
    assert!(matches!(plan_abandonment(&world.view(), id), Err(Unabandonable::BucketFails(_))));
    world.set_bucket_problem(None);
    assert_eq!(world.fault(id), None);
    let bucket = BucketUse { problem: Some("an object is missing".to_owned()), ..BucketUse::default() };
    world.change_report(1, id, |report| report.tiering.bucket = Some(bucket));
    assert_eq!(world.is_offline(id), Some(false), "the replicas share their objects");
    world.set_bucket_problem(Some("the bucket has no object of any cold volume"));
    assert!(matches!(plan_abandonment(&world.view(), id), Err(Unabandonable::BucketFails(_))));
    world.set_bucket_problem(None);
    world.abandon(id);
}

#[test]
fn mixed_volume_needs_every_member() {
    let (mut world, id) = world_with_volume(2);
    world.end_stream(1);
    assert_eq!(world.fault(id), None);
    world.state.mixed.insert(id);
    world.pass_timeout();
    assert_eq!(world.is_offline(id), Some(false));
    world.abandon(id);
    assert_eq!(world.fault(id), None);
}

#[test]
fn lost_volume_leaves_the_map_and_its_returning_file_is_adopted() {
    let (mut world, id) = world_with_volume(2);
    let volumes = world.end_stream(0);
    world.end_stream(1);
    assert!(matches!(plan_abandonment(&world.view(), id), Err(Unabandonable::NotDead(_))));
    world.pass_timeout();
    for id in world.state.volumes.keys().copied().collect::<Vec<_>>() {
        world.abandon(id);
    }
    assert!(world.state.volumes.is_empty() && world.state.is_dropped(id));
    assert_eq!((world.fault(id), world.survey()), (None, Survey::default()));

    world.connect(0, volumes);
    world.settle();
    assert_eq!(returned_volumes(&world.view()), [id].into());
    assert_eq!(stale_replicas(&world.view()), []);
    assert_eq!(scan_stale(&world.view(), None), StaleScan::default());
    for adoption in adoptions(&world.view()).adopted {
        assert_eq!(world.state.apply(adoption.command), Outcome::Done);
    }
    assert_eq!((world.state.volumes.len(), world.fault(id)), (1, None));
    assert!(world.state.volumes[&id].has_member(node_id(0)) && returned_volumes(&world.view()).is_empty());
}

#[test]
fn damaged_survivor_becomes_healthy_and_the_absent_file_is_kept() {
    for damage in DAMAGES {
        let (mut world, id) = world_with_volume(2);
        world.state.apply(Command::SetReplicas { replicas: 1, volumes: vec![id] });
        let volumes = world.end_stream(1);
        world.change_report(0, id, damage);
        assert_eq!(plan_abandonment(&world.view(), id), Err(Unabandonable::NotDead("server-1".to_owned())));
        world.pass_timeout();
        world.abandon(id);
        world.survey();
        let healings = HealPass::default().step(&world.view(), &world.health, usize::MAX);
        assert_eq!(healings, [], "repair does not cancel it for lack of a source");
        let accepts =
            |command: &ServerCommand| matches!(command, ServerCommand::Backfill { accept_loss: true, .. });
        assert!(decide(&world.view()).server_commands.iter().any(|sent| accepts(&sent.1)));
        world.settle();
        assert_eq!(world.fault(id), None);

        // It has no more needles than the member, which would make any other stale file redundant.
        world.change_report(0, id, |report| report.needles = 5);
        world.connect(1, volumes.into_iter().filter(|file| file.0 == id).collect());
        assert_eq!(scan_stale(&world.view(), None), StaleScan::default());
        assert!(adoptions(&world.view()).adopted.iter().any(|adoption| adoption.volume == id));
    }
}

#[test]
fn storage_is_full_only_if_no_volume_can_take_a_chunk() {
    let mut world = World::new(8, 1);
    let mut set_space = |n: u8, bytes: u64| {
        world.servers.get_mut(&n).unwrap().free_bytes = GIB + bytes;
        world.report(n);
        storage_full(&world.view())
    };
    let chunk_bytes = NEEDLE_BYTES_MAX as u64;
    assert_eq!(set_space(7, chunk_bytes), None);
    for n in 0..7 {
        assert_eq!(set_space(n, 0), None, "the lease has a volume on the last server");
    }
    assert!(set_space(7, chunk_bytes - 1).unwrap().contains("is full"));
    assert_eq!(set_space(3, GIB), None);
}
