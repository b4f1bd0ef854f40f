//! Races between tenant commands and background jobs on one database.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hay_common::ids::CopyId;
use hay_namespace::gc::{Cursor, marked_copies};
use hay_namespace::merge::duplicates;
use hay_namespace::schema::keys::Family;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::postgres::database::Postgres;

const WRITERS: u8 = 3;
const CONTENTS: u64 = 3;

/// Applies a background command beside the writers. Every fifth runs exclusively, so that both lock modes race.
async fn apply_background(filer: &Arc<Postgres>, op: Op) -> Reply {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let lock_mode = if count.is_multiple_of(5) { LockMode::Exclusive } else { LockMode::Background };
    let request =
        [TenantProposal { proposal: Proposal { wall_ms: START_MS + count, op }, tenant: None, bucket: None }]
            .into();
    filer.apply(request, lock_mode, None).await.unwrap().remove(0).unwrap()
}

/// Merges two copies of the first content that has several. Returns true if a tenant's references were moved.
async fn merge_first_duplicates(filer: &Arc<Postgres>) -> bool {
    let page = filer.query(|rows| Ok(duplicates(rows, None, 1_000)?)).await.unwrap();
    let Some(found) = page.found else { return false };
    let (winner, loser) = (found.copies[0].id, found.copies[1].id);
    let merged =
        apply_background(filer, Op::Merge(Merge { hash: found.chunk.hash, winner, loser, max: 100 })).await;
    matches!(merged, Reply::Progress { done: 1.., .. })
}

/// Marks unreferenced copies and returns those whose needles would be deleted. Without `removes_rows`,
/// simulates a crash before their rows are removed.
async fn collect(filer: &Arc<Postgres>, removes_rows: bool) -> Vec<CopyId> {
    apply_background(filer, Op::Tick).await;
    apply_background(filer, Op::MarkGarbage { grace_ms: 0, max: 5 }).await;
    let found = filer.query(|rows| Ok(marked_copies(rows, &Cursor::start(), 100)?)).await.unwrap();
    let Some((copies, _)) = found else { return Vec::new() };
    let deleted = copies.iter().map(|copy| copy.copy).collect();
    if removes_rows {
        apply_background(filer, Op::RemoveCopies { copies }).await;
    }
    deleted
}

#[test]
fn merge_and_gc_races_lose_and_leak_no_needle() {
    let url = Server::shared().database();
    let (filers, deleted) = runtime().block_on(async {
        let filers = filers(&url, 3).await;
        let passes = tokio::sync::watch::Sender::new(0);
        let writers = (0..WRITERS).map(|tenant| {
            let (filer, mut random) =
                (filers[usize::from(tenant)].clone(), StdRng::seed_from_u64(tenant.into()));
            let mut passes = passes.subscribe();
            tokio::spawn(async move {
                for round in 0..250u64 {
                    // If the writers ran far ahead, their garbage would slow the scan for duplicates, and
                    // its result would always be outdated.
                    passes.wait_for(|passes| *passes >= round / 10 * 3).await.unwrap();
                    let n = 1 + round * u64::from(WRITERS) + u64::from(tenant);
                    let content = random.random_range(0..CONTENTS);
                    let path = format!("f{content}");
                    let action = match random.random_range(0..5) {
                        0..2 => delete(&path, false),
                        2 => Action::PutFile(put(&path, without_copy(content))),
                        _ => Action::PutFile(put(&path, with_copy(content, u128::from(n) + 10))),
                    };
                    // Rejections are expected, for a missing file or a copy marked for deletion. A gateway
                    // would resend the bytes.
                    filer.propose(client(tenant, 9, n, action)).await.unwrap();
                }
            })
        });
        let writing = futures::future::join_all(writers.collect::<Vec<_>>());
        let is_done = AtomicBool::new(false);
        let background = async {
            let (mut deleted, mut random) = (BTreeSet::new(), StdRng::seed_from_u64(9));
            let mut has_merged = false;
            while !is_done.load(Ordering::Relaxed) {
                has_merged |= merge_first_duplicates(&filers[0]).await;
                deleted.extend(collect(&filers[0], random.random()).await);
                passes.send_modify(|passes| *passes += 1);
            }
            assert!(has_merged, "no merge happened during the race");
            deleted
        };
        let writing = async {
            writing.await.into_iter().for_each(Result::unwrap);
            is_done.store(true, Ordering::Relaxed);
        };
        let (deleted, ()) = futures::join!(background, writing);
        (filers, deleted)
    });
    assert!(!deleted.is_empty());
    verify_counters(&filers[1], &url);
    let mode = RunMode { is_citus: false, concurrent: true, batched: true };
    let engine = TestEngine { url: url.clone(), mode, postgres: filers[1].clone(), applied: 0 };
    for (_, reference) in rows_of::<ContentRefRow>(&dump(&engine), Family::ContentRef) {
        assert!(!deleted.contains(&reference.copy), "copy {} was deleted while referenced", reference.copy);
    }
    runtime().block_on(async {
        for (tenant, content) in (0..WRITERS).flat_map(|tenant| (0..CONTENTS).map(move |c| (tenant, c))) {
            let n = 2_000 + u64::from(tenant) * CONTENTS + content;
            filers[0].propose(client(tenant, 9, n, delete(&format!("f{content}"), false))).await.unwrap();
        }
        while !collect(&filers[0], true).await.is_empty() {}
    });
    assert_eq!(verify_counters(&filers[1], &url).copies, 0, "every copy must be collected");
}
