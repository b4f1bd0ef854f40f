//! Tests of location hints on a running filer.

use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_common::model::Copy;
use hay_metadata::lookup::{ChunkRange, HintUse, ResolveItem};
use hay_namespace::command::{
    Action, Administer, Caller, Change, ClientCommand, Merge, NewContent, Op, PutFile, Reply, TokenHash,
};
use hay_namespace::hints::SINCE;
use hay_namespace::limits::HINT_BATCH_MAX;
use hay_namespace::model::multi_tenant::{tenant_id, token};
use hay_namespace::model::principal_suite::{create, create_user_key, permit, user, user_token};
use hay_namespace::permissions::Grantee;
use hay_namespace::rows::{Rows, read};
use hay_namespace::schema::hints::{HintScanRow, hint_scan};
use hay_namespace::schema::keys::{self, Key};
use hay_namespace::schema::values::{Access, CopyRow, EntryRow, PrincipalKind, Role, Row};
use hay_permissions::Relation;
use hay_real_postgres::Postgres as Server;

use super::*;
use crate::server::core::AddressedCommand;
use crate::server::requests::follower::ReadAs;
use crate::store::Effort;
use crate::store::lookups::recorded;

/// A filer with the tenants 1 and 2.
struct Tenants {
    filer: Arc<Filer>,
    sequence: u64,
}

impl Tenants {
    async fn start(config: FilerConfig) -> Self {
        let mut tenants = Self { filer: start(config).await, sequence: 0 };
        open_session(&tenants.filer).await;
        for n in 1..=2 {
            let (tenant, name, access) = (tenant_id(n), format!("t{n}"), Access::Write);
            let (root, principal) = (EntryId::from_random(n.into()), PrincipalId::from_random(n.into()));
            tenants.administer(Change::CreateTenant { name: name.clone(), tenant, root }).await;
            tenants.administer(Change::CreateKey { tenant, name, principal, token: token(n), access }).await;
        }
        tenants
    }

    fn command(&mut self, token: TokenHash, action: Action) -> AddressedCommand {
        self.sequence += 1;
        let command =
            ClientCommand { token, session: SessionId::from_random(9), sequence: self.sequence, action };
        AddressedCommand {
            command,
            tree: None,
            details: Default::default(),
            options: None,
            is_link: false,
            scope: None,
        }
    }

    async fn act(&mut self, token: TokenHash, action: Action) {
        let command = self.command(token, action);
        self.filer.core.commit(command).await.unwrap();
    }

    async fn administer(&mut self, change: Change) {
        self.act(TOKEN, Action::Administer(Administer { change, idempotency: None })).await;
    }

    async fn put(&mut self, tenant: u8, path: &str, content: NewContent) {
        let id = u128::from(self.sequence) << 90;
        let file = PutFile {
            entry_id: EntryId::from_random(id),
            directory_seed: id + 1,
            ..model::put(path, content)
        };
        self.act(token(tenant), Action::PutFile(file)).await;
    }
}

/// Resolves a path as a gateway does for a GET.
async fn locate(filer: &Filer, token: TokenHash, path: &str, hints: HintUse) -> Copy {
    let chunks = ChunkRange { count: 1, hints, ..ChunkRange::default() };
    let item = ResolveItem { caller: Caller::new(token, None), path: path.to_owned(), chunks, tenant: None };
    filer.core.resolve_all(ReadAs::Leader, vec![Ok(item)]).await.unwrap().remove(0).unwrap().1[0].copy
}

async fn wait_for_row<R: Row + Send + 'static>(
    filer: &Filer,
    key: Key,
    condition: impl Fn(Option<R>) -> bool,
) {
    for _ in 0..2_400 {
        let key = key.clone();
        let query = move |rows: &dyn Rows| Ok(read::<R>(rows, &key)?);
        if condition(filer.core.reader.query(Effort::Small, query).await.unwrap()) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    panic!("the {} row did not reach the expected state", R::NAME);
}

/// Asserts that the first read of a file of the default tenant finds a correct hint.
pub(super) async fn assert_hinted(filer: &Filer, path: &str) {
    let copy = locate(filer, TOKEN, path, HintUse::Ignore).await;
    let (hinted, lookups) = recorded(locate(filer, TOKEN, path, HintUse::Accept)).await;
    assert_eq!((hinted, lookups.len()), (copy, 1));
}

async fn wait_for_hint(filer: &Filer, tenant: TenantId, path: &str, copy: Copy) {
    let has_hint = |entry: Option<EntryRow>| entry.unwrap().hinted_copy() == Some(copy);
    wait_for_row(filer, keys::entry(tenant, path.as_bytes()), has_hint).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_get_makes_one_engine_lookup() {
    assert_entry_lookups(64, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_get_makes_no_engine_lookup_with_the_entry_cache() {
    assert_entry_lookups(66, 0).await;
}

/// Asserts that a GET of a new file looks up its entry `count` times in the engine, and nothing else.
async fn assert_entry_lookups(cache_size_mb: usize, count: usize) {
    let dir = tempfile::tempdir().unwrap();
    let mut tenants = Tenants::start(FilerConfig { cache_size_mb, ..config(dir.path()) }).await;
    tenants.put(1, "d/e/first", model::with_copy(1, 100)).await;
    tenants.administer(create(1, "ann", PrincipalKind::User(Role::Member))).await;
    tenants.administer(create_user_key(1, "ann", Access::Read)).await;
    tenants.act(token(1), permit("d/", Grantee::Named(user("ann")), Relation::VIEWER)).await;
    let readers = [token(1), user_token(1)];
    for reader in readers {
        locate(&tenants.filer, reader, "d/e/first", HintUse::Accept).await;
    }
    for n in 2..6 {
        // Writes of files and of new directories leave the cached rows in place.
        let (path, copy_id) = (format!("d/e/{n}"), u128::from(n) * 100);
        tenants.put(1, &path, model::with_copy(n, copy_id)).await;
        tenants.put(1, &format!("d/{n}/f"), NewContent::Empty).await;
        for reader in readers {
            let (copy, lookups) = recorded(locate(&tenants.filer, reader, &path, HintUse::Accept)).await;
            assert_eq!(copy, model::copy(copy_id));
            assert_eq!(lookups, vec![keys::entry(tenant_id(1), path.as_bytes()); count]);
        }
    }
    let (_, lookups) = recorded(locate(&tenants.filer, token(1), "d/e/2", HintUse::Ignore)).await;
    assert_eq!(lookups.len(), count + 2, "also the content reference and the copy");
    tenants.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_hint_is_corrected_after_a_merge_and_garbage_collection() {
    let dir = tempfile::tempdir().unwrap();
    let mut tenants = Tenants::start(config(dir.path())).await;
    let (hash, winner, loser) = (model::chunk(1).hash, model::copy(100), model::copy(200));
    tenants.put(1, "file", model::with_copy(1, 100)).await;
    tenants.put(2, "file", model::with_copy(1, 200)).await;
    let filer = &tenants.filer;
    let merge = Op::Merge(Merge { hash, winner: winner.id, loser: loser.id, max: 10 });
    for op in [merge, Op::MarkGarbage { grace_ms: 0, max: 10 }] {
        assert_eq!(filer.core.propose(op).await, Ok(Reply::Progress { done: 1, more: false }));
    }
    collecting::collect(filer, &Arc::default());
    wait_for_row(filer, keys::copy(&hash, loser.id), |row: Option<CopyRow>| row.is_none()).await;

    assert_eq!(locate(filer, token(2), "file", HintUse::Accept).await, loser);
    assert_eq!(locate(filer, token(1), "file", HintUse::Stale).await, winner);
    assert!(filer.core.hint_queue.is_empty(), "a correct hint needs no write");
    assert_eq!(locate(filer, token(2), "file", HintUse::Stale).await, winner);
    wait_for_hint(filer, tenant_id(2), "file", winner).await;
    assert_eq!(locate(filer, token(2), "file", HintUse::Accept).await, winner);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_store_gains_hints_without_being_read() {
    for is_on_postgres in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let mut old = Tenants::start(FilerConfig { state_version: SINCE - 1, ..config.clone() }).await;
        old.put(1, "first", model::with_copy(1, 100)).await;
        old.put(2, "last", model::with_copy(2, 200)).await;
        let paths: Vec<String> = (0..HINT_BATCH_MAX).map(|n| format!("many/{n}")).collect();
        let put = |path: &String| Action::PutFile(model::put(path, model::without_copy(1)));
        let commands = paths.iter().map(|path| Ok(old.command(token(1), put(path)))).collect();
        assert!(old.filer.core.commit_all(commands).await.iter().all(Result::is_ok));
        let has_no_hint = |entry: Option<EntryRow>| entry.unwrap().hint().is_none();
        wait_for_row(&old.filer, keys::entry(tenant_id(1), b"first"), has_no_hint).await;
        old.filer.shutdown().await.unwrap();
        drop(old);

        let filer = if is_on_postgres {
            let database = Address::parse(&Server::shared().database(), None).unwrap();
            into_postgres(&config, RealDisk::shared(), &database, Arc::new(|_| ())).await.unwrap();
            conversion::start_on_postgres(config, &database).await
        } else {
            start(config).await
        };
        wait_for_hint(&filer, tenant_id(2), "last", model::copy(200)).await;
        for path in ["first", "many/0", "many/99"] {
            wait_for_hint(&filer, tenant_id(1), path, model::copy(100)).await;
        }
        wait_for_row(&filer, hint_scan(), |row: Option<HintScanRow>| row.is_none()).await;
        filer.shutdown().await.unwrap();
    }
}
