//! Tests of the trash and snapshots through the client, the log and the background job.

use futures::future::try_join_all;
use hay_metadata::undo::{Existing, SavedList, SavedQuery, Source, UndoOp};
use hay_namespace::command::{Action, Caller, Idempotency};
use hay_namespace::model::undo_suite::{restore, snapshot, step};

use super::group::eventually;
use super::s3::client;
use super::*;

const CALLER: Caller = Caller::new(TOKEN, None);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_of_many_files() {
    let files: u64 = if std::env::var_os("HAY_SOAK").is_some() { 1_000_000 } else { 1_500 };
    let dir = tempfile::tempdir().unwrap();
    let filer = start(FilerConfig {
        free_space_reserve_bytes: 0,
        ..FilerConfig::new(dir.path().join("filer"), ClusterId::from_random(5))
    })
    .await;
    let client = client(&filer, 2);
    for first in (0..files).step_by(500) {
        let puts = (first..first + 500).map(|number| {
            // As with real hashes, the order of the contents is unrelated to that of the paths.
            let content = model::with_copy(number * 618_041 % files, number.into());
            client.commit(CALLER, Action::PutFile(model::put(&format!("d/{first:07}/{number:07}"), content)))
        });
        try_join_all(puts).await.unwrap();
    }
    let key = Some(Idempotency { key: "k".into(), fingerprint: [1; 32] });
    let started = filer.core.clock.monotonic();
    let created = client.undo(CALLER, snapshot("v1", "d/"), 1, key.clone()).await.unwrap();
    println!("snapshot of {files} files: {:?}", filer.core.clock.monotonic() - started);
    assert_eq!(created.totals.files, files);
    assert_eq!(client.undo(CALLER, snapshot("v1", "d/"), 2, key).await, Ok(created));
    let op = restore(Source::Snapshot("v1".into()), Some("e/"), Existing::Refuse);
    assert_eq!(client.undo(CALLER, op, 1 << 100, None).await, Ok(created));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_completes_snapshots_and_expires_only_a_live_trash() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), hay_common::clock::ManualClock::at(model::START_MS));
    let query = |list| SavedQuery { list, prefix: String::new(), after: None, limit: 0 };
    let filer =
        start_with_clock(clock.clone(), FilerConfig { applies_lifecycle: false, ..config(dir.path()) }).await;
    let past = client(&filer, 2);
    past.undo(CALLER, UndoOp::SetTrash { keep_ms: Some(1_000) }, 1, None).await.unwrap();
    past.commit(CALLER, Action::PutFile(model::put("f", model::with_copy(1, 100)))).await.unwrap();
    past.commit(CALLER, model::delete("f", false)).await.unwrap();
    clock.advance(Duration::from_secs(2));
    filer.core.propose(hay_namespace::command::Op::Tick).await.unwrap();
    // The command that completes this snapshot would also expire the item.
    past.commit(CALLER, step(snapshot("v1", ""), None, 0)).await.unwrap();
    eventually("the snapshot is complete", async || {
        past.call(CALLER, query(SavedList::Snapshots))
            .await
            .unwrap()
            .0
            .items
            .pop()
            .filter(|item| item.is_complete)
    })
    .await;
    assert_eq!(past.call(CALLER, query(SavedList::Trash)).await.unwrap().0.items.len(), 1);
    filer.shutdown().await.unwrap();
    drop((past, filer));

    let filer = start_with_clock(clock, config(dir.path())).await;
    eventually("the item has expired", async || {
        (filer.core.totals().await.unwrap().counters.references == 0).then_some(())
    })
    .await;
    filer.shutdown().await.unwrap();
}
