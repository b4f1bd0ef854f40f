//! Tests of the commands that abandon a volume, and of their stored formats.

use super::maintenance::{STALE, VOLUME, apply, assert_matches_fixture, backfill, begin, copy, sealed_state};
use super::*;
use crate::state::{Abandonment, TierLabel};

fn accept(epoch: u64, survivors: &[u8]) -> Command {
    let survivors = survivors.iter().copied().map(node).collect();
    Command::AcceptLoss { volume: VOLUME, epoch: Epoch(epoch), survivors }
}

fn backfilled(epoch: u64, n: u8) -> Command {
    Command::Backfilled { volume: VOLUME, epoch: Epoch(epoch), target: node(n) }
}

#[test]
fn golden_bytes_of_loss_commands() {
    let (volume, epoch, node) = (VolumeId(7), Epoch(2), NodeId::from_slice(&[9; 16]).unwrap());
    assert_eq!(Command::DropLost { volume, epoch }.encode().unwrap(), vec![7, 30, 7, 2]);
    let accept = Command::AcceptLoss { volume, epoch, survivors: vec![node] };
    assert_eq!(accept.encode().unwrap(), [&[7, 31, 7, 2, 1, 16][..], &[9; 16]].concat());
    let remove = Command::RemoveLostSurplus { volume, epoch, node };
    assert_eq!(remove.encode().unwrap(), [&[7, 32, 7, 2, 16][..], &[9; 16]].concat());
    let revive = Command::Revive { volume, size: SizeClass::Large, epoch, node };
    assert_eq!(revive.encode().unwrap(), [&[9, 35, 7, 1, 2, 16][..], &[9; 16]].concat());
}

#[test]
fn golden_bytes_of_abandonments() {
    let highest_epoch = [&[0xff; 9][..], &[1]].concat();
    let partial = Abandonment::Partial { complete_from: Epoch(3) };
    for (abandonment, bytes) in [(Abandonment::Total, highest_epoch), (partial, vec![3])] {
        assert_eq!(postcard::to_vec(&abandonment).unwrap(), bytes);
        assert_eq!(postcard::from_bytes::<Abandonment>(&bytes).unwrap(), abandonment);
    }
}

#[test]
fn lost_surplus_member_leaves_without_a_release() {
    let mut state = sealed_state();
    let remove = Command::RemoveLostSurplus { volume: VOLUME, epoch: Epoch(2), node: node(1) };
    assert_eq!(state.apply(remove.clone()), STALE, "the volume needs both members");
    apply(&mut state, [Command::SetReplicas { replicas: 1, volumes: vec![VOLUME] }, remove]);
    assert_eq!(state.volumes[&VOLUME].replicas().collect::<Vec<_>>(), [node(2)]);
    assert!(state.moves.releases.is_empty());
}

#[test]
fn loss_snapshot_fixture_is_read_and_reproduced() {
    let mut state = sealed_state();
    apply(&mut state, [Command::DropLost { volume: VolumeId(1), epoch: Epoch(1) }, accept(2, &[1, 2])]);
    assert_matches_fixture(&state, "masters-6");
}

#[test]
fn dropping_a_lost_volume_deletes_neither_objects_nor_old_files() {
    let mut state = sealed_state();
    let info = Node { tier: TierLabel::Bucket, ..state.nodes[&node(3)].clone() };
    let commit = Command::Move { volume: VOLUME, step: MoveStep::Commit { epoch: Epoch(3) } };
    apply(
        &mut state,
        [Command::Register { node: node(3), info }, begin(MoveReason::Operator), copy(2), commit],
    );
    assert!(state.uses_bucket(&state.volumes[&VOLUME]) && !state.moves.releases.is_empty());
    assert_eq!(state.apply(Command::DropLost { volume: VOLUME, epoch: Epoch(3) }), STALE);
    apply(&mut state, [Command::DropLost { volume: VOLUME, epoch: Epoch(4) }]);
    assert!(state.is_dropped(VOLUME));
    assert_eq!(state.moves, Moves { in_use: true, ..Moves::default() });
}

#[test]
fn dropping_a_lost_volume_ends_its_seal() {
    let mut state = populated_state();
    assert!(state.sealing(VOLUME).is_some());
    assert_eq!(state.apply(accept(1, &[1])), STALE, "members change only while the volume is sealed");
    apply(&mut state, [Command::DropLost { volume: VOLUME, epoch: Epoch(1) }]);
    assert!(state.jobs.values().all(|job| job.volume() != VOLUME));
}

#[test]
fn survivors_are_repaired_in_turn() {
    let mut state = sealed_state();
    assert_eq!(state.apply(accept(2, &[])), Outcome::Refused(Rejection::Invalid));
    assert_eq!(state.apply(accept(2, &[3])), STALE, "not a member");
    apply(&mut state, [backfill(2), accept(3, &[2, 3])]);
    for (epoch, n) in [(4, 2), (5, 3)] {
        assert_eq!(state.backfills(VOLUME).collect::<Vec<_>>(), [(node(n), None)]);
        assert!(state.is_accepting_loss(VOLUME, node(n)));
        apply(&mut state, [backfilled(epoch, n)]);
    }
    assert_eq!(state.volumes[&VOLUME].replicas().collect::<Vec<_>>(), [node(2), node(3)]);
    assert!(state.losses.accepting.is_empty() && state.is_settled(VOLUME, &state.volumes[&VOLUME]));
}

#[test]
fn later_repair_accepts_no_loss() {
    for end in [Command::CancelBackfill { volume: VOLUME, target: node(1) }, Command::ForceRecovery] {
        let mut state = sealed_state();
        apply(&mut state, [accept(2, &[1, 2]), end]);
        let epoch = state.volumes[&VOLUME].epoch;
        apply(&mut state, [Command::RepairInPlace { volume: VOLUME, epoch, target: node(1) }]);
        assert!(!state.is_accepting_loss(VOLUME, node(1)));
    }
}
