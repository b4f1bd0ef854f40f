//! A tenant cannot detect whether another tenant stores the same content, whether from responses, internal
//! work, usage, quota or PUT latency.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Map, Value};

use crate::harness::{
    Api, Pattern, Response, Server, StartOptions, Stopwatch, etag_of, hay, measurement_permit, seed,
    test_size,
};

/// Number of uploads of each kind whose responses and work are compared.
const REPEATS: u64 = 6;

fn run(server: &Server, args: &[&str]) -> String {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]).ok().text()
}

fn tenant(server: &Server, name: &str) -> Api {
    run(server, &["tenant", "create", name]);
    let token = run(server, &["key", "create", name, "first"]);
    server.api().with_token(Some(token.trim()))
}

/// Renders a response without the fields that always differ: timestamps, the request id, and the content
/// hash, which the uploader already knows.
fn normalized(response: &Response, bytes: &[u8]) -> String {
    let mut headers: Vec<String> = response
        .headers
        .iter()
        .filter(|(name, _)| !["date", "last-modified", "x-request-id"].contains(&name.as_str()))
        .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
        .collect();
    headers.sort();
    // A body of file data is not JSON and is ignored.
    let mut body: Map<String, Value> = serde_json::from_slice(&response.body).unwrap_or_default();
    body.remove("modified");
    body.remove("id");
    let text = format!("{} {headers:?} {body:?}", response.status);
    // The ETag appears in a header and again in the JSON body.
    text.replace(etag_of(bytes).trim_matches('"'), "ETAG")
}

/// The server's counters of internal work.
type WorkCounters = BTreeMap<String, u64>;

fn work_counters(server: &Server) -> WorkCounters {
    let metrics = server.metrics();
    let request_methods = ["begin", "append_batch", "append", "commit_batch", "perform"];
    let calls = metrics.by_label("hay_rpc_client_calls_total", "method");
    // A method has no series before its first call, which may be a report of traffic at any moment.
    let count = |method: &str| (method.to_owned(), calls.get(method).map_or(0, |calls| *calls as u64));
    let mut all: WorkCounters = request_methods.into_iter().map(count).collect();
    for name in ["hay_volume_appends_total", "hay_volume_append_bytes_total", "hay_volume_syncs_total"] {
        all.insert(name.to_owned(), metrics.sum(name) as u64);
    }
    all
}

/// Keeps the minimum increase of each counter, which filters out intermittent background work.
fn keep_minimum(minimums: &mut WorkCounters, after: &WorkCounters, before: &WorkCounters) {
    for (name, count) in after {
        let count = count - before.get(name).unwrap_or(&0);
        minimums.entry(name.clone()).and_modify(|min| *min = count.min(*min)).or_insert(count);
    }
}

async fn usage(api: &Api) -> String {
    api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().text()
}

#[tokio::test]
async fn indistinguishable_by_responses_work_usage_and_quota() {
    let _permit = measurement_permit().await;
    let (server, seed) = (Server::start_with(StartOptions::unstaged()), seed());
    let (victim, prober) = (tenant(&server, "other"), tenant(&server, "own"));
    // A small chunk, a large chunk and two chunks.
    for (size_index, len) in [4_096, 300_000, (8 << 20) + 70_000].into_iter().enumerate() {
        let content = |n: u64| Pattern::new(seed + size_index as u64 * 1_000 + n, len).bytes();
        let (mut observations, mut work_done) =
            ([BTreeSet::new(), BTreeSet::new()], [WorkCounters::new(), WorkCounters::new()]);
        for n in 0..2 * REPEATS {
            let (is_stored_by_victim, bytes) = (n % 2 == 0, content(n));
            if is_stored_by_victim {
                victim.put("theirs", bytes.clone()).await.ok();
            }
            // Warm up sessions and leases.
            prober.put("before", content(100 + n)).await.ok();
            let before = work_counters(&server);
            let stored = prober.put("file", bytes.clone()).await.ok();
            keep_minimum(&mut work_done[usize::from(is_stored_by_victim)], &work_counters(&server), &before);
            let read = prober.get_with("file", &[("range", "bytes=0-0")]).await.ok();
            let head = prober.head("file").await.ok();
            let normalized = [
                normalized(&stored, &bytes),
                normalized(&read, &bytes),
                normalized(&head, &bytes),
                usage(&prober).await,
            ];
            observations[usize::from(is_stored_by_victim)].insert(normalized);
            prober.delete("file").await.ok();
        }
        assert_eq!(observations[0], observations[1], "{len} bytes");
        assert_eq!(observations[0].len(), 1, "responses must not vary: {:?}", observations[0]);
        assert_eq!(work_done[0], work_done[1], "{len} bytes");
        let appends = work_done[0]["hay_volume_appends_total"];
        assert_eq!(appends, len.div_ceil(8 << 20), "every chunk must be appended");
    }
    // The quota treats both contents the same, to the byte.
    let [known, unknown] = [50_000, 50_001].map(|n| Pattern::new(seed + n, 5_000).bytes());
    victim.put("theirs", known.clone()).await.ok();
    prober.delete("before").await.ok();
    for (quota, expected) in [("4999", 413), ("5000", 201)] {
        run(&server, &["tenant", "quota", "own", "--bytes", quota]);
        let mut responses = Vec::new();
        for bytes in [&known, &unknown] {
            let response = prober.put("file", bytes.clone()).await;
            assert_eq!(response.status, expected, "{}", response.text());
            responses.push(normalized(&response, bytes));
            prober.delete("file").await;
        }
        assert_eq!(responses[0], responses[1]);
    }
}

/// The z-score of the Mann-Whitney rank test (1947) for two samples.
fn z_score(one: &[f64], two: &[f64]) -> f64 {
    let mut all: Vec<(f64, bool)> =
        one.iter().map(|time| (*time, true)).chain(two.iter().map(|time| (*time, false))).collect();
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    // No tie correction, since nanosecond timings are rarely equal.
    let ranks: f64 = (1..)
        .zip(&all)
        .filter(|(_, (_, is_first_sample))| *is_first_sample)
        .map(|(rank, _)| f64::from(rank))
        .sum();
    let (n, m) = (one.len() as f64, two.len() as f64);
    let (mean, deviation) = (n * (n + m + 1.0) / 2.0, (n * m * (n + m + 1.0) / 12.0).sqrt());
    (ranks - mean) / deviation
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ContentKind {
    New,
    StoredByOther,
    /// The control, which needs no append. The uploader's own content is not faster on every disk, because it is verified.
    Staged,
}

/// Times PUTs of each kind in random order. Returns the z-scores of `StoredByOther` and `Staged` against `New`.
async fn compare_latencies(server: &Server, samples: u64, seed: u64) -> [f64; 2] {
    let (victim, prober) = (tenant(server, "timed-other"), tenant(server, "timed-own"));
    let content = |kind: ContentKind, n: u64| {
        // The default of `--stage-max`, and one byte more.
        let len = if kind == ContentKind::Staged { 8_192 } else { 8_193 };
        Pattern::new(seed + 3 * n + kind as u64, len).bytes()
    };
    for n in 0..samples {
        victim.put(&format!("{n}"), content(ContentKind::StoredByOther, n)).await.ok();
    }
    let (mut random, mut times) = (StdRng::seed_from_u64(seed), [Vec::new(), Vec::new(), Vec::new()]);
    let mut kinds = [ContentKind::New, ContentKind::StoredByOther, ContentKind::Staged];
    for n in 0..samples {
        kinds.shuffle(&mut random);
        for (position, kind) in kinds.into_iter().enumerate() {
            let (path, bytes) = (format!("timed/{n:06}-{position}"), content(kind, n));
            let watch = Stopwatch::start();
            let stored = prober.put(&path, bytes).await;
            times[kind as usize].push(watch.seconds());
            assert_eq!(stored.status, 201);
        }
    }
    let [new_content, other_tenant, staged] = &times;
    [z_score(new_content, other_tenant), z_score(new_content, staged)]
}

/// Timings are meaningful only on an idle machine, so this runs only in the release check.
#[tokio::test]
async fn indistinguishable_by_put_latency_in_soak() {
    let _permit = measurement_permit().await;
    let [other_tenant, staged] =
        compare_latencies(&Server::start(), test_size("HAY_SAMPLES", 10_000, 10_000), seed()).await;
    println!("z-scores against new content: another tenant's {other_tenant:.1}, staged {staged:.1}");
    // This fails by chance once in a thousand runs.
    assert!(other_tenant.abs() < 3.3, "latency reveals other tenants' contents: z-score {other_tenant}");
    assert!(staged > 10.0, "the samples do not detect a skipped append: z-score {staged}");
}

#[tokio::test]
async fn indistinguishable_unless_dedup_across_tenants() {
    let args = vec!["--dedup-across-tenants".to_owned(), "--stage-max=0".to_owned()];
    let server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let (victim, prober) = (tenant(&server, "trusts-a"), tenant(&server, "trusts-b"));
    let warnings = server.api().status().await["warnings"].to_string();
    assert!(warnings.contains("--dedup-across-tenants"), "{warnings}");
    let seed = seed();
    for (n, len) in [5_000, (16 << 20) + 9].into_iter().enumerate() {
        let file = Pattern::new(seed + n as u64, len);
        victim.put("file", file.bytes()).await.ok();
        let appended = || server.metrics().sum("hay_volume_appends_total");
        let before = appended();
        prober.put("file", file.bytes()).await.ok();
        assert_eq!(appended(), before, "known content must not be appended again");
        victim.delete("file").await.ok();
        assert!(file.matches(&prober.get("file").await.ok().body));
    }
}

mod tests {
    use super::*;

    #[test]
    fn indistinguishable_rank_test_detects_shift() {
        let mut random = StdRng::seed_from_u64(1);
        let mut sample =
            |shift: f64| -> Vec<f64> { (0..10_000).map(|_| shift + random.random_range(0.0..1.0)).collect() };
        let (one, two, shifted) = (sample(0.0), sample(0.0), sample(0.05));
        assert!(z_score(&one, &two).abs() < 3.3);
        assert!(z_score(&shifted, &one) > 10.0 && z_score(&one, &shifted) < -10.0);
    }
}
