//! Tests of the consistency checks with a real log and a mock volume server.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use hay_client::master::{VolumeInfo, VolumeMember};
use hay_client::replicas::{ListPlace, ListedNeedle, ListedPage};
use hay_client::volume::NeedleRange;
use hay_common::backup::BackupPart;
use hay_common::ids::{BackupId, Cookie, Epoch, Incarnation, NeedleKey, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_namespace::command::Op;
use parking_lot::Mutex;

use super::conversion::shared;
use super::*;
use crate::limits::{MERGE_EVERY, STRAY_AGE};

type Name = (NeedleKey, Cookie);

/// A mock server that holds volume 3 and lists two needles per page.
struct Server {
    needles: Mutex<Vec<ListedNeedle>>,
    state: Mutex<VolumeState>,
    /// The error code for reading a missing needle.
    absent: Mutex<ErrorCode>,
    is_alive: AtomicBool,
}

impl ReadReplicas for Server {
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
            needles: 0,
            garbage_bytes: 0,
            collection: String::new(),
            tier: "hot".into(),
            read_only_reason: None,
        };
        Box::pin(std::future::ready(Ok(info)))
    }

    fn read<'a>(&'a self, _: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>> {
        let is_there = self.needles.lock().iter().any(|n| (n.key, n.cookie) == (needle.key, needle.cookie));
        let absent = Failure::new(*self.absent.lock(), "as told");
        Box::pin(std::future::ready(if is_there { Ok(Bytes::from_static(b"x")) } else { Err(absent) }))
    }

    fn list<'a>(
        &'a self,
        _: &'a str,
        _: VolumeId,
        from: Option<ListPlace>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>> {
        let at = from.map_or(0, |place| place.offset as usize);
        let all = self.needles.lock();
        let needles: Vec<_> = all.iter().skip(at).take(2).copied().collect();
        let incarnation = Incarnation::from_random(4);
        let next = (at + 2 < all.len()).then_some(ListPlace { incarnation, offset: at as u64 + 2, ms: 5 });
        Box::pin(std::future::ready(Ok(ListedPage { needles, next })))
    }
}

impl RemoveNeedles for Server {
    fn remove<'a>(&'a self, _: VolumeId, names: &'a [Name]) -> BoxFuture<'a, Result<Removed, Failure>> {
        self.needles.lock().retain(|needle| !names.contains(&(needle.key, needle.cookie)));
        Box::pin(std::future::ready(Ok(vec![Ok(()); names.len()])))
    }
}

fn needle(n: u64, copy: u32, stored_ms: Option<u64>) -> ListedNeedle {
    ListedNeedle { key: model::chunk(n).hash.needle_key(), cookie: Cookie(copy), length: 50, stored_ms }
}

/// Starts a filer with files 1 and 2, and a server with their needles and some unreferenced ones.
async fn stage(dir: &Path) -> (Arc<Filer>, Arc<Server>) {
    let filer = start(config(dir)).await;
    let server = stage_on(&filer).await;
    (filer, server)
}

async fn stage_on(filer: &Filer) -> Arc<Server> {
    open_session(filer).await;
    for n in 1..=2u64 {
        let file = put(&format!("f{n}"), with_copy(n, 100 + u128::from(n)));
        commit(filer, vec![command(n, v1::command::Op::PutFile(file))]).await;
    }
    let now = SystemClock::shared().wall_ms();
    let old = Some(now - STRAY_AGE.as_millis() as u64 - 60_000);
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
        absent: Mutex::new(ErrorCode::NotFound),
        is_alive: AtomicBool::new(true),
    });
    reach(filer, &server);
    server
}

fn reach(filer: &Filer, server: &Arc<Server>) {
    filer.merge(server.clone(), MERGE_EVERY);
    filer.collect(CollectorConfig::new(server.clone()));
}

/// Returns the totals of needles, orphans, too recent needles and removed needles over all pages.
async fn check(filer: &Filer, remove: bool) -> [u64; 4] {
    let (mut sums, mut from) = ([0; 4], String::new());
    loop {
        let request = v1::CheckVolumeRequest { volume: 3, from, remove };
        let page =
            v1::filer_server::Filer::check_volume(filer, Request::new(request)).await.unwrap().into_inner();
        let numbers = [page.needles, page.strays, page.young, page.removed];
        sums.iter_mut().zip(numbers).for_each(|(sum, number)| *sum += number);
        assert_eq!(page.stray_bytes, 50 * page.strays);
        if page.next.is_empty() {
            return sums;
        }
        from = page.next;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_old_needles_that_no_record_names_are_strays() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = stage(dir.path()).await;
    assert_eq!(check(&filer, false).await, [6, 2, 2, 0]);
    assert_eq!(server.needles.lock().len(), 6, "looking removes nothing");
    // Removals shift the mock's pages, so repeat until no orphans are left.
    while check(&filer, true).await[1] > 0 {}
    let left: BTreeSet<u32> = server.needles.lock().iter().map(|needle| needle.cookie.0).collect();
    assert_eq!(left, BTreeSet::from([8, 9, 101, 102]));
    *server.state.lock() = VolumeState::Writable;
    let request = v1::CheckVolumeRequest { volume: 3, ..Default::default() };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(request)).await.unwrap_err();
    assert_eq!(rpc::to_failure(&refused).code, ErrorCode::PreconditionFailed);
    *server.state.lock() = VolumeState::Sealed;
    let request = v1::CheckVolumeRequest { volume: 3, from: "elsewhere".into(), remove: true };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(request)).await.unwrap_err();
    assert_eq!(rpc::to_failure(&refused).code, ErrorCode::InvalidArgument);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_needle_is_not_old_because_a_clock_once_was_days_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let ahead = hay_common::clock::ManualClock::at(
        SystemClock::shared().wall_ms() + 2 * STRAY_AGE.as_millis() as u64,
    );
    start_by(ahead, config(dir.path())).await.shutdown().await.unwrap();
    let (filer, _server) = stage(dir.path()).await;
    assert!(
        status(&filer).await.log_time_ms > SystemClock::shared().wall_ms() + STRAY_AGE.as_millis() as u64
    );
    assert_eq!(check(&filer, false).await, [6, 2, 2, 0]);
    let told = status(&filer).await.reconciler.unwrap();
    assert_eq!((told.needles, told.strays, told.removed), (6, 2, 0));
    filer.shutdown().await.unwrap();
}

/// No tenant references the parts of a backup that is stored in volumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_in_the_volumes_is_no_stray_while_it_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = stage(dir.path()).await;
    let id = BackupId::from_random(5 << 64);
    let stored_ms = server.needles.lock()[0].stored_ms;
    let key = BackupPart::new(id, 1).key();
    server.needles.lock().push(ListedNeedle { key, cookie: Cookie(77), length: 50, stored_ms });
    assert_eq!(check(&filer, false).await, [7, 3, 2, 0], "nobody knows of it yet");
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
    assert_eq!(filer.core.sums().await.unwrap().garbage.collected.condemned, 2);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_content_that_no_server_has_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let (filer, server) = stage(dir.path()).await;
    let look = async |code| {
        *server.absent.lock() = code;
        let request = Request::new(v1::CheckContentsRequest::default());
        let found = v1::filer_server::Filer::check_contents(&*filer, request).await.unwrap().into_inner();
        assert!(found.copies == 2 && found.next.is_empty(), "{found:?}");
        found.unread.iter().map(|copy| (copy.hash.clone(), copy.lost)).collect::<Vec<_>>()
    };
    assert_eq!(look(ErrorCode::NotFound).await, []);
    server.needles.lock().retain(|needle| needle.cookie != Cookie(102));
    let hash = model::chunk(2).hash.to_wire();
    assert_eq!(look(ErrorCode::NotFound).await, [(hash.clone(), true)]);
    assert_eq!(look(ErrorCode::Unavailable).await, [(hash.clone(), false)], "it may be there yet");
    server.is_alive.store(false, Ordering::Relaxed);
    let all = look(ErrorCode::NotFound).await;
    assert!(all.len() == 2 && all.contains(&(hash, false)), "a dead server is not asked: {all:?}");
    let remove = v1::Delete { path: Bytes::from_static(b"f2"), ..Default::default() };
    commit(&filer, vec![command(3, v1::command::Op::Delete(remove))]).await;
    assert_eq!(look(ErrorCode::NotFound).await.len(), 1, "nobody needs the other one any more");
    filer.shutdown().await.unwrap();
}

/// Needles stored after the dump look like orphans, but are all that remains of that period.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_database_that_came_back_from_a_dump_no_stray_is_removed_and_no_cursor_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let (config, url) = (config(dir.path()), hay_real_postgres::Postgres::shared().database());
    let database = Address::parse(&url, None).unwrap();
    let note = || note_restored(&database, config.cluster, (SeededRandom::shared(5), SystemClock::shared()));
    assert!(matches!(note().await, Err(OpenError::Empty)));
    let filer = shared(config.clone(), &database).await;
    filer.bootstrap("default", TOKEN).await.unwrap();
    let server = stage_on(&filer).await;
    let now = v1::ChangesRequest { caller: caller(), ..Default::default() };
    let cursor = filer.changes(Request::new(now.clone())).await.unwrap().into_inner().next;
    assert!(matches!(note().await, Err(OpenError::InUse(_))));
    filer.shutdown().await.unwrap();
    drop(filer);

    let backup = note().await.unwrap();
    let filer = shared(config.clone(), &database).await;
    reach(&filer, &server);
    let since = Some(v1::changes_request::Since::Cursor(cursor));
    let refused = filer.changes(Request::new(v1::ChangesRequest { since, ..now })).await.unwrap_err();
    assert_eq!(rpc::to_failure(&refused).code, ErrorCode::ChangesGone);
    let remove = v1::CheckVolumeRequest { volume: 3, remove: true, ..Default::default() };
    let refused = v1::filer_server::Filer::check_volume(&*filer, Request::new(remove)).await.unwrap_err();
    assert!(refused.message().contains(&format!("--release {backup}")), "{refused}");
    assert_eq!(check(&filer, false).await, [6, 2, 2, 0]);
    filer.release_backup(None, backup).await.unwrap();
    assert!(check(&filer, true).await[3] > 0);
    filer.shutdown().await.unwrap();
}
