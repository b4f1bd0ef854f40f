//! The behaviour that every backend must have. `interop` runs the same suite against MinIO.

use std::collections::BTreeMap;

use super::*;

/// Each case has its own volumes.
pub(super) async fn suite(bucket: Arc<Bucket>) {
    // Spawning also proves that the calls are `Send`.
    let cases = tokio::spawn(async move {
        ranges_are_exact_and_take_one_request(&bucket, VolumeId(1)).await;
        full_size_object_reads_back(&bucket, VolumeId(2)).await;
        put_replaces_the_object(&bucket, VolumeId(3)).await;
        absent_and_short_objects_are_missing(&bucket, VolumeId(4)).await;
        long_listings_are_complete_and_deletes_are_selective(&bucket, VolumeId(5)).await;
        volumes_with_a_common_prefix_are_separate(&bucket, VolumeId(10_000_000), VolumeId(100_000_000)).await;
        indexes_are_listed_and_deleted_with_their_objects(&bucket, VolumeId(6)).await;
        probe_takes_four_requests(&bucket).await;
    });
    cases.await.unwrap();
}

async fn ranges_are_exact_and_take_one_request(bucket: &Bucket, volume: VolumeId) {
    let pieces = ["0123", "", "456", "789"].map(Bytes::from).to_vec();
    bucket.put(volume, name(1), pieces).await.unwrap();
    for (range, expected) in [(0..10, "0123456789"), (0..1, "0"), (3..8, "34567"), (9..10, "9")] {
        let before = bucket.requests();
        assert_eq!(bucket.get(volume, name(1), range).await.unwrap(), expected);
        assert_eq!(bucket.requests(), before + 1);
    }
    assert_eq!(bucket.get(volume, name(1), 10..10).await.unwrap(), "");
}

async fn full_size_object_reads_back(bucket: &Bucket, volume: VolumeId) {
    let pieces: Vec<Bytes> = (0..=255).map(|byte| vec![byte; 64 << 10].into()).collect();
    let whole = pieces.concat();
    bucket.put(volume, name(1), pieces).await.unwrap();
    assert_eq!(bucket.list(volume).await.unwrap().objects, BTreeMap::from([(name(1), 16 << 20)]));
    assert!(bucket.get(volume, name(1), 5..16 << 20).await.unwrap() == whole[5..]);
}

async fn put_replaces_the_object(bucket: &Bucket, volume: VolumeId) {
    bucket.put(volume, name(1), parts("the first")).await.unwrap();
    bucket.put(volume, name(1), parts("second")).await.unwrap();
    assert_eq!(bucket.get(volume, name(1), 0..6).await.unwrap(), "second");
    assert_eq!(bucket.list(volume).await.unwrap().objects, BTreeMap::from([(name(1), 6)]));
}

async fn absent_and_short_objects_are_missing(bucket: &Bucket, volume: VolumeId) {
    bucket.put(volume, name(1), parts("short")).await.unwrap();
    bucket.put(volume, name(2), Vec::new()).await.unwrap();
    // There are enough of them to open the breaker if they counted as failures.
    for (epoch, range) in [(3, 0..1), (3, 4..9), (1, 0..6), (1, 4..9), (1, 5..6), (1, 70..80), (2, 0..1)] {
        let error = bucket.get(volume, name(epoch), range.clone()).await.unwrap_err();
        assert!(is_missing(&error), "{epoch} {range:?}: {error}");
        assert_message(&error, &["bucket \"", &name(epoch).to_string(), "restore"], &[]);
    }
    assert_eq!(bucket.problem(), None);
    assert_eq!(bucket.get(volume, name(1), 0..5).await.unwrap(), "short");
}

async fn long_listings_are_complete_and_deletes_are_selective(bucket: &Bucket, volume: VolumeId) {
    assert_eq!(bucket.list(volume).await.unwrap().objects, BTreeMap::new());
    assert_eq!(bucket.delete_where(volume, &|_| true).await.unwrap(), 0);
    let count = 2 * GcsMock::PAGE_OBJECTS as u64 + 1;
    let mut expected: BTreeMap<_, _> = (1..=count).map(|epoch| (name(epoch), epoch)).collect();
    for (&name, &size) in &expected {
        bucket.put(volume, name, vec![vec![0; size as usize].into()]).await.unwrap();
    }
    assert_eq!(bucket.list(volume).await.unwrap().objects, expected);

    assert_eq!(bucket.delete_where(volume, &|name| name.epoch <= Epoch(30)).await.unwrap(), 30);
    expected.retain(|name, _| name.epoch > Epoch(30));
    assert_eq!(bucket.list(volume).await.unwrap().objects, expected);
    assert!(is_missing(&bucket.get(volume, name(30), 0..1).await.unwrap_err()));

    assert_eq!(bucket.delete_where(volume, &|_| true).await.unwrap(), expected.len());
    assert_eq!(bucket.list(volume).await.unwrap().objects, BTreeMap::new());
    bucket.put(volume, name(1), parts("again")).await.unwrap();
    assert_eq!(bucket.get(volume, name(1), 0..5).await.unwrap(), "again");
}

async fn volumes_with_a_common_prefix_are_separate(bucket: &Bucket, short: VolumeId, long: VolumeId) {
    bucket.put(short, name(1), parts("a")).await.unwrap();
    bucket.put(long, name(2), parts("bb")).await.unwrap();
    assert_eq!(bucket.delete_where(short, &|_| true).await.unwrap(), 1);
    assert_eq!(bucket.list(long).await.unwrap().objects, BTreeMap::from([(name(2), 2)]));
}

async fn indexes_are_listed_and_deleted_with_their_objects(bucket: &Bucket, volume: VolumeId) {
    let index = |epoch, owner| IndexName { object: name(epoch), owner: Owner(owner) };
    bucket.put(volume, name(1), parts("data")).await.unwrap();
    for name in [index(1, 0), index(1, u128::MAX), index(2, 5)] {
        bucket.put(volume, name, parts("index")).await.unwrap();
    }
    let listing = bucket.list(volume).await.unwrap();
    assert_eq!(listing.objects, BTreeMap::from([(name(1), 4)]));
    assert_eq!(Vec::from_iter(listing.indexes_of(name(1))), [(index(1, 0), 5), (index(1, u128::MAX), 5)]);
    assert!(
        bucket.volumes().await.unwrap().is_superset(&[VolumeId(1), volume, VolumeId(100_000_000)].into())
    );

    assert_eq!(bucket.delete_where(volume, &|object| object == name(1)).await.unwrap(), 1);
    assert_eq!(bucket.list(volume).await.unwrap().indexes, BTreeMap::from([(index(2, 5), 5)]));
}

async fn probe_takes_four_requests(bucket: &Bucket) {
    let before = bucket.requests();
    bucket.probe(server()).await.unwrap();
    assert_eq!((bucket.requests() - before, bucket.problem(), bucket.warning()), (4, None, None));
}

#[tokio::test]
async fn memory_conforms() {
    suite(Bucket::in_memory(cluster(), ManualClock::at(0))).await;
}

#[tokio::test]
async fn directory_conforms() {
    let dir = tempfile::Builder::new().prefix("a b%20#é").tempdir().unwrap();
    suite(connect_directory(dir.path())).await;
}

#[tokio::test]
async fn gcs_conforms_on_the_mock() {
    let mock = GcsMock::start("my-archive");
    suite(connect_mock(&mock, "gs://my-archive/a b/c&d/", cluster(), ManualClock::at(0))).await;
    assert!(mock.objects().keys().all(|name| name.starts_with(&format!("a b/c&d/{}/", cluster()))));
}

#[tokio::test]
async fn s3_conforms_on_the_mock() {
    let mock = GcsMock::start("archive");
    suite(connect_mock(&mock, "s3://archive", cluster(), ManualClock::at(0))).await;
}
