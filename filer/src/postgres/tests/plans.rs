//! Tests of query plans, TLS and connection settings.

use std::collections::BTreeSet;

use hay_namespace::rows::Order;
use hay_namespace::schema::keys::Family;
use tokio_postgres::types::ToSql;

use super::*;
use crate::postgres::offline::shared_content::LIST_FROM_INDEX;
use crate::postgres::sql::statements::Statement;
use crate::postgres::sql::tables::table_of;

/// Returns the lines of a statement's query plan.
async fn plan(
    connection: &deadpool_postgres::ClientWrapper,
    sql: &str,
    values: &[&(dyn ToSql + Sync)],
) -> Vec<String> {
    let plan = connection.query(&format!("EXPLAIN (COSTS OFF) {sql}"), values).await.unwrap();
    plan.iter().map(|row| row.get(0)).collect()
}

#[test]
fn queries_use_one_partition_or_the_gin_index() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let address = Address::parse(&url, None).unwrap();
    runtime().block_on(async {
        open_filer(&url, false).await;
        let connection = address.connect().await.unwrap();
        let files = table_of(Family::Entry as u8);
        let one = files.select_one(&keys::entry(tenant(), b"d/f"));
        let listing = files.page(&keys::under(keys::entry(tenant(), b"d/")), Order::Forward, 100);
        let all = files.page(&keys::under(keys::entry(tenant(), b"")), Order::Reverse, 100);
        for Statement { sql, values } in [one, listing, all] {
            let values: Vec<&(dyn ToSql + Sync)> = values.iter().map(|value| value as _).collect();
            let plan = plan(&connection, &sql, &values).await;
            let words = plan.iter().flat_map(|line| line.split(' '));
            let partitions: BTreeSet<&str> = words.filter(|word| word.ends_with("_pkey")).collect();
            assert_eq!(partitions.len(), 1, "{sql}: {plan:#?}");
            assert!(!plan.iter().any(|line| line.contains("Seq Scan") || line.contains("Sort ")), "{plan:#?}");
        }
        SharedContent::at(&address, CLUSTER).await.unwrap().deploy().await.unwrap();
        server.psql(
            database,
            "INSERT INTO shared_content_index SELECT md5(n::text), gen_random_uuid(), ARRAY[gen_random_uuid()] \
             FROM generate_series(1, 5000) AS n; ANALYZE shared_content_index",
        );
        let plan = plan(&connection, LIST_FROM_INDEX, &[&tenant().0, &"", &100i64]).await;
        assert!(plan.iter().any(|line| line.contains("idx_shared_tenants")), "{plan:#?}");
    });
}

/// Transactions that take their row locks in different orders could deadlock.
#[test]
fn combined_writes_run_in_their_order() {
    let address = Address::parse(&Server::shared().database(), None).unwrap();
    runtime().block_on(async {
        let connection = address.connect().await.unwrap();
        connection.batch_execute("CREATE TABLE written (turn serial, n integer)").await.unwrap();
        let writes = (1..=3).map(|n| Statement::plain(format!("INSERT INTO written (n) VALUES ({n})")));
        connection.batch_execute(&Statement::combine(writes.collect()).unwrap().sql).await.unwrap();
        let order = connection.query_one("SELECT array_agg(n ORDER BY turn) FROM written", &[]).await;
        assert_eq!(order.unwrap().get::<_, Vec<i32>>(0), [1, 2, 3]);
    });
}

#[test]
fn tls_requires_a_trusted_certificate() {
    let (_server, port, certificate) = Server::start_with_tls();
    let url = format!("host=localhost port={port} user=postgres dbname=postgres sslmode=require");
    runtime().block_on(async {
        let trusted = Address::parse(&url, Some(&certificate)).unwrap();
        assert!(!trusted.is_unencrypted_remote());
        let connection = trusted.connect().await.unwrap();
        let request = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        assert!(connection.query_one(request, &[]).await.unwrap().get::<_, bool>(0));
        // No system root has signed the certificate, and the system may have no roots at all.
        match Address::parse(&url, None) {
            Ok(unknown) => assert!(unknown.connect().await.is_err()),
            Err(error) => assert!(matches!(error, AddressError::NoRoots), "{error}"),
        }
        let not_a_certificate = Address::parse(&url, Some(&certificate.with_extension("cnf")));
        assert!(matches!(not_a_certificate, Err(AddressError::Certificates { .. })), "{not_a_certificate:?}");
    });
}

/// By default, with a reply unacknowledged by a dead machine, the database would hold its locks for 15
/// minutes.
#[test]
fn session_sets_tcp_user_timeout() {
    let (_server, port, _) = Server::start_with_tls();
    let address = Address::parse(&format!("host=localhost port={port} user=postgres dbname=postgres"), None);
    runtime().block_on(async {
        let connection = address.unwrap().connect().await.unwrap();
        let set = "SELECT setting::bigint FROM pg_settings WHERE name = 'tcp_user_timeout'";
        assert_eq!(connection.query_one(set, &[]).await.unwrap().get::<_, i64>(0), 10_000);
    });
}
