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
fn check_recovery(image: Image, history: &History, round: u64) -> Survival {
    let disk = SimulatedDisk::with(image, Choices::first());
    disk.record();
    let (left, start, before, last) = run(&disk, async |log| {
        check_crashed(log, history, round as i64).await;
        let start = disk.take_snapshots();
        let state = log.get_log_state().await.unwrap();
        let entries = log.try_get_log_entries(..).await.unwrap();
        let found = (state.last_purged_log_id, log.read_vote().await.unwrap(), entries.clone());
        let left = match found {
            found if found == content(&history.done) => Survival::Nothing,
            found if found == content(&history.or) => Survival::All,
            _ => Survival::Part,
        };
        let next = state.last_log_id.map_or(0, |id| id.index + 1);
        log.blocking_append([entry(99, next, 10)]).await.unwrap();
        (left, start, entries, entry(99, next, 10))
    });
    disk.lose_power();
    run(&disk, async |log| {
        let entries = log.try_get_log_entries(..).await.unwrap();
        assert_eq!(entries.split_last(), Some((&last, &before[..])), "round {round}");
    });
    // Any state that a power failure can leave between two syncs is also possible just before the second, so
    // only those moments are tested.
    for moment in start.iter().filter(|moment| moment.before.syncs()) {
        explore(RECOVERY_CRASH_STATES_MAX, |choices| {
            let disk = SimulatedDisk::with(moment.image.after_power_loss(choices), Choices::first());
            run(&disk, async |log| check_crashed(log, history, round as i64).await);
        });
    }
    left
}

#[test]
fn power_loss_keeps_acknowledged_changes() {
    let disk = SimulatedDisk::new(Choices::first());
    let mut moments: Vec<(Image, History, u64)> = Vec::new();
    run(&disk, async |log| {
        let mut done = Model { term: 1, ..Model::default() };
        for round in 0..ROUNDS {
            disk.record();
            let (next, result) = play_round(log, &done, round).await;
            result.unwrap();
            let during = disk.take_snapshots().into_iter().map(|moment| moment.image);
            moments
                .extend(during.map(|image| (image, History { done: done.clone(), or: next.clone() }, round)));
            moments.push((disk.image(), History { done: next.clone(), or: next.clone() }, round));
            done = next;
        }
    });
    let mut outcomes: BTreeMap<u64, BTreeSet<Survival>> = BTreeMap::new();
    let mut cuts = 0;
    for (image, history, round) in &moments {
        check_recovery(image.clone(), history, *round);
        let mut seen = BTreeSet::new();
        cuts += explore(CRASH_STATES_MAX, |choices| {
            seen.insert(check_recovery(image.after_power_loss(choices), history, *round));
        });
        if content(&history.done) != content(&history.or) {
            outcomes.entry(*round).or_default().extend(seen);
        }
    }
    println!("{cuts} failures: {outcomes:?}");
    // Coverage check: each round must have been seen both lost and complete, and each append also partial.
    for round in 0..ROUNDS {
        let expected = match round {
            5 | 8 | 9 => vec![Survival::Nothing, Survival::All],
            _ => vec![Survival::Nothing, Survival::Part, Survival::All],
        };
        assert!(expected.iter().all(|left| outcomes[&round].contains(left)), "round {round}: {outcomes:?}");
    }
}
