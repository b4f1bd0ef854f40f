//! Tests that tenants wait for their own transactions only.

use futures::FutureExt;
use futures::future::join_all;

use super::*;
use crate::postgres::database::Postgres;

pub(super) const WAITING: &str =
    "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";

/// Two tenants whose ids end in the same four bits, so that they are in one lane.
const FIRST: u8 = 1;
const SECOND: u8 = 17;

pub(super) fn id(tenant: u8) -> TenantId {
    TenantId::from_random(u128::from(tenant) + 1000)
}

pub(super) async fn put_file(filer: Arc<Postgres>, tenant: u8, n: u64) {
    let action = Action::PutFile(put(&format!("f{n}"), with_copy(n, n.into())));
    let reply = filer.propose(client(tenant, 9, n, action)).await.unwrap();
    assert!(matches!(reply, Reply::Client(Ok(Answer::Put { .. }))), "{reply:?}");
}

/// Starts a put, and returns once it waits for a lock.
async fn blocked_put(filer: &Arc<Postgres>, url: &str, tenant: u8, n: u64) -> tokio::task::JoinHandle<()> {
    let pending = tokio::spawn(put_file(filer.clone(), tenant, n));
    let observer = Address::parse(url, None).unwrap().connect().await.unwrap();
    while !pending.is_finished() && observer.query(WAITING, &[]).await.unwrap().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!pending.is_finished(), "the put must wait");
    pending
}

#[test]
fn tenant_commits_while_another_is_blocked() {
    let url = Server::shared().database();
    runtime().block_on(async {
        let filers = filers(&url, 2).await;
        filers[0].propose(bootstrap_of(SECOND)).await.unwrap();
        put_file(filers[0].clone(), FIRST, 1).await;
        // Block the first tenant in the middle of its writes, when it holds all its advisory locks.
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        other.batch_execute("BEGIN").await.unwrap();
        other.execute("SELECT FROM feeds WHERE tenant_id = $1 FOR UPDATE", &[&id(FIRST).0]).await.unwrap();
        let pending = blocked_put(&filers[0], &url, FIRST, 2).await;
        put_file(filers[0].clone(), SECOND, 3).await;
        put_file(filers[1].clone(), SECOND, 4).await;
        assert!(!pending.is_finished());
        other.batch_execute("ROLLBACK").await.unwrap();
        pending.await.unwrap();
        // One lookup of two tenants' rows, in a partitioned table too.
        let files = |tenant: u8, path: &'static [u8]| {
            let (usage, entry) = (keys::usage(id(tenant)), keys::entry(id(tenant), path));
            let predicted = [usage.clone(), entry.clone()];
            let query = move |rows: &dyn Rows| {
                Ok((read::<UsageRow>(rows, &usage)?.map(|row| row.files), rows.get(&entry)?.is_some()))
            };
            filers[1].lookup(move |rows| rows.keys.extend(predicted.clone()), query)
        };
        let found = join_all([files(FIRST, b"f2"), files(SECOND, b"f2"), files(SECOND, b"f3")]).await;
        assert_eq!(found, [Ok((Some(2), true)), Ok((Some(2), false)), Ok((Some(2), true))]);
    });
    assert_eq!(verify_counters(&reopen(&url), &url).references, 4);
}

#[test]
fn tenants_share_transactions_and_exclusive_commands_pass_when_connections_are_busy() {
    let url = Server::shared().database();
    runtime().block_on(async {
        let filer = filers(&url, 1).await.remove(0);
        for tenant in TENANTS..32 {
            filer.propose(bootstrap_of(tenant)).await.unwrap();
        }
        let mut permits = filer.writes.acquire_many(POSTGRES_WRITES_MAX as u32).await.unwrap();
        let mut puts = Vec::new();
        for tenant in 0..32 {
            // With a known token, the first poll queues the command.
            filer.tenant_of(token(tenant)).await.unwrap();
            let mut pending = Box::pin(put_file(filer.clone(), tenant, u64::from(tenant) + 1));
            assert!(pending.as_mut().now_or_never().is_none());
            puts.push(pending);
        }
        filer.propose(bootstrap_of(32)).await.unwrap();

        // Tenants 0 and 16 share the first transaction, which must take both locks.
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        other.batch_execute(&LockMode::Tenant(id(16)).lock()).await.unwrap();
        drop(permits.split(1));
        while other.query(WAITING, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let transactions = async || {
            let count = other.query_one("SELECT count(DISTINCT xmin::text) FROM answers", &[]).await;
            count.unwrap().get::<_, i64>(0)
        };
        assert_eq!(transactions().await, 0);
        other.batch_execute(UNLOCK).await.unwrap();
        join_all(puts).await;
        assert_eq!(transactions().await, 16, "one transaction per lane");
    });
    assert_eq!(verify_counters(&reopen(&url), &url).references, 32);
}

#[test]
fn lookup_passes_a_blocked_one() {
    let url = Server::shared().database();
    runtime().block_on(async {
        let filer = filers(&url, 1).await.remove(0);
        let exists = async |filer: Arc<Postgres>, key: keys::Key| {
            let predicted = key.clone();
            let query = move |rows: &dyn Rows| Ok(rows.get(&key)?.is_some());
            filer.lookup(move |rows| rows.keys.push(predicted.clone()), query).await
        };
        let address = Address::parse(&url, None).unwrap();
        let (other, observer) = (address.connect().await.unwrap(), address.connect().await.unwrap());
        other.batch_execute("BEGIN; LOCK TABLE files").await.unwrap();
        let mut blocked = Box::pin(exists(filer.clone(), keys::entry(id(FIRST), b"f")));
        assert!(blocked.as_mut().now_or_never().is_none());
        while observer.query(WAITING, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(exists(filer, keys::tenant(id(FIRST))).await, Ok(true));
        other.batch_execute("ROLLBACK").await.unwrap();
        assert_eq!(blocked.await, Ok(false), "the statement must not have timed out");
    });
}
