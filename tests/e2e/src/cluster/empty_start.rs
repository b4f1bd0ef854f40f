//! Filers do not start with empty metadata over volumes that hold data.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use hay_real_postgres::Postgres;
use reqwest::Method;
use serde_json::Value;

use super::members::admin;
use crate::harness::{
    Api, Cluster, Pattern, START_TIMEOUT, Server, StartOptions, Topology, cluster_permit, eventually,
    eventually_async, hay, hay_with_timeout, seed,
};

/// The two remedies that a refusal to start must mention.
const ADVICE: [&str; 2] = ["hay filer restore", "--begin-empty"];
const SMALLEST: Topology = Topology { filers: 1, gateways: 1, ..Topology::FILERS };

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Stores a file that is too large to be staged, and waits until the masters know of its needle.
pub(super) async fn store_file_in_volume(cluster: &Cluster) -> Pattern {
    let content = Pattern::new(seed(), 100_000);
    cluster.api(0).put("file", content.bytes()).await.ok();
    eventually("a volume is reported to hold data", START_TIMEOUT, || {
        let listing = admin(cluster, &["--json", "volume", "list"]).ok().json();
        let has_needles = |volume: &Value| volume["needles"].as_u64() > Some(0);
        if listing["volumes"].as_array().unwrap().iter().any(has_needles) {
            Ok(())
        } else {
            Err(listing.to_string())
        }
    });
    content
}

/// Waits until `/readyz` of a process fails because of `cause`. The response must contain [`ADVICE`], and the
/// log must contain the cause.
async fn assert_blocked(cluster: &mut Cluster, name: &str, cause: &str) {
    let api = Api::new(&format!("http://{}", cluster.process(name).operations_address), None);
    let reason = eventually_async(&format!("{name} reports {cause:?}"), START_TIMEOUT, || async {
        let response =
            api.try_send(Method::GET, "/readyz", &[], "").await.map_err(|error| error.to_string())?;
        assert_eq!(response.status, 503, "{name} is ready");
        if response.text().contains(cause) { Ok(response.text()) } else { Err(response.text()) }
    })
    .await;
    assert!(ADVICE.iter().all(|words| reason.contains(words)), "{reason}");
    wait_for_log(cluster, name, cause);
}

pub(super) fn wait_for_log(cluster: &mut Cluster, name: &str, words: &str) {
    let file = cluster.process(name).log_file();
    eventually(&format!("{name} logs {words:?}"), START_TIMEOUT, || {
        let log = fs::read_to_string(file).unwrap();
        if log.contains(words) { Ok(()) } else { Err(log) }
    });
}

fn destroy_data(cluster: &mut Cluster, names: &[&str]) {
    for name in names {
        cluster.process(name).kill();
        cluster.wipe(name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_empty_filers_need_restore_or_begin_empty() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology { filers: 3, ..SMALLEST }).await;
    let content = store_file_in_volume(&cluster).await;
    let backup = cluster.directory("backup");
    admin(&cluster, &["filer", "backup", "--to", text(&backup)]).ok();
    let filers = ["filer-1", "filer-2", "filer-3"];
    destroy_data(&mut cluster, &filers);
    cluster.start_all();
    for name in filers {
        assert_blocked(&mut cluster, name, "none of the filers has metadata").await;
    }
    admin(&cluster, &["wait", "--timeout", "0s"]).assert_fails_with(&ADVICE);

    // A waiting filer has already created its directory. It must still refuse to start there without peers.
    cluster.process("filer-1").kill();
    let (dir, key) = (cluster.directory("filer-1"), cluster.directory("cluster.key"));
    let start_without_peers =
        ["filer", "--dir", text(&dir), "--listen", "127.0.0.1:0", "--cluster-key", text(&key)];
    hay_with_timeout(
        START_TIMEOUT,
        &[&start_without_peers[..], &["--masters", &cluster.masters()[0]]].concat(),
    )
    .assert_fails_with(&ADVICE);

    fs::remove_dir_all(dir.join("filer")).unwrap();
    hay(&["filer", "restore", "--from", text(&backup), "--dir", text(&dir)], &[]).ok();
    cluster.start_all();
    cluster.wait_ready().await;
    assert!(content.matches(&cluster.api(0).get("file").await.ok().body));

    destroy_data(&mut cluster, &filers);
    for name in filers {
        cluster.process(name).add_args(&["--begin-empty"]);
    }
    cluster.start_all();
    eventually("the administrator is registered", START_TIMEOUT, || cluster.token_of("filer-1"));
    cluster.wait_ready().await;
    cluster.api(0).get("file").await.refused(404, "not_found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_empty_filer_waits_for_volume_server_reports() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(SMALLEST).await;
    store_file_in_volume(&cluster).await;
    cluster.kill_all();
    cluster.wipe("filer-1");
    cluster.start_one("master-1");
    cluster.start_one("filer-1");
    assert_blocked(&mut cluster, "filer-1", "no server has reported volume").await;

    // New masters know neither the volumes nor their servers.
    destroy_data(&mut cluster, &["master-1"]);
    cluster.start_one("master-1");
    assert_blocked(&mut cluster, "filer-1", "no volume server has reported").await;
    cluster.start_one("volume-server-1");
    wait_for_log(&mut cluster, "filer-1", "hold data in volumes that the masters do not know");
    assert!(!cluster.directory("filer-1").join("filer").exists(), "this directory would block a restore");
}

/// Starts a server, stores a file, stops it, and checks that it refuses to start after `destroy_data`.
async fn assert_server_refuses_start(dir: &Path, args: &[&str], destroy_data: impl FnOnce()) -> Server {
    let start = StartOptions { dir: Some(dir.to_owned()), ..StartOptions::default() };
    let mut server =
        Server::start_with(StartOptions { args: args.iter().map(ToString::to_string).collect(), ..start });
    server.api().put("file", Pattern::new(seed(), 100_000).bytes()).await.ok();
    assert!(server.stop().success());
    destroy_data();
    let command = [&["server", "--dir", text(dir), "--http", "127.0.0.1:0"], args].concat();
    hay_with_timeout(START_TIMEOUT, &command).assert_fails_with(&ADVICE);
    server
}

async fn assert_begins_empty(mut server: Server) {
    server.add_args(&["--begin-empty"]);
    server.restart();
    server.api().get("file").await.refused(404, "not_found");
    server.api().put("new", "new").await.ok();
}

#[tokio::test]
async fn server_without_metadata_needs_begin_empty() {
    // The directory is missing, or is a new file system.
    for leftover in [None, Some("filer/lost+found")] {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("data");
        let destroy_data = || {
            fs::remove_dir_all(dir.join("filer")).unwrap();
            if let Some(leftover) = leftover {
                fs::create_dir_all(dir.join(leftover)).unwrap();
            }
        };
        assert_begins_empty(assert_server_refuses_start(&dir, &[], destroy_data).await).await;
    }
}

#[tokio::test]
async fn server_on_empty_database_needs_begin_empty() {
    let (temp_dir, postgres) = (tempfile::tempdir().unwrap(), Postgres::shared());
    let (dir, url) = (temp_dir.path().join("data"), temp_dir.path().join("postgres.url"));
    fs::write(&url, postgres.database()).unwrap();
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    let empty_database_url = postgres.database();
    let args = ["--path-index-mode", "postgres", "--postgres-url-file", text(&url)];
    let server =
        assert_server_refuses_start(&dir, &args, || fs::write(&url, &empty_database_url).unwrap()).await;
    let name = empty_database_url.rsplit('=').next().unwrap();
    let tables = postgres.psql(name, "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'");
    assert_eq!(tables, "0", "existing tables would block restoring a dump");
    assert_begins_empty(server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filer_refuses_database_with_empty_tables() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology { on_postgres: true, ..SMALLEST }).await;
    store_file_in_volume(&cluster).await;
    cluster.process("filer-1").kill();
    cluster.database.as_ref().unwrap().psql("postgres", "TRUNCATE tenants, metadata, files CASCADE");
    cluster.start_all();
    wait_for_log(&mut cluster, "filer-1", "the filer's database holds no metadata");
}
