//! Tests of the log alone: random operations checked against a model, with restarts and crashes.

mod copy_on_write;
mod damage;
mod forged;
mod fuzz;
mod power;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::ids::ClusterId;
use hay_common::model::Durability;
use hay_common::random::SystemRandom;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{CommittedLeaderId, EntryPayload, RaftLogReader};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{LogConfig, LogStore, open, payload};
use crate::storage::types::{Batch, Entry, LogId, StorageError, Vote};
use crate::tests::disk::{DiskFaults, Event, FailingDisk};

fn log_config(dir: &Path) -> LogConfig {
    LogConfig {
        dir: dir.join("log"),
        cluster: ClusterId::from_random(5),
        name: "log".to_owned(),
        segment_bytes: 2048,
        durability: Durability::Sync,
        random: SystemRandom::shared().unwrap(),
        applied: None,
        command_time: |_| None,
    }
}

fn store(dir: &Path, disk: SharedDisk) -> LogStore {
    LogStore { log: open(log_config(dir), disk).unwrap(), progress: None }
}

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let command = Bytes::from(format!("{term}/{index}/{}", "x".repeat(bytes)));
    Entry {
        log_id: LogId::new(CommittedLeaderId::new(term, 1), index),
        payload: EntryPayload::Normal(Batch::new(vec![command])),
    }
}

/// The expected contents of the log.
#[derive(Debug, Default, Clone)]
struct Model {
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    term: u64,
}

impl Model {
    fn next_index(&self) -> u64 {
        self.last().map_or(0, |id| id.index + 1)
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, e)| e.log_id).or(self.purged)
    }

    async fn check(&self, store: &mut LogStore, seed: u64) {
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, self.purged, "seed {seed}");
        assert_eq!(state.last_log_id, self.last(), "seed {seed}");
        assert_eq!(store.read_vote().await.unwrap(), self.vote, "seed {seed}");
        let entries = store.try_get_log_entries(..).await.unwrap();
        assert_eq!(entries, self.entries.values().cloned().collect::<Vec<_>>(), "seed {seed}");
        let sizes_after_first =
            entries.iter().skip(1).map(|e| payload::encode(&e.payload).unwrap().len() as u64);
        assert_eq!(store.log.shared.index.lock().bytes(), sizes_after_first.sum::<u64>(), "seed {seed}");
    }
}

async fn step(store: &mut LogStore, model: &mut Model, random: &mut StdRng) {
    match random.random_range(0..20) {
        0..12 => {
            let count = random.random_range(1..6u64);
            let first = model.next_index();
            let new: Vec<Entry> =
                (first..first + count).map(|i| entry(model.term, i, random.random_range(0..400))).collect();
            store.blocking_append(new.clone()).await.unwrap();
            model.entries.extend(new.into_iter().map(|e| (e.log_id.index, e)));
        }
        12..14 => {
            let vote = Vote::new(model.term + 1, 1);
            store.save_vote(&vote).await.unwrap();
            model.vote = Some(vote);
        }
        14..17 if !model.entries.is_empty() => {
            let low = *model.entries.keys().next().unwrap();
            let at = random.random_range(low..model.next_index());
            store.truncate(model.entries[&at].log_id).await.unwrap();
            model.entries.retain(|index, _| *index < at);
            model.term += 1;
        }
        17..19 if !model.entries.is_empty() => {
            let low = *model.entries.keys().next().unwrap();
            let at = random.random_range(low..model.next_index());
            let id = model.entries[&at].log_id;
            store.purge(id).await.unwrap();
            model.entries.retain(|index, _| *index > at);
            model.purged = Some(id);
        }
        // Simulate a received snapshot, which purges past the end of the log.
        19 if random.random_bool(0.3) => {
            let id = LogId::new(
                CommittedLeaderId::new(model.term, 1),
                model.next_index() + random.random_range(0..50),
            );
            store.purge(id).await.unwrap();
            model.entries.clear();
            model.purged = Some(id);
        }
        _ => {}
    }
}

#[tokio::test]
async fn random_histories_survive_reopen() {
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::default();
        for _ in 0..8 {
            let mut store = store(dir.path(), RealDisk::shared());
            model.check(&mut store, seed).await;
            for _ in 0..random.random_range(0..40) {
                step(&mut store, &mut model, &mut random).await;
            }
            model.check(&mut store, seed).await;
            store.log.stop();
        }
    }
}

#[tokio::test]
async fn shrinking_frees_space_and_keeps_every_entry() {
    for seed in 0..6 {
        let (mut random, mut model) = (StdRng::seed_from_u64(seed), Model::default());
        let dir = tempfile::tempdir().unwrap();
        let segments = || {
            let paths = std::fs::read_dir(dir.path().join("log")).unwrap().map(|file| file.unwrap().path());
            paths.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("log-"))
        };
        let bytes = || segments().map(|path| path.metadata().unwrap().len()).sum::<u64>();
        for round in 0..6 {
            let mut store = store(dir.path(), RealDisk::shared());
            model.check(&mut store, seed).await;
            for _ in 0..10 {
                step(&mut store, &mut model, &mut random).await;
            }
            store.log.stop();
            let before = bytes();
            super::shrink_log(&RealDisk, dir.path()).unwrap();
            assert!(bytes() < before, "seed {seed}");
            if round % 2 == 1 {
                // A full disk may have prevented the next segment, so the newest one holds entries.
                std::fs::remove_file(segments().max().unwrap()).unwrap();
                super::shrink_log(&RealDisk, dir.path()).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn entries_and_commit_index_survive_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = store(dir.path(), RealDisk::shared());
    for index in 0..50u64 {
        log.save_committed(index.checked_sub(1).map(|i| entry(1, i, 0).log_id)).await.unwrap();
        log.blocking_append([entry(1, index, 100)]).await.unwrap();
    }
    let syncs = log.log.shared.counters.syncs.load(Ordering::Relaxed);
    assert!(syncs < 50 + 10, "{syncs} syncs");
    log.log.stop();
    let mut log = store(dir.path(), RealDisk::shared());
    assert_eq!(log.read_committed().await.unwrap(), Some(entry(1, 48, 0).log_id));
    let read = log.try_get_log_entries(10..20).await.unwrap();
    assert_eq!(read, (10..20).map(|i| entry(1, i, 100)).collect::<Vec<_>>());
    let limited = log.limited_get_log_entries(3, 50).await.unwrap();
    assert_eq!(limited.first(), Some(&entry(1, 3, 100)));
    log.log.stop();
}

/// Crashes after every possible number of disk operations. Acknowledged changes must survive.
#[tokio::test]
async fn crash_at_any_step_keeps_acknowledged_changes() {
    for crash_point in 0..120 {
        let dir = tempfile::tempdir().unwrap();
        let before = store(dir.path(), RealDisk::shared());
        before.log.stop();
        let faults = DiskFaults::failing_after(crash_point);
        let Ok(log) = open(log_config(dir.path()), FailingDisk::shared(&faults)) else { continue };
        let mut log = LogStore { log, progress: None };
        let valid_states = run_rounds(&mut log).await;
        log.log.stop();
        let mut log = store(dir.path(), RealDisk::shared());
        check_crashed(&mut log, &valid_states, crash_point).await;
        // The log still accepts appends.
        let next = log.get_log_state().await.unwrap().last_log_id.map_or(0, |id| id.index + 1);
        log.blocking_append([entry(99, next, 10)]).await.unwrap();
        log.log.stop();
        let mut log = store(dir.path(), RealDisk::shared());
        assert_eq!(
            log.get_log_state().await.unwrap().last_log_id,
            Some(entry(99, next, 0).log_id),
            "crash point {crash_point}"
        );
        log.log.stop();
    }
}

/// The two valid outcomes after a disk failure: without and with the failed step.
struct ValidStates {
    /// The state before the failed step.
    before: Model,
    /// The state if the failed step took effect anyway.
    after: Model,
}

/// Runs appends, a truncation, a purge and a vote. Stops at the first failure.
async fn run_rounds(log: &mut LogStore) -> ValidStates {
    let mut done = Model { term: 1, ..Model::default() };
    for round in 0..ROUNDS {
        let (next, result) = run_round(log, &done, round).await;
        if result.is_err() {
            return ValidStates { before: done, after: next };
        }
        done = next;
    }
    ValidStates { before: done.clone(), after: done }
}

const ROUNDS: u64 = 12;

/// Runs one round. Returns the expected contents afterwards and the operation's result.
async fn run_round(log: &mut LogStore, done: &Model, round: u64) -> (Model, Result<(), StorageError>) {
    let mut next = done.clone();
    let result = match round {
        5 => {
            let id = next.entries[&5].log_id;
            next.entries.retain(|index, _| *index < 5);
            next.term = 2;
            log.truncate(id).await
        }
        8 => {
            let id = next.entries[&3].log_id;
            next.entries.retain(|index, _| *index > 3);
            next.purged = Some(id);
            log.purge(id).await
        }
        9 => {
            next.vote = Some(Vote::new(3, 1));
            log.save_vote(&Vote::new(3, 1)).await
        }
        _ => {
            let first = next.next_index();
            let new: Vec<Entry> = (first..first + 3).map(|i| entry(next.term, i, 300)).collect();
            next.entries.extend(new.iter().cloned().map(|e| (e.log_id.index, e)));
            log.blocking_append(new).await
        }
    };
    (next, result)
}

async fn check_crashed(log: &mut LogStore, valid_states: &ValidStates, crash_point: i64) {
    let state = log.get_log_state().await.unwrap();
    let entries = log.try_get_log_entries(..).await.unwrap();
    let purged = state.last_purged_log_id;
    assert!(
        purged == valid_states.before.purged || purged == valid_states.after.purged,
        "crash point {crash_point}: {purged:?}"
    );
    let vote = log.read_vote().await.unwrap();
    assert!(
        vote == valid_states.before.vote || vote == valid_states.after.vote,
        "crash point {crash_point}: {vote:?}"
    );
    let first = purged.map_or(0, |id| id.index + 1);
    for (offset, found) in entries.iter().enumerate() {
        let index = first + offset as u64;
        assert_eq!(found.log_id.index, index, "crash point {crash_point}: no gap");
        let known = valid_states.before.entries.get(&index).or(valid_states.after.entries.get(&index));
        assert_eq!(Some(found), known, "crash point {crash_point}");
    }
    // Only a truncation may remove entries, and it may or may not have happened.
    let entry_count = |model: &Model| model.entries.keys().filter(|i| **i >= first).count();
    let entries_min = entry_count(&valid_states.before).min(entry_count(&valid_states.after));
    assert!(
        entries.len() >= entries_min,
        "crash point {crash_point}: {} entries of at least {entries_min}",
        entries.len()
    );
}

#[tokio::test]
async fn async_log_skips_sync_only_for_single_member() {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig { durability: Durability::Async, ..log_config(dir.path()) };
    let mut log = LogStore { log: open(config, RealDisk::shared()).unwrap(), progress: None };
    let shared = log.log.shared.clone();
    let syncs = || shared.counters.syncs.load(Ordering::Relaxed);
    log.blocking_append([entry(1, 0, 10)]).await.unwrap();
    assert_eq!(syncs(), 1, "synced until the member is known to be alone");
    shared.is_alone.store(true, Ordering::Relaxed);
    log.blocking_append([entry(1, 1, 10)]).await.unwrap();
    assert_eq!(syncs(), 1, "a single member skips the sync");
    log.save_vote(&Vote::new(2, 1)).await.unwrap();
    assert_eq!(syncs(), 2, "a vote syncs the earlier entries");
    log.blocking_append([entry(2, 2, 10)]).await.unwrap();
    assert_eq!(syncs(), 2, "still a single member");
    let nodes = BTreeMap::from([1, 2].map(|id| (id, openraft::BasicNode::new("a:1"))));
    let members = openraft::Membership::new(vec![std::collections::BTreeSet::from([1])], nodes);
    let learner_entry = Entry { payload: EntryPayload::Membership(members), ..entry(2, 3, 0) };
    log.blocking_append([learner_entry]).await.unwrap();
    assert_eq!(syncs(), 3, "a learner joins");
    log.blocking_append([entry(2, 4, 10)]).await.unwrap();
    assert_eq!(syncs(), 4);
    log.log.stop();
}

#[tokio::test]
async fn failed_sync_is_never_retried() {
    let dir = tempfile::tempdir().unwrap();
    store(dir.path(), RealDisk::shared()).log.stop();
    let faults = DiskFaults::failing_syncs_after(i64::MAX);
    let disk = FailingDisk::shared(&faults);
    let mut log = store(dir.path(), disk);
    log.blocking_append([entry(1, 0, 10)]).await.unwrap();
    faults.operations_left.store(0, Ordering::SeqCst);
    log.blocking_append([entry(1, 1, 10)]).await.unwrap_err();
    // The disk works again, but its contents are unknown.
    faults.operations_left.store(i64::MAX, Ordering::SeqCst);
    let error = log.blocking_append([entry(1, 2, 10)]).await.unwrap_err();
    assert!(error.to_string().contains("an earlier log write failed"), "{error}");
    log.save_vote(&Vote::new(9, 1)).await.unwrap_err();
    log.log.stop();
}

/// Data whose sync failed looks intact when read back, but no later sync writes it to disk.
#[tokio::test]
async fn unsynced_tail_is_rewritten_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    store(dir.path(), RealDisk::shared()).log.stop();
    let faults = DiskFaults::failing_syncs_after(i64::MAX);
    let mut log = store(dir.path(), FailingDisk::shared(&faults));
    log.blocking_append([entry(1, 0, 10)]).await.unwrap();
    let durable = faults.last_write_end();
    faults.operations_left.store(0, Ordering::SeqCst);
    log.blocking_append([entry(1, 1, 300), entry(1, 2, 10)]).await.unwrap_err();
    let end = faults.last_write_end();
    assert!(durable < end);
    log.log.stop();

    let healthy = DiskFaults::none();
    let mut log = store(dir.path(), FailingDisk::shared(&healthy));
    let events = healthy.events.lock().clone();
    let rewrite = events.iter().position(|e| *e == Event::Wrote(durable, end - durable));
    let rewrite = rewrite.unwrap_or_else(|| panic!("{durable}..{end} was not written again: {events:?}"));
    assert!(events[rewrite..].contains(&Event::Synced), "{events:?}");
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 3);
    log.log.stop();
    // Opening fails if the tail cannot be made durable.
    let faults = DiskFaults::failing_syncs_after(1);
    assert!(open(log_config(dir.path()), FailingDisk::shared(&faults)).is_err());
}

/// A segment is prepared long before it is needed, so a failure at that time may no longer apply.
#[tokio::test]
async fn failed_preallocation_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let faults = DiskFaults::none();
    let mut log = store(dir.path(), FailingDisk::shared(&faults));
    while faults.preallocation_count() < 2 {
        tokio::task::yield_now().await;
    }
    // The first append fills a segment and the second uses the prepared one. Preparing the next one then
    // fails.
    faults.preallocations_left.store(0, Ordering::SeqCst);
    for index in 0..2 {
        log.blocking_append([entry(1, index, 1800)]).await.unwrap();
    }
    while faults.preallocations_refused.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    faults.preallocations_left.store(i64::MAX, Ordering::SeqCst);
    for index in 2..5 {
        log.blocking_append([entry(1, index, 1800)]).await.unwrap();
    }
    log.log.stop();
    let names = std::fs::read_dir(dir.path().join("log")).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let unfinished = names.filter(|name| name.starts_with("log-") && name.ends_with(".new"));
    assert_eq!(unfinished.count(), 0, "unfinished segments are removed");
    let mut log = store(dir.path(), RealDisk::shared());
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 5);
    log.log.stop();
}
