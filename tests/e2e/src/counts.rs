//! Counts the internal calls per HTTP request, using the RPC client's counters in `/metrics`.

use std::collections::BTreeMap;

use crate::harness::{Api, Pattern, Server, hay, load_permit, seed};
use crate::staging::wait_for_staging;

/// Background calls that do not depend on the number of requests. They are counted and bounded separately.
const BACKGROUND_METHODS: &[&str] = &[
    "heartbeat",
    "watch_volume_map",
    "volume_map",
    "open_sessions",
    "lease_write",
    "filer_status",
    "cluster_status",
    "volume_status",
];
const REPEATS: u64 = 100;
/// Allowance for retried calls on a slow machine, and for the gateway's periodic requests, which share their methods with
/// others. One extra call per request still exceeds it.
const RETRIES_MAX: u64 = REPEATS / 2;

/// Whether these calls were background work. The packer, which moves small staged contents to volumes,
/// appends the contents of many requests in one call.
fn is_background(method: &str, calls: f64) -> bool {
    BACKGROUND_METHODS.contains(&method) || (method == "append_batch" && calls < REPEATS as f64 / 8.0)
}

struct CallCounts {
    by_method: BTreeMap<String, f64>,
}

impl CallCounts {
    fn now(server: &Server) -> Self {
        let metrics = server.metrics();
        let name = "hay_rpc_client_calls_total";
        assert!(metrics.has(name), "metric {name} is missing");
        Self { by_method: metrics.by_label(name, "method") }
    }

    fn since(&self, earlier: &Self) -> BTreeMap<String, f64> {
        let delta = |(method, count): (&String, &f64)| {
            let before = earlier.by_method.get(method).copied().unwrap_or(0.0);
            (method.clone(), count - before)
        };
        self.by_method.iter().map(delta).filter(|(_, count)| *count > 0.0).collect()
    }
}

/// Makes `REPEATS` sequential requests, and fails if they need more than `max_calls` internal calls each.
pub(crate) async fn assert_call_count<F: Future<Output = ()>>(
    server: &Server,
    name: &str,
    max_calls: u64,
    request: impl Fn(u64) -> F,
) {
    // Warm up the caches (sessions, leases, the volume map), whose calls do not count.
    request(REPEATS).await;
    let before = CallCounts::now(server);
    for n in 0..REPEATS {
        request(n).await;
    }
    let calls = CallCounts::now(server).since(&before);
    let (background, foreground): (BTreeMap<_, _>, BTreeMap<_, _>) =
        calls.into_iter().partition(|(method, calls)| is_background(method, *calls));
    println!("{name}: {REPEATS} requests made {foreground:?}, background work made {background:?}");
    let total: f64 = foreground.values().sum();
    let max_total = max_calls * REPEATS + RETRIES_MAX;
    assert!(total <= max_total as f64, "{name}: more than {max_calls} calls each: {foreground:?}");
    assert!(total > 0.0, "{name}: nothing was counted");
    let background: f64 = background.values().sum();
    assert!(
        background <= REPEATS as f64 / 4.0,
        "{name}: cached state is fetched too often: {background} calls"
    );
}

/// Creates a tenant with a grant on `folder` of the default tenant.
fn grantee(server: &Server, folder: &str) -> Api {
    let run =
        |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]).ok().text();
    run(&["tenant", "create", "guest"]);
    run(&["permission", "grant", &format!("/{folder}"), "--to", "tenant:guest"]);
    server.api().with_token(Some(run(&["key", "create", "guest", "first"]).trim()))
}

#[tokio::test]
async fn counts_of_internal_calls_are_bounded() {
    let _permit = load_permit().await;
    let server = Server::start();
    let api = &server.api();
    let seed = seed();
    wait_for_staging(&server, "staging is enabled", |staging| staging["bytes_max"] == 8192).await;

    for (size, seed_offset, calls) in [(1u64, 1000, 1), (4096, 2000, 1), (65_536, 3000, 3)] {
        // Wait for the packer, so that its appends are not attributed to these requests.
        wait_for_staging(&server, "all staged contents are packed", |staging| staging["contents"] == 0).await;
        // One-byte contents would repeat and be deduplicated.
        let content = move |n: u64| Pattern::new(seed.wrapping_add(seed_offset + n), size.max(16)).bytes();
        assert_call_count(&server, &format!("PUT of {size} new bytes"), calls, |n| async move {
            api.put(&format!("counts/{size}-{n}"), content(n)).await.ok();
        })
        .await;
        assert_call_count(
            &server,
            &format!("PUT of {size} duplicate bytes to a new path"),
            calls,
            |n| async move {
                api.put(&format!("counts/again-{size}-{n}"), content(n)).await.ok();
            },
        )
        .await;
        assert_call_count(&server, &format!("PUT of {size} unchanged bytes"), calls, |n| async move {
            api.put(&format!("counts/{size}-{n}"), content(n)).await.ok();
        })
        .await;
        assert_call_count(&server, &format!("GET of {size} bytes"), 2, |n| async move {
            assert!(api.get(&format!("counts/{size}-{n}")).await.ok().body == content(n));
        })
        .await;
    }
    let grantee = &grantee(&server, "counts");
    assert_call_count(&server, "GET of 4096 bytes by another tenant", 2, |n| async move {
        grantee.get(&format!("tenant:default/counts/4096-{n}")).await.ok();
    })
    .await;
    assert_call_count(&server, "PUT of an empty file", 1, |n| async move {
        api.put(&format!("counts/empty-{n}"), "").await.ok();
    })
    .await;
    assert_call_count(&server, "GET of an empty file", 1, |n| async move {
        api.get(&format!("counts/empty-{n}")).await.ok();
    })
    .await;
    assert_call_count(&server, "HEAD", 1, |n| async move {
        api.head(&format!("counts/4096-{n}")).await.ok();
    })
    .await;
    assert_call_count(&server, "GET of a missing file", 1, |n| async move {
        assert_eq!(api.get(&format!("counts/missing-{n}")).await.status, 404);
    })
    .await;
    assert_call_count(&server, "DELETE", 1, |n| async move {
        let path = format!("counts/4096-{n}");
        assert!(matches!(api.delete(&path).await.status, 200 | 204 | 404));
    })
    .await;
}
