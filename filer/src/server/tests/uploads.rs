//! Tests of resumable upload queries on a complete filer.

use hay_common::ids::{ContentHash, UploadId};
use hay_namespace::command::{Action, Caller, NewContent};
use hay_namespace::schema::uploads::Arrival;
use hay_namespace::uploads::query::Found;
use hay_namespace::uploads::{BeginUpload, CompleteUpload, Seen, Uploading};
use hay_real_postgres::Postgres as Server;

use super::conversion::shared;
use super::feed::act;
use super::*;
use crate::server::uploads::{Asked, Told};

/// The completing commit may lose its connection while waiting for the standby. The file is then visible but
/// not yet replicated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_is_said_to_be_complete_once_the_standby_has_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&[]);
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let filer = shared(config(dir.path()), &Address::parse(&url, None).unwrap()).await;
    filer.bootstrap("default", TOKEN).await.unwrap();
    open_session(&filer).await;
    let (upload, file) = (UploadId::from_random(1), model::put("f", NewContent::Empty));
    let (arrival, note) = (Arrival::InOrder, String::new());
    let begin = BeginUpload { upload, file, size: None, arrival, digest: None, note, life_ms: 60_000 };
    act(&filer, 1, Action::Upload(Uploading::Begin(begin))).await;
    let (seen, root) = (Seen { chunks: 0, bytes: 0, replaced: 0 }, ContentHash([0; 32]));
    let complete = CompleteUpload { upload, path: "f".to_owned(), seen, root };
    act(&filer, 2, Action::Upload(Uploading::Complete(complete))).await;

    let set_standbys = |names: &str| {
        server.ask(database, &format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        server.ask(database, "SELECT pg_reload_conf()");
    };
    // Background writes may also wait for the standby, so count only `SELECT` statements.
    let waiting = || {
        let settling =
            "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'SELECT%'";
        server.ask(database, settling).lines().count()
    };
    set_standbys("nobody");
    // The setting takes a moment to apply. Until then, nothing waits.
    let settled = loop {
        let core = filer.core.clone();
        let settled = tokio::spawn(async move { core.group.settled().await });
        while !settled.is_finished() && waiting() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if !settled.is_finished() {
            break settled;
        }
    };
    let core = filer.core.clone();
    let told = tokio::spawn(async move { core.uploads(Caller::from(&TOKEN), Asked::One(upload)).await });
    while !told.is_finished() && waiting() < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!told.is_finished(), "nobody but the first database has the file");
    set_standbys("");
    settled.await.unwrap().unwrap();
    assert!(matches!(told.await.unwrap(), Ok(Told::One(Found::Done(_)))));
    filer.shutdown().await.unwrap();
}
