//! Tests the filer's delete requests.

use super::*;

async fn delete(test_server: &TestServer, volume: VolumeId, keys: &[u128]) -> Vec<Option<ErrorCode>> {
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let filer = Peer { role: Role::Filer, node: NodeId::from_random(2) };
    let as_filer = direct_volume(test_server.server_core.clone(), guard, filer);
    let name = |key: &u128| v1::NeedleName { key: NeedleKey(*key).to_wire(), cookie: 9 };
    let request = v1::DeleteBatchRequest { volume: volume.0, needles: keys.iter().map(name).collect() };
    let reply = as_filer.delete_batch(Request::new(request)).await.unwrap().into_inner();
    reply.results.iter().map(|result| code(&result.failure)).collect()
}

async fn on_store(test_server: &TestServer, work: impl FnOnce(&crate::store::Store) + Send + 'static) {
    let store = test_server.server_core.store().clone();
    tokio::task::spawn_blocking(move || work(&store)).await.unwrap();
}

#[tokio::test]
async fn delete_succeeds_for_present_and_absent_needles() {
    let test_server = test_server().await;
    let items = (1..=4).map(|n| item(SMALL_VOLUME, n, data(n as usize, 100))).collect();
    assert_eq!(test_server.append(&test_server.lease, items).await.unwrap(), [None; 4]);
    assert_eq!(delete(&test_server, SMALL_VOLUME, &[1, 2, 77]).await, [None; 3]);
    assert_eq!(test_server.read(read_item(SMALL_VOLUME, 1, 0, 0)).await, Err(ErrorCode::NotFound));
    on_store(&test_server, |store| store.seal(SMALL_VOLUME, EPOCH).unwrap()).await;
    assert_eq!(delete(&test_server, SMALL_VOLUME, &[1, 3]).await, [None; 2]);
    assert_eq!(test_server.read(read_item(SMALL_VOLUME, 3, 0, 0)).await, Err(ErrorCode::NotFound));
    assert_eq!(test_server.read(read_item(SMALL_VOLUME, 4, 0, 0)).await.unwrap().concat(), data(4, 100));
    let absent = Some(ErrorCode::VolumeNotFound);
    assert_eq!(
        delete(&test_server, VolumeId(99), &[1, 2]).await,
        [absent; 2],
        "a missing volume is an error"
    );
}

/// A possibly stale replica must not report a needle as deleted, because the needle could be copied back in.
#[tokio::test]
async fn unconfirmed_replica_rejects_deletes() {
    let test_server = test_server().await;
    let shared = VolumeId(9);
    let own = test_server.server_core.node();
    on_store(&test_server, move |store| {
        let members = [own, NodeId::from_random(8)];
        store.create_replica(shared, EPOCH, SizeClass::Small, &members).unwrap();
        store.seal(shared, EPOCH).unwrap();
    })
    .await;
    assert_eq!(delete(&test_server, shared, &[1]).await, [Some(ErrorCode::Unavailable)]);
}

/// The filer uses these times to detect orphans.
#[tokio::test]
async fn listing_reports_needle_times() {
    let test_server = test_server().await;
    let before = SystemClock::shared().wall_ms();
    for n in 1..=3 {
        assert_eq!(
            test_server
                .append(&test_server.lease, vec![item(SMALL_VOLUME, n, data(n as usize, 100))])
                .await
                .unwrap(),
            [None]
        );
    }
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let filer = Peer { role: Role::Filer, node: NodeId::from_random(2) };
    let as_filer = direct_volume(test_server.server_core.clone(), guard, filer);
    // A writable volume can be listed only if the caller sets `allow_stale`.
    let list_request = v1::ListNeedlesRequest { volume: SMALL_VOLUME.0, limit: 9, ..Default::default() };
    assert!(as_filer.list_needles(Request::new(list_request)).await.is_err());
    let list_request = v1::ListNeedlesRequest { allow_stale: true, ..list_request };
    assert_eq!(
        as_filer.list_needles(Request::new(list_request)).await.unwrap().into_inner().needles.len(),
        3
    );
    on_store(&test_server, |store| store.seal(SMALL_VOLUME, EPOCH).unwrap()).await;
    let (mut from, mut from_ms, mut stored_times) = (0, 0, Vec::new());
    loop {
        let request =
            v1::ListNeedlesRequest { volume: SMALL_VOLUME.0, from, limit: 1, from_ms, ..Default::default() };
        let page = as_filer.list_needles(Request::new(request)).await.unwrap().into_inner();
        stored_times.extend(page.needles.iter().map(|needle| needle.stored_ms));
        let Some(next) = page.next else { break };
        (from, from_ms) = (next, page.next_ms);
    }
    let after = SystemClock::shared().wall_ms();
    assert!(
        stored_times.len() == 3 && stored_times.iter().all(|ms| (before..=after).contains(ms)),
        "{before} {stored_times:?} {after}"
    );
}

/// One corrupt record does not prevent the deletion of other needles.
#[tokio::test]
async fn corrupt_record_does_not_block_other_deletes() {
    let test_server = test_server().await;
    let items = (1..=8).map(|n| item(LARGE_VOLUME, n, data(n as usize, 5000))).collect();
    assert_eq!(test_server.append(&test_server.lease, items).await.unwrap(), [None; 8]);
    let path = test_server._dir.path().join("00000008.vol");
    let mut bytes = std::fs::read(&path).unwrap();
    let third = data(3, 5000);
    let at = bytes.windows(5000).position(|window| window == third).unwrap();
    // Corrupt the header, which precedes the data.
    bytes[at - 28..at].fill(0xff);
    std::fs::write(&path, bytes).unwrap();
    let answers = delete(&test_server, LARGE_VOLUME, &[1, 2, 3, 4, 5, 6, 7, 8]).await;
    let expected: Vec<_> = (1..=8).map(|n| (n == 3).then_some(ErrorCode::Unavailable)).collect();
    assert_eq!(answers, expected);
}
