//! Tests of the compaction of deleted rows.

use hay_namespace::rows::Walk;
use hay_namespace::schema::keys::Family;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::*;

#[test]
fn deleted_rows_that_slow_scans_are_compacted() {
    const ROWS: u32 = 20_000;
    let key = |n: u32| [&[Family::Entry as u8][..], &[7; 16], &n.to_be_bytes()].concat();
    for (mode, order) in
        [(PathIndexMode::RocksDb, Order::Forward), (PathIndexMode::RocksDbPerTenant, Order::Reverse)]
    {
        let dir = tempfile::tempdir().unwrap();
        let db = Database::open(mode, dir.path(), &BlockCache::new(8 << 20)).unwrap();
        let root = key(0)[..17].to_vec();
        db.write(&Changes::from([(root, Some(vec![1]))])).unwrap();
        db.write(&(0..=ROWS).map(|n| (key(n), Some(vec![1]))).collect()).unwrap();
        db.flush().unwrap();
        db.write(&(1..ROWS).map(|n| (key(n), None)).collect()).unwrap();
        let rows_and_deleted = || {
            let (mut counters, mut rows) = (PerfContext::default(), 0);
            counters.reset();
            let mut count = |_: &[u8], _: &[u8]| {
                rows += 1;
                Ok(Walk::Continue)
            };
            db.latest().walk(&(key(0)..key(ROWS + 1)), order, &mut count).unwrap();
            (rows, counters.metric(PerfMetric::InternalDeleteSkippedCount))
        };
        assert_eq!(rows_and_deleted(), (2, u64::from(ROWS - 1)));
        assert!(!db.compact_deleted(), "one scan does not justify a compaction");
        for _ in 0..5 {
            rows_and_deleted();
        }
        assert!(db.compact_deleted());
        assert_eq!((rows_and_deleted(), db.compact_deleted()), ((2, 0), false), "{mode}");
    }
}
