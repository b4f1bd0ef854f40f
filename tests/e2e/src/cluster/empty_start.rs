//! Filers do not start with empty metadata over volumes that hold data.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use hay_real_postgres::Postgres;
use reqwest::Method;
use serde_json::Value;

use super::members::admin;
use crate::harness::{
    Api, Cluster, Pattern, START_WITHIN, Server, Shape, Start, cluster_turn, eventually, eventually_async,
    hay, hay_within, seed,
};

const ADVICE: [&str; 2] = ["hay filer restore", "--begin-empty"];
const SMALLEST: Shape = Shape { filers: 1, gateways: 1, ..Shape::FILERS };

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Stores a file that is too large to be staged, and waits until the masters know of its needle.
pub(super) async fn store(cluster: &Cluster) -> Pattern {
    let content = Pattern::new(seed(), 100_000);
    cluster.api(0).put("kept", content.bytes()).await.ok();
    eventually("a volume is reported to hold data", START_WITHIN, || {
        let shown = admin(cluster, &["--json", "volume", "list"]).ok().json();
        let holds = |volume: &Value| volume["needles"].as_u64() > Some(0);
        if shown["volumes"].as_array().unwrap().iter().any(holds) { Ok(()) } else { Err(shown.to_string()) }
    });
    content
}

/// Waits until a process is not ready because of `cause`, and checks the advice there and in its log.
async fn is_blocked(cluster: &mut Cluster, name: &str, cause: &str) {
    let api = Api::new(&format!("http://{}", cluster.process(name).operations), None);
    let reason = eventually_async(&format!("{name} reports {cause:?}"), START_WITHIN, || async {
        let answer =
            api.try_send(Method::GET, "/readyz", &[], "").await.map_err(|error| error.to_string())?;
        assert_eq!(answer.status, 503, "{name} is ready");
        if answer.text().contains(cause) { Ok(answer.text()) } else { Err(answer.text()) }
    })
    .await;
    assert!(ADVICE.iter().all(|words| reason.contains(words)), "{reason}");
    logs(cluster, name, cause);
}

pub(super) fn logs(cluster: &mut Cluster, name: &str, words: &str) {
    let file = cluster.process(name).log_file();
    eventually(&format!("{name} logs {words:?}"), START_WITHIN, || {
        let log = fs::read_to_string(file).unwrap();
        if log.contains(words) { Ok(()) } else { Err(log) }
    });
}

fn lose(cluster: &mut Cluster, names: &[&str]) {
    for name in names {
        cluster.process(name).kill();
        cluster.wipe(name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_three_empty_filers_wait_for_a_restore_or_begin_empty() {
    let _turn = cluster_turn().await;
    let mut cluster = Cluster::start(Shape { filers: 3, ..SMALLEST }).await;
    let content = store(&cluster).await;
    let backup = cluster.directory("backup");
    admin(&cluster, &["filer", "backup", "--to", text(&backup)]).ok();
    let filers = ["filer-1", "filer-2", "filer-3"];
    lose(&mut cluster, &filers);
    cluster.start_all();
    for name in filers {
        is_blocked(&mut cluster, name, "none of the filers has metadata").await;
    }
    admin(&cluster, &["wait", "--timeout", "0s"]).fails_naming(&ADVICE);

    // The directory that a waiting filer has created does not let it start alone either.
    cluster.process("filer-1").kill();
    let (dir, key) = (cluster.directory("filer-1"), cluster.directory("cluster.key"));
    let alone = ["filer", "--dir", text(&dir), "--listen", "127.0.0.1:0", "--cluster-key", text(&key)];
    hay_within(START_WITHIN, &[&alone[..], &["--masters", &cluster.masters()[0]]].concat())
        .fails_naming(&ADVICE);

    fs::remove_dir_all(dir.join("filer")).unwrap();
    hay(&["filer", "restore", "--from", text(&backup), "--dir", text(&dir)], &[]).ok();
    cluster.start_all();
    cluster.wait_ready().await;
    assert!(content.is(&cluster.api(0).get("kept").await.ok().body));

    lose(&mut cluster, &filers);
    for name in filers {
        cluster.process(name).give(&["--begin-empty"]);
    }
    cluster.start_all();
    eventually("the administrator is registered", START_WITHIN, || cluster.token_of("filer-1"));
    cluster.wait_ready().await;
    cluster.api(0).get("kept").await.refused(404, "not_found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_an_empty_filer_waits_for_volume_servers_that_have_not_reported() {
    let _turn = cluster_turn().await;
    let mut cluster = Cluster::start(SMALLEST).await;
    store(&cluster).await;
    cluster.kill_all();
    cluster.wipe("filer-1");
    cluster.start_one("master-1");
    cluster.start_one("filer-1");
    is_blocked(&mut cluster, "filer-1", "no server has reported volume").await;

    // New masters know neither the volumes nor their servers.
    lose(&mut cluster, &["master-1"]);
    cluster.start_one("master-1");
    is_blocked(&mut cluster, "filer-1", "no volume server has reported").await;
    cluster.start_one("volume-server-1");
    logs(&mut cluster, "filer-1", "hold data in volumes that the masters do not know");
    assert!(!cluster.directory("filer-1").join("filer").exists(), "it would be in the way of a restore");
}

/// Starts a server, stores a file, stops it, and checks that it refuses to start after `lose`.
async fn server_is_refused(dir: &Path, args: &[&str], lose: impl FnOnce()) -> Server {
    let start = Start { dir: Some(dir.to_owned()), ..Start::default() };
    let mut server =
        Server::start_with(Start { args: args.iter().map(ToString::to_string).collect(), ..start });
    server.api().put("kept", Pattern::new(seed(), 100_000).bytes()).await.ok();
    assert!(server.stop().success());
    lose();
    let command = [&["server", "--dir", text(dir), "--http", "127.0.0.1:0"], args].concat();
    hay_within(START_WITHIN, &command).fails_naming(&ADVICE);
    server
}

async fn begins_empty(mut server: Server) {
    server.add_args(&["--begin-empty"]);
    server.restart();
    server.api().get("kept").await.refused(404, "not_found");
    server.api().put("new", "new").await.ok();
}

#[tokio::test]
async fn a_server_without_its_metadata_needs_begin_empty() {
    // The directory is missing, or is a new file system.
    for left in [None, Some("filer/lost+found")] {
        let holder = tempfile::tempdir().unwrap();
        let dir = holder.path().join("data");
        let lose = || {
            fs::remove_dir_all(dir.join("filer")).unwrap();
            if let Some(left) = left {
                fs::create_dir_all(dir.join(left)).unwrap();
            }
        };
        begins_empty(server_is_refused(&dir, &[], lose).await).await;
    }
}

#[tokio::test]
async fn a_server_on_an_empty_database_needs_begin_empty() {
    let (holder, postgres) = (tempfile::tempdir().unwrap(), Postgres::shared());
    let (dir, url) = (holder.path().join("data"), holder.path().join("postgres.url"));
    fs::write(&url, postgres.database()).unwrap();
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    let empty = postgres.database();
    let args = ["--path-index-mode", "postgres", "--postgres-url-file", text(&url)];
    let server = server_is_refused(&dir, &args, || fs::write(&url, &empty).unwrap()).await;
    let name = empty.rsplit('=').next().unwrap();
    let tables = postgres.ask(name, "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'");
    assert_eq!(tables, "0", "they would be in the way of a dump");
    begins_empty(server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_filer_refuses_a_database_with_empty_tables() {
    let _turn = cluster_turn().await;
    let mut cluster = Cluster::start(Shape { on_postgres: true, ..SMALLEST }).await;
    store(&cluster).await;
    cluster.process("filer-1").kill();
    cluster.database.as_ref().unwrap().ask("postgres", "TRUNCATE tenants, metadata, files CASCADE");
    cluster.start_all();
    logs(&mut cluster, "filer-1", "the filer's database holds no metadata");
}
