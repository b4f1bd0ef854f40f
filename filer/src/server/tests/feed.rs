//! Tests of the change feed, called as a gateway would.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::join_all;
use hay_common::clock::Clock;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::feed::{ChangeCursor, FeedPage};
use hay_namespace::command::{Action, Administer, Caller, Change, ClientCommand, Op, Reply};
use hay_namespace::feed::query::{ChangesPage, ChangesQuery};
use hay_namespace::model::principal_suite;
use hay_namespace::permissions::{Grantee, PermissionChange, SetPermission};
use hay_namespace::principals::PrincipalChange;
use hay_namespace::schema::values::{Access, PrincipalKind, Role};
use hay_namespace::shared_namespaces::{ChangeNamespace, NamespaceOp, NewNamespace};
use hay_namespace::tenants::NewKey;
use hay_permissions::Relation;
use hay_real_postgres::Postgres as Server;

use super::*;

async fn poll(filer: &Filer, since: Since, wait_ms: u64) -> Result<FeedPage, ErrorCode> {
    call(filer, NextChanges { wait: Duration::from_millis(wait_ms), ..changes(since) }).await
}

fn paths(page: &FeedPage) -> Vec<&[u8]> {
    page.changes.iter().map(|change| change.path.as_bytes()).collect()
}

async fn put_empty(filer: &Filer, sequence: u64, path: &str) {
    let put = put(path, NewContent::Empty);
    let outcomes = commit(filer, vec![command(sequence, Action::PutFile(put))]).await;
    assert_eq!(outcomes[0].failure, None);
}

/// Polls until there is a change.
async fn next_page(filer: Arc<Filer>, mut next: ChangeCursor) -> FeedPage {
    loop {
        let page = poll(&filer, Since::Cursor(next), 2_000).await.unwrap();
        if !page.changes.is_empty() {
            return page;
        }
        next = page.next;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_poll_gets_next_change_and_cursor_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    put_empty(&filer, 1, "before").await;
    let now = poll(&filer, Since::Now, 0).await.unwrap();
    assert!(now.changes.is_empty() && !now.more);
    let waiting = tokio::spawn(next_page(filer.clone(), now.next));
    put_empty(&filer, 2, "d/first").await;
    let page = waiting.await.unwrap();
    assert_eq!(paths(&page), [&b"d/"[..], b"d/first"]);
    put_empty(&filer, 3, "second").await;
    filer.shutdown().await.unwrap();
    drop(filer);

    let filer = start(config(dir.path())).await;
    let rest = poll(&filer, Since::Cursor(page.next), 0).await.unwrap();
    assert_eq!(paths(&rest), [&b"second"[..]]);
    let from_middle = poll(&filer, Since::Cursor(page.changes[0].cursor), 0).await.unwrap();
    assert_eq!(paths(&from_middle), [&b"d/first"[..], b"second"]);
    assert_eq!(paths(&poll(&filer, Since::Oldest, 0).await.unwrap()).len(), 4);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_expire_after_the_retention_period() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(FilerConfig { changes_retention: Duration::ZERO, ..config(dir.path()) }).await;
    open_session(&filer).await;
    let now = poll(&filer, Since::Now, 0).await.unwrap();
    put_empty(&filer, 1, "a").await;
    // Advance the log time past the put.
    filer.core.propose(Op::Tick).await.unwrap();
    let mut job = jobs::feed_expiry::FeedExpiry::new(filer.core.clone());
    hay_jobs::Job::run(&mut job, &hay_jobs::Progress::new("test")).await.unwrap();
    assert_eq!(poll(&filer, Since::Cursor(now.next), 0).await, Err(ErrorCode::ChangesGone));
    filer.shutdown().await.unwrap();
}

/// A caught-up caller and its query for the next change.
type Watcher = (Caller, ChangesQuery);

async fn watcher(filer: &Filer, caller: Caller) -> Watcher {
    let now = ChangesQuery { since: Since::Now, prefix: String::new(), limit: 0 };
    let page = filer.core.changes(caller, now.clone(), Duration::ZERO).await.unwrap();
    (caller, ChangesQuery { since: Since::Cursor(page.next), ..now })
}

async fn poll_all(filer: &Filer, watchers: &[Watcher], wait: Duration) -> Vec<ChangesPage> {
    let pending = watchers.iter().map(|(caller, request)| filer.core.changes(*caller, request.clone(), wait));
    join_all(pending).await.into_iter().map(Result::unwrap).collect()
}

/// Polls until the filer has cached all the watchers' cursors.
async fn poll_until_cached(filer: &Filer, watchers: &[Watcher]) {
    while filer.core.feed_waiters.len() < watchers.len() {
        poll_all(filer, watchers, Duration::from_secs(2)).await;
    }
}

/// Checks that caught-up waiters need no read. With all read permits taken, any read would hang.
async fn assert_waiters_need_no_read(filer: &Filer) {
    let mut watchers = Vec::new();
    for n in 0..20 {
        let token = crate::TokenHash([100 + n; 32]);
        filer.bootstrap(&format!("tenant {n}"), token).await.unwrap();
        watchers.push(watcher(filer, Caller::from(&token)).await);
    }
    poll_until_cached(filer, &watchers).await;
    let all_permits = filer.core.reader.block_reads().await;
    let pending = poll_all(filer, &watchers, Duration::from_millis(100));
    let pages = tokio::time::timeout(Duration::from_secs(60), pending).await.unwrap();
    drop(all_permits);
    for (page, (_, request)) in pages.into_iter().zip(watchers) {
        assert!(page.changes.is_empty() && !page.more);
        assert_eq!(Since::Cursor(page.next), request.since);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caught_up_waiters_cause_no_reads() {
    let dir = tempfile::tempdir().unwrap();
    // LevelDB reads no feed inline.
    let filer = start(FilerConfig { path_index_mode: PathIndexMode::LevelDb, ..config(dir.path()) }).await;
    assert_waiters_need_no_read(&filer).await;
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_see_changes_of_another_filer_on_postgres() {
    let (dirs, mut filers) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), Vec::new());
    let database = Address::parse(&Server::shared().database(), None).unwrap();
    for (dir, seed) in dirs.iter().zip(21..) {
        let random = SeededRandom::shared(seed);
        let deps = FilerDeps { disk: RealDisk::shared(), clock: SystemClock::shared(), random };
        filers.push(Filer::on_postgres(config(dir.path()), deps, database.clone()).await.unwrap());
    }
    assert_waiters_need_no_read(&filers[0]).await;
    filers[0].bootstrap("default", TOKEN).await.unwrap();
    let now = poll(&filers[0], Since::Now, 0).await.unwrap();
    let waiting: Vec<_> = (0..4).map(|_| tokio::spawn(next_page(filers[0].clone(), now.next))).collect();
    open_session(&filers[1]).await;
    put_empty(&filers[1], 1, "d/first").await;
    for page in join_all(waiting).await {
        assert_eq!(paths(&page.unwrap()), [&b"d/"[..], b"d/first"]);
    }
    for filer in filers {
        filer.shutdown().await.unwrap();
    }
}

pub(super) async fn administer(filer: &Filer, sequence: u64, change: Change) {
    act(filer, sequence, Action::Administer(Administer { change, idempotency: None })).await;
}

pub(super) async fn act(filer: &Filer, sequence: u64, action: Action) {
    let command = ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action };
    let done = filer.core.propose(Op::Client(command)).await.unwrap();
    assert!(matches!(done, Reply::Client(Ok(_))), "{done:?}");
}

/// Creates a non-administrator key in the administrators' tenant.
async fn new_key(filer: &Filer, ends_ms: Option<u64>) -> (TenantId, crate::TokenHash) {
    open_session(filer).await;
    let tenant = filer.core.whoami(TOKEN, &WHOAMI).await.unwrap().principal.tenant;
    let key = NewKey { tenant, ends_ms, ..principal_suite::key(9, None, Access::Read) };
    let token = key.secret.token;
    administer(filer, 1, Change::MakeKey(key)).await;
    (tenant, token)
}

/// Lets `caller` wait for changes, ends its access with `end`, and returns the error of its next call.
async fn error_after_access_ends(filer: &Filer, caller: Caller, end: impl Future<Output = ()>) -> ErrorCode {
    let watchers = [watcher(filer, caller).await];
    poll_until_cached(filer, &watchers).await;
    end.await;
    let [(caller, request)] = watchers;
    let refused = filer.core.changes(caller, request, Duration::from_secs(2)).await;
    filer.shutdown().await.unwrap();
    refused.unwrap_err().code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_key_ends_watch() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let (tenant, token) = new_key(&filer, None).await;
    let revoke = administer(&filer, 2, Change::RevokeKey { tenant, name: "token 9".to_owned() });
    let refused = error_after_access_ends(&filer, Caller::from(&token), revoke).await;
    assert_eq!(refused, ErrorCode::Unauthenticated);
}

/// Wraps an operation on the shared namespace "lab".
fn change_lab(op: NamespaceOp) -> Change {
    Change::Namespace(ChangeNamespace { name: "lab".to_owned(), op })
}

/// Creates a shared namespace owned by the administrators' tenant.
async fn create_lab_namespace(filer: &Filer, sequence: u64) -> TenantId {
    let id = TenantId::from_random(77);
    let new = NewNamespace {
        id,
        root: EntryId::from_random(78),
        owner: None,
        members: Vec::new(),
        default: Relation::VIEWER,
        seed: 79,
        key: None,
    };
    administer(filer, sequence, change_lab(NamespaceOp::Create(new))).await;
    id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_from_a_namespace_ends_watch() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let (_, token) = new_key(&filer, None).await;
    let id = create_lab_namespace(&filer, 2).await;
    let remove_member =
        administer(&filer, 3, change_lab(NamespaceOp::RemoveMember { member: "default".to_owned() }));
    let refused = error_after_access_ends(&filer, Caller::new(token, Some(id)), remove_member).await;
    assert_eq!(refused, ErrorCode::NotFound);
}

/// The user's tenant stays a member, so none of the namespace's rows change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_user_grant_ends_namespace_watch() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let (tenant, _) = new_key(&filer, None).await;
    let (id, kind) = (principal_suite::principal_id(1), PrincipalKind::User(Role::Member));
    let change = PrincipalChange::Create { id, name: "ann".to_owned(), kind };
    administer(&filer, 2, Change::Principals { tenant, change }).await;
    let key = NewKey { tenant, ..principal_suite::key(8, Some("ann"), Access::Read) };
    let token = key.secret.token;
    administer(&filer, 3, Change::MakeKey(key)).await;
    let tree = Some(create_lab_namespace(&filer, 4).await);
    let ann = || Grantee::Named(principal_suite::user("ann"));
    act(&filer, 5, principal_suite::permit("shared/lab", ann(), Relation::VIEWER)).await;
    let change = PermissionChange::Revoke { relation: None };
    let revoke = SetPermission { path: "shared/lab".to_owned(), to: ann(), change, idempotency: None };
    let revoke_access = act(&filer, 6, Action::SetPermission(revoke));
    let refused = error_after_access_ends(&filer, Caller::new(token, tree), revoke_access).await;
    assert_eq!(refused, ErrorCode::NotFound);
}

/// The system clock with an adjustable forward offset on the wall time.
struct OffsetClock(SharedClock, AtomicU64);

impl Clock for OffsetClock {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms() + self.1.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_key_ends_watch() {
    const HOUR_MS: u64 = 3_600_000;
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(OffsetClock(SystemClock::shared(), AtomicU64::new(0)));
    let filer = start_with_clock(clock.clone(), config(dir.path())).await;
    let (_, token) = new_key(&filer, Some(clock.wall_ms() + HOUR_MS)).await;
    // Expiry writes no row, so no notifier fires.
    let expire = async { clock.1.store(HOUR_MS, Ordering::Relaxed) };
    let refused = error_after_access_ends(&filer, Caller::from(&token), expire).await;
    assert_eq!(refused, ErrorCode::Unauthenticated);
}
