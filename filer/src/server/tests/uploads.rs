//! Tests of resumable upload queries on a complete filer.

use hay_common::ids::{ContentHash, UploadId};
use hay_namespace::command::{Action, Caller, NewContent};
use hay_namespace::schema::uploads::UploadMode;
use hay_namespace::uploads::query::UploadState;
use hay_namespace::uploads::{BeginUpload, CompleteUpload, UploadOp, UploadProgress};
use hay_real_postgres::Postgres as Server;

use super::conversion::start_on_postgres;
use super::feed::act;
use super::*;

/// The completing commit may lose its connection while waiting for the standby. The file is then visible but
/// not yet replicated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completed_upload_is_reported_only_once_durable() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&[]);
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let filer = start_on_postgres(config(dir.path()), &Address::parse(&url, None).unwrap()).await;
    filer.bootstrap("default", TOKEN).await.unwrap();
    open_session(&filer).await;
    let (upload, file) = (UploadId::from_random(1), model::put("f", NewContent::Empty));
    let (mode, client_metadata) = (UploadMode::Sequential, String::new());
    let begin = BeginUpload { upload, file, size: None, mode, digest: None, client_metadata, ttl_ms: 60_000 };
    act(&filer, 1, Action::Upload(UploadOp::Begin(begin))).await;
    let (progress, root) = (UploadProgress { chunks: 0, bytes: 0, replaced: 0 }, ContentHash([0; 32]));
    let complete = CompleteUpload { upload, path: "f".to_owned(), progress, root };
    act(&filer, 2, Action::Upload(UploadOp::Complete(complete))).await;

    let set_standbys = |names: &str| {
        server.psql(database, &format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        server.psql(database, "SELECT pg_reload_conf()");
    };
    // Background writes may also wait for the standby, so count only the commits of a lone mark.
    let waiting = || {
        let blocked_marks = "SELECT pid FROM pg_stat_activity \
             WHERE wait_event = 'SyncRep' AND query LIKE 'INSERT INTO commit_marks%'";
        server.psql(database, blocked_marks).lines().count()
    };
    set_standbys("nobody");
    // The setting takes a moment to apply. Until then, nothing waits.
    let wait_durable = loop {
        let core = filer.core.clone();
        let wait_durable = tokio::spawn(async move { core.backend.wait_durable().await });
        while !wait_durable.is_finished() && waiting() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if !wait_durable.is_finished() {
            break wait_durable;
        }
    };
    let core = filer.core.clone();
    let status_query = tokio::spawn(async move { core.find_upload(Caller::from(&TOKEN), upload).await });
    while !status_query.is_finished() && waiting() < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!status_query.is_finished(), "the reply must wait until the standby has the file");
    set_standbys("");
    wait_durable.await.unwrap().unwrap();
    assert!(matches!(status_query.await.unwrap(), Ok(UploadState::Done(_))));
    filer.shutdown().await.unwrap();
}
