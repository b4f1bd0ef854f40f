//! Tests of the replicated state: commands, their encoding, and snapshots.

mod coding;
mod commit_marks;
mod losses;
mod maintenance;
mod reduced;

use std::collections::BTreeSet;

use hay_common::disk::RealDisk;
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::MoveReason;
use hay_consensus::{StateError, StateMachine};
use hay_simulated_disk::{Choices, damage};
use proptest::prelude::*;

use super::*;
use crate::limits::{VOLUME_EPOCHS_SKIPPED, VOLUME_IDS_SKIPPED};
use crate::machine::Machine;
use crate::state::TierLabel;

fn node(n: u8) -> NodeId {
    NodeId::from_random(u128::from(n))
}

fn info(n: u8) -> Node {
    Node { address: format!("127.0.0.1:{n}"), ..Node::default() }
}

fn class(replicas: u8) -> Class {
    Class { size: SizeClass::Small, replicas, tier: TierLabel::default(), collection: String::new() }
}

fn new_volume(nodes: &[u8]) -> NewVolume {
    NewVolume { class: class(nodes.len() as u8), nodes: nodes.iter().map(|n| node(*n)).collect() }
}

fn goal(target: Option<NodeId>) -> Goal {
    Goal { tier: "warm".into(), source: None, target, reason: MoveReason::Idle }
}

fn any_move_step() -> impl Strategy<Value = MoveStep> {
    (0..9, (1u64..7).prop_map(Epoch), 1u64..4, 0u8..4, 0u8..4).prop_map(|(kind, epoch, job, one, other)| {
        match kind {
            0 => MoveStep::Begin(goal(None)),
            1..=3 => MoveStep::Copy { epoch, transfer: Transfer { source: node(one), target: node(other) } },
            4 => MoveStep::Commit { epoch },
            5 => MoveStep::Abort { epoch },
            6 => MoveStep::Pause { job, paused: one < 2 },
            7 => MoveStep::End { job },
            _ => MoveStep::Released { node: node(one), epoch },
        }
    })
}

fn any_command() -> impl Strategy<Value = Command> {
    let (volume, epoch) = ((0u32..12).prop_map(VolumeId), (0u64..5).prop_map(Epoch));
    let with_target = (volume.clone(), epoch.clone(), (0u8..4).prop_map(node));
    let with_replaced = (with_target.clone(), prop::option::of((0u8..4).prop_map(node)));
    prop_oneof![
        with_replaced.clone().prop_map(|((volume, epoch, target), replaces)| Command::Repair {
            volume,
            epoch,
            target,
            replaces
        }),
        with_replaced.prop_map(|((volume, epoch, target), replaces)| Command::Backfill {
            volume,
            epoch,
            target,
            replaces
        }),
        (with_target.clone(), any::<bool>()).prop_map(|((volume, epoch, target), complete)| match complete {
            true => Command::Backfilled { volume, epoch, target },
            false => Command::PartlyBackfilled { volume, epoch, target },
        }),
        with_target.clone().prop_map(|(volume, epoch, target)| Command::RepairInPlace {
            volume,
            epoch,
            target
        }),
        with_target.prop_map(|(volume, _, target)| Command::CancelBackfill { volume, target }),
        (volume.clone(), any_move_step()).prop_map(|(volume, step)| Command::Move { volume, step }),
        (volume.clone(), epoch.clone()).prop_map(|(volume, epoch)| Command::Remove { volume, epoch }),
        (0u8..4).prop_map(|n| Command::Forget { node: node(n) }),
        (0u8..4, 0u8..3).prop_map(|(n, port)| Command::Register { node: node(n), info: info(port) }),
        prop::collection::vec(prop::collection::vec(0u8..4, 0..3), 0..3)
            .prop_map(|volumes| Command::Create(volumes.iter().map(|nodes| new_volume(nodes)).collect())),
        (volume.clone(), epoch.clone()).prop_map(|(volume, epoch)| Command::Opened { volume, epoch }),
        (volume.clone(), epoch.clone(), epoch.clone()).prop_map(|(volume, epoch, fence)| Command::Seal {
            volume,
            epoch,
            fence
        }),
        (volume, epoch).prop_map(|(volume, epoch)| Command::Sealed { volume, epoch }),
        (0u32..12, 0u64..5)
            .prop_map(|(volume, epoch)| Command::Abandon { volume: VolumeId(volume), epoch: Epoch(epoch) }),
        (0u32..12).prop_map(|id| Command::SkipIds { upto: VolumeId(id) }),
        Just(Command::ForceRecovery),
        (0u32..12, (0u8..3, 0u64..5, any::<bool>()), prop::collection::vec(0u8..4, 0..3)).prop_map(
            |(id, (replicas, epoch, is_sealed), nodes)| Command::Adopt {
                volume: VolumeId(id),
                size: SizeClass::Small,
                replicas,
                epoch: Epoch(epoch),
                is_sealed,
                nodes: nodes.into_iter().map(node).collect(),
            }
        ),
        (0u32..12, (0u8..3, 0u64..5, any::<bool>()), prop::collection::vec(0u8..4, 0..3)).prop_map(
            |(id, (replicas, epoch, is_sealed), nodes)| Command::AdoptUnreconciled {
                volume: VolumeId(id),
                size: SizeClass::Small,
                replicas,
                epoch: Epoch(epoch),
                is_sealed,
                nodes: nodes.into_iter().map(node).collect(),
            }
        ),
        prop::collection::vec((1u32..4, 0u64..5_000), 0..3).prop_map(|entry| Command::MarkReconciled(
            entry.into_iter().map(|(id, epoch)| (VolumeId(id), Epoch(epoch))).collect()
        )),
        (0u8..4, any::<bool>()).prop_map(|(n, draining)| Command::SetDraining { node: node(n), draining }),
        (0u8..3).prop_map(Command::SetDefaultReplicas),
        (0u8..3, prop::collection::vec((0u32..4).prop_map(VolumeId), 0..3))
            .prop_map(|(replicas, volumes)| Command::SetReplicas { replicas, volumes }),
        ((1u32..4).prop_map(VolumeId), (1u64..5).prop_map(Epoch), (0u8..4).prop_map(node), any::<bool>())
            .prop_map(|(volume, epoch, node, is_member)| match is_member {
                true => Command::RemoveSurplus { volume, epoch, node },
                false => Command::ReleaseStale { volume, epoch, node },
            }),
        (0u8..3).prop_map(|replicas| Command::Configure(Configuration { replicas })),
    ]
}

proptest! {
    #[test]
    fn apply_is_deterministic_and_keeps_invariants(commands in prop::collection::vec(any_command(), 0..80)) {
        let (mut one, mut two) = (State::default(), State::default());
        let mut assigned = BTreeSet::new();
        for command in commands {
            let before = one.clone();
            let read = Command::decode(&command.encode().unwrap()).unwrap();
            prop_assert_eq!(&read, &command);
            let outcome = one.apply(command);
            prop_assert_eq!(&two.apply(read), &outcome);
            prop_assert_eq!(&one, &two);
            if let Outcome::Created(ids) = &outcome {
                prop_assert!(ids.iter().all(|id| assigned.insert(*id)), "an id was assigned twice");
            }
            if let Outcome::Refused(_) = outcome {
                prop_assert_eq!(&one, &before, "a rejected command changes nothing");
            }
            for (id, volume) in &one.volumes {
                let old = before.volumes.get(id);
                prop_assert!(old.is_none_or(|old| old.epoch <= volume.epoch));
                let is_sealed = volume.state == VolumeState::Sealed;
                prop_assert!(old.is_none_or(|old| old.members == volume.members || is_sealed));
                prop_assert!(volume.members.iter().any(|member| member.role.serves_reads()), "the last copy is dropped");
                prop_assert!(volume.members.iter().all(|member| one.nodes.contains_key(&member.node)));
                prop_assert!(old.is_none_or(|old| old == volume || volume.changed_version > before.version));
                prop_assert!(old.is_none_or(|old| old.state != VolumeState::Sealed || volume.state == VolumeState::Sealed));
                let is_kept_if_readable = |member: &Member| !member.role.serves_reads() || volume.members.iter().any(|now| now.node == member.node);
                let may_leave = !before.mixed.contains(id);
                prop_assert!(may_leave || old.is_none_or(|old| old.members.iter().all(is_kept_if_readable)), "{:?}", volume);
            }
            prop_assert!(one.mixed.iter().all(|id| one.volumes.contains_key(id)));
            let lacks_replicas = |volume: &Volume| volume.replicas().count() < usize::from(volume.class.replicas);
            prop_assert!(one.maintenance.raised.iter().all(|id| one.volumes.get(id).is_some_and(lacks_replicas)));
            prop_assert!(one.maintenance.draining.iter().all(|node| one.nodes.contains_key(node)));
            // The incrementally maintained indexes match a full rebuild.
            let mut indexed = one.clone();
            indexed.rebuild_index();
            prop_assert_eq!(&indexed, &one);
            let all: Vec<u64> = one.changed_after(0).map(|(_, volume)| volume.changed_version).collect();
            prop_assert_eq!(all.len(), one.volumes.len());
            prop_assert!(all.is_sorted());
        }
    }

    #[test]
    fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        let _ = Command::decode(&bytes);
        let _ = Outcome::decode(&bytes);
    }

    #[test]
    fn corrupt_command_is_rejected_or_round_trips(command in any_command(), seed in any::<u64>()) {
        let mut bytes = command.encode().unwrap().to_vec();
        damage(&mut bytes, &mut Choices::seeded(seed));
        if let Ok(read) = Command::decode(&bytes) {
            prop_assert_eq!(Command::decode(&read.encode().unwrap()), Ok(read));
        }
    }
}

#[test]
fn golden_bytes_of_commands() {
    let seal = Command::Seal { volume: VolumeId(7), epoch: Epoch(300), fence: Epoch(2) };
    assert_eq!(seal.encode().unwrap().as_ref(), [1, 4, 7, 0xac, 2, 2]);
    let create = Command::Create(vec![NewVolume {
        class: class(1),
        nodes: vec![NodeId::from_slice(&[9; 16]).unwrap()],
    }]);
    let mut expected = vec![1, 2, 1, 0, 1, 0, 0, 1, 16];
    expected.extend([9; 16]);
    assert_eq!(create.encode().unwrap().as_ref(), expected);
    let repair_in_place = Command::RepairInPlace {
        volume: VolumeId(7),
        epoch: Epoch(2),
        target: NodeId::from_slice(&[9; 16]).unwrap(),
    };
    let mut expected = vec![1, 9, 7, 2, 16];
    expected.extend([9; 16]);
    assert_eq!(repair_in_place.encode().unwrap().as_ref(), expected);
    let abandon = Command::Abandon { volume: VolumeId(7), epoch: Epoch(1) };
    assert_eq!(abandon.encode().unwrap().as_ref(), [1, 11, 7, 1]);
    let remove = Command::Remove { volume: VolumeId(7), epoch: Epoch(1) };
    assert_eq!(remove.encode().unwrap().as_ref(), [1, 12, 7, 1]);
    let (target, replaces) = (NodeId::from_slice(&[9; 16]).unwrap(), None);
    let backfill = Command::Backfill { volume: VolumeId(7), epoch: Epoch(2), target, replaces };
    let mut expected = vec![1, 13, 7, 2, 16];
    expected.extend([9; 16]);
    expected.push(0);
    assert_eq!(backfill.encode().unwrap().as_ref(), expected);
    let forget = Command::Forget { node: target };
    assert_eq!(forget.encode().unwrap().as_ref(), [&[1, 14, 16][..], &[9; 16]].concat());
    // Commands that later releases added have a later format.
    let skip_ids = Command::SkipIds { upto: VolumeId(7) };
    assert_eq!(skip_ids.encode().unwrap().as_ref(), [2, 15, 7]);
    let adopt = Command::Adopt {
        volume: VolumeId(7),
        size: SizeClass::Large,
        replicas: 2,
        epoch: Epoch(300),
        is_sealed: true,
        nodes: vec![target],
    };
    let expected = [&[2, 16, 7, 1, 2, 0xac, 2, 1, 1, 16][..], &[9; 16]].concat();
    assert_eq!(adopt.encode().unwrap().as_ref(), expected);
    assert_eq!(Command::ForceRecovery.encode().unwrap().as_ref(), [2, 17]);
    let merge = Command::Merge { volume: VolumeId(7), epoch: Epoch(2), nodes: vec![target] };
    assert_eq!(merge.encode().unwrap().as_ref(), [&[3, 18, 7, 2, 1, 16][..], &[9; 16]].concat());
    let adopt_unreconciled = Command::AdoptUnreconciled {
        volume: VolumeId(7),
        size: SizeClass::Large,
        replicas: 2,
        epoch: Epoch(300),
        is_sealed: true,
        nodes: vec![target],
    };
    let expected = [&[4, 19, 7, 1, 2, 0xac, 2, 1, 1, 16][..], &[9; 16]].concat();
    assert_eq!(adopt_unreconciled.encode().unwrap().as_ref(), expected);
    assert_eq!(
        Command::MarkReconciled(vec![(VolumeId(7), Epoch(2))]).encode().unwrap().as_ref(),
        [4, 20, 1, 7, 2]
    );
    let remove_lost_member = Command::RemoveLostMember { volume: VolumeId(7), epoch: Epoch(2), node: target };
    assert_eq!(remove_lost_member.encode().unwrap().as_ref(), [&[4, 21, 7, 2, 16][..], &[9; 16]].concat());
    let unknown = COMMAND_FORMAT + 1;
    assert_eq!(Command::decode(&[unknown, 0]), Err(DecodeError::NewerVersion(unknown)));
    assert_eq!(Command::decode(&[0, 0]), Err(DecodeError::Malformed));
    assert_eq!(Command::decode(&[]), Err(DecodeError::Malformed));
    assert_eq!(Command::decode(&[1, 4, 7, 0xac, 2, 2, 0]), Err(DecodeError::Malformed));
}

#[test]
fn golden_bytes_of_move_commands() {
    let (epoch, id) = (Epoch(2), [&[16][..], &[9; 16]].concat());
    let target = NodeId::from_slice(&[9; 16]).unwrap();
    let steps = [
        (MoveStep::Begin(goal(Some(target))), [&b"\0\x04warm\0\x01"[..], &id, &[3]].concat()),
        (
            MoveStep::Copy { epoch, transfer: Transfer { source: target, target } },
            [&[1, 2][..], &id, &id].concat(),
        ),
        (MoveStep::Commit { epoch }, vec![2, 2]),
        (MoveStep::Abort { epoch }, vec![3, 2]),
        (MoveStep::Pause { job: 8, paused: true }, vec![4, 8, 1]),
        (MoveStep::End { job: 8 }, vec![5, 8]),
        (MoveStep::Released { node: target, epoch }, [&[6][..], &id, &[2]].concat()),
        (MoveStep::Purged { epoch }, vec![7, 2]),
    ];
    for (step, bytes) in steps {
        assert_eq!(
            Command::Move { volume: VolumeId(7), step }.encode().unwrap(),
            [&[5, 22, 7][..], &bytes].concat()
        );
    }
    let sole = Command::Move { volume: VolumeId(7), step: MoveStep::CommitSole { epoch } };
    assert_eq!(sole.encode().unwrap(), vec![12, 22, 7, 8, 2]);
}

/// A state with one writable volume, one being sealed and one being created.
fn populated_state() -> State {
    let mut state = State::default();
    for n in 1..4 {
        state.apply(Command::Register { node: node(n), info: info(n) });
    }
    state.apply(Command::Create(vec![new_volume(&[1]), new_volume(&[1, 2]), new_volume(&[3])]));
    state.apply(Command::Opened { volume: VolumeId(1), epoch: Epoch(1) });
    state.apply(Command::Opened { volume: VolumeId(2), epoch: Epoch(1) });
    state.apply(Command::Seal { volume: VolumeId(2), epoch: Epoch(1), fence: Epoch(0) });
    state
}

#[test]
fn volume_is_fenced_before_it_is_marked_sealed() {
    let mut state = populated_state();
    assert_eq!(state.sealing(VolumeId(2)), Some(Epoch(2)));
    assert_eq!(state.volumes[&VolumeId(2)].state, VolumeState::Writable);
    let again = Command::Seal { volume: VolumeId(2), epoch: Epoch(1), fence: Epoch(0) };
    assert_eq!(state.apply(again), Outcome::Refused(Rejection::Stale));
    let other = Command::Sealed { volume: VolumeId(2), epoch: Epoch(3) };
    assert_eq!(state.apply(other), Outcome::Refused(Rejection::Stale));
    assert_eq!(state.apply(Command::Sealed { volume: VolumeId(2), epoch: Epoch(2) }), Outcome::Done);
    let sealed = &state.volumes[&VolumeId(2)];
    assert_eq!((sealed.state, sealed.epoch), (VolumeState::Sealed, Epoch(2)));
    assert!(state.jobs.is_empty());
    assert!(state.open_volumes().all(|(id, _)| id != VolumeId(2)));
}

#[test]
fn address_change_updates_the_servers_volumes() {
    let mut state = populated_state();
    let before = state.version;
    state.apply(Command::Register { node: node(1), info: info(9) });
    let changed: Vec<VolumeId> = state.changed_after(before).map(|(id, _)| id).collect();
    assert_eq!(changed, [VolumeId(1), VolumeId(2)]);
    assert_eq!(state.addresses(&state.volumes[&VolumeId(2)]), ["127.0.0.1:9", "127.0.0.1:2"]);
    let before = state.version;
    state.apply(Command::Register { node: node(1), info: Node { rack: "r".to_owned(), ..info(9) } });
    assert_eq!(state.version, before, "a rack change does not raise the map version");
}

/// The error message for a rejected command or snapshot.
fn error_message<T>(result: Result<T, StateError>) -> String {
    result.err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn newer_command_is_not_reported_as_corrupt() {
    let (mut machine, _) = Machine::new(RealDisk::shared());
    let newer = bytes::Bytes::from(vec![COMMAND_FORMAT + 1, 99, 7]);
    let message = error_message(machine.apply(vec![newer], bytes::Bytes::new()));
    assert!(
        message.contains("a command in the masters' log") && message.contains("upgrade this server"),
        "{message}"
    );
    let malformed = machine.apply(vec![bytes::Bytes::from_static(&[1, 99, 7])], bytes::Bytes::new());
    assert!(matches!(malformed, Err(StateError::Engine(_))), "a rebuild would not help: {malformed:?}");
}

#[test]
fn newer_snapshot_is_not_reported_as_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let (mut machine, shared) = Machine::new(RealDisk::shared());
    *shared.state.write() = populated_state();
    machine.snapshot(dir.path()).unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[8] = 10;
    std::fs::write(&path, &bytes).unwrap();
    let flipped = machine.install(dir.path(), bytes::Bytes::new());
    assert!(matches!(flipped, Err(StateError::Corrupt(_))), "only the format number differs");
    // A newer format appends a field.
    bytes.extend([0; 22].into_iter().chain([1]));
    let checksum = crc32c::crc32c(&bytes[16..]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    std::fs::write(&path, bytes).unwrap();
    let message = error_message(machine.install(dir.path(), bytes::Bytes::new()));
    assert!(message.contains("upgrade this server"), "{message}");
}

/// A snapshot that uses no newer feature keeps the older format, and thus the bytes that earlier releases wrote.
#[test]
fn snapshot_uses_oldest_sufficient_format() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, shared) = Machine::new(RealDisk::shared());
    *shared.state.write() = populated_state();
    let adopt_unreconciled = Command::AdoptUnreconciled {
        volume: VolumeId(9),
        size: SizeClass::Small,
        replicas: 2,
        epoch: Epoch(3),
        is_sealed: true,
        nodes: vec![node(1), node(2)],
    };
    let begin = Command::Move { volume: VolumeId(1), step: MoveStep::Begin(goal(None)) };
    for (format, next) in [
        (1, Command::ForceRecovery),
        (2, adopt_unreconciled),
        (3, begin),
        (4, Command::SetBalancing(true)),
        (5, Command::ForceRecovery),
    ] {
        machine.snapshot(dir.path()).unwrap();
        assert_eq!(std::fs::read(dir.path().join("state")).unwrap()[8..12], [format, 0, 0, 0]);
        let (mut other, copy) = Machine::new(RealDisk::shared());
        other.install(dir.path(), bytes::Bytes::new()).unwrap();
        assert_eq!(*copy.state.read(), *shared.state.read());
        assert_eq!(shared.state.write().apply(next), Outcome::Done);
    }
}

#[test]
fn forced_recovery_skips_ids_and_epochs() {
    let mut state = populated_state();
    state.apply(Command::Opened { volume: VolumeId(3), epoch: Epoch(1) });
    state.apply(Command::Seal { volume: VolumeId(3), epoch: Epoch(1), fence: Epoch(0) });
    state.apply(Command::Sealed { volume: VolumeId(3), epoch: Epoch(2) });
    assert_eq!(state.apply(Command::ForceRecovery), Outcome::Done);
    let epochs: Vec<u64> = state.volumes.values().map(|volume| volume.epoch.0).collect();
    assert_eq!(epochs, [1, 1, 2 + VOLUME_EPOCHS_SKIPPED], "writable volumes are sealed first");
    assert_eq!(state.sealing(VolumeId(1)), Some(Epoch(1 + VOLUME_EPOCHS_SKIPPED)));
    assert_eq!(state.sealing(VolumeId(2)), Some(Epoch(2 + VOLUME_EPOCHS_SKIPPED)));
    let next = VolumeId(3 + VOLUME_IDS_SKIPPED + 1);
    assert_eq!(state.apply(Command::Create(vec![new_volume(&[1])])), Outcome::Created(vec![next]));
    // Volumes that the lost masters may have created must not count as dropped.
    assert!(!state.is_dropped(VolumeId(4)) && !state.is_dropped(VolumeId(next.0 - 1)));
    state.apply(Command::Abandon { volume: next, epoch: Epoch(1) });
    assert!(state.is_dropped(next));
}

#[test]
fn forced_recovery_keeps_backfill_targets_as_replicas() {
    let mut state = populated_state();
    state.apply(Command::Sealed { volume: VolumeId(2), epoch: Epoch(2) });
    let repair =
        Command::Repair { volume: VolumeId(2), epoch: Epoch(2), target: node(3), replaces: Some(node(1)) };
    assert_eq!(state.apply(repair), Outcome::Done);
    assert_eq!(state.apply(Command::Abandon { volume: VolumeId(3), epoch: Epoch(1) }), Outcome::Done);
    assert_eq!(state.apply(Command::ForceRecovery), Outcome::Done);
    let volume = &state.volumes[&VolumeId(2)];
    assert_eq!(state.peers(volume).len(), 3, "all members serve reads: {volume:?}");
    // The writable volume is being sealed, and no backfills remain.
    assert!(
        state.jobs.values().all(|job| matches!(job, Job::Seal { volume: VolumeId(1), .. })),
        "{:?}",
        state.jobs
    );
    assert!(state.is_dropped(VolumeId(3)), "dropped volumes stay dropped");
    // Repeat the recovery, as after an interruption.
    assert_eq!(state.apply(Command::ForceRecovery), Outcome::Done);
    assert!(state.is_dropped(VolumeId(3)));
    assert_eq!(state.skipped_ids, [(VolumeId(1), VolumeId(state.last_volume))]);
}

#[test]
fn snapshot_round_trips_and_corruption_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, shared) = Machine::new(RealDisk::shared());
    *shared.state.write() = populated_state();
    machine.snapshot(dir.path()).unwrap();
    let (mut other, copy) = Machine::new(RealDisk::shared());
    other.install(dir.path(), bytes::Bytes::from_static(b"at")).unwrap();
    assert_eq!(*copy.state.read(), *shared.state.read());
    assert_eq!(other.applied().unwrap().unwrap(), "at");
    assert_eq!(*copy.version.borrow(), populated_state().version);

    let path = dir.path().join("state");
    let bytes = std::fs::read(&path).unwrap();
    for at in 0..bytes.len() {
        let mut bad = bytes.clone();
        bad[at] ^= 4;
        std::fs::write(&path, bad).unwrap();
        assert!(other.install(dir.path(), bytes::Bytes::new()).is_err(), "byte {at}");
        std::fs::write(&path, &bytes[..at]).unwrap();
        assert!(other.install(dir.path(), bytes::Bytes::new()).is_err(), "cut at {at}");
    }
    assert_eq!(*copy.state.read(), *shared.state.read(), "a bad snapshot replaces nothing");
}
