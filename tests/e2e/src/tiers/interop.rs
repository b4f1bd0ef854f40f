//! Real files in three tiers, with MinIO as the bucket. `make test-interop` runs a small case, and
//! `make release-check` one that overflows both directories.

mod sampler;

use std::path::PathBuf;
use std::time::Duration;

use hay_bucket_mock::Minio;

use super::admin::{Admin, list};
use super::cluster;
use super::corpus::Corpus;
use super::files::{File, SMALL_BYTES};
use super::store::{Store, TierDirs};
use crate::harness::{cluster_permit, seed, test_size};
use sampler::Sampler;

/// The `max_size` that [`TierDirs::configure`] gives each directory.
const MAX_SIZE_BYTES: u64 = 600_000_000;
/// Timeout of uploading or comparing all files.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3_600);

fn total_bytes() -> u64 {
    test_size("HAY_INTEROP_MB", 150, 3_000) * 1_000_000
}

/// Whether the files exceed both directories, so that space pressure alone sends them to the bucket.
fn overflows() -> bool {
    total_bytes() > 2 * MAX_SIZE_BYTES
}

/// The masters' flags. They keep reads from moving a whole volume to a faster tier, so a cold file can become
/// hot only through the promotion of its own content.
fn tiering_flags() -> Vec<&'static str> {
    let ages = if overflows() { &[][..] } else { &["--warm-after=2s", "--cold-after=6s"] };
    [&["--check-every=1s", "--promote-above=1000000000"], ages].concat()
}

fn compress_flag() -> &'static str {
    if overflows() { "--compress=off" } else { "--compress=auto" }
}

fn s3(minio: &Minio) -> String {
    format!("url: \"s3://archive/hay\", endpoint: {:?}, credentials: env", minio.endpoint())
}

fn credentials(secret: &str) -> Vec<(String, String)> {
    let variables = [("AWS_ACCESS_KEY_ID", Minio::ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", secret)];
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
}

fn transfer(admin: &Admin, command: &str, corpus: &Corpus) {
    let result =
        admin.try_run(TRANSFER_TIMEOUT, &[command, "-r", "--follow", corpus.dir(), "/real", "--json"]);
    assert_eq!(result.code, Some(0), "hay {command}: {}{}{}", result.text(), result.stderr, admin.state());
    assert_eq!(result.json()["files"], corpus.files.len(), "hay {command}: {}", result.text());
}

/// Waits for demotion, and returns two cold files with their local paths.
fn two_cold_files(admin: &Admin, corpus: &Corpus) -> [(String, PathBuf); 2] {
    let medium = corpus.files.iter().filter(|file| (100_000..4_000_000).contains(&file.bytes));
    let medium: Vec<_> = medium.map(|file| (format!("real/{}", file.name), file.source.clone())).collect();
    let sample: Vec<_> = medium.iter().step_by(medium.len() / 20 + 1).collect();
    assert!(sample.len() >= 2, "too few of the files have a medium size");
    let required_count = if overflows() { 2 } else { sample.len() };
    admin.until("enough files are cold", || {
        let cold: Vec<_> = sample.iter().filter(|(path, _)| admin.tier_of(path) == "cold").collect();
        if cold.len() >= required_count {
            Ok([0, 1].map(|n| (*cold[n]).clone()))
        } else {
            Err(format!("{} of {required_count}", cold.len()))
        }
    })
}

async fn store_and_read_real_files(admin: &Admin, minio: &mut Minio, server_dirs: &[&TierDirs]) {
    let corpus = Corpus::collect(total_bytes());
    let directories = server_dirs.iter().flat_map(|tier_dirs| [tier_dirs.path("ssd"), tier_dirs.path("hdd")]);
    let sampler = Sampler::start(directories.collect());
    transfer(admin, "put", &corpus);
    let [(popular, source), (other, _)] = two_cold_files(admin, &corpus);
    admin.wait_no_jobs();

    let etag = admin.api().head(&popular).await.ok().etag();
    let popular = [File { path: popular, bytes: std::fs::read(source).unwrap().into(), etag }];
    for _ in 0..3 {
        admin.assert_intact(&popular, "reading a cold file").await;
    }
    admin.wait_tier(&popular[0].path, "hot");
    minio.stop();
    admin.assert_unavailable(&other, "without MinIO").await;
    admin.assert_intact(&popular, "without MinIO").await;
    minio.restart();
    admin.wait_healthy(server_dirs.len() as u64);

    transfer(admin, "diff", &corpus);
    let status = admin.json(&["tier", "status"]);
    println!("{} files of {} bytes: {status}", corpus.files.len(), total_bytes());
    let cold = list(&status["tiers"]).iter().find(|tier| tier["tier"] == "cold").unwrap();
    assert!(cold["used_bytes"].as_u64() > Some(total_bytes().saturating_sub(2 * MAX_SIZE_BYTES)), "{status}");
    let peaks = sampler.finish();
    println!("peak sizes: {peaks:?}");
    assert!(peaks.iter().all(|(_, bytes)| (1..=MAX_SIZE_BYTES).contains(bytes)), "peak sizes: {peaks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interop_one_server_keeps_real_files_within_its_limits() {
    let _permit = cluster_permit().await;
    let (mut minio, tier_dirs) = (Minio::start(), TierDirs::new());
    let config = tier_dirs.configure(&s3(&minio), None);
    let args = [vec![config.as_str(), compress_flag()], tiering_flags()].concat();
    let store = Store::start(tier_dirs, &args, credentials(Minio::SECRET_KEY));
    store.admin().wait_healthy(1);
    store_and_read_real_files(&store.admin(), &mut minio, &[&store.tier_dirs]).await;
    assert!(!store.server.log().contains(Minio::SECRET_KEY), "the log has the secret key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interop_cluster_keeps_real_files_within_its_limits() {
    let _permit = cluster_permit().await;
    let (mut minio, server_dirs) = (Minio::start(), [TierDirs::new(), TierDirs::new()]);
    let mut flags: Vec<_> = tiering_flags().into_iter().map(|flag| ("master", flag)).collect();
    flags.push(("gateway", compress_flag()));
    let (mut cluster, admin) =
        cluster::start(&server_dirs, &s3(&minio), &credentials(Minio::SECRET_KEY), &flags).await;
    store_and_read_real_files(&admin, &mut minio, &server_dirs.each_ref()).await;
    for name in cluster.names("") {
        let log = std::fs::read_to_string(cluster.process(&name).log_file()).unwrap();
        assert!(!log.contains(Minio::SECRET_KEY), "the log of {name} has the secret key");
    }
}

#[tokio::test]
async fn interop_wrong_secret_key_is_reported_and_never_shown() {
    const WRONG: &str = "wrong-secret-that-must-not-be-logged";
    let (minio, tier_dirs) = (Minio::start(), TierDirs::new());
    let config = tier_dirs.configure(&s3(&minio), Some("warm_after: 1s, cold_after: 2s, check_every: 1s"));
    let store = Store::start(tier_dirs, &[&config], credentials(WRONG));
    let admin = store.admin();
    let files = [File::random(&admin.api(), seed(), "file", SMALL_BYTES).await];
    store.wait_bucket_problem("archive", 0);
    admin.wait_tier("file", "warm");
    admin.assert_intact(&files, "with a wrong secret key").await;
    let state = admin.state();
    assert!(state.contains("credentials"), "the cause is not named: {state}");
    let recorded = std::fs::read_to_string(store.tier_dirs.path("data/tiers.toml")).unwrap();
    for output in [state, admin.api().status().await.to_string(), store.server.log(), recorded] {
        assert!(!output.contains(WRONG), "the secret key is shown: {output}");
    }
}
