//! Tests that a light tenant overtakes the backlog of one or two heavy ones. The backlog consists of real calls that
//! are no longer polled, so one that was served first would keep its permit forever.

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use hay_cluster_client::FilerClient;
use hay_common::ids::ShareId;
use hay_fair::{Owner, Permit};
use hay_metadata::lookup::{ChunkRange, ListQuery};
use hay_metadata::requests::ChargingStatus;
use hay_metadata::s3::{ANONYMOUS, Acl, AclGrant, AclGrantee, AclPermission, S3Command, S3Write, Setting};
use hay_metadata::shares::SharingChange;
use hay_metadata::tenants::TenantSelector;
use hay_namespace::command::{Action, Caller, Change, NewContent};
use hay_namespace::feed::query::{ChangesQuery, Since};

use super::*;
use crate::TokenHash;
use crate::fair_queue::FairQueue;
use crate::limits::{COMMANDS_UNCHARGED_MAX, INLINE_ROWS_MAX};
use crate::server::backend::Backend;
use crate::server::reader::Requester;

const HEAVY: [Caller; 2] = [Caller::new(TokenHash([101; 32]), None), Caller::new(TokenHash([102; 32]), None)];
const LIGHT: Caller = Caller::new(TokenHash([103; 32]), None);
/// Ends a test that would otherwise hang.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Mode {
    Embedded(PathIndexMode),
    Postgres,
    Distributed,
}

/// LevelDB needs a thread for every listing.
const MODES: [Mode; 3] = [Mode::Embedded(PathIndexMode::LevelDb), Mode::Postgres, Mode::Distributed];

struct Fixture {
    filer: Arc<Filer>,
    client: FilerClient,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Starts a filer on which each tenant has the file `d/f`.
    async fn new(mode: Mode) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let filer = match mode {
            Mode::Embedded(path_index_mode) => {
                start(FilerConfig { path_index_mode, ..config(dir.path()) }).await
            }
            Mode::Postgres | Mode::Distributed => {
                let database =
                    Address::parse(&hay_real_postgres::Postgres::shared().database(), None).unwrap();
                let database = database.distributed(matches!(mode, Mode::Distributed));
                let deps = FilerDeps {
                    disk: RealDisk::shared(),
                    clock: SystemClock::shared(),
                    random: SeededRandom::shared(1),
                };
                let filer = Filer::on_postgres(config(dir.path()), deps, database).await.unwrap();
                filer.bootstrap("default", TOKEN).await.unwrap();
                filer
            }
        };
        while filer.core.raise_version().await != Ok(filer.core.state_version) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let fixture = Self { client: s3::client(&filer, 2), filer, _dir: dir };
        for (number, caller) in HEAVY.into_iter().chain([LIGHT]).enumerate() {
            fixture.filer.bootstrap(&format!("tenant-{number}"), caller.token).await.unwrap();
            fixture.put(caller, "d/f").await.unwrap();
        }
        fixture
    }

    async fn put(&self, caller: Caller, path: &str) -> Result<(), ErrorCode> {
        let put = Action::PutFile(model::put(path, NewContent::Empty));
        self.client.commit(caller, put).await.map(drop).map_err(|failure| failure.code)
    }

    async fn list(&self, caller: Caller) -> usize {
        let (prefix, after) = (String::new(), String::new());
        let query = ListQuery { directory: "d/".into(), prefix, recursive: false, limit: 10_000, after };
        self.client.call(caller, query).await.unwrap().entries.len()
    }

    async fn changes(&self, caller: Caller, wait: Duration) -> Result<(), ErrorCode> {
        let query = ChangesQuery { since: Since::Now, prefix: String::new(), limit: 0 };
        self.filer.core.changes(caller, query, wait).await.map(drop).map_err(|failure| failure.code)
    }

    /// An administrative change with the token of a heavy tenant, which is an administrator's.
    async fn set_quota(&self) {
        let tenant = self.owner(LIGHT).await.tenant.unwrap();
        self.client
            .administer(HEAVY[0], Change::SetQuota { tenant, quota: Default::default() }, None)
            .await
            .unwrap();
    }

    async fn owner(&self, caller: Caller) -> Owner {
        self.filer.core.reader.owner(caller.into()).await.unwrap()
    }

    /// Takes all permits of `queue` for the `heavy` callers, in equal parts.
    async fn occupy(&self, queue: &FairQueue, heavy: &[Caller]) -> Vec<Permit> {
        let owners = join_all(heavy.iter().map(|caller| self.owner(*caller))).await;
        owners
            .iter()
            .cycle()
            .map_while(|owner| queue.enter(*owner).now_or_never())
            .map(Result::unwrap)
            .collect()
    }

    /// Runs [`Fixture::assert_overtakes_callers`] with one heavy tenant, and with two.
    async fn assert_overtakes(
        &self,
        queue: &FairQueue,
        heavy_call: impl AsyncFn(Caller),
        light_call: impl AsyncFn(),
        bypass: impl AsyncFn(),
    ) {
        for heavy in [&HEAVY[..1], &HEAVY[..]] {
            self.assert_overtakes_callers(heavy, queue, &heavy_call, &light_call, &bypass).await;
        }
    }

    /// Fills `queue` with the calls of the `heavy` callers. `bypass` must then finish although no permit is free, and
    /// the light call must get the first permit that is released.
    async fn assert_overtakes_callers(
        &self,
        heavy: &[Caller],
        queue: &FairQueue,
        heavy_call: impl AsyncFn(Caller),
        light_call: impl AsyncFn(),
        bypass: impl AsyncFn(),
    ) {
        let mut permits = self.occupy(queue, heavy).await;
        let mut backlog = Vec::new();
        for caller in heavy.iter().cycle().take(6) {
            backlog.push(enqueue(queue, heavy_call(*caller)).await.expect("a heavy call must wait"));
        }
        tokio::time::timeout(HANG_TIMEOUT, bypass()).await.expect("the call must not be queued");
        if let Some(light) = enqueue(queue, light_call()).await {
            permits.pop();
            tokio::time::timeout(HANG_TIMEOUT, light).await.expect("the light call must be served first");
        }
        drop(permits);
        join_all(backlog).await;
    }
}

/// Runs `call` until it waits in `queue`. Returns `None` if it finishes instead.
async fn enqueue<'f>(
    queue: &FairQueue,
    call: impl Future<Output = ()> + 'f,
) -> Option<LocalBoxFuture<'f, ()>> {
    let waiting = queue.status().waiting;
    let mut call = call.boxed_local();
    while queue.status().waiting == waiting {
        if tokio::time::timeout(Duration::from_millis(1), &mut call).await.is_ok() {
            return None;
        }
    }
    Some(call)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_and_feed_reads_overtake_a_backlog_of_queries() {
    for mode in MODES {
        let fixture = Fixture::new(mode).await;
        let core = &fixture.filer.core;
        let list = async |caller| assert_eq!(fixture.list(caller).await, 1);
        let read_feed = async |caller| fixture.changes(caller, Duration::ZERO).await.unwrap();
        let administer = async || {
            fixture.client.whoami(HEAVY[0]).await.unwrap();
            fixture.client.call(HEAVY[0], TenantSelector::Own).await.unwrap();
            fixture.client.call(HEAVY[0], ChargingStatus {}).await.unwrap();
            fixture.set_quota().await;
            core.totals().await.unwrap();
        };
        let queue = &core.reader.client_reads;
        fixture.assert_overtakes(queue, &list, async || read_feed(LIGHT).await, &administer).await;
        fixture.assert_overtakes(queue, &read_feed, async || list(LIGHT).await, &administer).await;
        fixture.filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_listing_with_many_rows_needs_a_thread() {
    let fixture = Fixture::new(Mode::Embedded(PathIndexMode::RocksDb)).await;
    let paths: Vec<_> = (0..INLINE_ROWS_MAX).map(|number| format!("d/{number}")).collect();
    join_all(paths.iter().map(|path| fixture.put(HEAVY[0], path))).await;
    join_all(paths.iter().map(|path| fixture.put(HEAVY[1], path))).await;
    let large = async |caller| assert_eq!(fixture.list(caller).await, INLINE_ROWS_MAX + 1);
    let small = async || assert_eq!(fixture.list(LIGHT).await, 1);
    fixture.assert_overtakes(&fixture.filer.core.reader.client_reads, large, &small, &small).await;
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_and_whoami_overtake_a_backlog_of_lookups() {
    for mode in [Mode::Postgres, Mode::Distributed] {
        let fixture = Fixture::new(mode).await;
        let Backend::Postgres(postgres) = &fixture.filer.core.backend else { unreachable!() };
        let resolve = async |caller| {
            fixture.client.resolve(caller, "d/f".into(), ChunkRange::default()).await.unwrap();
        };
        let whoami = async |caller| drop(fixture.client.whoami(caller).await.unwrap());
        let queue = postgres.lookup_slots();
        fixture.assert_overtakes(queue, &resolve, async || resolve(LIGHT).await, async || {}).await;
        fixture.assert_overtakes(queue, &resolve, async || whoami(LIGHT).await, async || {}).await;
        // A heavy tenant's own `whoami` takes turns with other tenants, but overtakes the lookups of its token.
        let own = async || whoami(HEAVY[0]).await;
        fixture.assert_overtakes_callers(&HEAVY[..1], queue, &resolve, own, async || {}).await;
        fixture.filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_steps_alternate_between_tenants_and_ordinary_commands_pass() {
    for mode in MODES {
        let fixture = Fixture::new(mode).await;
        let delete = async |caller| {
            let deleted = fixture.client.commit(caller, model::delete("missing/", true)).await;
            assert_eq!(deleted.unwrap_err().code, ErrorCode::NotFound);
        };
        let ordinary = async || {
            fixture.put(HEAVY[0], "g").await.unwrap();
            fixture.set_quota().await;
        };
        let queue = &fixture.filer.core.command_gate.bulk_steps;
        fixture.assert_overtakes(queue, &delete, async || delete(LIGHT).await, ordinary).await;
        fixture.filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrator_overtakes_a_backlog_of_exclusive_commands() {
    let fixture = Fixture::new(Mode::Postgres).await;
    let revoke = async |caller| {
        let change = SharingChange::Revoke(ShareId::from_random(1));
        let revoked = fixture.client.change_sharing(caller, change, None).await;
        assert_eq!(revoked.unwrap_err().code, ErrorCode::NotFound);
    };
    let queue = &fixture.filer.core.command_gate.bulk_steps;
    fixture
        .assert_overtakes(queue, &revoke, async || revoke(LIGHT).await, async || fixture.set_quota().await)
        .await;
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_commands_or_long_polls_are_refused_only_for_the_heavy_tenants() {
    let fixture = Fixture::new(Mode::Embedded(PathIndexMode::RocksDb)).await;
    let core = &fixture.filer.core;
    let uncharged = core.command_gate.uncharged.try_acquire_many(COMMANDS_UNCHARGED_MAX as u32).unwrap();
    for heavy in [&HEAVY[..1], &HEAVY[..]] {
        let mut permits = Vec::new();
        for caller in heavy {
            let owner = fixture.owner(*caller).await;
            let watcher = crate::server::requests::feed::feed_owner(owner.tenant);
            permits.extend(std::iter::from_fn(|| core.command_gate.charged.try_take(owner, 1).ok()));
            permits.extend(std::iter::from_fn(|| core.feed_waiters.admit(watcher).ok()));
            assert_eq!(fixture.put(*caller, "g").await, Err(ErrorCode::Overloaded));
            assert_eq!(fixture.changes(*caller, HANG_TIMEOUT).await, Err(ErrorCode::Overloaded));
        }
        assert_eq!(fixture.put(LIGHT, "g").await, Ok(()));
        assert_eq!(fixture.changes(LIGHT, Duration::from_millis(200)).await, Ok(()));
        fixture.set_quota().await;
    }
    drop(uncharged);
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsigned_request_is_charged_to_the_tenant_of_its_bucket() {
    for mode in [Mode::Embedded(PathIndexMode::LevelDb), Mode::Postgres] {
        let fixture = Fixture::new(mode).await;
        fixture.client.s3_commit(LIGHT.token, s3::create_bucket()).await.unwrap();
        let grant = AclGrant { grantee: AclGrantee::AllUsers, permission: AclPermission::Read };
        let op = S3Write::SetBucket(Setting::Acl(Acl(Some(vec![grant]))));
        fixture.client.s3_commit(LIGHT.token, S3Command { op, ..s3::create_bucket() }).await.unwrap();
        let owner =
            async |bucket| fixture.filer.core.reader.owner(Requester { token: ANONYMOUS, bucket }).await;
        assert_eq!(owner("photos").await.unwrap().tenant, fixture.owner(LIGHT).await.tenant);
        assert_eq!(owner("missing").await, Ok(Owner::UNKNOWN));
        fixture.filer.shutdown().await.unwrap();
    }
}
