//! Tests of the consistency checks with a real log and a mock volume server.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_cluster_client::replicas::{ListCursor, ListedNeedle, ListedPage};
use hay_cluster_client::volume::NeedleRange;
use hay_common::backup::BackupPart;
use hay_common::ids::{BackupId, Cookie, Epoch, Incarnation, NeedleKey, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_namespace::command::Op;
use parking_lot::Mutex;

use super::conversion::start_on_postgres;
use super::*;
use crate::limits::{MERGE_INTERVAL, ORPHAN_AGE};

type NeedleId = (NeedleKey, Cookie);

/// A mock server that holds volume 3 and lists two needles per page.
struct Server {
    needles: Mutex<Vec<ListedNeedle>>,
    state: Mutex<VolumeState>,
    /// The error code for reading a missing needle.
    missing_needle_code: Mutex<ErrorCode>,
    is_alive: AtomicBool,
}

impl ReadReplicas for Server {
    fn mapped(&self, ids: Vec<VolumeId>) -> BoxFuture<'_, Result<BTreeSet<VolumeId>, Failure>> {
        Box::pin(async { Ok(ids.into_iter().collect()) })
    }

    fn has_unmapped_data(&self) -> BoxFuture<'_, Result<bool, Failure>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn faults(&self) -> BoxFuture<'_, Result<Vec<hay_cluster_client::master::VolumeFault>, Failure>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn volume(&self, id: VolumeId) -> BoxFuture<'_, Result<VolumeInfo, Failure>> {
        let member = VolumeMember {
            node: NodeId::from_random(1),
            address: "a:1".into(),
            filling: false,
            alive: self.is_alive.load(Ordering::Relaxed),
            incomplete: false,
            completing: false,
            problem: String::new(),
            damaged: 0,
            scrubbed_ms: 0,
            differs: false,
        };
        let info = VolumeInfo {
            id,
            epoch: Epoch(1),
            class: SizeClass::Small,
            state: *self.state.lock(),
            members: vec![member],
            size_bytes: 0,
            offline_size_bytes: 0,
            needles: 0,
            garbage_bytes: 0,
            collection: String::new(),
            tier: "hot".into(),
            read_only_reason: None,
            coding: None,
        };
        Box::pin(std::future::ready(Ok(info)))
    }

    fn read_batch<'a>(
        &'a self,
        _address: &'a str,
        _needles: &'a [NeedleRange],
    ) -> BoxFuture<'a, Result<Vec<Result<Bytes, Failure>>, Failure>> {
        Box::pin(std::future::ready(Err(Failure::new(ErrorCode::Unavailable, "the mock reads no batches"))))
    }

    fn read<'a>(&'a self, _: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>> {
        let exists = self.needles.lock().iter().any(|n| (n.key, n.cookie) == (needle.key, needle.cookie));
        let failure = Failure::new(*self.missing_needle_code.lock(), "injected failure");
        Box::pin(std::future::ready(if exists { Ok(Bytes::from_static(b"x")) } else { Err(failure) }))
    }

    fn list<'a>(
        &'a self,
        _: &'a str,
        _: VolumeId,
        from: Option<ListCursor>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>> {
        let at = from.map_or(0, |cursor| cursor.offset as usize);
        let all = self.needles.lock();
        let needles: Vec<_> = all.iter().skip(at).take(2).copied().collect();
        let incarnation = Incarnation::from_random(4);
        let next = (at + 2 < all.len()).then_some(ListCursor { incarnation, offset: at as u64 + 2, ms: 5 });
        Box::pin(std::future::ready(Ok(ListedPage { needles, next })))
    }
}

impl RemoveNeedles for Server {
    fn remove<'a>(
        &'a self,
        _: VolumeId,
        needle_ids: &'a [NeedleId],
    ) -> BoxFuture<'a, Result<Removed, Failure>> {
        self.needles.lock().retain(|needle| !needle_ids.contains(&(needle.key, needle.cookie)));
        Box::pin(std::future::ready(Ok(vec![Ok(()); needle_ids.len()])))
    }
}

fn needle(n: u64, copy: u32, stored_ms: Option<u64>) -> ListedNeedle {
    ListedNeedle { key: model::chunk(n).hash.needle_key(), cookie: Cookie(copy), length: 50, stored_ms }
}

/// Starts a filer with files 1 and 2, and a server with their needles and some unreferenced ones.
async fn setup(dir: &Path) -> (Arc<Filer>, Arc<Server>) {
    let filer = start(config(dir)).await;
    let server = populate(&filer).await;
    (filer, server)
}

async fn populate(filer: &Filer) -> Arc<Server> {
    open_session(filer).await;
    for n in 1..=2u64 {
        let file = put(&format!("f{n}"), with_copy(n, 100 + u128::from(n)));
        commit(filer, vec![command(n, Action::PutFile(file))]).await;
    }
    let now = SystemClock::shared().wall_ms();
    let old = Some(now - ORPHAN_AGE.as_millis() as u64 - 60_000);
    let needles = vec![
        needle(1, 101, old),
        // A second needle of the same content, then needles of unknown contents.
        needle(1, 999, old),
        needle(7, 7, old),
        needle(8, 8, Some(now)),
        needle(9, 9, None),
        needle(2, 102, Some(now)),
    ];
    let server = Arc::new(Server {
        needles: Mutex::new(needles),
        state: Mutex::new(VolumeState::Sealed),
        missing_needle_code: Mutex::new(ErrorCode::NotFound),
        is_alive: AtomicBool::new(true),
    });
    connect_volume_clients(filer, &server);
    server
}

fn connect_volume_clients(filer: &Filer, server: &Arc<Server>) {
    filer.merge(server.clone(), MERGE_INTERVAL);
    filer.collect(CollectorConfig::new(server.clone()));
}

/// Returns the totals of needles, orphans, too recent needles and removed needles over all pages.
async fn check(filer: &Filer, remove: bool) -> [u64; 4] {
    let (mut sums, mut from) = ([0; 4], String::new());
    loop {
        let request = v1::CheckVolumeRequest { volume: 3, from, remove, remove_older: true };
        let page =
            v1::filer_server::Filer::check_volume(filer, Request::new(request)).await.unwrap().into_inner();
        let (orphans, orphan_bytes, too_recent) = (page.orphans, page.orphan_bytes, page.too_recent);
        let numbers = [page.needles, orphans, too_recent, page.removed];
        sums.iter_mut().zip(numbers).for_each(|(sum, number)| *sum += number);
        assert_eq!(orphan_bytes, 50 * orphans);
        if page.next.is_empty() {
            return sums;
        }
        from = page.next;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_old_unreferenced_needles_are_orphans() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = setup(dir.path()).await;
    assert_eq!(check(&filer, false).await, [6, 2, 2, 0]);
    assert_eq!(server.needles.lock().len(), 6, "a check without `remove` deletes nothing");
    // Removals shift the mock's pages, so repeat until no orphans are left.
    while check(&filer, true).await[1] > 0 {}
    let remaining: BTreeSet<u32> = server.needles.lock().iter().map(|needle| needle.cookie.0).collect();
    assert_eq!(remaining, BTreeSet::from([8, 9, 101, 102]));
    *server.state.lock() = VolumeState::Writable;
    let request = v1::CheckVolumeRequest { volume: 3, ..Default::default() };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(request)).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::PreconditionFailed);
    *server.state.lock() = VolumeState::Sealed;
    let request =
        v1::CheckVolumeRequest { volume: 3, from: "elsewhere".into(), remove: true, remove_older: false };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(request)).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::InvalidArgument);
    filer.shutdown().await.unwrap();
}

/// As after `--begin-empty`: the orphans are the files of the earlier metadata.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orphans_older_than_the_metadata_are_removed_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = setup(dir.path()).await;
    let request = v1::CheckVolumeRequest { volume: 3, remove: true, ..Default::default() };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(request)).await.unwrap_err();
    assert!(refused.message().contains("--delete-older"), "{refused}");
    assert_eq!(server.needles.lock().len(), 6);
    assert!(check(&filer, true).await[3] > 0);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn past_clock_jump_makes_no_orphans() {
    let dir = tempfile::tempdir().unwrap();
    let ahead = hay_common::clock::ManualClock::at(
        SystemClock::shared().wall_ms() + 2 * ORPHAN_AGE.as_millis() as u64,
    );
    start_with_clock(ahead, config(dir.path())).await.shutdown().await.unwrap();
    let (filer, _server) = setup(dir.path()).await;
    assert!(
        status(&filer).await.log_time_ms > SystemClock::shared().wall_ms() + ORPHAN_AGE.as_millis() as u64
    );
    assert_eq!(check(&filer, false).await, [6, 2, 2, 0]);
    let totals = status(&filer).await.reconciler.unwrap();
    let orphans = totals.orphans;
    assert_eq!((totals.needles, orphans, totals.removed), (6, 2, 0));
    filer.shutdown().await.unwrap();
}

/// No tenant references the parts of a backup that is stored in volumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parts_of_a_retained_backup_are_not_orphans() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = setup(dir.path()).await;
    let id = BackupId::from_random(5 << 64);
    let stored_ms = server.needles.lock()[0].stored_ms;
    let key = BackupPart::new(id, 1).key();
    server.needles.lock().push(ListedNeedle { key, cookie: Cookie(77), length: 50, stored_ms });
    assert_eq!(check(&filer, false).await, [7, 3, 2, 0], "the part is not registered yet");
    let refused = filer.store_backup_part(id, 1, model::copy(77)).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::PreconditionFailed);
    filer.begin_backup(None, id, Duration::from_secs(3600)).await.unwrap();
    filer.store_backup_part(id, 1, model::copy(77)).await.unwrap();
    assert_eq!(check(&filer, false).await, [7, 2, 2, 0]);
    assert_eq!(filer.backups_in_volumes(vec![id]).await.unwrap(), []);
    filer.store_backup_part(id, 0, model::copy(78)).await.unwrap();
    assert_eq!(filer.backups_in_volumes(vec![id]).await.unwrap(), [id]);
    filer.release_backup(None, id).await.unwrap();
    filer.core.propose(Op::Expire).await.unwrap();
    assert_eq!(filer.core.totals().await.unwrap().garbage.collected.marked, 2);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_reports_lost_content() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = setup(dir.path()).await;
    let check_contents_with = async |code| {
        *server.missing_needle_code.lock() = code;
        let request = Request::new(v1::CheckContentsRequest::default());
        let found = v1::filer_server::Filer::check_contents(&*filer, request).await.unwrap().into_inner();
        assert!(found.copies == 2 && found.next.is_empty(), "{found:?}");
        found.unreadable.iter().map(|copy| (copy.hash.clone(), copy.lost)).collect::<Vec<_>>()
    };
    assert_eq!(check_contents_with(ErrorCode::NotFound).await, []);
    server.needles.lock().retain(|needle| needle.cookie != Cookie(102));
    let hash = model::chunk(2).hash.to_wire();
    assert_eq!(check_contents_with(ErrorCode::NotFound).await, [(hash.clone(), true)]);
    assert_eq!(
        check_contents_with(ErrorCode::Unavailable).await,
        [(hash.clone(), false)],
        "an unavailable needle is not lost"
    );
    server.is_alive.store(false, Ordering::Relaxed);
    let all = check_contents_with(ErrorCode::NotFound).await;
    assert!(all.len() == 2 && all.contains(&(hash, false)), "a dead server is not asked: {all:?}");
    let remove = model::delete("f2", false);
    commit(&filer, vec![command(3, remove)]).await;
    assert_eq!(
        check_contents_with(ErrorCode::NotFound).await.len(),
        1,
        "an unreferenced copy is not reported"
    );
    filer.shutdown().await.unwrap();
}

/// Needles stored after the dump look like orphans, but are all that remains of the files written since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_database_keeps_orphans_and_invalidates_cursors() {
    let dir = tempfile::tempdir().unwrap();
    let (config, url) = (config(dir.path()), hay_real_postgres::Postgres::shared().database());
    let database = Address::parse(&url, None).unwrap();
    let mark = || mark_restored(&database, config.cluster, SeededRandom::shared(5), SystemClock::shared());
    assert!(matches!(mark().await, Err(OpenError::Empty)));
    let filer = start_on_postgres(config.clone(), &database).await;
    filer.bootstrap("default", TOKEN).await.unwrap();
    let server = populate(&filer).await;
    let cursor = call(&filer, changes(Since::Now)).await.unwrap().next;
    assert!(matches!(mark().await, Err(OpenError::InUse(_))));
    filer.shutdown().await.unwrap();
    drop(filer);

    let backup = mark().await.unwrap().backup;
    let filer = start_on_postgres(config.clone(), &database).await;
    connect_volume_clients(&filer, &server);
    assert_eq!(call(&filer, changes(Since::Cursor(cursor))).await, Err(ErrorCode::ChangesGone));
    let remove = v1::CheckVolumeRequest { volume: 3, remove: true, ..Default::default() };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(remove)).await.unwrap_err();
    assert!(refused.message().contains(&format!("--release {backup}")), "{refused}");
    assert_eq!(check(&filer, false).await, [6, 2, 2, 0]);
    filer.release_backup(None, backup).await.unwrap();
    assert!(check(&filer, true).await[3] > 0);
    filer.shutdown().await.unwrap();
}
