//! Tests moves from the request to the release of the old replicas.

use hay_common::tiers::{BUCKET_LABEL, BucketUse, JobState, Tier};

use super::*;
use crate::state::{MemberRole, MoveStep, Rejection};

pub(super) const HOT: u8 = 0;
pub(super) const WARM: u8 = 1;
pub(super) const COLD: u8 = 2;

impl World {
    /// A cluster of `processes` processes. Each has a hot, a warm and a cold directory, which are the servers
    /// numbered from `3 * process`.
    pub(super) fn tiered(processes: u8, replicas: u8) -> Self {
        let mut world = Self::new(0, replicas);
        for n in 0..3 * processes {
            let tiering = ServerTiering {
                process: u128::from(n / 3) + 1,
                configured: true,
                ..ServerTiering::default()
            };
            world.directories.insert(n, (["hot", "warm", BUCKET_LABEL][usize::from(n % 3)], tiering));
            world.connect(n, BTreeMap::new());
        }
        world.settle();
        world
    }

    pub(super) fn servers_of(&self, volume: VolumeId) -> Vec<u8> {
        let number = |node: NodeId| self.servers.keys().copied().find(|n| node_id(*n) == node).unwrap();
        self.state.volumes[&volume].members.iter().map(|member| number(member.node)).collect()
    }

    /// Writes a needle to a leased volume that has none.
    pub(super) fn write(&mut self) -> VolumeId {
        let is_empty =
            |volume: &VolumeId| self.servers[&self.servers_of(*volume)[0]].volumes[volume].needles == 0;
        let volume = self.leased(&[]).into_iter().find(is_empty).unwrap();
        for n in self.servers_of(volume) {
            self.change_report(n, volume, |report| report.needles = 1);
        }
        volume
    }

    fn apply(&mut self, volume: VolumeId, step: MoveStep) -> Outcome {
        self.state.apply(Command::Move { volume, step })
    }

    pub(super) fn request(&mut self, volume: VolumeId, to: &str) {
        let goal = resolve_goal(&self.view(), volume, to).unwrap();
        assert_eq!(self.apply(volume, MoveStep::Begin(goal)), Outcome::Done);
    }

    /// Executes plans, checking after each that no volume has lost a replica. Running servers also persist
    /// new epochs and report their bucket usage.
    pub(super) fn run_moves(&mut self) {
        for _ in 0..40 {
            self.step();
            for n in self.servers.keys().copied().filter(|n| !self.paused.contains(n)).collect::<Vec<_>>() {
                for report in self.servers.get_mut(&n).unwrap().volumes.values_mut() {
                    let map_entry =
                        self.state.volumes.get(&report.id).filter(|volume| volume.has_member(node_id(n)));
                    report.epoch = report.epoch.max(map_entry.map_or(report.epoch, |volume| volume.epoch));
                    if n % 3 == COLD {
                        report.tiering.bucket.get_or_insert(BucketUse::default());
                    }
                }
                self.report(n);
            }
            for (id, volume) in
                self.state.volumes.iter().filter(|(_, volume)| volume.state == VolumeState::Sealed)
            {
                let replicas = self
                    .servers_of(*id)
                    .into_iter()
                    .zip(&volume.members)
                    .filter(|(_, m)| m.role.serves_reads());
                let stored = replicas.filter(|(n, _)| self.servers[n].volumes.contains_key(id)).count();
                assert_eq!(stored, usize::from(volume.class.replicas), "volume {id}: {volume:?}");
            }
        }
    }

    fn holders(&self, volume: VolumeId) -> Vec<u8> {
        self.servers
            .iter()
            .filter(|(_, server)| server.volumes.contains_key(&volume))
            .map(|(n, _)| *n)
            .collect()
    }

    fn job_states(&self) -> Vec<JobState> {
        jobs(&self.view()).map(|job| job.state).collect()
    }

    /// A volume whose copy to the warm tier has been requested, but has not run.
    fn with_pending_copy() -> (Self, VolumeId) {
        let mut world = Self::tiered(1, 1);
        let volume = world.write();
        world.request(volume, "warm");
        world.paused.insert(WARM);
        world.run_moves();
        assert_eq!(world.job_states(), [JobState::Copying]);
        (world, volume)
    }
}

#[test]
fn every_replica_moves_within_its_process_and_the_bucket_is_purged_last() {
    let mut world = World::tiered(2, 2);
    let volume = world.write();
    for (to, expected) in [("warm", [1, 4]), ("COLD", [2, 5]), ("hot", [0, 3])] {
        let purges = |world: &World| {
            world
                .servers
                .values()
                .flat_map(|s| &s.finished_cleanups)
                .filter(|c| c.kind == CleanupKind::Purge)
                .count()
        };
        world.request(volume, to);
        world.run_moves();
        assert_eq!(world.holders(volume), expected);
        assert_eq!(world.state.volumes[&volume].class.tier.tier(), Tier::from_label(&to.to_lowercase()));
        assert_eq!(world.job_states(), []);
        assert_eq!(purges(&world), usize::from(to == "hot"));
    }
}

#[test]
fn bucket_is_purged_unless_half_of_its_servers_are_copies() {
    for (copies, purging) in [(vec![COLD], vec![COLD + 3]), (vec![COLD, COLD + 3], vec![])] {
        let mut world = World::tiered(3, 1);
        let volume = world.write();
        world.request(volume, "cold");
        world.run_moves();
        for n in copies {
            world.directories.get_mut(&n).unwrap().1.has_lost_claim = true;
            world.report(n);
        }
        world.request(volume, "hot");
        world.run_moves();
        let has_purged =
            |n: &u8| world.servers[n].finished_cleanups.iter().any(|done| done.kind == CleanupKind::Purge);
        assert_eq!(Vec::from_iter(world.servers.keys().copied().filter(has_purged)), purging);
        assert_eq!(resolve_goal(&world.view(), volume, "cold").is_ok(), !purging.is_empty());
    }
}

#[test]
fn replica_moves_to_named_server() {
    let mut world = World::tiered(2, 1);
    let volume = world.write();
    let other = 3 - world.servers_of(volume)[0];
    world.request(volume, &format!("server-{other}"));
    world.run_moves();
    assert_eq!(world.holders(volume), [other]);
}

#[test]
fn empty_volume_is_dropped_instead_of_moved() {
    let mut world = World::tiered(1, 1);
    let volume = world.leased(&[])[0];
    world.sealed_replicas_report_data = false;
    world.request(volume, "warm");
    world.run_moves();
    assert!(!world.state.volumes.contains_key(&volume));
    assert_eq!(world.job_states(), []);
}

#[test]
fn impossible_requests_are_refused() {
    let mut world = World::tiered(1, 1);
    let volume = world.write();
    let refusal = |world: &World, volume, to| resolve_goal(&world.view(), volume, to).unwrap_err();
    assert_eq!(refusal(&world, VolumeId(999), "warm"), MoveRejection::UnknownVolume);
    assert_eq!(refusal(&world, volume, "tepid"), MoveRejection::UnknownTarget("tepid".to_owned()));
    assert_eq!(refusal(&world, volume, "hot"), MoveRejection::AlreadyThere);

    world.directories.get_mut(&COLD).unwrap().1.bucket_problem = Some("access denied".to_owned());
    world.report(COLD);
    assert!(refusal(&world, volume, "cold").to_string().contains("no server of the cold tier"));
}

#[test]
fn cancelling_discards_the_copy_and_keeps_the_source() {
    let (mut world, volume) = World::with_pending_copy();
    let (job, epoch) = (world.state.moves.jobs[&volume].job, world.state.volumes[&volume].epoch);
    assert_eq!(world.apply(volume, MoveStep::End { job }), Outcome::Done);
    assert_eq!(world.apply(volume, MoveStep::Commit { epoch }), Outcome::Refused(Rejection::Stale));
    world.paused.clear();
    world.run_moves();
    assert_eq!((world.holders(volume), world.job_states()), (vec![HOT], vec![]));
}

#[test]
fn paused_move_waits_until_resumed() {
    let (mut world, volume) = World::with_pending_copy();
    let job = world.state.moves.jobs[&volume].job;
    world.paused.clear();
    for (paused, holder) in [(true, HOT), (false, WARM)] {
        assert_eq!(world.apply(volume, MoveStep::Pause { job, paused }), Outcome::Done);
        world.run_moves();
        assert_eq!(world.holders(volume), [holder]);
    }
}

#[test]
fn sole_directory_replaces_all_replicas_only_if_they_agree() {
    let mut world = World::tiered(2, 2);
    world.policy.has_sole_warm_directory = true;
    let volume = world.write();
    world.request(volume, "warm");
    world.paused.extend([WARM, 3 + WARM]);
    world.run_moves();
    let target = world.servers_of(volume)[2];
    world.execute_commands(target);
    let epoch = world.state.volumes[&volume].epoch;
    let proposes =
        |world: &World, step| decide(&world.view()).commands.contains(&Command::Move { volume, step });
    world.change_report(HOT, volume, |report| report.names_digest = Some(7));
    for (digest, commits, aborts) in [(None, false, false), (Some(8), false, true), (Some(7), true, false)] {
        world.change_report(3 + HOT, volume, |report| report.names_digest = digest);
        assert_eq!(proposes(&world, MoveStep::CommitSole { epoch }), commits);
        assert_eq!(proposes(&world, MoveStep::Abort { epoch }), aborts);
    }

    world.state.maintenance.overridden_replicas = Some(1);
    assert!(proposes(&world, MoveStep::Commit { epoch }), "an operator has chosen the count");
    world.state.maintenance.overridden_replicas = None;

    assert_eq!(world.apply(volume, MoveStep::CommitSole { epoch }), Outcome::Done);
    let class = &world.state.volumes[&volume].class;
    assert_eq!((class.replicas, class.tier.tier()), (1, Some(Tier::Warm)));
    assert_eq!(world.servers_of(volume), [target]);
    assert_eq!(world.state.moves.releases.len(), 2);
}

#[test]
fn copy_is_committed_only_when_verified_and_complete() {
    let (mut world, volume) = World::with_pending_copy();
    let epoch = world.state.volumes[&volume].epoch;
    let proposes =
        |world: &World, step| decide(&world.view()).commands.contains(&Command::Move { volume, step });
    world.execute_commands(WARM);
    assert!(proposes(&world, MoveStep::Commit { epoch }));
    world.change_report(WARM, volume, |report| report.backfilling = true);
    assert!(!proposes(&world, MoveStep::Commit { epoch }));
    world.change_report(WARM, volume, |report| {
        (report.backfilling, report.incomplete, report.needles) = (false, true, 0)
    });
    assert!(proposes(&world, MoveStep::Abort { epoch }));
    assert_eq!(world.state.volumes[&volume].members[1].role, MemberRole::Backfilling);
}

#[test]
fn verified_copy_is_committed_after_source_dies() {
    let (mut world, volume) = World::with_pending_copy();
    world.now += HEARTBEAT_TIMEOUT;
    world.execute_commands(WARM);
    world.step();
    assert_eq!(world.servers_of(volume), [WARM]);
}

#[test]
fn copy_that_never_starts_is_aborted() {
    let (mut world, volume) = World::with_pending_copy();
    world.now += crate::limits::COPY_START_TIMEOUT;
    [HOT, WARM].into_iter().for_each(|n| world.report(n));
    let aborted = decide(&world.view()).aborted;
    assert!(
        matches!(&aborted[..], [(id, reason)] if *id == volume && reason.contains("cannot create")),
        "{aborted:?}"
    );
}

#[test]
fn old_replica_is_kept_while_new_one_is_damaged() {
    let (mut world, volume) = World::with_pending_copy();
    world.execute_commands(WARM);
    world.step();
    assert_eq!(world.servers_of(volume), [WARM]);
    world.paused.clear();
    world.change_report(WARM, volume, |report| report.read_only_reason = Some("a read failed".to_owned()));
    world.run_moves();
    assert_eq!((world.holders(volume), world.job_states()), (vec![HOT, WARM], vec![JobState::Releasing]));

    world.change_report(WARM, volume, |report| report.read_only_reason = None);
    world.run_moves();
    assert_eq!(world.holders(volume), [WARM]);
}
