//! Tests of the maintenance commands and their stored formats.

use std::path::Path;

use super::*;
use crate::state::TierLabel;

pub(super) const VOLUME: VolumeId = VolumeId(2);
pub(super) const STALE: Outcome = Outcome::Refused(Rejection::Stale);

/// Like `populated_state`, but `VOLUME` is sealed in epoch 2, on servers 1 and 2.
pub(super) fn sealed_state() -> State {
    let mut state = populated_state();
    apply(&mut state, [Command::Sealed { volume: VOLUME, epoch: Epoch(2) }]);
    state
}

pub(super) fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        assert_eq!(state.apply(command.clone()), Outcome::Done, "{command:?}");
    }
}

fn set_draining(n: u8, draining: bool) -> Command {
    Command::SetDraining { node: node(n), draining }
}

fn set_replicas(replicas: u8) -> Command {
    Command::SetReplicas { replicas, volumes: vec![VOLUME, VolumeId(99)] }
}

pub(super) fn begin(reason: MoveReason) -> Command {
    let goal = Goal { tier: TierLabel::default(), source: Some(node(1)), target: None, reason };
    Command::Move { volume: VOLUME, step: MoveStep::Begin(goal) }
}

/// Copies the replica on server 1 to server 3.
pub(super) fn copy(epoch: u64) -> Command {
    let transfer = Transfer { source: node(1), target: node(3) };
    Command::Move { volume: VOLUME, step: MoveStep::Copy { epoch: Epoch(epoch), transfer } }
}

pub(super) fn backfill(epoch: u64) -> Command {
    Command::Backfill { volume: VOLUME, epoch: Epoch(epoch), target: node(3), replaces: None }
}

fn remove_surplus(epoch: u64, n: u8) -> Command {
    Command::RemoveSurplus { volume: VOLUME, epoch: Epoch(epoch), node: node(n) }
}

#[test]
fn golden_bytes_of_maintenance_commands() {
    let (volume, epoch, node) = (VolumeId(7), Epoch(2), NodeId::from_slice(&[9; 16]).unwrap());
    let id = [&[16][..], &[9; 16]].concat();
    let begin = |reason| {
        let goal = Goal { tier: TierLabel::default(), source: None, target: None, reason };
        Command::Move { volume, step: MoveStep::Begin(goal) }
    };
    let commands = [
        (Command::SetDraining { node, draining: true }, [&[6, 23][..], &id, &[1]].concat()),
        (Command::SetWindow { end_ms: Some(300) }, vec![6, 24, 1, 0xac, 2]),
        (Command::SetBalancing(true), vec![6, 25, 1]),
        (Command::SetDefaultReplicas(2), vec![6, 26, 2]),
        (Command::SetReplicas { replicas: 3, volumes: vec![volume] }, vec![6, 27, 3, 1, 7]),
        (Command::RemoveSurplus { volume, epoch, node }, [&[6, 28, 7, 2][..], &id].concat()),
        (Command::ReleaseStale { volume, epoch, node }, [&[6, 29, 7, 2][..], &id].concat()),
        (begin(MoveReason::Popular), vec![5, 22, 7, 0, 0, 0, 0, 5]),
        (begin(MoveReason::Drain), vec![6, 22, 7, 0, 0, 0, 0, 6]),
        (begin(MoveReason::Placement), vec![6, 22, 7, 0, 0, 0, 0, 7]),
        (begin(MoveReason::Balance), vec![6, 22, 7, 0, 0, 0, 0, 8]),
    ];
    for (command, bytes) in commands {
        assert_eq!(command.encode().unwrap(), bytes, "{command:?}");
    }
}

#[test]
fn snapshot_fixture_is_read_and_reproduced() {
    let mut state = sealed_state();
    let raise = Command::SetReplicas { replicas: 2, volumes: vec![VolumeId(1)] };
    let window = Command::SetWindow { end_ms: Some(1_800_000_000_000) };
    apply(&mut state, [set_replicas(1), remove_surplus(2, 2), raise, Command::SetDefaultReplicas(2), window]);
    apply(
        &mut state,
        [set_draining(1, true), begin(MoveReason::Drain), copy(3), Command::SetBalancing(true)],
    );
    assert_matches_fixture(&state, "masters-5");
}

/// With `HAY_FIXTURE=DIR`, writes the fixture first.
pub(super) fn assert_matches_fixture(state: &State, name: &str) {
    let (mut machine, shared) = Machine::new(RealDisk::shared());
    *shared.state.write() = state.clone();
    if let Some(dir) = std::env::var_os("HAY_FIXTURE") {
        machine.snapshot(Path::new(&dir)).unwrap();
    }
    let (dir, fixture) = (
        tempfile::tempdir().unwrap(),
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures").join(name),
    );
    machine.snapshot(dir.path()).unwrap();
    assert_eq!(
        std::fs::read(dir.path().join("state")).unwrap(),
        std::fs::read(fixture.join("state")).unwrap()
    );
    let (mut other, read) = Machine::new(RealDisk::shared());
    other.install(&fixture, bytes::Bytes::new()).unwrap();
    assert_eq!(*read.state.read(), *state);
}

/// The earlier formats lack these reasons, so the snapshot must have a later one.
#[test]
fn move_with_a_new_reason_counts_as_maintenance() {
    for reason in MoveReason::ALL {
        let mut state = sealed_state();
        apply(&mut state, [begin(reason)]);
        assert_eq!(state.maintenance.in_use, reason.is_maintenance(), "{reason:?}");
    }
}

#[test]
fn draining_server_gets_no_new_replicas() {
    let mut state = sealed_state();
    apply(&mut state, [begin(MoveReason::Operator), copy(2), set_draining(3, true)]);
    assert!(!state.volumes[&VOLUME].has_member(node(3)), "the running copy is discarded");
    apply(
        &mut state,
        [Command::Move { volume: VOLUME, step: MoveStep::Released { node: node(3), epoch: Epoch(4) } }],
    );
    for command in [copy(4), backfill(4), Command::Create(vec![new_volume(&[1, 3])])] {
        assert_eq!(state.apply(command), STALE);
    }
    apply(&mut state, [set_draining(3, false), copy(4)]);
    assert_eq!(state.apply(set_draining(9, true)), Outcome::Refused(Rejection::UnknownNode));
}

#[test]
fn cancelling_a_drain_ends_only_its_moves() {
    for (reason, is_ended) in [(MoveReason::Drain, true), (MoveReason::Operator, false)] {
        let mut state = sealed_state();
        apply(&mut state, [set_draining(1, true), begin(reason), copy(2), set_draining(2, false)]);
        assert!(state.moves.jobs[&VOLUME].transfer.is_some(), "another server's drain was cancelled");
        apply(&mut state, [set_draining(1, false)]);
        assert_eq!(state.moves.jobs.is_empty(), is_ended);
        assert_eq!(state.moves.releases.contains_key(&(VOLUME, node(3))), is_ended);
        assert_eq!(state.volumes[&VOLUME].replicas().collect::<Vec<_>>(), [node(1), node(2)]);
    }
}

#[test]
fn raised_count_is_marked_until_the_replicas_exist() {
    let mut state = sealed_state();
    assert_eq!(state.apply(set_replicas(0)), Outcome::Refused(Rejection::Invalid));
    apply(&mut state, [set_replicas(3), backfill(2)]);
    assert_eq!(state.maintenance.raised, [VOLUME].into());
    apply(&mut state, [Command::Backfilled { volume: VOLUME, epoch: Epoch(3), target: node(3) }]);
    assert_eq!(state.maintenance.raised, [].into());
}

#[test]
fn volume_planned_with_the_old_count_is_not_created() {
    let mut state = sealed_state();
    apply(&mut state, [Command::SetDefaultReplicas(3), Command::SetDefaultReplicas(2)]);
    assert_eq!(state.maintenance.overridden_replicas, Some(1));
    assert_eq!(state.apply(Command::Create(vec![new_volume(&[1])])), STALE);
    assert_eq!(state.apply(Command::Create(vec![new_volume(&[1, 2])])), Outcome::Created(vec![VolumeId(4)]));
}

#[test]
fn only_a_surplus_member_of_a_settled_volume_is_removed() {
    let mut state = populated_state();
    apply(&mut state, [set_replicas(1)]);
    assert_eq!(state.apply(remove_surplus(1, 1)), STALE, "not sealed");
    apply(&mut state, [Command::Sealed { volume: VOLUME, epoch: Epoch(2) }, backfill(2)]);
    assert_eq!(state.apply(remove_surplus(3, 1)), STALE, "being repaired");
    apply(&mut state, [Command::CancelBackfill { volume: VOLUME, target: node(3) }]);
    assert_eq!(state.apply(remove_surplus(2, 1)), STALE, "old epoch");
    assert_eq!(state.apply(remove_surplus(3, 3)), STALE, "not a member");
    assert_eq!(state.surplus_count(), 1);
    apply(&mut state, [remove_surplus(3, 1)]);
    assert_eq!((state.moves.releases[&(VOLUME, node(1))].epoch, state.surplus_count()), (Epoch(4), 0));
    assert_eq!(state.apply(remove_surplus(4, 2)), STALE, "the last replica");
}

#[test]
fn stale_file_is_released_in_an_epoch_that_it_has_not_seen() {
    let mut state = sealed_state();
    let release = |epoch, n| Command::ReleaseStale { volume: VOLUME, epoch: Epoch(epoch), node: node(n) };
    assert_eq!(state.apply(release(2, 1)), STALE, "a member");
    apply(&mut state, [release(2, 3)]);
    assert_eq!(state.moves.releases[&(VOLUME, node(3))].epoch, Epoch(3));
    assert_eq!(state.apply(release(3, 3)), STALE, "already pending");
}

#[test]
fn forced_recovery_keeps_drains_and_deletes_nothing() {
    let mut state = sealed_state();
    apply(
        &mut state,
        [set_replicas(1), remove_surplus(2, 2), set_draining(2, true), Command::SetBalancing(true)],
    );
    apply(&mut state, [Command::ForceRecovery]);
    assert_eq!(
        state.maintenance,
        Maintenance { in_use: true, draining: [node(2)].into(), ..Maintenance::default() }
    );
    assert!(state.moves.releases.is_empty());
    apply(&mut state, [Command::Forget { node: node(2) }]);
    assert!(state.maintenance.draining.is_empty());
}
