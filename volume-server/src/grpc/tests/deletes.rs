//! Tests the filer's delete requests.

use super::*;

async fn delete(served: &Served, volume: VolumeId, keys: &[u128]) -> Vec<Option<ErrorCode>> {
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let filer = Peer { role: Role::Filer, node: NodeId::from_random(2) };
    let as_filer = direct_volume(served.core.clone(), guard, filer);
    let name = |key: &u128| v1::NeedleName { key: NeedleKey(*key).to_wire(), cookie: 9 };
    let request = v1::DeleteBatchRequest { volume: volume.0, needles: keys.iter().map(name).collect() };
    let reply = as_filer.delete_batch(Request::new(request)).await.unwrap().into_inner();
    reply.results.iter().map(|result| code(&result.failure)).collect()
}

async fn on_store(served: &Served, work: impl FnOnce(&crate::store::Store) + Send + 'static) {
    let store = served.core.store().clone();
    tokio::task::spawn_blocking(move || work(&store)).await.unwrap();
}

#[tokio::test]
async fn what_is_deleted_is_gone_whether_it_was_there_or_not() {
    let served = served().await;
    let items = (1..=4).map(|n| item(SMALL, n, data(n as usize, 100))).collect();
    assert_eq!(served.append(&served.lease, items).await.unwrap(), [None; 4]);
    assert_eq!(delete(&served, SMALL, &[1, 2, 77]).await, [None; 3]);
    assert_eq!(served.read(read_item(SMALL, 1, 0, 0)).await, Err(ErrorCode::NotFound));
    on_store(&served, |store| store.seal(SMALL, EPOCH).unwrap()).await;
    assert_eq!(delete(&served, SMALL, &[1, 3]).await, [None; 2]);
    assert_eq!(served.read(read_item(SMALL, 3, 0, 0)).await, Err(ErrorCode::NotFound));
    assert_eq!(served.read(read_item(SMALL, 4, 0, 0)).await.unwrap().concat(), data(4, 100));
    let absent = Some(ErrorCode::VolumeNotFound);
    assert_eq!(delete(&served, VolumeId(99), &[1, 2]).await, [absent; 2], "a volume that should be here");
}

/// A possibly stale replica must not report a needle as deleted, because the needle could be copied back in.
#[tokio::test]
async fn a_replica_that_no_master_has_confirmed_deletes_nothing() {
    let served = served().await;
    let shared = VolumeId(9);
    let own = served.core.node();
    on_store(&served, move |store| {
        let members = [own, NodeId::from_random(8)];
        store.create_replica(shared, EPOCH, SizeClass::Small, &members).unwrap();
        store.seal(shared, EPOCH).unwrap();
    })
    .await;
    assert_eq!(delete(&served, shared, &[1]).await, [Some(ErrorCode::Unavailable)]);
}

/// The filer uses these times to detect orphans.
#[tokio::test]
async fn a_listing_says_how_old_needles_are() {
    let served = served().await;
    let before = SystemClock::shared().wall_ms();
    for n in 1..=3 {
        assert_eq!(
            served.append(&served.lease, vec![item(SMALL, n, data(n as usize, 100))]).await.unwrap(),
            [None]
        );
    }
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let filer = Peer { role: Role::Filer, node: NodeId::from_random(2) };
    let as_filer = direct_volume(served.core.clone(), guard, filer);
    // A writable volume can be listed only with `as_it_stands`.
    let ask = v1::ListNeedlesRequest { volume: SMALL.0, limit: 9, ..Default::default() };
    assert!(as_filer.list_needles(Request::new(ask)).await.is_err());
    let ask = v1::ListNeedlesRequest { as_it_stands: true, ..ask };
    assert_eq!(as_filer.list_needles(Request::new(ask)).await.unwrap().into_inner().needles.len(), 3);
    on_store(&served, |store| store.seal(SMALL, EPOCH).unwrap()).await;
    let (mut from, mut from_ms, mut ages) = (0, 0, Vec::new());
    loop {
        let request =
            v1::ListNeedlesRequest { volume: SMALL.0, from, limit: 1, from_ms, ..Default::default() };
        let page = as_filer.list_needles(Request::new(request)).await.unwrap().into_inner();
        ages.extend(page.needles.iter().map(|needle| needle.stored_ms));
        let Some(next) = page.next else { break };
        (from, from_ms) = (next, page.next_ms);
    }
    let after = SystemClock::shared().wall_ms();
    assert!(
        ages.len() == 3 && ages.iter().all(|ms| (before..=after).contains(ms)),
        "{before} {ages:?} {after}"
    );
}

/// One corrupt record does not prevent the deletion of other needles.
#[tokio::test]
async fn a_damaged_record_is_in_nobody_elses_way() {
    let served = served().await;
    let items = (1..=8).map(|n| item(LARGE, n, data(n as usize, 5000))).collect();
    assert_eq!(served.append(&served.lease, items).await.unwrap(), [None; 8]);
    let path = served._dir.path().join("00000008.vol");
    let mut bytes = std::fs::read(&path).unwrap();
    let third = data(3, 5000);
    let at = bytes.windows(5000).position(|window| window == third).unwrap();
    // Corrupt the header, which precedes the data.
    bytes[at - 28..at].fill(0xff);
    std::fs::write(&path, bytes).unwrap();
    let answers = delete(&served, LARGE, &[1, 2, 3, 4, 5, 6, 7, 8]).await;
    let expected: Vec<_> = (1..=8).map(|n| (n == 3).then_some(ErrorCode::Unavailable)).collect();
    assert_eq!(answers, expected);
}
