//! The scan of a bucket's size.

use hay_metadata::buckets::BucketsQuery;

use super::*;
use crate::s3::sizes::{Measurement, SizeScan, Step};
use crate::s3::summaries;

/// Measures the bucket in steps of two rows. Also returns whether its entries were read.
fn measure(s3: &S3World, mut scan: SizeScan) -> (Measurement, bool) {
    let query = BucketsQuery { name: Some(BUCKET.to_owned()), ..BucketsQuery::default() };
    let (_, buckets) = summaries::list(&s3.world.rows, Caller::new(TOKEN, None), &query).unwrap();
    loop {
        match buckets[0].measure(&s3.world.rows, &scan, 2, 0).unwrap() {
            Step::Continue(next) => scan = next,
            Step::Done(result) => return (result, matches!(scan, SizeScan::Counting(..))),
            Step::Gone => panic!("the bucket exists"),
        }
    }
}

#[test]
fn only_a_changed_bucket_is_scanned_again() {
    let mut s3 = S3World::new();
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    let oldest = s3.put("a", with_copy(1, 1)).unwrap().version;
    for (copy, key) in (2..).zip(["a", "b", "c/d", "c/e", "f"]) {
        s3.put(key, with_copy(0, copy)).unwrap();
    }
    let (first, _) = measure(&s3, SizeScan::New);
    assert_eq!((first.size.objects, first.size.bytes), (5, 500));
    assert_eq!((first.size.noncurrent_versions, first.size.noncurrent_bytes), (1, 101));

    for name in ["bucket-2", "bucket-3", "bucket-4"] {
        s3.create_bucket(TOKEN, name).unwrap();
    }
    let (second, is_scanned) = measure(&s3, SizeScan::Checking(first));
    assert_eq!((second.size, is_scanned), (first.size, false));

    let object = ObjectRef { key: "a".to_owned(), version: oldest };
    let delete =
        DeleteObject { object, condition: WriteCondition::default(), bypass_governance: false, seed: 9 };
    s3.write(S3Write::DeleteObject(delete)).unwrap();
    let (third, is_scanned) = measure(&s3, SizeScan::Checking(second));
    assert_eq!((third.size.noncurrent_bytes, is_scanned), (0, true));
}
