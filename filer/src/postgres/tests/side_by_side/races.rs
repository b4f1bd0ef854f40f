//! Races between tenant commands and background jobs on one database.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::ids::{ContentHash, CopyId};
use hay_namespace::collect::{Cursor, condemned};
use hay_namespace::merge::duplicates;
use hay_namespace::schema::keys::Family;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const WRITERS: u8 = 3;
const CONTENTS: u64 = 3;

/// Applies a background command exclusively, as the lease holder would.
async fn work(filer: &Arc<Postgres>, op: Op) -> Reply {
    let asked = [Asked { proposal: Proposal { wall_ms: START_MS, op }, tenant: None }].into();
    filer.apply(asked, Turn::Alone, None).await.unwrap().remove(0).unwrap()
}

/// Merges two copies of the first content that has several. Returns true if a tenant's references were moved.
async fn join(filer: &Arc<Postgres>) -> bool {
    let looked = filer.query(|rows| Ok(duplicates(rows, None, 1_000)?)).await.unwrap();
    let Some(found) = looked.found else { return false };
    let (winner, loser) = (found.copies[0].id, found.copies[1].id);
    let merged = work(filer, Op::Merge(Merge { hash: found.chunk.hash, winner, loser, max: 100 })).await;
    matches!(merged, Reply::Swept { done: 1.., .. })
}

/// Marks unreferenced copies and returns those whose needles would be deleted. Without `forgets`, simulates a
/// crash before their rows are removed.
async fn collect(filer: &Arc<Postgres>, forgets: bool) -> Vec<CopyId> {
    work(filer, Op::Condemn { grace_ms: 0, max: 5 }).await;
    let found = filer.query(|rows| Ok(condemned(rows, &Cursor::start(), 100)?)).await.unwrap();
    let Some((copies, _)) = found else { return Vec::new() };
    let deleted = copies.iter().map(|copy| copy.copy).collect();
    if forgets {
        work(filer, Op::Forget { copies }).await;
    }
    deleted
}

#[test]
fn merger_and_collector_race_uploads_and_deletes_and_no_needle_is_missed_or_left() {
    let url = Server::shared().database();
    let (filers, deleted) = runtime().block_on(async {
        let filers = filers(&url, 3).await;
        let writers = (0..WRITERS).map(|tenant| {
            let (filer, mut random) =
                (filers[usize::from(tenant)].clone(), StdRng::seed_from_u64(tenant.into()));
            tokio::spawn(async move {
                for round in 0..250u64 {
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
        let over = AtomicBool::new(false);
        let background = async {
            let (mut deleted, mut random) = (BTreeSet::new(), StdRng::seed_from_u64(9));
            let mut has_joined = false;
            while !over.load(Ordering::Relaxed) {
                has_joined |= join(&filers[0]).await;
                deleted.extend(collect(&filers[0], random.random()).await);
            }
            assert!(has_joined, "the merger had no part in it");
            deleted
        };
        let writing = async {
            writing.await.into_iter().for_each(Result::unwrap);
            over.store(true, Ordering::Relaxed);
        };
        let (deleted, ()) = futures::join!(background, writing);
        (filers, deleted)
    });
    assert!(!deleted.is_empty());
    audited(&filers[1], &url);
    let how = How { is_distributed: false, beside: true, together: true };
    let stored = Stored { url: url.clone(), how, postgres: filers[1].clone(), applied: 0 };
    for (_, own) in rows_of::<OwnRow>(&dump(&stored), Family::Own) {
        assert!(!deleted.contains(&own.copy), "the needle of {} is gone, and somebody needs it", own.copy);
    }
    runtime().block_on(async {
        for (tenant, content) in (0..WRITERS).flat_map(|tenant| (0..CONTENTS).map(move |c| (tenant, c))) {
            let n = 2_000 + u64::from(tenant) * CONTENTS + content;
            filers[0].propose(client(tenant, 9, n, delete(&format!("f{content}"), false))).await.unwrap();
        }
        while !collect(&filers[0], true).await.is_empty() {}
    });
    assert_eq!(audited(&filers[1], &url).copies, 0, "nothing leaks");
}

#[test]
fn the_index_of_shared_contents_lacks_nothing_that_came_while_it_was_brought_in() {
    let url = Server::shared().database();
    let database = Address::parse(&url, None).unwrap();
    let (filers, indexed) = runtime().block_on(async {
        let filers = filers(&url, 2).await;
        let index = SharedContent::at(&database, CLUSTER).await.unwrap();
        let (over, shared) = (AtomicBool::new(false), std::sync::atomic::AtomicU64::new(0));
        let load = async {
            let mut n = 0;
            while !over.load(Ordering::Relaxed) {
                let content = shared.load(Ordering::Relaxed);
                for tenant in 0..2 + (content % 3) as u8 {
                    n += 1;
                    let wanted = put(&format!("c{content}"), with_copy(content, u128::from(n)));
                    let done =
                        filers[n as usize % 2].propose(client(tenant, 9, n, Action::PutFile(wanted))).await;
                    assert!(matches!(done, Ok(Reply::Client(Ok(_)))), "{done:?}");
                }
                while filers[0]
                    .query(|rows| Ok(duplicates(rows, None, 10_000)?))
                    .await
                    .unwrap()
                    .found
                    .is_some()
                {
                    join(&filers[0]).await;
                }
                shared.fetch_add(1, Ordering::Relaxed);
            }
        };
        let steps = async {
            // Let some contents be merged between every two steps.
            let more = async || {
                let from = shared.load(Ordering::Relaxed);
                while shared.load(Ordering::Relaxed) < from + 5 {
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
            };
            more().await;
            index.deploy().await.unwrap();
            more().await;
            index.fill(&mut |_| ()).await.unwrap();
            more().await;
            index.write(&mut |_| ()).await.unwrap();
            more().await;
            index.read().await.unwrap();
            more().await;
            over.store(true, Ordering::Relaxed);
        };
        futures::join!(load, steps);
        let mut indexed = Vec::new();
        for tenant in 0..TENANTS {
            let id = TenantId::from_random(u128::from(tenant) + 1000);
            indexed.push(index.of(id, "", 10_000).await.unwrap());
        }
        (filers, indexed)
    });
    let how = How { is_distributed: false, beside: true, together: true };
    let all = dump(&Stored { url: url.clone(), how, postgres: filers[0].clone(), applied: 0 });
    for (tenant, indexed) in (0..TENANTS).zip(indexed) {
        let id = TenantId::from_random(u128::from(tenant) + 1000);
        let mut held = Vec::new();
        for (key, own) in rows_of::<OwnRow>(&all, Family::Own) {
            let others = all.range(keys::holders(own.copy)).count() as u64 - 1;
            if key[1..17] == *id.as_bytes() && others > 0 {
                held.push((ContentHash::from_slice(&key[17..]).unwrap().to_string(), others));
            }
        }
        assert_eq!(indexed, held, "tenant {tenant}");
    }
}

/// Regression test: the fill must not overwrite a concurrent merge's index row with stale data.
#[test]
fn the_index_of_shared_contents_is_filled_while_nobody_works_alone() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let address = Address::parse(&url, None).unwrap();
    runtime().block_on(async {
        let filers = filers(&url, 1).await;
        let action = Action::PutFile(put("f", with_copy(1, 1)));
        assert!(matches!(filers[0].propose(client(1, 9, 1, action)).await, Ok(Reply::Client(Ok(_)))));
        let index = SharedContent::at(&address, CLUSTER).await.unwrap();
        index.deploy().await.unwrap();
        let other = address.connect().await.unwrap();
        other.batch_execute(&Turn::Alone.lock()).await.unwrap();
        let filled = std::cell::Cell::new(0);
        let sharing = async {
            let waiting = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
            while filled.get() == 0 && server.ask(database, waiting).is_empty() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            assert_eq!(filled.get(), 0, "it did not wait");
            let holders = "INSERT INTO copy_holders SELECT copy_id, gen_random_uuid(), value FROM copy_holders";
            other.batch_execute(holders).await.unwrap();
            other.batch_execute(UNLOCK).await.unwrap();
        };
        let mut progress = |copies: u64| filled.set(filled.get() + copies);
        let (done, ()) = futures::join!(index.fill(&mut progress), sharing);
        done.unwrap();
        assert_eq!(filled.get(), 1);
    });
    let shared = "SELECT cardinality(shared_with_tenants) FROM shared_content_index";
    assert_eq!(server.ask(database, shared), "1", "it has what was there when its turn came");
}
