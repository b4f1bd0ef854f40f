//! Past states, and stores on other tiers, engines and buckets. `backup::single_files` covers `open --backup`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use hay_bucket_mock::GcsMock;
use hay_real_postgres::Postgres;

use super::{Procedure, Site, destroy, wait_fetched};
use crate::harness::{Api, ChildGuard, Endpoint, eventually_async, free_address, hay, hay_binary, seed};
use crate::tiers::admin::{Admin, TIMEOUT, location};
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::reads::assert_ranges;
use crate::tiers::store::{MANUAL_TIERING, TierDirs};

/// Stores a staged, a small and a large file.
async fn put_files(admin: &Admin, dir: &str) -> Vec<File> {
    let (api, seed, mut files) = (admin.api(), seed(), Vec::new());
    for bytes in [300, SMALL_BYTES, LARGE_BYTES] {
        files.push(File::random(&api, seed, &format!("{dir}/{bytes}"), bytes).await);
    }
    files
}

#[tokio::test]
async fn offsite_returns_deleted_files_after_garbage_collection() {
    let site = Site::on_directory();
    let key_file = site.dirs.path_text("master.key");
    hay(&["encryption", "new-master-key", &key_file], &[]).ok();
    let master_key = format!("--master-key-file={key_file}");
    let live = site.start_shipping("live", &["--gc-grace=0s", "--stage-max=0", &master_key]);
    let admin = Admin(live.endpoint());
    let mut files = put_files(&admin, "reports").await;
    admin.run(&["encryption", "set", "/reports", "tenant"]);
    files.push(File::random(&admin.api(), seed(), "reports/encrypted", 2_500_000).await);
    let before = site.wait_point(&admin);
    admin.run(&["rm", "-r", "--yes", "/reports"]);
    admin.until_reply("the contents are collected", "cluster/status", |status| {
        status["filer"]["garbage"]["gone"].as_u64() >= Some(files.len() as u64)
    });
    admin.api().put("later", "later").await.ok();
    site.wait_point(&admin);

    site.restore("past", &["--at", &before]);
    let restored = site.start("past", &[&master_key]);
    Admin(restored.endpoint()).assert_intact(&files, "after the restore").await;
    restored.api().get("later").await.refused(404, "not_found");

    let (mut steps, http) = (Procedure::read(&site, &admin, "Read a past state"), free_address().to_string());
    let (url, local) = (format!("http://{http}"), site.dirs.path_text("reports"));
    let mut open = Command::new(hay_binary());
    open.args(steps.next("hay offsite open", &[("2h", &before), ("127.0.0.1:8090", &http)])).arg(&master_key);
    open.env_clear().env("TMPDIR", site.dirs.path("")).stdout(Stdio::null()).stderr(Stdio::null());
    let (_open, past) = (ChildGuard(open.spawn().unwrap()), Api::new(&url, Some(live.token())));
    eventually_async("the past state is served", TIMEOUT, async || {
        let response = past.try_get(&files[0].path).await.map_err(|error| error.to_string())?;
        if response.is_success() { Ok(()) } else { Err(response.text()) }
    })
    .await;
    // Unlike a restored store, this one fetches nothing, so every read reaches the bucket.
    assert_ranges(&Admin(Endpoint { http: http.parse().unwrap(), ..live.endpoint() }), &files[2..], "open")
        .await;
    for bytes in [0, 100, 30_000] {
        past.put("new", vec![1; bytes]).await.refused(403, "forbidden");
    }
    past.delete(&files[0].path).await.refused(403, "forbidden");
    steps.run("hay --server", &[("http://127.0.0.1:8090", &url), ("./reports", &local)]);
    steps.run("hay put", &[("./reports", &local), ("/reports-restored", "/reports")]);
    steps.finish();
    admin.assert_intact(&files, "after copying them back").await;
}

#[tokio::test]
async fn offsite_copies_an_existing_store_with_cold_and_coded_volumes() {
    let (site, tiers) = (Site::on_directory(), TierDirs::new());
    let (disks, cold) = (["a", "b", "c"].map(|disk| tiers.path_text(disk)), tiers.archive());
    let config = format!(
        "storage: {{tiers: {{warm: {{dirs: {disks:?}}}, cold: {{{cold}}}}}}}\n\
         tiering: {{erasure: auto, pressure_percent: 100, {MANUAL_TIERING}}}\n"
    );
    fs::write(tiers.path("tiers.yaml"), config).unwrap();
    let mut server = site.start("lost", &["--config", &tiers.path_text("tiers.yaml")]);
    let admin = Admin(server.endpoint());
    admin.wait_scheme_fits();
    let files = put_files(&admin, "old").await;
    for (file, target) in files[1..].chunks(1).zip(["cold", "coded"]) {
        let volume = admin.volumes_of(file).pop_first().unwrap();
        admin.move_volumes([volume], target);
        assert_eq!(location(&admin.volume(volume)), target);
    }
    assert!(server.stop().success());
    server.add_args(&site.shipping_flags());
    server.restart();
    site.keep_key(&server);
    site.wait_point(&Admin(server.endpoint()));
    destroy(server);
    drop(tiers);

    let mut steps = Procedure::read(&site, &admin, "Restore one server");
    steps.run("hay offsite restore", &[("./data", &site.dirs.path_text("restored"))]);
    steps.finish();
    let restored = site.start("restored", &[]);
    Admin(restored.endpoint()).assert_intact(&files, "without the old tiers").await;
}

#[tokio::test]
async fn offsite_restores_from_postgres_to_postgres() {
    restore_between_databases("postgres").await;
}

#[tokio::test]
async fn offsite_restores_in_the_distributed_mode() {
    restore_between_databases("distributed").await;
}

async fn restore_between_databases(mode: &str) {
    let site = Site::on_directory();
    let url_file = site.dirs.path_text("postgres.url");
    fs::write(&url_file, Postgres::shared().database()).unwrap();
    fs::set_permissions(&url_file, Permissions::from_mode(0o600)).unwrap();
    let flags = ["--path-index-mode", mode, "--postgres-url-file", &url_file];
    let mut files = Vec::new();
    // The second round shows that a converted store continues in the same prefix.
    for (dir, next_dir) in [("first", "second"), ("second", "third")] {
        let server = site.start_shipping(dir, &flags);
        let admin = Admin(server.endpoint());
        files.extend(put_files(&admin, dir).await);
        // Without the request, the next point would be an hour away.
        admin.run(&["offsite", "wait"]);
        destroy(server);

        fs::write(&url_file, Postgres::shared().database()).unwrap();
        let values =
            [("./data", &*site.dirs.path_text(next_dir)), ("postgres.url", &url_file), ("postgres", mode)];
        let mut steps = Procedure::read(&site, &admin, "Restore to PostgreSQL");
        steps.run("hay offsite restore", &values);
        steps.run("hay filer convert", &values);
        steps.finish();
    }
    let server = site.start_shipping("third", &flags);
    let admin = Admin(server.endpoint());
    wait_fetched(&admin);
    fs::rename(site.dirs.path("bucket"), site.dirs.path("away")).unwrap();
    admin.assert_intact(&files, "without the bucket").await;
    admin.run(&["audit", "verify"]);
}

#[tokio::test]
async fn offsite_restores_a_standby_from_gcs() {
    let (mock, dirs) = (GcsMock::start("backup"), TierDirs::new());
    let key_file = mock.write_key_file(&dirs.path("")).display().to_string();
    let variables = vec![
        ("HAY_OFFSITE_GOOGLE_APPLICATION_CREDENTIALS".to_owned(), key_file),
        ("HAY_OFFSITE_ENDPOINT".to_owned(), mock.endpoint()),
    ];
    let site = Site { dirs, url: "gs://backup/hay".to_owned(), variables };
    let server = site.start_shipping("lost", &[]);
    let admin = Admin(server.endpoint());
    let mut files = put_files(&admin, "early").await;
    site.wait_point(&admin);
    let values = [("/srv/standby", &*site.dirs.path_text("standby"))];
    let mut steps = Procedure::read_backup_page(&site, &admin, "Keep a standby");
    let follow = steps.next("hay offsite follow", &values);
    site.hay(follow.iter().map(String::as_str).chain(["--once"]), &[]).ok();
    files.extend(put_files(&admin, "late").await);
    site.wait_point(&admin);
    destroy(server);

    steps.run("hay offsite restore", &values);
    steps.finish();
    let restored = site.start("standby", &[]);
    Admin(restored.endpoint()).assert_intact(&files, "after the restore").await;
    assert!(mock.requests().iter().all(|(method, ..)| method != "DELETE"));
}
