//! Tests of the commands about reduced volumes, and of their stored formats.

use super::maintenance::{STALE, apply, assert_matches_fixture, sealed_state};
use super::*;

const INVALID: Outcome = Outcome::Refused(Rejection::Invalid);

fn volumes(replicas: u8, servers: &[u8]) -> Vec<NewVolume> {
    vec![NewVolume { class: class(replicas), nodes: servers.iter().copied().map(node).collect() }]
}

#[test]
fn golden_bytes_of_reduced_volume_commands() {
    assert_eq!(Command::SetReplicasMin(Some(2)).encode().unwrap(), vec![10, 36, 1, 2]);
    assert_eq!(Command::SetReplicasMin(None).encode().unwrap(), vec![10, 36, 0]);
    let mut volumes = volumes(3, &[]);
    volumes[0].nodes.push(NodeId::from_slice(&[9; 16]).unwrap());
    let expected = [&[10, 37, 1, 0, 3, 0, 0, 1, 16][..], &[9; 16]].concat();
    assert_eq!(Command::CreateReduced(volumes).encode().unwrap(), expected);
}

#[test]
fn reduced_volume_needs_the_recorded_minimum() {
    let mut state = sealed_state();
    assert_eq!(state.apply(Command::CreateReduced(volumes(3, &[1, 2]))), STALE);
    assert_eq!(state.apply(Command::SetReplicasMin(Some(0))), INVALID);
    apply(&mut state, [Command::SetReplicasMin(Some(2))]);
    assert_eq!(state.apply(Command::CreateReduced(volumes(3, &[1]))), STALE);
    assert_eq!(state.apply(Command::CreateReduced(volumes(3, &[1, 1]))), INVALID);
    assert_eq!(state.apply(Command::CreateReduced(volumes(2, &[1, 2]))), INVALID);
    assert_eq!(
        state.apply(Command::Create(volumes(3, &[1, 2]))),
        INVALID,
        "as in the logs of earlier releases"
    );
    let outcome = state.apply(Command::CreateReduced(volumes(3, &[1, 2])));
    assert_eq!(outcome, Outcome::Created(state.maintenance.raised.iter().copied().collect()));
}

#[test]
fn reduced_snapshot_fixture_is_read_and_reproduced() {
    let mut state = sealed_state();
    for command in [Command::SetReplicasMin(Some(2)), Command::CreateReduced(volumes(3, &[1, 2]))] {
        assert!(!matches!(state.apply(command), Outcome::Refused(_)));
    }
    assert_matches_fixture(&state, "masters-8");
}
