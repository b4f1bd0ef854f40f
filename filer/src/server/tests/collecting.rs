//! Tests of the garbage collector with a real log and mock volume servers.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use parking_lot::Mutex;

use super::*;

type NeedleId = (NeedleKey, Cookie);

/// Mock volume servers that record deleted needles.
#[derive(Default)]
pub(super) struct Servers {
    deleted: Mutex<BTreeSet<Cookie>>,
    /// If set, every call fails with this message.
    problem: Mutex<Option<&'static str>>,
    /// A needle whose deletion fails.
    failing_needle: Mutex<Option<Cookie>>,
    /// If set, needles are deleted but the call never returns.
    hangs: bool,
}

impl RemoveNeedles for Servers {
    fn remove<'a>(
        &'a self,
        volume: VolumeId,
        needle_ids: &'a [NeedleId],
    ) -> BoxFuture<'a, Result<Removed, Failure>> {
        Box::pin(async move {
            assert_eq!(volume, VolumeId(3));
            if let Some(problem) = *self.problem.lock() {
                return Err(Failure::new(ErrorCode::Unavailable, problem));
            }
            let failing_needle = *self.failing_needle.lock();
            let delete = |(_, cookie): &NeedleId| {
                if failing_needle == Some(*cookie) {
                    return Err(Failure::new(ErrorCode::Unavailable, "a damaged record"));
                }
                self.deleted.lock().insert(*cookie);
                Ok(())
            };
            let removed = needle_ids.iter().map(delete).collect();
            if self.hangs {
                std::future::pending::<()>().await;
            }
            Ok(removed)
        })
    }
}

impl Servers {
    pub(super) fn deleted(&self) -> Vec<u32> {
        self.deleted.lock().iter().map(|cookie| cookie.0).collect()
    }
}

pub(super) fn collect(filer: &Filer, needles: &Arc<Servers>) {
    filer.collect(CollectorConfig { gc_grace: Duration::ZERO, needles: needles.clone() });
}

pub(super) async fn wait_for_gc(
    filer: &Filer,
    description: &str,
    condition: impl Fn(&v1::GarbageReport) -> bool,
) -> v1::FilerStatusReply {
    let mut last = status(filer).await;
    for _ in 0..2_000 {
        if last.garbage.as_ref().is_some_and(&condition) {
            return last;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
        last = status(filer).await;
    }
    panic!("{description}: {last:?}");
}

/// Starts a filer, writes files 1 to 4, and deletes files 1 to 3.
async fn with_garbage(dir: &Path) -> Arc<Filer> {
    let filer = start(config(dir)).await;
    open_session(&filer).await;
    for n in 1..=4u64 {
        let file = put(&format!("f{n}"), with_copy(n, 100 + u128::from(n)));
        commit(&filer, vec![command(n, Action::PutFile(file))]).await;
    }
    for n in 1..=3u64 {
        let remove = model::delete(&format!("f{n}"), false);
        let outcomes = commit(&filer, vec![command(10 + n, remove)]).await;
        assert_eq!(outcomes[0].failure, None);
    }
    filer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gc_deletes_needles_and_reports_blocked_copies() {
    let dir = tempfile::tempdir().unwrap();
    let filer = with_garbage(dir.path()).await;
    assert_eq!(status(&filer).await.garbage.unwrap().grace_ms, None, "nothing is collected yet");
    let servers = Arc::new(Servers::default());
    *servers.problem.lock() = Some("a server is down");
    collect(&filer, &servers);
    let blocked = wait_for_gc(&filer, "collection is blocked", |garbage| !garbage.problem.is_empty()).await;
    let garbage = blocked.garbage.unwrap();
    assert_eq!((garbage.marked, garbage.marked_bytes, garbage.blocked), (3, 150, 3));
    assert_eq!((garbage.problem.as_str(), garbage.grace_ms), ("a server is down", Some(0)));
    assert_eq!((blocked.delete_queue, blocked.copies), (0, 4));

    *servers.failing_needle.lock() = Some(Cookie(102));
    *servers.problem.lock() = None;
    let partial = wait_for_gc(&filer, "two copies are deleted", |garbage| garbage.collected == 2).await;
    assert_eq!((partial.copies, servers.deleted()), (2, vec![101, 103]));
    *servers.failing_needle.lock() = None;
    let done = wait_for_gc(&filer, "all copies are deleted", |garbage| {
        garbage.collected == 3 && garbage.blocked == 0
    })
    .await;
    assert_eq!((done.copies, done.copy_bytes, servers.deleted()), (1, 50, vec![101, 102, 103]));
    assert_eq!(resolve(&filer, "f4").await.failure, None);
    filer.shutdown().await.unwrap();
}

/// A filer that stops between deleting needles and removing their rows repeats the deletion after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_gc_finishes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let filer = with_garbage(dir.path()).await;
    let hanging = Arc::new(Servers { hangs: true, ..Servers::default() });
    collect(&filer, &hanging);
    for _ in 0..2_000 {
        if hanging.deleted().len() == 3 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    assert_eq!(hanging.deleted(), [101, 102, 103]);
    filer.shutdown().await.unwrap();
    drop(filer);

    let filer = start(config(dir.path())).await;
    assert_eq!(status(&filer).await.garbage.unwrap().marked, 3);
    let servers = Arc::new(Servers::default());
    collect(&filer, &servers);
    let done = wait_for_gc(&filer, "all copies are deleted", |garbage| garbage.collected == 3).await;
    assert_eq!((done.copies, servers.deleted()), (1, vec![101, 102, 103]));
    filer.shutdown().await.unwrap();
}
