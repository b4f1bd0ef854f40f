//! Simulates a power failure before every disk operation, with arbitrary unsynced data surviving, and again
//! during the recovery that follows.

use std::collections::BTreeSet;

use hay_simulated_disk::{Choices, Image, SimulatedDisk, explore};

use super::*;

/// Maximum combinations of surviving data explored for each power failure.
const CRASH_STATES_MAX: usize = 64;
/// The same limit for a power failure during recovery.
const RECOVERY_CRASH_STATES_MAX: usize = 8;

/// How much of an interrupted round survived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Survival {
    Nothing,
    /// Only some of its entries.
    Part,
    All,
}

type Content = (Option<LogId>, Option<Vote>, Vec<Entry>);

fn content(model: &Model) -> Content {
    (model.purged, model.vote, model.entries.values().cloned().collect())
}

fn run<T>(disk: &SimulatedDisk, work: impl AsyncFnOnce(&mut LogStore) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async { work(&mut store(Path::new("/d"), disk.start())).await })
}

/// Checks that recovery from `image` yields valid contents, even if the power fails during recovery. The log
/// must then accept an append and survive another power failure.
fn check_recovery(image: Image, valid_states: &ValidStates, round: u64) -> Survival {
    let disk = SimulatedDisk::with(image, Choices::first());
    disk.record();
    let (survival, recovery_snapshots, before, last) = run(&disk, async |log| {
        check_crashed(log, valid_states, round as i64).await;
        let recovery_snapshots = disk.take_snapshots();
        let state = log.get_log_state().await.unwrap();
        let entries = log.try_get_log_entries(..).await.unwrap();
        let found = (state.last_purged_log_id, log.read_vote().await.unwrap(), entries.clone());
        let survival = match found {
            found if found == content(&valid_states.before) => Survival::Nothing,
            found if found == content(&valid_states.after) => Survival::All,
            _ => Survival::Part,
        };
        let next = state.last_log_id.map_or(0, |id| id.index + 1);
        log.blocking_append([entry(99, next, 10)]).await.unwrap();
        (survival, recovery_snapshots, entries, entry(99, next, 10))
    });
    disk.lose_power();
    run(&disk, async |log| {
        let entries = log.try_get_log_entries(..).await.unwrap();
        assert_eq!(entries.split_last(), Some((&last, &before[..])), "round {round}");
    });
    // Any state that a power failure can leave between two syncs is also possible just before the second, so
    // only those moments are tested.
    for moment in recovery_snapshots.iter().filter(|moment| moment.before.syncs()) {
        explore(RECOVERY_CRASH_STATES_MAX, |choices| {
            let disk = SimulatedDisk::with(moment.image.after_power_loss(choices), Choices::first());
            run(&disk, async |log| check_crashed(log, valid_states, round as i64).await);
        });
    }
    survival
}

/// The end mark must never claim entries that are not durable, nor outlast entries that are truncated later.
#[test]
fn power_loss_around_a_clean_stop_is_not_corruption() {
    let disk = SimulatedDisk::new(Choices::first());
    let entries: Vec<Entry> = (0..4).map(|index| entry(1, index, 300)).collect();
    run(&disk, async |log| {
        log.blocking_append(entries.clone()).await.unwrap();
        disk.record();
        log.log.stop();
    });
    run(&disk, async |log| log.truncate(entries[2].log_id).await.unwrap());
    let mut lengths = BTreeSet::new();
    for moment in disk.take_snapshots() {
        explore(RECOVERY_CRASH_STATES_MAX, |choices| {
            let disk = SimulatedDisk::with(moment.image.after_power_loss(choices), Choices::first());
            let found = run(&disk, async |log| {
                assert!(log.log.warnings().is_empty());
                log.try_get_log_entries(..).await.unwrap()
            });
            assert!(entries.starts_with(&found));
            lengths.insert(found.len());
        });
    }
    assert_eq!(lengths, BTreeSet::from([2, 4]));
}

#[test]
fn power_loss_keeps_acknowledged_changes() {
    let disk = SimulatedDisk::new(Choices::first());
    let mut crash_points: Vec<(Image, ValidStates, u64)> = Vec::new();
    run(&disk, async |log| {
        let mut done = Model { term: 1, ..Model::default() };
        for round in 0..ROUNDS {
            disk.record();
            let (next, result) = run_round(log, &done, round).await;
            result.unwrap();
            let during = disk.take_snapshots().into_iter().map(|moment| moment.image);
            crash_points.extend(
                during.map(|image| (image, ValidStates { before: done.clone(), after: next.clone() }, round)),
            );
            crash_points.push((
                disk.image(),
                ValidStates { before: next.clone(), after: next.clone() },
                round,
            ));
            done = next;
        }
    });
    let mut outcomes: BTreeMap<u64, BTreeSet<Survival>> = BTreeMap::new();
    let mut power_losses = 0;
    for (image, valid_states, round) in &crash_points {
        check_recovery(image.clone(), valid_states, *round);
        let mut seen = BTreeSet::new();
        power_losses += explore(CRASH_STATES_MAX, |choices| {
            seen.insert(check_recovery(image.after_power_loss(choices), valid_states, *round));
        });
        if content(&valid_states.before) != content(&valid_states.after) {
            outcomes.entry(*round).or_default().extend(seen);
        }
    }
    println!("{power_losses} failures: {outcomes:?}");
    // Coverage check: each round must have been seen both lost and complete, and each append also partial.
    for round in 0..ROUNDS {
        let expected = match round {
            5 | 8 | 9 => vec![Survival::Nothing, Survival::All],
            _ => vec![Survival::Nothing, Survival::Part, Survival::All],
        };
        assert!(
            expected.iter().all(|survival| outcomes[&round].contains(survival)),
            "round {round}: {outcomes:?}"
        );
    }
}
