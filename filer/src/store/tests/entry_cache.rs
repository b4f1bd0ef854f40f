//! The entry cache returns what the reader's snapshot holds, within its budget.

use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::random::SeededRandom;

use super::super::entry_cache::EntryCache;
use super::*;
use crate::limits::{BLOCK_CACHE_ONLY_BYTES, CACHED_ENTRY_BYTES_MAX};

const BUDGET_BYTES: usize = 16 << 10;

/// A store whose entry cache has [`BUDGET_BYTES`].
struct CachingStore(TestStore);

impl CachingStore {
    fn open(mode: PathIndexMode, dir: &Path) -> Self {
        let mut store = Self(TestStore { mode, dir: dir.to_owned(), machine: None, log: Vec::new() });
        store.reopen();
        store
    }

    fn reopen(&mut self) {
        let cache_bytes = BLOCK_CACHE_ONLY_BYTES + 2 * BUDGET_BYTES;
        self.0.machine = None;
        self.0.machine = Some(open(&self.0.dir, self.0.mode, cache_bytes, RealDisk::shared()).unwrap());
    }
}

impl Engine for CachingStore {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        self.0.apply(proposals)
    }

    fn read(&self, query: &mut dyn FnMut(&dyn Rows)) {
        self.0.read(query);
    }

    fn restart(&mut self, _crash: bool) {
        self.reopen();
    }
}

fn file_key(n: u64) -> keys::Key {
    keys::entry(tenant(), format!("file-{n:06}").as_bytes())
}

/// Reads a row with a scan, which does not use the cache.
fn scanned(rows: &dyn Rows, key: &[u8]) -> Option<Vec<u8>> {
    let mut found = None;
    rows.walk(&(key.to_vec()..[key, &[0]].concat()), Order::Forward, &mut |_, value| {
        found = Some(value.to_vec());
        Ok(hay_namespace::rows::Walk::Stop)
    })
    .unwrap();
    found
}

#[test]
fn readers_see_their_snapshots_during_writes_and_evictions() {
    let dir = tempfile::tempdir().unwrap();
    let store = CachingStore::open(PathIndexMode::RocksDb, &dir.path().join("filer"));
    let (shared, is_done) = (store.0.shared(), AtomicBool::new(false));
    // Half of the accesses go to four files. The other files do not all fit.
    let pick = |n: u64| file_key((n >> 1) % if n.is_multiple_of(2) { 4 } else { 400 });
    let read = |seed: u64| {
        let (random, mut hits) = (SeededRandom::shared(seed), 0);
        loop {
            let is_last = is_done.load(Ordering::Relaxed);
            let view = shared.view();
            let rows = SnapshotRows::new(&view, ReadMode::Disk);
            for _ in 0..64 {
                let key = pick(random.u64());
                hits += usize::from(view.entries.get(view.write_count, &key).is_some());
                assert_eq!(rows.get(&key).unwrap(), scanned(&rows, &key));
            }
            if is_last {
                return hits;
            }
        }
    };
    let hits = std::thread::scope(|scope| {
        let readers = [1, 2].map(|seed| scope.spawn(move || read(seed)));
        let (random, db) = (SeededRandom::shared(3), shared.db());
        for n in 0..5_000_u64 {
            let value = || (!random.u64().is_multiple_of(5)).then(|| n.to_be_bytes().repeat(10));
            let changes: Changes = (0..2).map(|_| (pick(random.u64()), value())).collect();
            shared.entries.write_through(&changes, || db.write(&changes)).unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
        readers.map(|reader| reader.join().unwrap())
    });
    let (rows, bytes) = shared.entries.usage();
    assert!(
        hits.iter().all(|hits| *hits > 0) && rows > 30 && bytes <= BUDGET_BYTES,
        "{hits:?} {rows} {bytes}"
    );
}

#[test]
fn rows_read_around_a_write_are_not_cached() {
    let (cache, key) = (EntryCache::new(BUDGET_BYTES), file_key(1));
    let cached = || cache.get(cache.write_count(), &key);
    let put = Changes::from([(key.clone(), Some(vec![2]))]);
    let before = cache.write_count();
    cache.insert(before, &key, &[1]);
    assert_eq!(cached(), Some(vec![1]));
    let mut during = before;
    let write = || {
        during = cache.write_count();
        [before, during].into_iter().for_each(|noted| cache.insert(noted, &key, &[1]));
        assert_eq!(cached(), None);
        Ok::<_, ()>(())
    };
    cache.write_through(&put, write).unwrap();
    assert_eq!((cache.get(before, &key), cache.get(during, &key), cached()), (None, None, Some(vec![2])));

    cache.write_through(&put, || Err(())).unwrap_err();
    cache.insert(cache.write_count(), &key, &[2]);
    assert_eq!(cached(), None, "the outcome of a failed write is unknown");
    cache.write_through(&put, || Ok::<_, ()>(())).unwrap();
    assert_eq!(cached(), Some(vec![2]));
}

#[test]
fn budget_holds_and_is_mostly_used_for_rows() {
    let budget = 3 << 20;
    let cache = EntryCache::new(budget);
    cache.insert(cache.write_count(), &file_key(0), &[0; CACHED_ENTRY_BYTES_MAX]);
    assert_eq!(cache.usage(), (0, 0));
    for n in 0..100_000 {
        cache.insert(cache.write_count(), &file_key(n), &[0; 100]);
        assert!(n % 5_000 != 0 || cache.usage().1 <= budget);
    }
    let (rows, bytes) = cache.usage();
    assert!(bytes <= budget && rows > budget / 260, "{rows} rows in {bytes} bytes");
    let shares = [64, 66].map(|mb| EntryCache::share_of(mb << 20, PathIndexMode::RocksDb));
    assert_eq!((shares, EntryCache::share_of(1 << 30, PathIndexMode::Memory)), ([0, 1 << 20], 0));
}

#[tokio::test]
async fn replaced_database_empties_the_cache_and_small_queries_fill_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut leader, snapshot) = (TestStore::open(&dir.path().join("leader")), dir.path().join("snapshot"));
    leader.apply(&commands(1));
    std::fs::create_dir(&snapshot).unwrap();
    leader.machine().snapshot(&snapshot).unwrap();

    let mut store = CachingStore::open(PathIndexMode::RocksDb, &dir.path().join("follower")).0;
    let (shared, reader) = (store.shared(), store.machine.as_ref().unwrap().1.clone());
    let exists = |effort, path: &'static [u8]| {
        reader.query(effort, move |rows| Ok(rows.get(&keys::entry(tenant(), path))?.is_some()))
    };
    store.apply(&commands(2));
    assert_eq!(shared.entries.usage().0, 2);
    store.machine().install(&snapshot, position(5)).unwrap();
    assert_eq!(exists(Effort::Small, b"d2/2").await, Ok(false));
    for (effort, rows) in [(Effort::Large, 0), (Effort::Small, 1)] {
        assert_eq!((exists(effort, b"d1/1").await, shared.entries.usage().0), (Ok(true), rows));
    }
    store.machine().quarantine().unwrap();
    assert_eq!(exists(Effort::Small, b"d1/1").await, Ok(false));
}

#[test]
fn random_histories_match_the_model_with_cached_entries() {
    for mode in [PathIndexMode::LevelDb, PathIndexMode::RocksDb, PathIndexMode::RocksDbPerTenant] {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = CachingStore::open(mode, &dir.path().join("filer"));
        let mut history = History::new(&mut engine, 1000);
        history.run(120);
        history.finish();
    }
}
