//! Tests the planning of erasure coding. Host `n` has the hot server `2 * n` and the index server `2 * n + 1`.

use hay_common::tiers::{BucketUse, CODED_LABEL, ShardId, ShardReport, StripeId, StripeSummary};

use super::*;
use crate::plan::placement::shards::Holders;
use crate::state::{Domain, ShardStep};

impl World {
    fn coding(hosts: u8, replicas: u8, setting: &str) -> Self {
        let mut world = Self::new(0, replicas);
        world.policy.tiering =
            Some(TieringPolicy { erasure: setting.parse().unwrap(), ..TieringPolicy::default() });
        for n in 0..2 * hosts {
            let tiering = ServerTiering {
                process: u128::from(n / 2) + 1,
                accepts_shards: true,
                ..ServerTiering::default()
            };
            world.directories.insert(n, (["hot", CODED_LABEL][usize::from(n % 2)], tiering));
            world.connect(n, BTreeMap::new());
            world.state.apply(Command::SetHost { node: node_id(n), host: format!("host-{}", n / 2) });
        }
        world.settle();
        world
    }

    /// Executes plans. Servers persist new epochs, and index servers read their stubs.
    fn run_coding(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.step();
            for n in self.servers.keys().copied().collect::<Vec<_>>() {
                for report in self.servers.get_mut(&n).unwrap().volumes.values_mut() {
                    let entry =
                        self.state.volumes.get(&report.id).filter(|volume| volume.has_member(node_id(n)));
                    report.epoch = entry.map_or(report.epoch, |volume| volume.epoch.max(report.epoch));
                    if n % 2 == 1 {
                        report.tiering.bucket = Some(BucketUse::default());
                        report.tiering.stripe =
                            self.state.coding.stripes.get(&report.id).map(|stripe| stripe.id);
                    }
                }
                self.report(n);
            }
        }
    }

    fn begin_coding(&mut self) -> VolumeId {
        let volume = self.write();
        self.request(volume, "coded");
        self.run_coding(10);
        volume
    }

    /// Makes the servers report a volume's shards, the first `corrupt` of them as corrupt.
    fn report_shards(&mut self, volume: VolumeId, corrupt: u8) {
        let stripe = self.state.coding.stripes[&volume].clone();
        for (id, node) in stripe.shards(volume) {
            let summary =
                Some(StripeSummary { scheme: stripe.scheme, class: SizeClass::Small, data_bytes: 1 });
            let report = ShardReport {
                id,
                generation: 0,
                size_bytes: 1,
                summary,
                is_corrupt: id.number < corrupt,
                failed_rebuild: None,
            };
            let n = self.servers.keys().copied().find(|n| node_id(*n) == node).unwrap();
            self.servers.get_mut(&n).unwrap().shards.insert(id, report);
            self.report(n);
        }
    }

    fn code(&mut self) -> VolumeId {
        let volume = self.begin_coding();
        self.report_shards(volume, 0);
        self.run_coding(30);
        volume
    }

    /// The numbers of full replicas and of indexes on the servers' disks.
    fn files(&self, volume: VolumeId) -> [usize; 2] {
        [0, 1].map(|kind| {
            self.servers
                .iter()
                .filter(|(n, server)| *n % 2 == kind && server.volumes.contains_key(&volume))
                .count()
        })
    }
}

#[test]
fn scheme_depends_on_hosts_and_replicas() {
    let cases = [
        (3, 2, "auto", "2+1"),
        (4, 2, "auto", "2+1"),
        (4, 3, "auto", "2+2"),
        (6, 3, "auto", "4+2"),
        (14, 3, "auto", "10+3"),
        (3, 3, "auto", "2+2 needs 4 hosts with a hot directory, but the cluster has 3"),
        (5, 2, "4+2", "4+2 needs 6 hosts with a hot directory, but the cluster has 5"),
        (6, 3, "5+1", "5+1 tolerates fewer failures than 3 replicas"),
    ];
    for (hosts, replicas, setting, expected) in cases {
        let world = World::coding(hosts, replicas, setting);
        let scheme = |domain| Holders::of(&world.view()).scheme(&world.view(), replicas, domain);
        let found = scheme(Domain::Rack).map_or_else(|error| error, |scheme| scheme.to_string());
        assert_eq!(found.split(';').next(), Some(expected));
        assert!(scheme(Domain::Zone).is_err(), "all hosts are in one zone");
    }
}

#[test]
fn outage_of_empty_index_servers_does_not_lower_the_index_count() {
    for (down, expected) in [(&[1][..], Ok(2)), (&[1, 3][..], Err(true))] {
        let mut world = World::coding(3, 2, "2+1");
        let id = world.write();
        world.now += hay_common::limits::HEARTBEAT_TIMEOUT;
        (0..6).filter(|n| !down.contains(n)).for_each(|n| world.report(n));
        let view = world.view();
        let stripe = Holders::of(&view).new_stripe(&view, id, &world.state.volumes[&id]);
        let found = stripe.map(|stripe| stripe.indexes).map_err(|error| error.contains("too few indexes"));
        assert_eq!(found, expected, "servers {down:?} are down");
    }
}

#[test]
fn coded_volume_survives_a_machine_while_it_has_a_shard_to_spare() {
    let mut world = World::coding(3, 2, "2+1");
    let volume = world.code();
    assert_eq!(world.risks(), Vec::<String>::new());
    world.report_shards(volume, 1);
    let risks = world.risks();
    assert!(
        risks.len() == 1 && risks[0].contains(&format!("too few working replicas or shards: {volume};")),
        "{risks:?}"
    );
}

#[test]
fn replicas_stay_until_every_shard_is_intact() {
    let mut world = World::coding(6, 3, "4+2");
    let volume = world.begin_coding();
    world.report_shards(volume, 1);
    world.run_coding(10);
    assert!(world.state.moves.releases.is_empty() && world.state.stripe(volume).is_none());

    // The shard fails between the commit and the release.
    world.report_shards(volume, 0);
    world.run_coding(2);
    assert_eq!(world.state.moves.releases.len(), 1);
    world.report_shards(volume, 1);
    world.run_coding(10);
    assert_eq!(world.files(volume), [3, 1]);
    let sources = crate::plan::facts::replicas::sources(
        &world.view(),
        volume,
        &world.state.volumes[&volume],
        node_id(11),
    );
    assert!(
        sources.iter().all(|peer| world.state.is_index_server(peer.node)),
        "further indexes copy only stubs"
    );

    world.report_shards(volume, 0);
    world.run_coding(30);
    assert_eq!(world.files(volume), [0, 3]);
}

#[test]
fn volume_with_fewer_indexes_than_replicas_is_decoded() {
    let mut world = World::coding(3, 2, "2+1");
    let volume = world.code();
    let pending = |world: &World| crate::plan::plan_count(&world.view(), Some(&[volume]), 2).unwrap().pending;
    assert_eq!(pending(&world), 0);
    world.state.coding.stripes.get_mut(&volume).unwrap().indexes = 1;
    assert_eq!(pending(&world), 1);
}

#[test]
fn decoding_restores_the_replica_count_and_deletes_only_known_shards() {
    for replicas in 1..=3 {
        let mut world = World::coding(6, replicas, "4+2");
        let volume = world.code();
        assert_eq!((world.files(volume), world.state.volumes[&volume].class.replicas), ([0, 3], 3));
        let shards = &mut world.servers.get_mut(&0).unwrap().shards;
        let own = shards.values().next().unwrap().clone();
        let id = ShardId { stripe: StripeId(1), ..own.id };
        shards.insert(id, ShardReport { id, ..own });
        world.report(0);
        assert_eq!(plan_shard_cleanup(&world.view()), Plan::default());

        world.request(volume, "hot");
        world.run_coding(30);
        assert_eq!(
            (world.files(volume), world.state.volumes[&volume].class.replicas),
            ([replicas.into(), 0], replicas)
        );
        assert_eq!(plan_shard_cleanup(&world.view()).server_commands.len(), 6);
        world.change_report(world.servers_of(volume)[0], volume, |report| report.damaged = 1);
        assert_eq!(
            plan_shard_cleanup(&world.view()),
            Plan::default(),
            "the shards may be the only intact data"
        );
    }
}

#[test]
fn most_endangered_volume_is_rebuilt_first() {
    let mut world = World::coding(6, 3, "4+2");
    let volumes = [(); 5].map(|()| world.code());
    volumes
        .into_iter()
        .zip([1, 1, 1, 1, 2])
        .for_each(|(volume, corrupt)| world.report_shards(volume, corrupt));
    assert_eq!(world.survey().under_replicated, 5);
    let commands = ShardPass::default().step(&world.view(), &world.health).commands;
    assert_eq!(commands.len(), 2, "each server is the source of at most two rebuilds");
    assert!(
        matches!(commands[1], Command::Shard { volume, step: ShardStep::Rebuild { .. } } if volume == volumes[4])
    );

    world.report_shards(volumes[0], 3);
    assert_eq!(world.survey().first_unreadable, [volumes[0]]);
}
