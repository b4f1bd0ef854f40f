//! The writer's key filter saves lookups, and learns of rows that no command wrote.

use hay_common::ids::EntryId;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::*;

/// Applies one batch, and returns the number of times that a table's filter ruled a key out.
fn table_filter_misses(store: &mut TestStore, batch: &[Proposal]) -> u64 {
    let mut perf = PerfContext::default();
    perf.reset();
    store.apply(batch);
    perf.metric(PerfMetric::BloomSstMissCount)
}

/// Puts a file, and returns whether its path was new.
fn creates(store: &mut TestStore, path: &str, sequence: u64) -> bool {
    let action = Action::PutFile(put(path, with_copy(sequence, u128::from(sequence) + 100)));
    let command = ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action };
    match store.apply(&[Proposal { wall_ms: START_MS, op: Op::Client(command) }]).remove(0) {
        Reply::Client(Ok(Answer::Put { created, .. })) => created,
        other => panic!("{other:?}"),
    }
}

#[test]
fn new_files_need_no_lookups_once_the_stored_rows_are_scanned() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, all) = (TestStore::open(&dir.path().join("filer")), commands(510));
    store.apply(&all[..402]);
    store.restart(false);
    let before = table_filter_misses(&mut store, &all[402..452]);
    all[452..462].chunks(1).for_each(|batch| drop(store.apply(batch)));
    let after = table_filter_misses(&mut store, &all[462..]);
    assert!(before >= 100 && after < 10, "{before} before the scan, {after} after it");
    assert!(!creates(&mut store, "d3/3", 600) && creates(&mut store, "d3/new", 601));
}

#[test]
fn installed_and_loaded_rows_are_not_taken_for_absent() {
    let dir = tempfile::tempdir().unwrap();
    let (mut leader, snapshot) = (TestStore::open(&dir.path().join("leader")), dir.path().join("snapshot"));
    leader.apply(&commands(3));
    std::fs::create_dir(&snapshot).unwrap();
    leader.machine().snapshot(&snapshot).unwrap();

    let mut store = TestStore::open(&dir.path().join("follower"));
    store.apply(&commands(0));
    store.machine().after_apply();
    store.machine().install(&snapshot, position(5)).unwrap();
    assert!(!creates(&mut store, "d3/3", 10));

    store.machine().after_apply();
    let directory = EntryRow::directory(EntryId::from_random(72), START_MS);
    let file = EntryRow { content: hay_namespace::schema::values::Content::Empty, ..directory };
    let row = (keys::entry(tenant(), b"loaded"), file.encode());
    store.machine().load(vec![Box::new(std::iter::once(row))]).unwrap();
    assert!(!creates(&mut store, "loaded", 11));
}
